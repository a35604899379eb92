// Gives each socket an agent of its own, because a shared agent would give any socket to any request.

/** @typedef {import('./endpoint.js').Endpoint} Endpoint */
/**
 * @typedef {object} Agent The part of an agent of Node.js that is used here.
 * @property {{ secureContext?: object }} options
 * @property {Record<string, { destroyed: boolean }[]>} freeSockets
 * @property {(...settings: unknown[]) => object} createConnection
 * @property {(event: 'free', listener: () => void) => void} once
 * @property {() => void} destroy
 */

export class Connection {
  /**
   * @param {Endpoint} endpoint
   * @param {Agent} dialer The agent that makes the socket, and keeps the TLS sessions to resume.
   * @param {Agent} agent
   */
  constructor(endpoint, dialer, agent) {
    this.endpoint = endpoint;
    this.dialer = dialer;
    this.agent = agent;
    agent.createConnection = (...settings) => dialer.createConnection(...settings);
  }

  get isIdle() {
    return Object.values(this.agent.freeSockets).flat().some((socket) => !socket.destroyed);
  }

  /**
   * Calls back when the response has ended, unless the socket is closed before.
   * @param {() => void} callback
   */
  whenIdle(callback) {
    if (this.isIdle) callback();
    else this.agent.once('free', callback);
  }

  close() {
    this.agent.destroy();
  }
}
