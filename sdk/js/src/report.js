// The holder report, which tells the cluster with each release why the holder stopped.

const MAX_MESSAGE_BYTES = 256;
/** A holder that notices its loss later than this was paused. */
const MAX_LATENESS_MS = 1000;
/** @type {Record<string, string | undefined>} The cause for each reason of the term policy that implies one. */
export const STOP_CAUSES = { yield: 'YIELDED', unhealthy: 'UNHEALTHY', shutdown: 'SHUTDOWN' };

/** @typedef {{ cause: string, message?: string, durationMs?: number, stopTimeMs?: number }} Report */

/** @type {WeakMap<object, Reporter>} The reporter of each lease. */
export const reporters = new WeakMap();

/** @param {object} lease */
export const reporterOf = (lease) => /** @type {Reporter} */ (reporters.get(lease));

/**
 * Returns the value of the Tenure-Report header.
 * @param {Report} report
 */
export function headerOf({ cause, message, durationMs, stopTimeMs }) {
  const fields = new URLSearchParams({ cause });
  if (durationMs !== undefined) fields.set('duration_ms', String(Math.round(durationMs)));
  if (stopTimeMs !== undefined) fields.set('stop_time_ms', String(Math.round(stopTimeMs)));
  if (message) {
    // Only whole characters are encoded.
    const { read } = new TextEncoder().encodeInto(message, new Uint8Array(MAX_MESSAGE_BYTES));
    fields.set('message', message.slice(0, read));
  }
  return fields.toString();
}

/**
 * Returns the report in a header as a message of the API.
 * @param {string} header
 */
export function jsonOf(header) {
  const { duration_ms: duration, stop_time_ms: stopTime, ...fields } = Object.fromEntries(new URLSearchParams(header));
  if (duration) fields.duration = `${Number(duration) / 1000}s`;
  if (stopTime) fields.stopTime = new Date(Number(stopTime)).toISOString();
  return fields;
}

/**
 * Tells why no renewal succeeded in time, for how long, and when the holder stopped. All SDKs implement this rule, and
 * sdk-tests/reports.json has its cases.
 * @param {number} due
 * @param {number | undefined} sent
 * @param {number} giveUp
 * @param {number} now
 */
export function missedDeadline(due, sent, giveUp, now) {
  const window = Math.max(giveUp - due, 0);
  if (sent === undefined) return { cause: 'PAUSED', duration: Math.max(now - due, 0), stopped: due };
  if (sent - due > window / 2) return { cause: 'PAUSED', duration: sent - due, stopped: due };
  const late = now - giveUp;
  if (late > Math.min(MAX_LATENESS_MS, window / 4)) return { cause: 'PAUSED', duration: late, stopped: giveUp };
  return { cause: 'NO_RESPONSE', duration: Math.max(giveUp - sent, 0), stopped: giveUp };
}

/** Collects the facts for the report of one hold. */
export class Reporter {
  /** The time at which the first unconfirmed renewal was due. */
  due = 0;
  /** @type {number | undefined} The time at which that renewal began. */
  sent;
  /** The reason of the last error that a replica has returned since the last renewal. */
  lastReason = '';
  /** The route of the lease. */
  path = '';
  /** False while the application has not received the grant. */
  isReceived = true;
  /** True if this client has sent a request that reclaims the hold. */
  isSelfReclaimed = false;
  /** True if the cluster has asked the holder to yield. Leaving a group does not count. */
  wasAsked = false;
  /** @type {string | undefined} Why the term policy stopped the work. */
  stopCause;
  /** @type {string | undefined} The type of the exception with which the work failed. */
  failure;
  isShuttingDown = false;
  #hasFinished = false;
  /** @type {Report | undefined} */
  #missed;
  /** @type {string | undefined} */
  #header;

  /**
   * Notes that the hold is found `now` to have passed its give-up time.
   * @param {number} giveUp
   * @param {number} now
   */
  noteMissed(giveUp, now) {
    const { cause, duration, stopped } = missedDeadline(this.due, this.sent, giveUp, now);
    const message = cause === 'NO_RESPONSE' ? this.lastReason : '';
    this.#missed = { cause, message, durationMs: duration, stopTimeMs: Date.now() - (now - stopped) };
  }

  /**
   * Notes the end of work that the SDK has called. A timeout of its signal is no shutdown.
   * @param {boolean} hasReturned
   * @param {AbortSignal} [signal] The signal of the application.
   */
  noteWork(hasReturned, signal) {
    if (!signal?.aborted) this.#hasFinished = hasReturned;
    else if (signal.reason?.name !== 'TimeoutError') this.isShuttingDown = true;
  }

  /**
   * Returns the header of a hold that has ended, which is empty if there is no report. The first call decides it.
   * @param {string | undefined} loss The reason, unless this process has ended the hold.
   * @param {boolean} hasFailedResult
   */
  header(loss, hasFailedResult) {
    if (this.#header === undefined) {
      const report = loss === undefined ? this.#ofOwnEnd(hasFailedResult) : this.#ofLoss(loss);
      this.#header = report && this.isReceived ? headerOf(report) : '';
    }
    return this.#header;
  }

  /**
   * @param {string} reason
   * @returns {Report | undefined}
   */
  #ofLoss(reason) {
    if (reason === 'PREEMPTED') return { cause: 'YIELDED' };
    return reason === 'RECLAIMED' && !this.isSelfReclaimed ? { cause: 'REPLACED' } : this.#missed;
  }

  /**
   * @param {boolean} hasFailedResult
   * @returns {Report}
   */
  #ofOwnEnd(hasFailedResult) {
    if (this.stopCause) return { cause: this.stopCause };
    // The application's own message may contain secrets.
    if (this.failure || hasFailedResult) return { cause: 'FAILED', message: this.failure || 'error' };
    if (this.isShuttingDown) return { cause: 'SHUTDOWN' };
    if (this.wasAsked) return { cause: 'YIELDED' };
    return { cause: this.#hasFinished ? 'FINISHED' : 'RELEASED' };
  }
}
