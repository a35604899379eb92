// Decides when a renewal is sent, hedged, retried and given up, and where each attempt goes. Nothing here reads a
// clock, draws a random number or does I/O. Times are milliseconds from any fixed moment, and `random` is a number from
// 0 to 1. All SDKs make the same decisions, which sdk-tests/renewals.json records.

/** The shortest silence after which a renewal is hedged. */
const MIN_HEDGE_DELAY = 20;
/** The number of hedges of a client that can reach only one endpoint, and the shortest time between them. */
const SEARCH_HEDGES = 10;
const MIN_SEARCH_STEP = 100;
/** The slowest response after which a silence is taken for a dead replica, and not for a busy cluster. */
const QUICK_RESPONSE = 1000;
/** The time for which a client believes a report of overload. */
const OVERLOAD_TIME = 30_000;
/** The multiple of its last response time for which an overloaded cluster must be silent before a hedge. */
const OVERLOAD_PATIENCE = 4;
const MIN_BACKOFF = 10;
const MAX_BACKOFF = 500;
const MAX_REJOIN_DELAY = 10_000;

/** Returns the time from sending a successful renewal to sending the next one. */
export const renewalDelay = (/** @type {number} */ interval, /** @type {number} */ granted, jitter = 0, random = 0) =>
  Math.min(interval, granted / 3) * Math.max(1 + jitter * (2 * random - 1), 0);

/**
 * Returns the time of the next renewal after a report of overload: halfway to the end, or after three intervals.
 * @type {(due: number, sent: number, end: number) => number}
 */
export const postponed = (due, sent, end) => Math.max(due, sent + Math.min((end - sent) / 2, 3 * (due - sent)));

/**
 * Returns the pause before a heartbeat asks for its lost lease again, after so many calls that have failed.
 * @type {(duration: number, failures: number, random: number) => number}
 */
export const rejoinDelay = (duration, failures, random) =>
  (Math.min(duration / 4, MAX_REJOIN_DELAY) / (4 >> Math.min(failures, 2))) * random;

/** What the last renewal of a client has shown. Only a light load allows connections that may not be needed. */
export class Load {
  constructor(isLight = true, overloadedUntil = 0, responseTime = 0) {
    this.isLight = isLight;
    this.overloadedUntil = overloadedUntil;
    this.responseTime = responseTime;
  }

  /** @type {(now: number, sent: number, schedule: Schedule, isOverloaded: boolean) => Load} */
  static ofResponse(now, sent, { interval }, isOverloaded) {
    const quick = Math.min(interval || QUICK_RESPONSE, QUICK_RESPONSE);
    return isOverloaded ? new Load(false, now + OVERLOAD_TIME, now - sent) : new Load(now - sent <= quick);
  }
}

/** The times of one renewal. */
export class Schedule {
  /**
   * @param {number} now
   * @param {number} left The time within which the renewal should succeed.
   * @param {number} interval It is zero for a claim.
   * @param {Load} load
   */
  constructor(now, left, interval, load) {
    this.begun = now;
    this.left = left;
    this.interval = interval;
    this.maySearch = load.isLight;
    const inOverload = Math.max(0.75 * left, OVERLOAD_PATIENCE * load.responseTime);
    this.patience = Math.max(now < load.overloadedUntil ? inOverload : left / 2, MIN_HEDGE_DELAY);
    this.step = this.patience / SEARCH_HEDGES;
  }

  /** Returns the time of an attempt beside `open` others. Slow responses at most double what a client sends. */
  attemptDue(/** @type {number} */ open) {
    const delays = [0, this.patience, 1.5 * Math.max(this.patience, this.interval)];
    return this.begun + (delays[open] ?? Infinity);
  }

  /** Returns the time of another attempt at the only reachable endpoint, where the newest was sent at `newest`. */
  searchDue(/** @type {number} */ open, /** @type {number} */ newest) {
    return open > SEARCH_HEDGES ? Infinity : newest + Math.max(this.step, MIN_SEARCH_STEP);
  }
}

/** @template E The type of the endpoints. An attempt of the renewal is named by its index among the open ones. */
export class Race {
  /** @type {{ endpoint: E, sent: number }[]} The oldest comes first. */
  #open = [];
  /** @type {Set<E>} The endpoints whose last attempt could not connect. */
  #unreachable = new Set();
  #failures = 0;
  #resumeAt = 0;

  /**
   * Says to send an attempt and ask again, or to wait until a time or the end of an attempt. Nothing means to give up,
   * at `end`. The preferred endpoint comes first.
   * @type {(now: number, schedule: Schedule, end: number, endpoints: E[]) => { send: E } | { wait: number } | void}
   */
  step(now, schedule, end, endpoints) {
    if (now >= end) return;
    // Attempts that fail at once are not silent, and hedges would only multiply them.
    const firstHedge = this.#open[0] ? Math.max(schedule.attemptDue(1), this.#open[0].sent + schedule.step) : 0;
    const earliest = Math.max(firstHedge, this.#resumeAt);
    if (now < earliest) return { wait: Math.min(earliest, end) };
    const [due, endpoint] = this.#nextAttempt(now, schedule, endpoints);
    if (now < due) return { wait: Math.min(due, end) };
    this.#open.push({ endpoint, sent: now });
    return { send: endpoint };
  }

  /**
   * Returns the earlier of two attempts: at an endpoint that is silent, and at one that has no attempt.
   * @type {(now: number, schedule: Schedule, all: E[]) => [number, E]}
   */
  #nextAttempt(now, schedule, all) {
    const openAt = (/** @type {E} */ endpoint) => this.#open.filter((it) => it.endpoint === endpoint).length;
    const connecting = all.filter((it) => !this.#unreachable.has(it));
    const reachable = connecting.length > 0 ? connecting : all;
    const silent = this.#open.filter((it) => reachable.includes(it.endpoint));
    const newest = schedule.maySearch && reachable.length === 1 && silent.at(-1);
    const due = newest ? schedule.searchDue(silent.length, newest.sent) : schedule.attemptDue(silent.length);
    const [leastBusy] = reachable.toSorted((one, other) => openAt(one) - openAt(other));
    const free = all.filter((it) => openAt(it) === 0);
    const atSilent = openAt(leastBusy) > 0 ? due : Infinity;
    const atFree = free.length > 0 ? schedule.attemptDue(all.length - free.length) : Infinity;
    return Math.max(atFree, now) < atSilent ? [atFree, free[0]] : [atSilent, leastBusy];
  }

  /**
   * Ends an attempt that has failed, and begins the backoff. A short lease gets as many attempts as a long one.
   * @typedef {{ hasConnected: boolean, retryAfter: number }} Failed
   * @type {(now: number, schedule: Schedule, attempt: number, how: Failed, random: number) => void}
   */
  failed(now, schedule, attempt, { hasConnected, retryAfter }, random) {
    const [{ endpoint }] = this.#open.splice(attempt, 1);
    if (hasConnected) this.#unreachable.delete(endpoint);
    else this.#unreachable.add(endpoint);
    const longest = Math.min(Math.max(schedule.left / 10, MIN_BACKOFF), MAX_BACKOFF);
    const backoff = Math.min(Math.max(MIN_BACKOFF << Math.min(this.#failures++, 6), retryAfter), longest);
    this.#resumeAt = now + (backoff * (1 + random)) / 2;
  }
}
