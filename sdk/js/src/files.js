// Reads the files of credentials. No message shows what is in a file.
import { isUtf8 } from 'node:buffer';
import { readFileSync, statSync } from 'node:fs';
import { resolve } from 'node:path';

/** PEM, also in base64, a token of `tenured token`, or a JSON Web Token. */
const SECRET = /-----BEGIN|\n|^LS0tLS1CRUdJTi|^tnr_[\w-]{32,}$|^eyJ[\w-]+\.[\w-]+\.[\w-]*$/;

/** This also matches what is left of a damaged mark. */
const PEM_MARKS = /-----(BEGIN|END)|(BEGIN|END) CERTIFICATE/g;

/**
 * Returns UTF-8 text without its byte order mark.
 * @param {string} source The name for the error.
 * @param {Uint8Array} bytes
 * @returns {string}
 */
export function decode(source, bytes) {
  // NULs are valid UTF-8, but come from a wider encoding.
  if (!isUtf8(bytes) || bytes.includes(0)) {
    throw new Error(`${source} is not UTF-8 text: save it as UTF-8, not as UTF-16`);
  }
  return new TextDecoder().decode(bytes);
}

/**
 * Returns the blocks of a PEM file, without the text around them and without indentation. OpenSSL silently skips a
 * block that is indented, joined to another or damaged, so a bundle would lose a CA.
 * @param {string} source The name for the error.
 * @param {Uint8Array} bytes
 * @returns {{ label: string, pem: string }[]}
 */
export function pemBlocks(source, bytes) {
  const text = decode(source, bytes);
  const blocks = [...text.matchAll(/-----BEGIN ([A-Z0-9 ]+)-----((?:(?!-----).)*)-----END \1-----/gs)];
  if ((text.match(PEM_MARKS) ?? []).length !== 2 * blocks.length) {
    throw new Error(`${source} has a damaged PEM block: repair or remove it`);
  }
  return blocks.map(([, label, body]) => {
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
