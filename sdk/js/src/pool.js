// Keeps the connections of a client that no attempt uses. The idle ones lead to the current endpoint. While there are
// holds, the last one is reserved for renewals. It stays even if the client has left its endpoint, until there is a
// better one: the call that has failed there may have lacked a descriptor, and then no other connection can be made.

/** @typedef {import('./endpoint.js').Endpoint} Endpoint */
/** @typedef {import('./connection.js').Connection} Connection */

const MAX_IDLE = 16;
const MAX_PARKED = 4;
const MAX_UNUSED_MS = 30_000;

/** @type {(connections: Connection[], isUnwanted: (connection: Connection, at: number) => unknown) => Connection[]} */
const closeIf = (connections, isUnwanted) => connections.filter((it, at) => (isUnwanted(it, at) ? it.close() : true));

export class Pool {
  /** The number of holds that last. */
  holds = 0;
  /** @type {Connection[]} The newest is last. */
  #idle = [];
  /** @type {Connection[]} Those of attempts that were given up. The ones that are idle again are the spares. */
  #parked = [];
  #current;
  #isClosed = false;

  /** @param {() => Endpoint} current */
  constructor(current) {
    this.#current = current;
  }

  /** The endpoint of the connection that the next renewal can take. */
  get reserved() {
    this.prune();
    return this.#idle.at(-1)?.endpoint;
  }

  get spares() {
    return this.#parked.filter((it) => it.isIdle && !it.endpoint.hasOldCertificates(it));
  }

  /** Returns an idle connection or a spare, if there is one. */
  take(/** @type {Endpoint} */ endpoint, mayTakeReserved = false) {
    endpoint.readCertificates();
    const isOpen = this.reserved === endpoint && (this.#idle.length > 1 || this.holds === 0 || mayTakeReserved);
    if (isOpen) return this.#idle.pop();
    return this.takeSpares(this.spares.filter((it) => it.endpoint === endpoint).slice(-1))[0];
  }

  /** Gives up some spares, or all. */
  takeSpares(spares = this.spares) {
    this.#parked = this.#parked.filter((it) => !spares.includes(it));
    // The failure of its attempt no longer counts against a spare.
    for (const spare of spares) Object.assign(spare, { dialer: spare.endpoint.dialer }).expireIn();
    return spares;
  }

  /** Takes back the connection of an attempt, once its response has ended. */
  put(/** @type {Connection} */ connection) {
    if (!connection.isIdle) return void connection.socket.once('free', () => this.put(connection));
    connection.expireIn(MAX_UNUSED_MS);
    this.#idle.push(connection);
    // The client may be about to move to the endpoint that has responded.
    setImmediate(() => this.prune());
  }

  /** Lets the handshake or the response of an attempt go on without it. */
  park(/** @type {Connection} */ connection) {
    connection.expireIn(MAX_UNUSED_MS);
    connection.socket.unref();
    // A socket that is still connecting has cost the replica nothing, and would keep the process alive.
    const open = closeIf([...this.#parked, connection], ({ socket }) => socket.destroyed || socket.connecting);
    this.#parked = closeIf(open, (_, at) => this.#isClosed || at >= MAX_PARKED);
  }

  abandonHandshakes() {
    this.#parked = closeIf(this.#parked, (it) => it.isOpening);
  }

  /** Closes the idle connections to an endpoint. */
  drop(/** @type {Endpoint} */ endpoint) {
    this.#idle = closeIf(this.#idle, (it) => it.endpoint === endpoint);
  }

  /** Closes all connections, and keeps none from now on. */
  close() {
    this.#isClosed = true;
    this.#parked = closeIf(this.#parked, Boolean);
    this.prune();
  }

  /** Closes the idle connections that are of no more use. */
  prune() {
    const open = closeIf(this.#idle, (it) => this.#isClosed || !it.isIdle || it.endpoint.hasOldCertificates(it));
    // Each endpoint has its own dialer, and a failure replaces it.
    const isGood = (/** @type {Connection} */ it) => it.dialer === this.#current().dialer;
    const kept = this.holds > 0 && !open.some(isGood) ? open.at(-1) : undefined;
    this.#idle = closeIf(open, (it) => it !== kept && !isGood(it));
    while (this.#idle.length > MAX_IDLE) this.#idle.shift()?.close();
  }
}
