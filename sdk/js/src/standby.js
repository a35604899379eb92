// Keeps one idle connection to the replica that a holder would use next, so that a failover needs no TLS handshake.
// docs/contributing/sdk-rules.md has the rule, which all SDKs share. No call waits for a standby, and its failure
// never counts against an endpoint.
import { readFileSync } from 'node:fs';
import { isIP } from 'node:net';
import { randomDelay } from './clock.js';
import { sleep } from './signals.js';

/** @typedef {import('./endpoint.js').Endpoint} Endpoint */
/** @typedef {import('./connection.js').Connection} Connection */
/** @typedef {import('./clock.js').Bounds} Bounds */

/** The delay after the first announced renewal. A short-lived command ends before it. */
const FIRST_DELAY_MS = { least: 2000, most: 10_000 };
/** The delay before a later try, which keeps the handshakes of new standbys out of a failover. */
const LATER_DELAY_MS = { least: 30_000, most: 60_000 };
const SPARE_DELAY_MS = { least: 1000, most: 2000 };
const MAX_DOUBLINGS = 4;
const REFRESH_DELAY_MS = { least: 60_000, most: 120_000 };
const MARK_TIMEOUT_MS = 5000;
const MAX_PER_PROCESS = 4096;
const PER_PROCESS_IF_UNKNOWN = 128;

/** The number of standbys that the clients of this thread have, or are opening. */
let count = 0;

/**
 * Returns the most standbys of a process.
 * @param {number} descriptors Its soft limit, or 0 if that is unknown.
 */
export function standbyCap(descriptors) {
  return descriptors ? Math.min(Math.floor(descriptors / 8), MAX_PER_PROCESS) : PER_PROCESS_IF_UNKNOWN;
}

/**
 * Returns the factor of the delay before a later try. It grows because each costs a handshake, and a cluster can stay
 * full.
 * @param {number} rejections The number of consecutive tries that no replica has accepted.
 */
export function standbyBackoff(rejections) {
  return 2 ** Math.min(Math.max(rejections - 1, 0), MAX_DOUBLINGS);
}

/**
 * Tells whether a replica has announced an address of its endpoint, so that no proxy stands between them.
 * @param {string} announced
 * @param {string[]} addresses
 * @param {number} port
 */
export function isDirect(announced, addresses, port) {
  return addresses.some((address) => {
    const url = `https://[${address}]`;
    // A URL has the shortest spelling of an IPv6 address, as an announcement does.
    const host = isIP(address) === 6 && URL.canParse(url) ? new URL(url).hostname : address;
    return announced === `${host}:${port}`;
  });
}

/**
 * Returns the endpoint after the one that has failed, or else the first.
 * @template T
 * @param {T[]} others
 * @param {T | undefined} failed
 */
export function nextStandby(others, failed) {
  return others[(others.findIndex((it) => it === failed) + 1) % others.length];
}

/** Returns the soft limit of descriptors, or 0 if the system does not show it. */
function descriptorLimit() {
  try {
    return Number(/^Max open files +(\d+)/m.exec(readFileSync('/proc/self/limits', 'latin1'))?.[1] ?? 0);
  } catch {
    return 0;
  }
}

/** Returns the announcement of the last response if that proves a direct TLS connection, and else an empty text. */
function directAnnouncement(/** @type {Connection} */ { endpoint, announcement }) {
  return endpoint.isSecure && isDirect(announcement, endpoint.addresses, endpoint.port) ? announcement : '';
}

export class Standby {
  #transport;
  /** The announcement of the last renewal. It is empty unless that has proved a direct connection. */
  #inUse = '';
  /** @type {Connection | undefined} It is idle unless it is being marked. */
  #connection;
  #isMarking = false;
  /** @type {Endpoint | undefined} The endpoint of the last try. */
  #tried;
  #rejections = 0;
  /** @type {ReturnType<typeof setTimeout> | undefined} It stays set for as long as a standby is wanted. */
  #timer;
  #isOff;

  /**
   * @param {import('./transport.js').Transport} transport
   * @param {boolean} isOn
   */
  constructor(transport, isOn) {
    this.#transport = transport;
    this.#isOff = !isOn;
  }

  /** Notes the response to a renewal. If the load is light, a spare becomes the standby, and the others end. */
  renewed(/** @type {Connection} */ used) {
    const { order, pool, load } = this.#transport;
    this.#inUse = directAnnouncement(used);
    const idle = this.#isMarking ? undefined : this.#connection;
    if (idle && (idle.endpoint === used.endpoint || !this.#isUsable(idle))) this.#discard();
    for (const spare of load.isLight ? pool.takeSpares() : []) {
      if (this.#isWanted && order.endpoints.indexOf(spare.endpoint) > 0 && this.#hasRoom) {
        this.#adopt(spare);
        order.prefer(spare.endpoint);
        this.#plan(SPARE_DELAY_MS);
      } else spare.close();
    }
    if (!this.#timer && this.#isWanted) this.#plan(FIRST_DELAY_MS);
  }

  /** Returns the standby, if it leads to this endpoint and is open. */
  take(/** @type {Endpoint} */ endpoint) {
    const idle = this.#isMarking ? undefined : this.#connection;
    return idle?.endpoint === endpoint && this.#isUsable(idle) ? this.#end() : undefined;
  }

  close() {
    this.#isOff = true;
    this.#discard();
  }

  get #isWanted() {
    const { order, pool } = this.#transport;
    return !this.#isOff && this.#inUse !== '' && pool.holds > 0 && order.endpoints.length > 1;
  }

  get #hasRoom() {
    return !this.#connection && count < standbyCap(descriptorLimit());
  }

  #isUsable(/** @type {Connection} */ it) {
    return it.isIdle && !it.endpoint.hasOldCertificates(it) && this.#transport.order.endpoints.includes(it.endpoint);
  }

  #plan(/** @type {Bounds} */ bounds, factor = 1) {
    clearTimeout(this.#timer);
    this.#timer = Object(setTimeout(() => this.#refresh(), randomDelay(bounds) * factor)).unref();
  }

  /** Begins a try with a connection. */
  #adopt(/** @type {Connection} */ connection) {
    [this.#connection, this.#tried] = [connection, connection.endpoint];
    this.#rejections++;
    count++;
  }

  /** Gives up the connection, returns it, and plans the next try if there is to be one. */
  #end() {
    const connection = this.#connection;
    if (connection) count--;
    clearTimeout(this.#timer);
    [this.#connection, this.#timer] = [undefined, undefined];
    if (this.#isWanted) this.#plan(LATER_DELAY_MS, standbyBackoff(this.#rejections));
    return connection;
  }

  /** Closes a standby that no renewal has taken. Its replica may have failed, and so loses its preference. */
  #discard() {
    this.#end()?.close();
    this.#transport.order.prefer(undefined);
  }

  /** Opens a standby, or marks the present one. */
  async #refresh() {
    const { order, load } = this.#transport;
    if (!this.#isWanted || (this.#connection && !this.#isUsable(this.#connection))) return this.#discard();
    if (!this.#connection && !load.isLight) return this.#plan(LATER_DELAY_MS);
    // If the client has moved to the endpoint of the last try, that is not among the others.
    if (this.#hasRoom) this.#adopt(nextStandby(order.endpoints.slice(1), this.#tried).connect());
    this.#isMarking = true;
    const isAccepted = this.#connection && (await this.#mark(this.#connection).catch(() => false));
    this.#isMarking = false;
    if (!isAccepted || !this.#connection) return this.#discard();
    this.#rejections = 0;
    order.prefer(this.#connection.endpoint);
    this.#plan(REFRESH_DELAY_MS);
  }

  /** Tells whether another replica than the one in use accepts a standby. The request has no token. */
  async #mark(/** @type {Connection} */ connection) {
    const timer = Object(setTimeout(() => connection.close(), MARK_TIMEOUT_MS)).unref();
    await connection.opened;
    await connection.request('/livez', { 'Tenure-Standby': 'keep' }).next();
    // Node.js frees the socket only once it has seen the end of the write, which may come after the response.
    while (!connection.isIdle && connection.socket.writable) await sleep(1, undefined, { ref: false });
    clearTimeout(timer);
    return connection.isIdle && !['', this.#inUse].includes(directAnnouncement(connection));
  }
}
