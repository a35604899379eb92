// Keeps one idle connection to the replica that a holder would use next, so that a failover needs no TLS handshake.
// docs/contributing/sdk-rules.md has the rule, which all SDKs share. No call waits for a standby, and its failure
// never counts against an endpoint.
import { readFileSync } from 'node:fs';
import { isIP } from 'node:net';

/** @typedef {import('./endpoint.js').Endpoint} Endpoint */
/** @typedef {import('./connection.js').Connection} Connection */
/** @typedef {{ least: number, most: number }} Bounds */

export const STANDBY_HEADER = 'tenure-standby';
/** The delay after the first announced renewal. A short-lived command ends before it. */
const FIRST_DELAY_MS = { least: 2000, most: 10_000 };
/** The delay before a later try, which keeps the handshakes of new standbys out of a failover. */
const LATER_DELAY_MS = { least: 30_000, most: 60_000 };
const MAX_DOUBLINGS = 4;
const REFRESH_DELAY_MS = { least: 60_000, most: 120_000 };
const MARK_TIMEOUT_MS = 5000;
/** The standby outlasts the time between two markings, and is not probed every second. */
const AGENT_OPTIONS = { timeout: REFRESH_DELAY_MS.most + MARK_TIMEOUT_MS, keepAliveMsecs: 30_000 };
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

/**
 * @param {Endpoint} endpoint
 * @param {string} announced
 */
function provesDirect(endpoint, announced) {
  return endpoint.isSecure && isDirect(announced, endpoint.addresses, endpoint.port);
}

export class Standby {
  #order;
  #pool;
  #headers;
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
  #isClosed = false;

  /**
   * @param {import('./order.js').Order} order
   * @param {import('./pool.js').Pool} pool
   * @param {string} userAgent
   */
  constructor(order, pool, userAgent) {
    this.#order = order;
    this.#pool = pool;
    this.#headers = { 'User-Agent': userAgent, [STANDBY_HEADER]: 'keep' };
  }

  /**
   * Notes the response to a renewal.
   * @param {Endpoint} endpoint
   * @param {string} [announced]
   */
  renewed(endpoint, announced = '') {
    this.#inUse = announced && provesDirect(endpoint, announced) ? announced : '';
    const idle = this.#isMarking ? undefined : this.#connection;
    if (idle && (idle.endpoint === endpoint || !this.#isUsable(idle))) this.#discard();
    if (!this.#timer && this.#isWanted) this.#plan(FIRST_DELAY_MS);
  }

  /**
   * Returns the standby, if it leads to this endpoint and is open.
   * @param {Endpoint} endpoint
   */
  take(endpoint) {
    const idle = this.#isMarking ? undefined : this.#connection;
    return idle?.endpoint === endpoint && this.#isUsable(idle) ? this.#end() : undefined;
  }

  close() {
    this.#isClosed = true;
    this.#discard();
  }

  get #isWanted() {
    return !this.#isClosed && this.#inUse !== '' && this.#pool.holds > 0 && this.#order.endpoints.length > 1;
  }

  /** @param {Connection} connection */
  #isUsable(connection) {
    const { endpoint } = connection;
    return connection.isIdle && !endpoint.hasOldCertificates(connection) && this.#order.endpoints.includes(endpoint);
  }

  /** @param {Bounds} bounds */
  #plan({ least, most }, factor = 1) {
    this.#timer = setTimeout(() => this.#refresh(), (least + Math.random() * (most - least)) * factor);
    Object(this.#timer).unref();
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
    this.#order.prefer(undefined);
  }

  /** Opens a standby, or marks the present one again. */
  async #refresh() {
    if (!this.#isWanted || (this.#connection && !this.#isUsable(this.#connection))) return this.#discard();
    this.#isMarking = true;
    const isAccepted = await this.#openAndMark().catch(() => false);
    this.#isMarking = false;
    if (!isAccepted || !this.#connection) return this.#discard();
    this.#rejections = 0;
    this.#order.prefer(this.#connection.endpoint);
    this.#plan(REFRESH_DELAY_MS);
  }

  /** Tells whether another replica than the one in use accepts a standby. The request has no token. */
  async #openAndMark() {
    if (!this.#connection) {
      if (count >= standbyCap(descriptorLimit())) return false;
      // If the client has moved to the endpoint of the last try, that is not among the others.
      this.#tried = nextStandby(this.#order.endpoints.slice(1), this.#tried);
      this.#rejections++;
      this.#tried.readCertificates();
      this.#connection = this.#tried.newConnection(Infinity, AGENT_OPTIONS);
      count++;
    }
    const connection = this.#connection;
    const request = Object(connection.endpoint.send(connection, '/livez', this.#headers));
    /** @type {ReturnType<typeof setTimeout> | undefined} */
    let timer;
    /** @type {string} */
    const announced = await new Promise((resolve, reject) => {
      timer = Object(setTimeout(reject, MARK_TIMEOUT_MS)).unref();
      request.on('socket', (/** @type {{ unref: () => void }} */ socket) => socket.unref()).on('error', reject);
      request.on('response', (/** @type {Untyped} */ response) => {
        response.on('error', reject).resume();
        connection.whenIdle(() => resolve(response.headers[STANDBY_HEADER] ?? ''));
      });
    }).finally(() => clearTimeout(timer));
    return provesDirect(connection.endpoint, announced) && announced !== this.#inUse;
  }
}
