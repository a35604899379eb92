// Has the certificates and the token of a client, and follows their files. No message shows a secret.
import { createPrivateKey, X509Certificate } from 'node:crypto';
import { createSecureContext } from 'node:tls';
import { decode, NamedFile, pemBlocks } from './files.js';
import { warn } from './warnings.js';

/** The time for which files may not fit together before that is worth a warning. Tools replace one after the other. */
const REPLACEMENT_TIME_MS = 5000;

/** @typedef {string | URL | undefined} Path */
/** @typedef {string | Uint8Array | undefined} Pem */
/** @typedef {Pick<NamedFile, 'name' | 'version' | 'read'>} Source */

/**
 * Returns the file or the content that one of the options `NAMEFile` and `NAMEPem` gives.
 * @param {string} name
 * @param {Path} file
 * @param {Pem} pem
 * @returns {Source | undefined}
 */
function sourceOf(name, file, pem) {
  if (file && pem) throw new Error(`${name}File and ${name}Pem exclude each other: leave one out`);
  if (file) return new NamedFile(`${name}File`, file);
  return pem ? { name: `${name}Pem`, version: () => '', read: () => Buffer.from(pem) } : undefined;
}

/** The context for new connections, which is made anew when one of its files has changed. */
export class Certificates {
  #ca;
  #cert;
  #key;
  #versions;
  #context;
  /** @type {ReturnType<typeof setTimeout> | undefined} */
  #warning;

  /**
   * Throws if the files cannot be used.
   * @param {{ caFile: Path, certFile: Path, keyFile: Path, caPem?: Pem, certPem?: Pem, keyPem?: Pem }} files
   */
  constructor({ caFile, certFile, keyFile, caPem, certPem, keyPem }) {
    this.#ca = sourceOf('ca', caFile, caPem);
    this.#cert = sourceOf('cert', certFile, certPem);
    this.#key = sourceOf('key', keyFile, keyPem);
    this.#versions = this.#presentVersions();
    this.#context = this.#load();
  }

  /**
   * Returns the context of the last files that could be used.
   * @returns {object}
   */
  context() {
    const versions = this.#presentVersions();
    if (versions === this.#versions) return this.#context;
    this.#versions = versions;
    clearTimeout(this.#warning);
    try {
      this.#context = this.#load();
    } catch (error) {
      const message = `${Object(error).message}; the client keeps using the previous files`;
      const tell = () => versions === this.#presentVersions() && warn(message);
      this.#warning = Object(setTimeout(tell, REPLACEMENT_TIME_MS)).unref();
    }
    return this.#context;
  }

  #presentVersions() {
    return [this.#ca, this.#cert, this.#key].map((file) => file?.version()).join();
  }

  /** @returns {object} */
  #load() {
    const ca = this.#ca && certificatesIn(this.#ca, this.#ca.read());
    if (!this.#cert) return createSecureContext({ ca });
    const bytes = this.#cert.read();
    const cert = certificatesIn(this.#cert, bytes);
    const key = this.#key ? keyIn(this.#key, this.#key.read()) : keyIn(this.#cert, bytes);
    // OpenSSL takes a key of another type than the certificate's, and then shows no certificate.
    if (!new X509Certificate(cert).checkPrivateKey(key)) {
      throw new Error(`the key in ${(this.#key ?? this.#cert).name} does not match ${this.#cert.name}`);
    }
    return createSecureContext({ ca, cert, key: key.export({ type: 'pkcs8', format: 'pem' }) });
  }
}

/**
 * Returns the certificates of a file in PEM or DER, as PEM.
 * @param {Source} file
 * @param {Uint8Array} bytes
 * @returns {string}
 */
function certificatesIn(file, bytes) {
  // DER begins with a sequence of a long length, which no text does.
  if (bytes[0] === 0x30 && bytes[1] >= 0x80 && bytes[1] <= 0x83) {
    const certificate = parsed(file, bytes);
    if (certificate.raw.length < bytes.length) throw new Error(`${file.name} has data after its certificate: use PEM`);
    return certificate.toString();
  }
  const blocks = pemBlocks(file.name, bytes).filter(({ label }) => label.endsWith('CERTIFICATE') || label === 'PKCS7');
  if (blocks.length === 0) throw new Error(`${file.name} has no certificate in PEM`);
  for (const { pem } of blocks) parsed(file, pem);
  return blocks.map(({ pem }) => pem).join('');
}

/**
 * @param {Source} file
 * @param {string | Uint8Array} certificate
 */
function parsed(file, certificate) {
  try {
    return new X509Certificate(certificate);
  } catch {
    throw new Error(`${file.name} has a damaged certificate`);
  }
}

/**
 * @param {Source} file
 * @param {Uint8Array} bytes
 * @returns {{ export: (options: object) => string }}
 */
function keyIn(file, bytes) {
  const block = pemBlocks(file.name, bytes).find(({ label }) => label.endsWith('PRIVATE KEY'));
  if (!block) throw new Error(`${file.name} has no private key in PEM: set keyFile to the file that has it, or keyPem`);
  if (block.label.startsWith('ENCRYPTED') || block.pem.includes('Proc-Type:')) {
    throw new Error(`the key in ${file.name} is encrypted: save it without a password, with "openssl pkey"`);
  }
  try {
    return createPrivateKey(block.pem);
  } catch {
    throw new Error(`the key in ${file.name} is damaged, or is not in PKCS #1, SEC 1 or PKCS #8 format`);
  }
}

/**
 * Returns a function that returns the present token. While the file is empty or unusable, that is the last one.
 * Throws if the first token cannot be used.
 * @param {string | undefined} bearerToken
 * @param {Path} tokenFile
 * @returns {() => string}
 */
export function tokenSource(bearerToken, tokenFile) {
  if (bearerToken || !tokenFile) {
    const token = checkedToken('bearerToken', bearerToken || '');
    return () => token;
  }
  const file = new NamedFile('tokenFile', tokenFile);
  const read = () => checkedToken(file.name, decode(file.name, file.read()));
  let [token, failure] = [read(), ''];
  return () => {
    try {
      [token, failure] = [(file.version() && read()) || token, ''];
    } catch (error) {
      const { message } = Object(error);
      if (message !== failure) warn(`${message}; the client keeps using the last token`);
      failure = message;
    }
    return token;
  };
}

/**
 * @param {string} source
 * @param {string} text
 * @returns {string}
 */
export function checkedToken(source, text) {
  const token = text.trim();
  const wrong = /[^ -~]/u.exec(token);
  if (!wrong) return token;
  const code = `U+${wrong[0].codePointAt(0)?.toString(16).toUpperCase().padStart(4, '0')}`;
  const what = /[\r\n]/.test(wrong[0]) ? 'a line break' : code;
  throw new Error(`the token in ${source} must be one line of ASCII, but its character ${wrong.index + 1} is ${what}`);
}
