// Chooses the times of attempts. See docs/contributing/sdk-rules.md. Nothing here reads a clock.

/** The time that one replica has for its first message. */
export const ATTEMPT_TIMEOUT_MS = 3000;
/** The attempt timeout doubles after this many silent attempts in a row. */
export const SILENCES_UNTIL_SLOW = 3;
/** Behind one address, a stream that had opened within this time reconnects with short attempts first. */
const FAST_OPEN_MS = 500;
const SHORT_ATTEMPTS = 6;
export const SHORT_TIMEOUT_MS = 1000;
/** New streams begin with short attempts too, for this long after such a break or until a slow response. */
const SHORT_PERIOD_MS = 30_000;
/** The delays that follow from the time that a lease has left stay within these bounds. */
const MIN_URGENT_DELAY_MS = 10;
const MAX_URGENT_DELAY_MS = 250;

/**
 * Returns the longest wait for the name server.
 * @param {number} left The time that a renewal had left when it was first sent.
 */
export function maxBackoff(left) {
  return Math.min(Math.max(left / 10, MIN_URGENT_DELAY_MS), MAX_URGENT_DELAY_MS);
}

/**
 * Returns the whole milliseconds after which the next address of a name is tried, if one does not respond.
 * @param {number} left The time that a renewal had left when it was first sent.
 */
export function nextAddressDelay(left) {
  return Math.min(Math.max(Math.floor(left / 4), MIN_URGENT_DELAY_MS), MAX_URGENT_DELAY_MS);
}

/**
 * Returns the times of the hedges of an attempt to release, counted from that attempt.
 * @param {number} timeout
 * @param {boolean} isDense
 */
export function releaseHedges(timeout, isDense) {
  const delays = Array.from({ length: SHORT_ATTEMPTS }, (_, number) => (number + 1) * SHORT_TIMEOUT_MS);
  return delays.filter((delay) => isDense && delay < timeout);
}

/** What a client has recently seen of response times. */
export class Latency {
  silences = 0;
  shortUntil = -Infinity;
  #lastSilence = -Infinity;

  /**
   * Counts a silent attempt. Those that overlap count once, because one frozen replica explains them all.
   * @param {number} sent
   * @param {number} at
   */
  noteSilence(sent, at) {
    if (sent >= this.#lastSilence) [this.silences, this.#lastSilence] = [this.silences + 1, at];
  }
}

/** The number of failed attempts after which a shed stream has tried every replica. */
const MAX_MISSES = 8;

/** The timeouts of the attempts of one call. */
export class Pace {
  /** True if a replica without a quorum has ended the stream, which is then retried beyond its timeout. */
  wasShed = false;
  /** True if the attempt looks for another replica behind the only address. */
  isShort = false;
  #misses = 0;
  #latency;
  #sent = 0;
  #timeout = 0;
  #shortAttempts;
  #openedFast = false;
  #hasWorked = false;

  /**
   * @param {Latency} latency
   * @param {number} requestTimeout
   * @param {number} streamAt The time at which the call begins if it is a stream, and else Infinity.
   */
  constructor(latency, requestTimeout, streamAt) {
    this.#latency = latency;
    this.#shortAttempts = streamAt < latency.shortUntil ? SHORT_ATTEMPTS : 0;
    /** The attempt timeout of the client. */
    this.usual = Math.min(requestTimeout / 3, ATTEMPT_TIMEOUT_MS);
  }

  /**
   * Returns the timeout of the next attempt.
   * @param {number} at
   * @param {number} deadline
   * @param {number} round Each round through the replicas allows more time.
   */
  begin(at, deadline, round, first = this.usual) {
    this.isShort = this.#shortAttempts-- > 0;
    const isSlow = !this.isShort && first >= this.usual && this.#latency.silences >= SILENCES_UNTIL_SLOW;
    const longest = this.isShort ? SHORT_TIMEOUT_MS : ATTEMPT_TIMEOUT_MS;
    const timeout = Math.max(Math.min(first * round, longest), isSlow ? 2 * this.usual : 0);
    // A stream must outlast the change to slow responses, so its last attempt is not cut short.
    const left = Math.max(deadline - at, this.#hasWorked ? 2 * this.usual : 0);
    [this.#sent, this.#timeout] = [at, Math.max(Math.min(timeout, left), 1)];
    return this.#timeout;
  }

  /**
   * Notes the first message of an attempt, or an error from a replica.
   * @param {number} at
   */
  answered(at) {
    this.#openedFast = at - this.#sent <= FAST_OPEN_MS;
    if (at - this.#sent > SHORT_TIMEOUT_MS) this.#latency.shortUntil = -Infinity;
    if (at - this.#sent < this.usual) this.#latency.silences = 0;
  }

  /**
   * Notes the end of an attempt, and tells whether the call gets its whole timeout again.
   * @param {number} at
   * @param {{ kind: string, reason?: string }} error
   * @param {boolean} heard
   * @param {boolean} hasOneAddress
   */
  failed(at, error, heard, hasOneAddress) {
    // Timers run on another clock, so most of a timeout counts as all of it.
    const isSilent = at - this.#sent >= this.#timeout * 0.9;
    this.#misses = error.reason ? 0 : this.#misses + 1;
    this.wasShed &&= hasOneAddress || this.#misses < MAX_MISSES;
    if (heard) {
      [this.#hasWorked, this.wasShed] = [true, error.reason === 'NO_RAFT_LEADER'];
      this.#shortAttempts = hasOneAddress && this.#openedFast ? SHORT_ATTEMPTS : 0;
      if (this.#shortAttempts > 0) this.#latency.shortUntil = at + SHORT_PERIOD_MS;
    } else if (error.reason) this.answered(at);
    else if (this.isShort) return isSilent && this.#hasWorked;
    else if (isSilent && error.kind === 'outcome_unknown' && this.#timeout >= this.usual) {
      this.#latency.noteSilence(this.#sent, at);
    }
    return heard;
  }
}
