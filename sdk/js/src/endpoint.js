// Makes the connections to one URL. Its host name may stand for several replicas.
import http from 'node:http';
import https from 'node:https';
import { connect, isIP } from 'node:net';
import { Connection } from './connection.js';
import { nameOf } from './names.js';
import { maxBackoff, nextAddressDelay } from './pacing.js';

/** @typedef {import('./names.js').Address} Address */
/** @typedef {import('./connection.js').Agent} Agent */

const AGENT_OPTIONS = { keepAlive: true, timeout: 30_000 };

export class Endpoint {
  #url;
  #protocol;
  #name;
  #certificates;
  /** @type {object | undefined} The certificates of the present connections. */
  #context;
  /** @type {Agent | undefined} It has one identity, because it keeps TLS sessions. A failure replaces it. */
  #dialer;
  /** @type {string[]} The addresses that have failed, with the latest last. */
  #failed = [];
  /** @type {Set<string>} The wrong settings of which the program was warned since the last answer. */
  faults = new Set();
  /** The place in the random order of this client. */
  rank = Math.random();

  /**
   * @param {string} url
   * @param {import('./credentials.js').Certificates} [certificates]
   */
  constructor(url, certificates) {
    this.#url = new URL(url);
    this.#protocol = this.#url.protocol === 'https:' ? https : http;
    this.#name = isIP(this.#url.hostname.replace(/^\[|\]$/g, '')) ? undefined : nameOf(this.#url.hostname);
    this.#certificates = certificates;
    /** The URL without its password. */
    this.label = this.#url.origin + this.#url.pathname.replace(/\/$/, '');
  }

  /** The number of replicas that the URL may stand for. */
  get size() {
    return this.#name?.known.length || 1;
  }

  get isSecure() {
    return this.#protocol === https;
  }

  get port() {
    return Number(this.#url.port) || (this.isSecure ? 443 : 80);
  }

  /** The addresses of the host that are known now. */
  get addresses() {
    return this.#name?.known.map((it) => it.address) ?? [this.#url.hostname.replace(/^\[|\]$/g, '')];
  }

  /** Tells whether a connection has to wait for the name server. */
  get awaitsName() {
    return this.#name?.isAwaited ?? false;
  }

  /** Looks the host up if none of its addresses is known. The name server may be gone when they are needed. */
  prepare() {
    if (this.#name?.known.length === 0) this.#name.refresh();
  }

  /** Takes up certificates that have changed. */
  readCertificates() {
    const context = this.#certificates?.context();
    if (context !== this.#context) this.#dialer = undefined;
    this.#context = context;
  }

  /** Returns a connection whose socket its first request makes. With little time left, it waits less for an address. */
  newConnection(leftMs = Infinity, agentOptions = {}) {
    const options = { ...AGENT_OPTIONS, secureContext: this.#context, lookup: this.#lookup.bind(this, leftMs) };
    const dialer = this.#dialer ?? new this.#protocol.Agent(options);
    this.#dialer = dialer;
    // With enough time left, the default of the process applies, which the program may have chosen.
    const delay = nextAddressDelay(leftMs);
    const urgency = delay < nextAddressDelay(Infinity) ? { autoSelectFamilyAttemptTimeout: delay } : {};
    return new Connection(this, dialer, new this.#protocol.Agent({ ...options, ...urgency, ...agentOptions }));
  }

  /** @param {Connection} connection */
  hasOldCertificates({ dialer }) {
    return dialer.options.secureContext !== this.#context;
  }

  /**
   * Tells whether a call has failed here since a connection was made.
   * @param {Connection} connection
   */
  doubts({ dialer }) {
    return dialer !== this.#dialer;
  }

  /**
   * Sends a request, and returns it.
   * @param {Connection} connection
   * @param {string} path
   * @param {Record<string, string>} headers
   * @param {string} [body]
   * @returns {object}
   */
  send({ agent }, path, headers, body) {
    // The path is not given as a part of the URL, where a lease name such as ".." would be resolved.
    const prefix = this.#url.pathname.replace(/\/$/, '');
    const options = { method: body ? 'POST' : 'GET', path: prefix + path, headers, agent };
    return this.#protocol.request(this.#url, options).end(body);
  }

  /**
   * Makes later requests open new connections, to another address if there is one. Requests that fail together count
   * once.
   * @param {Connection} connection
   * @param {string} [address] The address of the connection, if it was made.
   */
  avoid(connection, address = this.#inOrder()[0]?.address) {
    if (this.doubts(connection)) return;
    this.#dialer = undefined;
    const known = this.#name?.known.map((it) => it.address) ?? [];
    this.#failed = [...this.#failed.filter((it) => it !== address && known.includes(it)), address];
  }

  /**
   * Returns the milliseconds in which the host accepts a connection, or Infinity.
   * @param {number} timeout
   * @returns {Promise<number>}
   */
  timeToConnect(timeout) {
    const host = this.#inOrder()[0]?.address ?? this.#url.hostname.replace(/^\[|\]$/g, '');
    const socket = connect({ host, port: this.port, timeout, lookup: this.#lookup.bind(this, Infinity) }).unref();
    const begun = performance.now();
    return new Promise((resolve) => {
      socket.on('connect', () => resolve(performance.now() - begun));
      for (const failure of ['error', 'timeout']) socket.on(failure, () => resolve(Infinity));
    }).finally(() => socket.destroy());
  }

  #inOrder(addresses = this.#name?.known ?? []) {
    return addresses.toSorted((one, other) => this.#failed.indexOf(one.address) - this.#failed.indexOf(other.address));
  }

  /**
   * Stands in for `dns.lookup`. Node.js tries the next address when one accepts no connection in time.
   * @param {number} leftMs
   * @param {string} _host
   * @param {{ all?: boolean }} options
   * @param {(error: Error | null, addresses?: Address[] | string, family?: number) => void} callback
   */
  #lookup(leftMs, _host, { all }, callback) {
    this.#name?.resolve(maxBackoff(leftMs)).then((found) => {
      const addresses = this.#inOrder(found);
      if (all) callback(null, addresses);
      else callback(null, addresses[0].address, addresses[0].family);
    }, callback);
  }
}
