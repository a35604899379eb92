import { setMaxListeners } from 'node:events';
import { describe, isAboutOwnCertificate, wrongSetting } from './causes.js';
import { now } from './clock.js';
import { Discovery } from './discovery.js';
import { Endpoint } from './endpoint.js';
import { afterDoubt, isTemporary, parseMessage, TenureError } from './errors.js';
import { lookForHome } from './home.js';
import { Order } from './order.js';
import { ATTEMPT_TIMEOUT_MS, Latency, Pace, releaseHedges, SHORT_TIMEOUT_MS } from './pacing.js';
import { Pool } from './pool.js';
import { Load } from './renewal-policy.js';
import { link, sleep, unlessAborted } from './signals.js';
import { Standby } from './standby.js';
import { Turns } from './turns.js';
import { Outage, warn } from './warnings.js';
import { seconds } from './wire.js';

const PROBE_TIMEOUT_MS = 2000;
/** Limits the concurrent release hedges of a client, because each opens a connection. */
const MAX_RELEASE_HEDGES = 32;
/** The pause between attempts to send a report without a release. */
const REPORT_RETRY_DELAY_MS = 500;
/** A linearizable read that every caller may make. The lease does not have to exist. */
const PROBE_PATH = '/v1/namespaces/tenure-system/leases/probe';
/** The time within which streams are opened again. All streams of a replica break at once. */
const STREAM_SPREAD_MS = 250;
/** The time for which a call goes on when a setting is wrong for every replica. A file may be about to be replaced. */
const WRONG_SETTING_TIMEOUT_MS = 1000;
/** The time of use after which the names of all replicas are looked up. A lookup would delay the end of a script. */
const PREPARE_DELAY_MS = 1000;

/**
 * @typedef {object} Call A request with the rules for its retries.
 * @property {() => string} path Returns the path of the next attempt.
 * @property {object} [body] The body of a POST.
 * @property {AbortSignal} [signal] The signal that ends the call.
 * @property {(message: object) => void} [check] Throws if a message counts as a failed attempt.
 * @property {number} [attemptTimeoutMs] A replacement for the attempt timeout of the client.
 * @property {number} [maxSilenceMs] The longest time between two messages. Only streams have it.
 * @property {number} [retryUntil] The time before which a call that has had an answer is not given up.
 * @property {boolean} [isBackground] True if its attempts do not keep the process alive.
 * @property {boolean} [mayTakeReserved] True if it may take the connection that is reserved for renewals.
 * @property {number} [deadline] The time at which the call is given up, in place of the timeout of the client.
 * @property {boolean} [isRelease] True allows hedges behind one address.
 * @property {string} [report] The value of the Tenure-Report header.
 * @property {() => void} [onFailure] Is told of each failed attempt.
 * @property {boolean} [inDoubt] The transport sets this once a failed attempt may have taken effect.
 */

/**
 * @typedef {object} Route The way of one attempt.
 * @property {Endpoint} endpoint
 * @property {boolean} [isRenewal] True for renewals and claims, which alone give up the reserved connection.
 * @property {number} [leftMs] The time that a renewal had left when it was first sent.
 * @property {boolean} [isFresh] True if it must open a new connection.
 * @property {boolean} [isDetached] True if its outcome has no effect on the order of the endpoints.
 * @property {boolean} [isGivenUp] True once it has timed out or lost its race. An abort then parks its connection.
 * @property {import('./connection.js').Connection} [connection] The transport sets this and the rest.
 * @property {boolean} [isSent]
 * @property {boolean} [isMisconfigured] True if a wrong setting has made it fail.
 */

/** Sends calls to one replica until that fails, and then to the next. */
export class Transport {
  /** @type {Pool} */
  pool = new Pool(() => this.order.current);
  /** @type {Order} */
  order;
  standby;
  load = new Load();
  latency = new Latency();
  #config;
  #discovery;
  #openHedges = 0;
  #reports = new Turns();
  #closed = new AbortController();
  #outage = new Outage();
  #preparation;

  constructor(config) {
    this.#config = config;
    setMaxListeners(0, this.#closed.signal);
    this.order = new Order(config.urls.map((url) => new Endpoint(url, config.certificates)), () => this.pool.prune());
    this.standby = new Standby(this, config.standbyConnection);
    // A holder needs no second connection for this.
    const ask = (endpoint, path) =>
      this.#aside({ path: () => path, isBackground: true, mayTakeReserved: true }, ATTEMPT_TIMEOUT_MS, { endpoint });
    if (config.discovery) this.#discovery = new Discovery(this.order, config.certificates, ask);
  }

  /** Returns the time at which a call that begins now is given up. */
  deadline() {
    return now() + this.#config.timeoutMs;
  }

  close() {
    this.#closed.abort();
    clearTimeout(this.#preparation);
    this.#discovery = undefined;
    this.standby.close();
    this.pool.close();
  }

  unary(path, body, signal) {
    return first(this.run({ path: () => path, body, signal }));
  }

  release(path, body) {
    return first(this.run({ path: () => path, body, isRelease: true }));
  }

  /**
   * Makes one attempt to deliver a report, and tells whether a replica has accepted or rejected it. Its failure is not
   * logged, and has no effect on other calls.
   */
  tryOnce(call, endpoint = this.order.current) {
    const timeoutMs = Math.min(ATTEMPT_TIMEOUT_MS, this.#config.timeoutMs);
    const sent = this.#reports.take(() => this.#aside(call, timeoutMs, { endpoint }));
    return sent.then(() => true).catch((error) => !isTemporary(error));
  }

  /** Retries a report silently, until a replica has accepted or rejected it, the timeout, or `close`. */
  async keepTrying(call) {
    const { signal } = this.#closed;
    const deadline = now() + this.#config.timeoutMs;
    for (let failures = 0; !signal.aborted && now() < deadline; failures++) {
      const { endpoints } = this.order;
      if (await this.tryOnce({ ...call, signal }, endpoints[failures % endpoints.length])) return;
      await sleep(REPORT_RETRY_DELAY_MS, signal, { ref: false }).catch(() => {});
    }
  }

  /** Yields the messages of a call, and repeats it until it is refused or has had no answer for the timeout. */
  async *run(call) {
    const { timeoutMs } = this.#config;
    const began = now();
    let deadline = call.deadline ?? began + timeoutMs;
    /** The number of failures in a row that a wrong setting has caused, for each endpoint. */
    const wrong = new Map();
    let wasServed = false;
    const pace = new Pace(this.latency, timeoutMs, call.maxSilenceMs ? began : Infinity);
    for (let failures = 0; ; failures++) {
      call.signal?.throwIfAborted();
      const replicas = this.order.endpoints.reduce((sum, endpoint) => sum + endpoint.size, 0);
      const limit = pace.begin(now(), deadline, 1 + Math.floor(failures / replicas), call.attemptTimeoutMs);
      const route = { endpoint: this.order.current, isFresh: pace.isShort };
      let heard = false;
      try {
        const messages = call.isRelease ? this.#hedged(call, limit, route) : this.attempt(call, limit, route);
        for await (const message of messages) {
          if (!heard) pace.answered(now());
          heard = true;
          yield message;
        }
      } catch (error) {
        call.onFailure?.();
        const restarts = pace.failed(now(), error, heard, this.order.endpoints.length === 1);
        const wasInDoubt = call.body && call.inDoubt;
        call.inDoubt ||= heard || error.kind === 'outcome_unknown';
        call.signal?.throwIfAborted();
        // WAIT_MOVED means that a late attempt of this very call has taken the place in the queue.
        if (!isTemporary(error) && error.reason !== 'WAIT_MOVED') throw wasInDoubt ? afterDoubt(error) : error;
        if (restarts) [deadline, failures] = [Math.max(now() + timeoutMs, call.retryUntil ?? 0), 0];
        const backoff = 10 << Math.min(failures, 5);
        const spread = backoff + (heard ? Math.min(STREAM_SPREAD_MS, timeoutMs / 10) : 0);
        const delay = Math.max(error.retryAfterMs, backoff) + Math.random() * spread;
        error.kind = call.body && call.inDoubt ? 'outcome_unknown' : 'not_applied';
        if (now() + delay >= deadline && !pace.wasShed) throw error;
        if (route.isMisconfigured) wrong.set(route.endpoint, (wrong.get(route.endpoint) ?? 0) + 1);
        else wrong.clear();
        // A waiter or a watch that has worked has settings that were right, and something to lose.
        wasServed ||= heard;
        const isHopeless = !wasServed && this.order.endpoints.every((it) => wrong.get(it) >= it.size);
        if (isHopeless && now() - began >= WRONG_SETTING_TIMEOUT_MS) throw error;
        await sleep(delay, call.signal, { ref: !call.isBackground });
      }
    }
  }

  /**
   * Makes an attempt to release, and hedges it behind one address, where each attempt may meet the same frozen replica.
   * The attempt itself keeps its time, so a hedge never makes a release fail on a slow cluster.
   */
  async *#hedged(call, timeoutMs, route) {
    const ended = new AbortController();
    const { signal, unlink } = link(call.signal, ended.signal);
    const [routes, hedges] = [[route], []];
    let answer;
    const end = () => {
      for (const each of routes) Object.assign(each, { isDetached: true, isGivenUp: !call.signal?.aborted });
      ended.abort();
    };
    const hedge = async () => {
      if (this.#openHedges >= MAX_RELEASE_HEDGES) return;
      this.#openHedges++;
      routes.push({ endpoint: route.endpoint, isFresh: true });
      try {
        answer = await this.#aside({ ...call, signal }, SHORT_TIMEOUT_MS, routes.at(-1));
        end();
      } catch (error) {
        call.inDoubt ||= error.kind === 'outcome_unknown';
      } finally {
        this.#openHedges--;
      }
    };
    const delays = releaseHedges(timeoutMs, this.order.endpoints.length === 1 && this.load.isLight);
    const timers = delays.map((delay) => setTimeout(() => hedges.push(hedge()), delay).unref());
    try {
      answer = await first(this.attempt({ ...call, signal }, timeoutMs, route));
    } catch (error) {
      if (!answer) throw error;
    } finally {
      timers.forEach(clearTimeout);
      end();
      unlink();
      await Promise.all(hedges);
    }
    yield answer;
  }

  /** Makes one attempt that has no effect on other calls, and returns its message. */
  #aside(call, timeoutMs, route) {
    return first(this.attempt(call, timeoutMs, Object.assign(route, { isDetached: true })));
  }

  /**
   * Yields the messages of one replica. The reader stops after the last one, so the end of the answer is an error.
   * @param {Call} call
   * @param {number} timeoutMs
   * @param {Route} route
   */
  async *attempt(call, timeoutMs, route) {
    const { endpoint } = route;
    let texts, timer, interrupt;
    let heard = false;
    // What an attempt waits for goes on when it stops, unless its connection is closed.
    const wait = (work) => new Promise((resolve, reject) => work.then(resolve, (interrupt = reject)));
    const stop = (why) => {
      if (route.isGivenUp && !(route.isSent && call.maxSilenceMs)) this.pool.park(route.connection);
      else route.connection.close();
      interrupt(new Error(why));
    };
    const abort = () => stop('the call was aborted');
    const expire = () => {
      route.isGivenUp = true;
      stop(endpoint.silence);
    };
    try {
      let token = this.#config.token(timeoutMs);
      if (typeof token !== 'string') token = await unlessAborted(token, call.signal);
      call.signal?.throwIfAborted();
      route.connection = this.#unusedConnection(route, call) ?? endpoint.connect(route.leftMs);
      call.signal?.addEventListener('abort', abort);
      timer = setTimeout(expire, timeoutMs);
      if (call.isBackground) timer.unref();
      if (route.connection.isOpening) await wait(route.connection.opened);
      call.signal?.throwIfAborted();
      if (!call.isBackground) route.connection.socket.ref();
      const headers = { 'Content-Type': 'application/json', 'Tenure-Timeout': seconds(timeoutMs) };
      if (call.report) headers['Tenure-Report'] = call.report;
      if (token) headers.Authorization = `Bearer ${token}`;
      route.isSent = true;
      texts = route.connection.request(call.path(), headers, JSON.stringify(call.body), Boolean(call.maxSilenceMs));
      for (let text = await wait(texts.next()); !text.done; text = await wait(texts.next())) {
        clearTimeout(timer);
        // The client has a connection that works, so it needs no parked handshake.
        if (!heard) this.pool.abandonHandshakes();
        const message = parseMessage(...text.value);
        call.check?.(message);
        heard = true;
        if (!route.isDetached) this.#served(endpoint);
        yield message;
        timer = setTimeout(expire, call.maxSilenceMs);
      }
      throw new Error('the response was cut off');
    } catch (cause) {
      if (!(cause instanceof TenureError || route.isGivenUp)) route.connection?.close();
      const fault = cause instanceof TenureError ? undefined : wrongSetting(cause);
      const kind = route.isSent && !fault ? 'outcome_unknown' : 'not_applied';
      const message = `${endpoint.label}: ${fault ?? describe(cause)}`;
      const error = cause instanceof TenureError
        ? new TenureError(cause.kind, message, cause)
        : new TenureError(kind, message, { cause });
      if (error.status === 'UNAUTHENTICATED') this.#config.tokenFunction?.rejected();
      if (route.isDetached) throw error;
      if (fault) {
        route.isMisconfigured = !isAboutOwnCertificate(cause);
        if (!endpoint.faults.has(fault)) warn(message);
        endpoint.faults.add(fault);
      } else if (!isTemporary(error)) this.#served(endpoint);
      else if (!call.signal?.aborted) this.#outage.failed(message);
      // A caller whose deadlines are shorter than an attempt must get away from a frozen replica, too.
      if ((isTemporary(error) || route.isRenewal) && !(heard && call.signal?.aborted)) this.#leave(route, error);
      throw error;
    } finally {
      clearTimeout(timer);
      call.signal?.removeEventListener('abort', abort);
      texts?.return();
      if (route.connection && !route.isGivenUp) this.pool.put(route.connection);
    }
  }

  #unusedConnection({ endpoint, isFresh, isRenewal }, { mayTakeReserved }) {
    if (isFresh) return undefined;
    return this.pool.take(endpoint, mayTakeReserved) ?? (isRenewal ? this.standby.take(endpoint) : undefined);
  }

  /** Makes the next attempt at the endpoint of a renewal take another connection, to another address if it has one. */
  disconnect(/** @type {Route} */ { endpoint, connection }) {
    if (connection) endpoint.avoid(connection);
    this.pool.drop(endpoint);
  }

  #probe(endpoint) {
    const read = this.#aside({ path: () => PROBE_PATH, isBackground: true }, PROBE_TIMEOUT_MS, { endpoint });
    return read.then(() => true).catch((error) => error.reason === 'LEASE_NOT_FOUND');
  }

  #served(endpoint) {
    endpoint.faults.clear();
    this.#outage.end();
    this.#discovery?.answered(endpoint);
    lookForHome(this.order, (home) => this.#probe(home));
    const prepare = () => this.order.endpoints.forEach((it) => it.prepare());
    this.#preparation ??= setTimeout(prepare, PREPARE_DELAY_MS).unref();
  }

  /** Prefers all other replicas to one that has failed. */
  #leave(route, { status }) {
    const { endpoint, connection, isRenewal, isGivenUp, isSent } = route;
    // New connections would add to the load of a replica that has too much.
    if (connection && status !== 'RESOURCE_EXHAUSTED') {
      if (isRenewal && !isGivenUp) connection.close();
      if (isRenewal) this.disconnect(route);
      else endpoint.avoid(connection);
    }
    // After an attempt that could not connect, a spare saves the next one its handshake.
    this.order.avoid(endpoint, isSent ? undefined : this.pool.spares[0]?.endpoint);
    this.#discovery?.hurry();
  }
}

/** Returns the first message, and ends the call. */
export async function first(messages) {
  for await (const message of messages) return message;
}
