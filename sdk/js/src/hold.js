import { now } from './clock.js';
import { LeaseLostError } from './errors.js';
import { renewalDelay } from './renewal-policy.js';
import { Reporter } from './report.js';
import { millis } from './wire.js';

/** The time for which a grant from the queue lasts without a renewal. */
export const CLAIM_TIME_MS = 2000;
/** The time that keeps the first renewal out of the way of the release of a short hold. */
const CLAIM_DELAY_MS = 50;
/** The ends that the program causes itself. Any other is a loss. */
const OWN_ENDS = ['RELEASED', 'KEPT', 'WORK_FAILED', 'STILL_RUNNING'];
/** After these, the cluster rejects renewals, but keeps the lease for its holder until the release or the deadline. */
export const AWAITING_RELEASE = ['PREEMPTED', 'REVOKED'];

/** Returns the part of a duration that a holder may count on, although clocks run at different rates. */
export const safeDuration = (duration) => duration - duration / 500 - 1;

/** Returns the times of a hold. */
export function termsOf(duration, stopBefore = duration / 3, renewEvery = (duration * 2) / 15) {
  return { duration, stopBefore, renewEvery };
}

/**
 * Returns the hold of a grant from the queue, if the holder may act before it claims it. `validFor` counts from `sent`.
 * The clock may have been slewed during the wait, and `stopBefore` allows for the slew of one duration at most.
 */
export function unclaimedHold(token, terms, validFor, sent, at) {
  const left = sent + safeDuration(validFor) - at;
  const whole = Math.min(terms.duration, CLAIM_TIME_MS);
  if (!(left >= whole / 2 + terms.stopBefore && left <= whole && validFor <= terms.duration)) return undefined;
  const hold = new Hold(token, terms, sent, validFor);
  hold.due = at + Math.min(CLAIM_DELAY_MS, terms.renewEvery / 4);
  hold.reporter.due = hold.due;
  return hold;
}

/** The deadline of one grant. Its times are milliseconds of the clock, and its end is final. */
export class Hold {
  #ended = new AbortController();
  signal = this.#ended.signal;
  /** @type {unknown} The error of the last renewal, if that failed. */
  failure;
  #yielded = new AbortController();
  yieldSignal = this.#yielded.signal;
  /** The time after which renewals are refused, if the holder is asked to yield. */
  yieldAt;
  /** The number of a sublease. */
  number;
  /** True if the grant has shown failures in a row. */
  followsFailure = false;
  /** True once the program has released the lease, or its callback has settled. */
  hasWorkEnded = false;
  /** True if no release may be sent, because the work has outlasted the `close` of its client. */
  mustExpire = false;
  reporter = new Reporter();
  /** @type {import('./guard.js').Registration | undefined} A shard has none, because that of its worker covers it. */
  registration;

  constructor(token, terms, sent, duration) {
    this.token = token;
    this.terms = terms;
    this.deadline = sent + safeDuration(duration);
    this.interval = terms.renewEvery;
    /** The time of the next renewal, or Infinity while one is unanswered. */
    this.due = sent + terms.renewEvery;
    this.reporter.due = this.due;
  }

  /** True if the hold has ended, and the program has not caused that. */
  get isLost() {
    return this.signal.aborted && !OWN_ENDS.includes(this.signal.reason.reason);
  }

  /** Returns the time for which the holder may go on, and ends the hold if there is none. */
  remaining(at) {
    const left = this.deadline - this.terms.stopBefore - at;
    if (!(left > 0) && !this.signal.aborted) {
      this.reporter.noteMissed(at + left, at);
      this.end('NOT_RENEWED', this.failure);
    }
    return this.signal.aborted ? 0 : left;
  }

  renewed(at, sent, duration) {
    if (this.remaining(at) > 0) this.deadline = Math.max(this.deadline, sent + safeDuration(duration));
    this.failure = undefined;
    this.interval = renewalDelay(this.terms.renewEvery, duration || Infinity);
    this.reporter.due = sent + this.interval;
    this.reporter.lastReason = '';
  }

  end(reason, cause) {
    if (reason === 'KEPT') this.registration?.drop();
    else this.registration?.dropAtExpiry();
    if (!this.signal.aborted) this.#ended.abort(new LeaseLostError(reason, cause));
  }

  /** Ends the hold for a reason of the cluster. */
  rejected(reason) {
    // The guard must still end a hold whose process dies while its work stops.
    if (!AWAITING_RELEASE.includes(reason)) this.registration?.drop();
    this.end(reason);
  }

  /** Takes the `yieldIn` of the answer to a message, which is missing unless the hold yields. */
  askToYield(sent, yieldIn, isFromCluster = true) {
    if (!yieldIn) return;
    this.reporter.wasAsked ||= isFromCluster;
    this.yieldAt = Math.min(this.yieldAt ?? Infinity, sent + millis(yieldIn));
    if (!this.yieldSignal.aborted) this.#yielded.abort(new LeaseLostError('YIELDED'));
  }

  apply({ renewed, lost }, sent) {
    if (lost) this.rejected(lost.reason);
    else this.renewed(now(), sent, millis(renewed.duration));
    this.askToYield(sent, renewed?.yieldIn);
  }
}
