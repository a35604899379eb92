import http from 'node:http';
import https from 'node:https';
import { now } from './clock.js';
import { isTemporary, parseMessage, TenureError } from './errors.js';
import { sleep } from './signals.js';
import { seconds } from './wire.js';

/** The time that one replica has for its first message. */
export const ATTEMPT_TIMEOUT_MS = 3000;
/** The time for the end of a response after its last message. Only then is a connection reused. */
const DRAIN_TIMEOUT_MS = 50;
/** The time within which streams are opened again. All streams of a replica break at once. */
const STREAM_SPREAD_MS = 250;

/**
 * @typedef {object} Call A request that is harmless to repeat.
 * @property {() => string} path Returns the path of the next attempt.
 * @property {object} [body] The body of a POST.
 * @property {AbortSignal} [signal] The signal that ends the call.
 * @property {(message: object) => void} [check] Throws if a message counts as a failed attempt.
 * @property {number} [attemptTimeoutMs] A replacement for ATTEMPT_TIMEOUT_MS.
 * @property {number} [maxSilenceMs] The longest time between two messages. Only streams have it.
 * @property {number} [retryUntil] The time before which a call that has had an answer is not given up.
 * @property {boolean} [inDoubt] The transport sets this once a failed attempt may have taken effect.
 */

/** Sends calls to one replica until that fails, and then to the next. */
export class Transport {
  #config;
  #agents;
  #current = 0;

  constructor(config) {
    this.#config = config;
    const options = { keepAlive: true, maxFreeSockets: 16, timeout: 30_000, secureContext: config.secureContext };
    this.#agents = new Map([http, https].map((protocol) => [protocol, new protocol.Agent(options)]));
  }

  close() {
    this.#agents.forEach((agent) => agent.destroy());
  }

  unary(path, body, signal) {
    return first(this.run({ path: () => path, body, signal }));
  }

  /** Yields the messages of a call, and repeats it until it is refused or has had no answer for the timeout. */
  async *run(call) {
    const { urls, timeoutMs } = this.#config;
    let deadline = now() + timeoutMs;
    for (let failures = 0; ; failures++) {
      call.signal?.throwIfAborted();
      // Each round through the replicas allows more time, so that a slow cluster is still of use.
      const allowed = (call.attemptTimeoutMs ?? timeoutMs / 3) * (1 + Math.floor(failures / urls.length));
      const limit = Math.max(Math.min(allowed, ATTEMPT_TIMEOUT_MS, deadline - now()), 1);
      let heard = false;
      try {
        for await (const message of this.attempt(call, limit)) {
          heard = true;
          yield message;
        }
      } catch (error) {
        call.inDoubt ||= heard || error.kind === 'outcome_unknown';
        call.signal?.throwIfAborted();
        // WAIT_MOVED means that a late attempt of this very call has taken the place in the queue.
        if (!isTemporary(error) && error.reason !== 'WAIT_MOVED') throw error;
        if (heard) [deadline, failures] = [Math.max(now() + timeoutMs, call.retryUntil ?? 0), 0];
        const backoff = 10 << Math.min(failures, 5);
        const spread = backoff + (heard ? Math.min(STREAM_SPREAD_MS, timeoutMs / 10) : 0);
        const delay = Math.max(error.retryAfterMs, backoff) + Math.random() * spread;
        error.kind = call.body && call.inDoubt ? 'outcome_unknown' : 'not_applied';
        if (now() + delay >= deadline) throw error;
        await sleep(delay, call.signal);
      }
    }
  }

  /** Yields the messages of one replica. The reader stops after the last one, so the end of the answer is an error. */
  async *attempt(call, timeoutMs) {
    const { urls } = this.#config;
    const index = this.#current;
    let request, response, timer;
    let [connected, heard] = [false, false];
    const abort = () => request.destroy(new Error('the call was aborted'));
    const expire = () => (response ?? request).destroy(new Error('the replica did not answer in time'));
    try {
      request = this.#send(urls[index], call, timeoutMs);
      request.on('socket', (socket) => {
        if (!socket.connecting) connected = true;
        else socket.once(socket.encrypted ? 'secureConnect' : 'connect', () => (connected = true));
      });
      call.signal?.addEventListener('abort', abort);
      timer = setTimeout(expire, timeoutMs);
      response = await new Promise((resolve, reject) => request.on('response', resolve).on('error', reject));
      for await (const text of texts(response, call.maxSilenceMs && response.statusCode === 200)) {
        clearTimeout(timer);
        const message = parseMessage(response.statusCode, text);
        call.check?.(message);
        heard = true;
        yield message;
        timer = setTimeout(expire, call.maxSilenceMs);
      }
      throw new Error('the answer broke off');
    } catch (cause) {
      const kind = connected ? 'outcome_unknown' : 'not_applied';
      const message = `${urls[index]}: ${cause.message || cause.code}`;
      const error = cause instanceof TenureError
        ? new TenureError(cause.kind, message, cause)
        : new TenureError(kind, message, { cause });
      // A caller whose deadlines are shorter than an attempt must get away from a frozen replica, too.
      const suspect = isTemporary(error) && !(heard && call.signal?.aborted);
      if (suspect && this.#current === index) this.#current = (index + 1) % urls.length;
      throw error;
    } finally {
      clearTimeout(timer);
      call.signal?.removeEventListener('abort', abort);
      response?.resume();
      if (response?.complete === false) setTimeout(() => response.complete || abort(), DRAIN_TIMEOUT_MS).unref();
    }
  }

  #send(url, call, timeoutMs) {
    const protocol = url.startsWith('https:') ? https : http;
    const headers = { 'Content-Type': 'application/json', 'Tenure-Timeout': seconds(timeoutMs) };
    const token = this.#config.token();
    if (token) headers.Authorization = `Bearer ${token}`;
    // The path is not given as a part of the URL, where a lease name such as ".." would be resolved.
    const path = new URL(url).pathname.replace(/\/$/, '') + call.path();
    const body = JSON.stringify(call.body);
    const agent = this.#agents.get(protocol);
    return protocol.request(url, { method: body ? 'POST' : 'GET', path, headers, agent }).end(body);
  }
}

/** Returns the first message, and ends the call. */
export async function first(messages) {
  for await (const message of messages) return message;
}

/** Yields each line of a stream, or the whole of another response. */
async function* texts(response, isStream) {
  let rest = '';
  for await (const chunk of response.setEncoding('utf8').iterator({ destroyOnReturn: false })) {
    rest += chunk;
    if (!isStream) continue;
    const lines = rest.split('\n');
    rest = lines.pop();
    yield* lines.filter(Boolean);
  }
  if (rest || !isStream) yield rest;
}
