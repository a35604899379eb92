// Makes the connections to one URL. Its host name may stand for several replicas.
import http from 'node:http';
import https from 'node:https';
import net from 'node:net';
import tls from 'node:tls';
import { Connection } from './connection.js';
import { nameOf } from './names.js';
import { maxBackoff, nextAddressDelay } from './pacing.js';

/** @typedef {import('./names.js').Address} Address */
/** @typedef {{ secureContext?: object, session?: object }} Dialer The certificates, and the TLS session to resume. */

/** A replica sheds the streams of an SDK only if it names its version. */
const USER_AGENT = 'tenure-js/0.2.0';

export class Endpoint {
  #url;
  #host;
  #name;
  #certificates;
  /** @type {Dialer} That of new connections. A failure replaces it, and so puts the older ones in doubt. */
  dialer = {};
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
    this.#host = this.#url.hostname.replace(/^\[|\]$/g, '');
    this.#name = net.isIP(this.#host) ? undefined : nameOf(this.#host);
    this.isSecure = this.#url.protocol === 'https:';
    this.port = Number(this.#url.port) || (this.isSecure ? 443 : 80);
    this.#certificates = certificates;
    /** The URL without its password. */
    this.label = this.#url.origin + this.#url.pathname.replace(/\/$/, '');
  }

  /** The number of replicas that the URL may stand for. */
  get size() {
    return this.#name?.known.length || 1;
  }

  /** The addresses of the host that are known now. */
  get addresses() {
    return this.#name?.known.map((it) => it.address) ?? [this.#host];
  }

  /** Says who is to blame for an attempt that times out. */
  get silence() {
    return `${this.#name?.isAwaited ? 'the name server' : 'the replica'} did not respond in time`;
  }

  /** Looks the host up if none of its addresses is known. The name server may be gone when they are needed. */
  prepare() {
    if (this.#name?.known.length === 0) this.#name.refresh();
  }

  /** Takes up certificates that have changed. */
  readCertificates() {
    const secureContext = this.#certificates?.context();
    if (secureContext !== this.dialer.secureContext) this.dialer = { secureContext };
  }

  /** Begins to open a connection. With little time left, it waits less for an address. */
  connect(leftMs = Infinity) {
    this.readCertificates();
    const [dialer, delay] = [this.dialer, nextAddressDelay(leftMs)];
    // With enough time left, the default of the process applies, which the program may have chosen.
    const urgency = delay < nextAddressDelay(Infinity) ? { autoSelectFamilyAttemptTimeout: delay } : {};
    const options = { host: this.#host, port: this.port, lookup: this.#lookup.bind(this, leftMs), ...urgency };
    const servername = this.#name && this.#host;
    const socket = this.isSecure ? tls.connect({ ...options, ...dialer, servername }) : net.connect(options);
    socket.on('session', (/** @type {object} */ session) => Object.assign(dialer, { session }));
    return new Connection(this, dialer, socket);
  }

  hasOldCertificates(/** @type {Connection} */ { dialer }) {
    return dialer.secureContext !== this.dialer.secureContext;
  }

  /**
   * Sends a request on an open socket, and returns it.
   * @type {(socket: object, path: string, headers: object, body?: string) => Untyped}
   */
  send(socket, path, own, body) {
    const headers = { ...own, Connection: 'keep-alive', 'User-Agent': USER_AGENT };
    const [protocol, defaultPort] = this.isSecure ? [https, 443] : [http, 80];
    // The path is not given as a part of the URL, where a lease name such as ".." would be resolved.
    const options = { method: body ? 'POST' : 'GET', path: this.#url.pathname.replace(/\/$/, '') + path, headers };
    return protocol.request(this.#url, { ...options, defaultPort, createConnection: () => socket }).end(body);
  }

  /** Makes later requests open new connections, to another address if there is one. Failures together count once. */
  avoid(/** @type {Connection} */ connection) {
    if (connection.dialer !== this.dialer) return;
    this.dialer = { secureContext: this.dialer.secureContext };
    const address = connection.address ?? this.#inOrder()[0]?.address;
    this.#failed = [...this.#failed.filter((it) => it !== address && this.addresses.includes(it)), address];
  }

  /**
   * Returns the milliseconds in which the host accepts a connection, or Infinity.
   * @param {number} timeout
   * @returns {Promise<number>}
   */
  timeToConnect(timeout) {
    const host = this.#inOrder()[0]?.address ?? this.#host;
    const socket = net.connect({ host, port: this.port, timeout, lookup: this.#lookup.bind(this, Infinity) }).unref();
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
