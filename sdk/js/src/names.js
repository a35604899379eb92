// Keeps the last good addresses of host names, so that a slow or silent name server costs no lease.
import dns from 'node:dns';
import { setTimeout } from 'node:timers/promises';

/** The time that a name server has to answer before known addresses are used. One that works answers earlier. */
const HEAD_START_MS = 50;
/** The number of names that are kept. The one that was used least recently goes first. */
const MAX_NAMES = 256;

/** @typedef {{ address: string, family: number }} Address */

/** A host name. It has one lookup at a time, because a lookup cannot be cancelled and takes a thread of Node.js. */
class Name {
  #host;
  /** @type {Promise<Error | null> | undefined} */
  #lookup;
  /** @type {Address[]} */
  known = [];

  /** @param {string} host */
  constructor(host) {
    this.#host = host;
  }

  /** Tells whether the name server is asked, and has never answered. */
  get isAwaited() {
    return this.known.length === 0 && this.#lookup !== undefined;
  }

  /**
   * Starts a lookup, unless one is under way, and returns its failure.
   * @returns {Promise<Error | null>}
   */
  refresh() {
    this.#lookup ??= new Promise((resolve) => {
      /** @type {(error: Error | null, addresses: Address[]) => void} */
      const done = (error, addresses) => {
        if (!error) this.known = addresses;
        resolve(error);
      };
      dns.lookup(this.#host, { all: true, hints: process.platform === 'win32' ? 0 : dns.ADDRCONFIG }, done);
    }).finally(() => {
      this.#lookup = undefined;
    });
    return this.#lookup;
  }

  /**
   * Returns the addresses for a new connection. There is at least one.
   * @param {number} maxWaitMs A further limit on the wait for the name server, if addresses are known.
   * @returns {Promise<Address[]>}
   */
  async resolve(maxWaitMs) {
    const lookup = this.refresh();
    const headStart = Math.min(HEAD_START_MS, maxWaitMs);
    const patience = this.known.length > 0 ? [setTimeout(headStart, null, { ref: false })] : [];
    const error = await Promise.race([lookup, ...patience]);
    if (this.known.length === 0) throw error ?? new Error(`the name ${this.#host} has no address`);
    return this.known;
  }
}

/** @type {Map<string, Name>} */
const names = new Map();

/**
 * Returns the name that all clients of this process share.
 * @param {string} host
 * @returns {Name}
 */
export function nameOf(host) {
  const name = names.get(host) ?? new Name(host);
  names.delete(host);
  names.set(host, name);
  if (names.size > MAX_NAMES) names.delete([...names.keys()][0]);
  return name;
}
