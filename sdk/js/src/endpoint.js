// Makes and keeps the connections to one URL. Its host name may stand for several replicas.
import http from 'node:http';
import https from 'node:https';
import { connect, isIP } from 'node:net';
import { nameOf } from './names.js';

/** @typedef {import('./names.js').Address} Address */
/** @typedef {{ destroy: () => void }} Socket */
/** @typedef {Socket & { keepAlive: boolean, freeSockets: Record<string, Socket[]> }} Agent */

/** The settings of connections. An agent has one identity, because it keeps TLS sessions to resume. */
const AGENT_OPTIONS = { keepAlive: true, maxFreeSockets: 16, timeout: 30_000 };

export class Endpoint {
  #url;
  #protocol;
  #name;
  #certificates;
  /** @type {object | undefined} The certificates of the present connections. */
  #context;
  /** @type {Agent | undefined} */
  #agent;
  /** @type {string[]} The addresses that have failed, with the latest last. */
  #failed = [];
  /** @type {Set<string>} The wrong settings of which the program was warned since the last answer. */
  faults = new Set();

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

  /** Tells whether a connection has to wait for the name server. */
  get awaitsName() {
    return this.#name?.isAwaited ?? false;
  }

  /** Looks the host up if none of its addresses is known. The name server may be gone when they are needed. */
  prepare() {
    if (this.#name?.known.length === 0) this.#name.refresh();
  }

  /**
   * Sends a request, and returns it with the agent that has its connection.
   * @param {string} path
   * @param {Record<string, string>} headers
   * @param {string} [body]
   * @returns {{ request: object, agent: Agent }}
   */
  send(path, headers, body) {
    const secureContext = this.#certificates?.context();
    if (secureContext !== this.#context) this.#retire();
    this.#context = secureContext;
    const lookup = this.#lookup.bind(this);
    const agent = this.#agent ?? new this.#protocol.Agent({ ...AGENT_OPTIONS, secureContext, lookup });
    this.#agent = agent;
    // The path is not given as a part of the URL, where a lease name such as ".." would be resolved.
    const prefix = this.#url.pathname.replace(/\/$/, '');
    const options = { method: body ? 'POST' : 'GET', path: prefix + path, headers, agent };
    return { request: this.#protocol.request(this.#url, options).end(body), agent };
  }

  /**
   * Makes later requests open new connections, to another address if there is one. Requests that fail together count
   * once: the result is false if the agent was given up before.
   * @param {Agent} agent
   * @param {string} [address] The address of the connection, if it was made.
   * @returns {boolean}
   */
  avoid(agent, address = this.#inOrder()[0]?.address) {
    if (agent !== this.#agent) return false;
    this.#retire();
    const known = this.#name?.known.map((it) => it.address) ?? [];
    this.#failed = [...this.#failed.filter((it) => it !== address && known.includes(it)), address];
    return true;
  }

  /**
   * Returns the milliseconds in which the host accepts a connection, or Infinity.
   * @param {number} timeout
   * @returns {Promise<number>}
   */
  timeToConnect(timeout) {
    const host = this.#inOrder()[0]?.address ?? this.#url.hostname.replace(/^\[|\]$/g, '');
    const port = Number(this.#url.port) || (this.#protocol === https ? 443 : 80);
    const socket = connect({ host, port, timeout, lookup: this.#lookup.bind(this) }).unref();
    const begun = performance.now();
    return new Promise((resolve) => {
      socket.on('connect', () => resolve(performance.now() - begun));
      for (const failure of ['error', 'timeout']) socket.on(failure, () => resolve(Infinity));
    }).finally(() => socket.destroy());
  }

  close() {
    this.#agent?.destroy();
  }

  /** Closes the idle connections now, and the others when their requests have ended. */
  #retire() {
    if (!this.#agent) return;
    this.#agent.keepAlive = false;
    for (const socket of Object.values(this.#agent.freeSockets).flat()) socket.destroy();
    this.#agent = undefined;
  }

  #inOrder(addresses = this.#name?.known ?? []) {
    return addresses.toSorted((one, other) => this.#failed.indexOf(one.address) - this.#failed.indexOf(other.address));
  }

  /**
   * Stands in for `dns.lookup`. Node.js tries the next address when one accepts no connection within 250 ms.
   * @param {string} _host
   * @param {{ all?: boolean }} options
   * @param {(error: Error | null, addresses?: Address[] | string, family?: number) => void} callback
   */
  #lookup(_host, { all }, callback) {
    this.#name?.resolve().then((found) => {
      const addresses = this.#inOrder(found);
      if (all) callback(null, addresses);
      else callback(null, addresses[0].address, addresses[0].family);
    }, callback);
  }
}
