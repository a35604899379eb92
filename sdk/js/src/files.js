// Reads files as any editor or shell saves them. No message shows what is in a file.
import { readFileSync, statSync } from 'node:fs';
import { resolve } from 'node:path';

/** PEM, also in base64, a token of `tenured token`, or a JSON Web Token. */
const SECRET = /-----BEGIN|\n|^LS0tLS1CRUdJTi|^tnr_[\w-]{32,}$|^eyJ[\w-]+\.[\w-]+\.[\w-]*$/;

/**
 * Returns the text of a file in UTF-8, UTF-16 or UTF-32, without byte order marks. Windows PowerShell writes UTF-16.
 * @param {Uint8Array} bytes
 * @returns {string}
 */
export function decode(bytes) {
  const copy = Buffer.from(bytes);
  // Without a mark, the zeros of the first character tell the encoding.
  const start = copy.toString('hex', 0, 4);
  const width = /^(fffe0000|0000feff|..000000|000000..)/.test(start) ? 4 : /^(fffe|feff|..00|00..)/.test(start) ? 2 : 1;
  const units = copy.subarray(0, copy.length - (copy.length % width));
  if (width > 1 && /^(00|feff)/.test(start)) units[width === 4 ? 'swap32' : 'swap16']();
  const character = (/** @type {number} */ at) => String.fromCodePoint(Math.min(units.readUInt32LE(at * 4), 0x10ffff));
  const text =
    width === 4
      ? Array.from({ length: units.length / 4 }, (_, at) => character(at)).join('')
      : units.toString(width === 2 ? 'utf16le' : 'utf8');
  // `copy a + b` of Windows ends a file with Ctrl-Z.
  return (text.endsWith('\x1a') ? text.slice(0, -1) : text).replaceAll('\ufeff', '');
}

/**
 * Returns the blocks of a PEM text, without the text around them and without indentation. OpenSSL skips a block whose
 * mark does not begin a line, so a bundle would lose an authority without a word.
 * @param {string} text
 * @returns {{ label: string, pem: string }[]}
 */
export function pemBlocks(text) {
  const blocks = text.matchAll(/-----BEGIN ([A-Z0-9 ]+)-----((?:(?!-----).)*)-----END \1-----/gs);
  return [...blocks].map(([, label, body]) => {
    const lines = body.split(/[\r\n]/).map((line) => line.trim());
    return { label, pem: `-----BEGIN ${label}-----\n${lines.filter(Boolean).join('\n')}\n-----END ${label}-----\n` };
  });
}

/** A file that an option names. */
export class NamedFile {
  #path;

  /**
   * @param {string} option
   * @param {string | URL} path
   */
  constructor(option, path) {
    // The program may change its directory before the file is read again.
    this.#path = typeof path === 'string' ? resolve(path) : path;
    /** The option and the path, for messages. */
    this.name = `${option} ${SECRET.test(String(path)) ? '(which takes a path, and not the content of a file)' : path}`;
  }

  /**
   * Returns a text that changes when the file does. That of a pipe never changes, because it can be read only once.
   * @returns {string}
   */
  version() {
    try {
      const status = statSync(this.#path, { bigint: true });
      return status.isFile() ? `${status.ino} ${status.size} ${status.mtimeNs} ${status.ctimeNs}` : '';
    } catch {
      return 'missing';
    }
  }

  /** @returns {Uint8Array} */
  read() {
    try {
      return readFileSync(this.#path);
    } catch (error) {
      // The message of Node.js has the path, which may be a secret that was given in its place.
      const { code, message } = Object(error);
      throw new Error(`${this.name} cannot be read: ${/^E[A-Z]+: [^,]*/.exec(message)?.[0] ?? code}`);
    }
  }
}
