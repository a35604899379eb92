// One socket to a replica. It has no agent, so it is opened apart from its first request, and can outlive an attempt.
import { once } from 'node:events';

/** The time to make a connection. A TLS handshake may take longer. */
const CONNECT_TIMEOUT_MS = 5000;
/** The time for the end of a response after its last message. Only then is a connection reused. */
const DRAIN_TIMEOUT_MS = 50;
const TCP_KEEPALIVE_MS = 30_000;

export class Connection {
  isOpening = true;
  /** @type {string | undefined} It is known before the handshake, which may fail or hang. */
  address;
  /** The Tenure-Standby header of the last response. */
  announcement = '';
  #isBusy = false;
  /** @type {ReturnType<typeof setTimeout> | undefined} */
  #expiry;

  /**
   * @param {import('./endpoint.js').Endpoint} endpoint
   * @param {import('./endpoint.js').Dialer} dialer
   * @param {Untyped} socket It keeps the process alive only after its `ref`, until the response has ended.
   */
  constructor(endpoint, dialer, socket) {
    this.endpoint = endpoint;
    this.dialer = dialer;
    this.socket = socket.unref().on('error', () => {});
    Object(setTimeout(() => socket.connecting && this.close(endpoint.silence), CONNECT_TIMEOUT_MS)).unref();
    socket.once('connect', () => {
      this.address = socket.unref().setNoDelay().setKeepAlive(true, TCP_KEEPALIVE_MS).remoteAddress;
    });
    socket.on('free', () => {
      this.#isBusy = false;
      socket.unref();
    });
    this.opened = once(socket, socket.encrypted ? 'secureConnect' : 'connect');
    this.opened.then(() => Object.assign(this, { isOpening: false })).catch(() => {});
  }

  get isIdle() {
    return !this.isOpening && !this.#isBusy && this.socket.writable;
  }

  /** Closes the connection after a time, unless it carries another request before. Without a time, it stays open. */
  expireIn(/** @type {number | undefined} */ delayMs = undefined) {
    clearTimeout(this.#expiry);
    if (delayMs) this.#expiry = Object(setTimeout(() => this.close(), delayMs)).unref();
  }

  /**
   * Sends a request. Yields each line of a stream, or the whole of another response, with the HTTP status.
   * @type {(path: string, headers: object, body?: string, isStream?: boolean) => AsyncGenerator<[number, string]>}
   */
  async *request(path, headers, body, isStream) {
    this.expireIn();
    this.#isBusy = true;
    const request = this.endpoint.send(this.socket, path, headers, body);
    const response = await new Promise((resolve, reject) => request.on('response', resolve).on('error', reject));
    const status = response.statusCode;
    this.announcement = response.headers['tenure-standby'] ?? '';
    let rest = '';
    try {
      for await (const chunk of response.setEncoding('utf8').iterator({ destroyOnReturn: false })) {
        rest += chunk;
        if (!isStream || status !== 200) continue;
        const lines = rest.split('\n');
        rest = lines.pop() ?? '';
        for (const line of lines) if (line) yield [status, line];
      }
      if (rest || !isStream || status !== 200) yield [status, rest];
    } finally {
      const closeUnlessComplete = () => response.complete || this.close();
      if (!response.resume().complete) Object(setTimeout(closeUnlessComplete, DRAIN_TIMEOUT_MS)).unref();
    }
  }

  close(why = 'the client has closed the connection') {
    this.expireIn();
    this.socket.destroy(new Error(why));
  }
}
