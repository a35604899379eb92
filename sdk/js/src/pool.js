// Keeps the idle connections of a client, which lead to the current endpoint. While there are holds, the last one is
// reserved for renewals. It stays even if the client has left its endpoint, until there is a better one: the call that
// has failed there may have lacked a descriptor, and then no other connection can be made.

/** @typedef {import('./endpoint.js').Endpoint} Endpoint */
/** @typedef {import('./connection.js').Connection} Connection */

const MAX_IDLE = 16;

export class Pool {
  /** The number of holds that last. */
  holds = 0;
  /** @type {Connection[]} The newest is last. */
  #idle = [];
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

  /**
   * Returns an idle connection, or one that is still to be made.
   * @param {Endpoint} endpoint
   * @param {{ mayTakeReserved?: boolean, leftMs?: number }} call
   */
  take(endpoint, { mayTakeReserved, leftMs }) {
    endpoint.readCertificates();
    const isOpen = this.reserved === endpoint && (this.#idle.length > 1 || this.holds === 0 || mayTakeReserved);
    return (isOpen && this.#idle.pop()) || endpoint.newConnection(leftMs);
  }

  /**
   * Takes back the connection of an attempt, once its response has ended.
   * @param {Connection} connection
   */
  put(connection) {
    connection.whenIdle(() => {
      this.#idle.push(connection);
      this.prune();
    });
  }

  /**
   * Closes all connections to an endpoint.
   * @param {Endpoint} endpoint
   */
  drop(endpoint) {
    this.#closeIf((it) => it.endpoint === endpoint);
  }

  /** Closes the idle connections, and keeps none from now on. */
  close() {
    this.#isClosed = true;
    this.prune();
  }

  /** Closes the connections that are of no more use. */
  prune() {
    this.#closeIf((it) => this.#isClosed || !it.isIdle || it.endpoint.hasOldCertificates(it));
    /** @param {Connection} connection */
    const isGood = (connection) => connection.endpoint === this.#current() && !connection.endpoint.doubts(connection);
    const spared = this.holds > 0 && !this.#idle.some(isGood) ? this.#idle.at(-1) : undefined;
    this.#closeIf((it) => it !== spared && !isGood(it));
    if (this.#idle.length > MAX_IDLE) this.#idle.shift()?.close();
  }

  /** @param {(connection: Connection) => boolean} isUnwanted */
  #closeIf(isUnwanted) {
    this.#idle = this.#idle.filter((connection) => {
      const closes = isUnwanted(connection);
      if (closes) connection.close();
      return !closes;
    });
  }
}
