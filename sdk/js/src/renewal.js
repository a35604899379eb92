// Renews a batch of holds with a hedged request. See docs/contributing/sdk-rules.md.
import { setMaxListeners } from 'node:events';
import { MAX_SLEEP_MS, now } from './clock.js';
import { TenureError } from './errors.js';
import { hedgeDelays, isFallbackDue, isRenewalSlow, maxBackoff, USUAL_HEDGES } from './pacing.js';

/** @typedef {import('./endpoint.js').Endpoint} Endpoint */
/** @typedef {import('./hold.js').Hold} Hold */
/** @typedef {import('./transport.js').Route} Route */
/** @typedef {{ sent: number, results: object[] }} Answer */
/**
 * @typedef {object} Lane A series of attempts, of which each replaces one that has failed.
 * @property {Route} [route]
 * @property {Endpoint} [fallback] The only reachable endpoint, if the lane is a single attempt there.
 * @property {number} sent
 * @property {number} due The time of the next attempt, or Infinity while one is unanswered.
 */

export class Renewal {
  #transport;
  #holds;
  #call;
  #onAnswer;
  /** The times at which further lanes begin. */
  #hedges;
  #interval;
  /** The longest time between the sending of an attempt that fails at once and that of the next. */
  #pause;
  /** @type {Lane[]} */
  #lanes = [{ sent: 0, due: -Infinity }];
  /** @type {Map<Endpoint, boolean>} True for the endpoints whose last attempt could not connect. */
  #unreachable = new Map();
  #ended = new AbortController();
  /** @type {ReturnType<typeof setTimeout> | undefined} */
  #timer;

  /**
   * @param {import('./transport.js').Transport} transport
   * @param {Hold[]} holds
   * @param {import('./transport.js').Call} call
   * @param {(answer: Answer) => void} onAnswer Gets the first answer, unless all holds are over before.
   */
  constructor(transport, holds, call, onAnswer) {
    const at = now();
    const interval = Math.min(...holds.map((hold) => hold.terms.renewEvery));
    const left = Math.min(...holds.map((hold) => hold.remaining(at)));
    this.#transport = transport;
    this.#holds = holds;
    this.#call = { ...call, signal: this.#ended.signal, isBackground: true, leftMs: left };
    this.#onAnswer = onAnswer;
    this.#hedges = hedgeDelays(interval, left, transport.hedgesDensely).map((delay) => at + delay);
    setMaxListeners(0, this.#ended.signal);
    this.#interval = interval;
    this.#pause = Math.min(interval / 10, maxBackoff(left));
  }

  /** Sends the attempts that are due, and goes on by itself. */
  advance() {
    clearTimeout(this.#timer);
    const at = now();
    const left = Math.max(...this.#holds.map((hold) => hold.remaining(at)));
    if (left === 0) return this.#ended.abort();
    if (at >= this.#hedgeDue()) {
      const message = `${this.#lanes[0].route?.endpoint.label}: the replica did not respond in time`;
      this.#noteFailure(new TenureError('outcome_unknown', message));
      this.#hedges.shift();
      // Further lanes would only multiply the retries of attempts that fail at once.
      const isRetrying = this.#lanes.some((lane) => lane.due !== Infinity);
      if (this.#lanes.length <= USUAL_HEDGES || !isRetrying) this.#lanes.push({ sent: at, due: at });
    }
    for (const lane of this.#lanes) if (at >= lane.due) this.#send(lane, Math.max(left, 1));
    const wakeAt = Math.min(at + MAX_SLEEP_MS, this.#hedgeDue(), ...this.#lanes.map((lane) => lane.due));
    this.#timer = setTimeout(() => this.advance(), Math.max(Math.ceil(wakeAt - at), 1));
    Object(this.#timer).unref();
  }

  /** Returns the time of the next hedge. Attempts that fail at once are not silent, and so put it off. */
  #hedgeDue() {
    const oldest = Math.min(...this.#lanes.filter((lane) => lane.due === Infinity).map((lane) => lane.sent));
    return Math.max(this.#hedges[0] ?? Infinity, oldest + this.#pause);
  }

  /** @param {unknown} failure */
  #noteFailure(failure) {
    for (const hold of this.#holds) {
      hold.failure = failure;
      hold.reporter.lastReason = Object(failure).reason || hold.reporter.lastReason;
    }
  }

  /**
   * @param {Lane} lane
   * @param {number} timeoutMs
   */
  async #send(lane, timeoutMs) {
    const { order } = this.#transport;
    const endpoint = lane.fallback ?? this.#choose(lane);
    // The connection and the address of a silent attempt may be to blame.
    for (const { route, due } of this.#lanes) {
      if (route?.endpoint === endpoint && due === Infinity) this.#transport.disconnect(route);
    }
    const leads = endpoint !== order.current;
    lane.route = { endpoint, isRenewal: true };
    Object.assign(lane, { sent: now(), due: Infinity });
    try {
      for await (const { results } of this.#transport.attempt(this.#call, timeoutMs, lane.route)) {
        if (this.#ended.signal.aborted) return;
        if (leads) order.follow(endpoint);
        for (const { route } of this.#lanes) if (route) route.isDetached = true;
        this.#transport.latency.wasRenewalSlow = isRenewalSlow(now() - lane.sent, this.#interval);
        this.#onAnswer({ sent: lane.sent, results });
        this.#transport.standby?.renewed(endpoint, lane.route.announcement);
        break;
      }
      clearTimeout(this.#timer);
      this.#ended.abort();
    } catch (error) {
      if (this.#ended.signal.aborted) return;
      this.#noteFailure(error);
      // Clients that have lost the same replica come back at different times.
      lane.due = lane.sent + (lane.route.blamesStandby ? 0 : (this.#pause * (1 + Math.random())) / 2);
      if (lane.fallback) this.#lanes = this.#lanes.filter((it) => it !== lane);
      const { kind, reason } = Object(error);
      this.#unreachable.set(endpoint, kind === 'not_applied' && !reason);
      if (this.#unreachable.get(endpoint)) this.#fallBack();
      this.advance();
    }
  }

  /** Adds a lane for the only reachable endpoint, if that has been silent for long enough. */
  #fallBack() {
    const { order, latency } = this.#transport;
    const reachable = order.endpoints.filter((it) => !this.#unreachable.get(it));
    const silent = this.#lanes.filter((lane) => lane.due === Infinity && lane.route?.endpoint === reachable[0]);
    if (reachable.length !== 1 || silent.length === 0) return;
    const at = now();
    const left = Math.max(...this.#holds.map((hold) => hold.remaining(at)));
    if (isFallbackDue(silent.length, at - Math.max(...silent.map((lane) => lane.sent)), left, latency.wasRenewalSlow)) {
      this.#lanes.push({ sent: at, due: at, fallback: reachable[0] });
    }
  }

  /**
   * Returns the first of the endpoints that the fewest other lanes have.
   * @param {Lane} lane
   * @returns {Endpoint}
   */
  #choose(lane) {
    const { order, pool } = this.#transport;
    const reserved = this.#lanes[0].route ? undefined : pool.reserved;
    if (reserved && order.endpoints.includes(reserved)) return reserved;
    /** @param {Endpoint} endpoint */
    const taken = (endpoint) => this.#lanes.filter((it) => it !== lane && it.route?.endpoint === endpoint).length;
    return order.endpoints.toSorted((one, other) => taken(one) - taken(other))[0];
  }
}
