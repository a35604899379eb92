// Runs the work of one term: tells the policy what happens, and carries out its decisions.
import { beginCallback } from './callbacks.js';
import { MAX_SLEEP_MS, now } from './clock.js';
import { LeaseLostError, misuse } from './errors.js';
import { AWAITING_RELEASE } from './hold.js';
import { Lease, resign } from './lease.js';
import { STOP_CAUSES } from './report.js';
import { noteException, typeOf } from './result.js';
import { checkedBy } from './signals.js';
import { TermPolicy } from './term-policy.js';
import { described, quoted, warn } from './warnings.js';

/** After these, the cluster keeps the lease until its deadline. The last is the end of a hold at `close`. */
const LASTING_LOSSES = [...AWAITING_RELEASE, 'NOT_RENEWED', 'RELEASED'];

/** @typedef {import('../index.d.ts').Term} Term */
/** @typedef {import('./term-policy.js').End} End */
/** @typedef {{ result: import('./term-policy.js').Result, clean?: boolean, error?: unknown }} Outcome */

export class Supervisor {
  /** @type {Promise<void> | undefined} Is fulfilled when the work has settled. */
  settled;
  #lease;
  #hold;
  #shutdown;
  #health;
  #policy;
  #cancel = new AbortController();
  #isCancelled = false;
  #isAborted = false;
  #successor = '';
  /** @type {Outcome | undefined} */
  #outcome;
  /** @type {ReturnType<typeof setTimeout> | undefined} */
  #timer;
  /** @type {(end: End) => void} */
  #onEnd = () => {};

  /**
   * @param {Lease} lease
   * @param {AbortSignal} shutdown
   * @param {import('./health-check.js').Health} health
   */
  constructor(lease, shutdown, health) {
    this.#lease = lease;
    this.#hold = Lease.holdOf(lease);
    this.#shutdown = shutdown;
    this.#health = health;
    this.#policy = new TermPolicy(this.#hold.terms.duration, this.#hold.terms.stopBefore);
  }

  /**
   * Calls the work and ends the term. Returns what follows, and the error of the work.
   * @param {(term: Term) => unknown} work
   * @returns {Promise<{ next: End['next'], error: unknown }>}
   */
  async run(work) {
    const endCallback = beginCallback(this.#lease);
    const advance = () => this.#advance();
    const signals = [this.#shutdown, this.#hold.signal, this.#hold.yieldSignal];
    /** @type {End} */
    const end = await new Promise((resolve) => {
      this.#onEnd = resolve;
      for (const signal of signals) signal.addEventListener('abort', advance);
      this.#health.addEventListener('change', advance);
      this.settled = this.#call(work);
    });
    for (const signal of signals) signal.removeEventListener('abort', advance);
    this.#health.removeEventListener('change', advance);
    const ending = this.#endLease(end);
    endCallback();
    await ending;
    const loss = end.next === 'return' && Lease.revealedLossOf(this.#lease);
    if (loss) return { next: 'fail', error: loss };
    return { next: end.next, error: this.#outcome?.error };
  }

  /** @param {(term: Term) => unknown} work */
  async #call(work) {
    const lease = this.#lease;
    /** @type {Term} */
    const term = Object.freeze({
      name: lease.name,
      holder: lease.holder,
      token: lease.token,
      signal: checkedBy(this.#cancel.signal, () => lease.remainingMs()),
      isLeader: () => lease.remainingMs() > 0,
      check: () => lease.check(),
      lost: lease.lost,
      remainingMs: () => lease.remainingMs(),
      yieldInMs: () => lease.yieldInMs(),
      publish: lease.publish.bind(lease),
      setResult: lease.setResult.bind(lease),
      setSuccessor: (/** @type {unknown} */ holder) => {
        if (typeof holder !== 'string') throw misuse('the successor must be the holder name of a waiter');
        this.#successor = holder;
      },
    });
    try {
      await work(term);
      this.#outcome = { result: 'ok', clean: true };
    } catch (error) {
      const isOwnSignal = error === term.signal.reason || error === lease.signal.reason;
      const hasObeyed = term.signal.aborted && (isOwnSignal || Object(error).name === 'AbortError');
      // Even an abort may have ended a Promise.all whose other parts still run, so no rejection is a clean end.
      this.#outcome = hasObeyed ? { result: 'ok' } : { result: 'error', error };
    }
    this.#hold.hasWorkEnded = true;
    this.#advance();
  }

  /** Compares states rather than handling events, so the order of the listeners that call it does not matter. */
  #advance() {
    const [policy, hold, at] = [this.#policy, this.#hold, now()];
    const isLost = hold.remaining(at) === 0;
    if (policy.end) return;
    if (this.#shutdown.aborted) policy.onShutdown(at);
    if (this.#health.mustStepDown) policy.onUnhealthy(at);
    if (hold.yieldSignal.aborted) policy.onYield();
    if (isLost) {
      const { reason } = hold.signal.reason;
      policy.onLoss(at, LASTING_LOSSES.includes(reason) ? Math.max(hold.deadline - at, 0) : 0);
    }
    if (this.#outcome) policy.onEnd(this.#outcome.result, Boolean(this.#outcome.clean));
    else policy.onTimer(at);
    clearTimeout(this.#timer);
    if (policy.end) return this.#onEnd(policy.end);
    if (policy.timer !== Infinity) {
      this.#timer = setTimeout(() => this.#advance(), Math.min(Math.max(policy.timer - at, 1), MAX_SLEEP_MS));
    }
    this.#stopWork();
  }

  #stopWork() {
    if (this.#policy.reason !== 'none' && !this.#isCancelled) {
      this.#isCancelled = true;
      this.#cancel.abort(this.#cancellation());
    }
    // JavaScript cannot abort a function.
    if (this.#policy.state === 'aborted' && !this.#isAborted) {
      this.#isAborted = true;
      warn(`the work of the leader of ${quoted(this.#lease.name)} was cancelled, and has not stopped yet`);
    }
  }

  #cancellation() {
    if (this.#policy.reason === 'lost') return this.#hold.signal.reason;
    if (this.#policy.reason === 'shutdown') return this.#shutdown.reason;
    return this.#policy.reason === 'yield' ? this.#hold.yieldSignal.reason : new LeaseLostError('UNHEALTHY');
  }

  /** @param {End} end */
  async #endLease(end) {
    const [lease, hold] = [this.#lease, this.#hold];
    if (end.next !== 'fail' && this.#outcome?.result === 'error') {
      warn(`the cancelled work of the leader of ${quoted(lease.name)} has failed: ${described(this.#outcome.error)}`);
    }
    let ending;
    hold.reporter.stopCause = STOP_CAUSES[this.#policy.reason];
    if (end.next === 'still_running') {
      hold.end('STILL_RUNNING');
      // The work is overdue from now on.
      hold.deadline = Math.min(hold.deadline, now());
    } else if (end.lease === 'expire') {
      if (this.#outcome?.result === 'ok' && lease.remainingMs() > 0) {
        const advice = 'for a quick handover, catch the abort and return when all work has stopped';
        warn(`the work of the leader of ${quoted(lease.name)} has rejected, so its lease expires: ${advice}`);
      }
      if (end.next === 'fail') noteException(lease, this.#outcome?.error, this.#cancel.signal);
      if (this.#outcome?.result === 'error') hold.reporter.failure = typeOf(this.#outcome.error);
      ending = Lease.leaveToExpire(lease);
    } else {
      hold.reporter.noteWork(true);
      Lease.noteSuccess(lease);
      ending = resign(lease, this.#successor);
    }
    // Parts of the work that were not awaited must stop too.
    this.#cancel.abort(hold.signal.reason);
    await ending;
  }
}
