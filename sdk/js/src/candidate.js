// Campaigns, and keeps the local state of a candidate for metrics and health checks. Every query reads the clock.
import { now } from './clock.js';
import { isTemporary, StuckLeaderError } from './errors.js';
import { Lease } from './lease.js';
import { sleep } from './signals.js';
import { quoted, warn } from './warnings.js';

const RETRY_DELAY_MS = 500;

/** @typedef {import('./hold.js').Hold} Hold */

export class Candidate {
  /** @type {'idle' | 'campaigning' | 'unhealthy'} The state while no term is in progress. */
  waiting = 'idle';
  isRunning = false;
  /** @type {Promise<unknown>} The work of the last term of `runUntil`, which may be stuck. */
  lastWork = Promise.resolve();
  #name;
  #guard;
  /** False if the guard had no room for the newest request. */
  #isRegistered = true;
  #terms = 0;
  /** @type {Error | undefined} */
  #lastError;
  #wasAccepted = false;
  /** @type {Hold | undefined} That of the last term. No term begins before its work has ended. */
  #hold;

  /**
   * @param {string} name
   * @param {import('./guard.js').Guard} [guard] The guard with which it registers.
   */
  constructor(name, guard) {
    this.#name = name;
    this.#guard = guard;
  }

  /** @param {boolean} isRegistered */
  noteRegistered = (isRegistered) => {
    this.#isRegistered = isRegistered;
  };

  /**
   * Waits until this candidate is elected. Once the cluster has accepted it, rejected credentials are retried.
   * @param {(onAccepted: () => void) => Promise<Lease>} acquire
   * @param {AbortSignal} signal
   * @returns {Promise<Lease>}
   */
  async campaign(acquire, signal) {
    let hasWarned = false;
    const noteAccepted = () => {
      hasWarned = false;
      this.#lastError = undefined;
      this.#wasAccepted = true;
    };
    for (;;) {
      try {
        const lease = await acquire(noteAccepted);
        noteAccepted();
        return lease;
      } catch (thrown) {
        const error = Object(thrown);
        if (!signal.aborted) this.#lastError = error;
        if (!isTemporary(error)) {
          if (error.status !== 'UNAUTHENTICATED' || !this.#wasAccepted) throw thrown;
          if (!hasWarned) warn(`the candidate for ${quoted(this.#name)} retries: ${error.message}`);
          hasWarned = true;
        }
      }
      await sleep(RETRY_DELAY_MS, signal);
    }
  }

  /**
   * Shows the candidate as the leader. `onStopped` must follow.
   * @param {Lease} lease
   */
  beginTerm(lease) {
    this.#terms++;
    this.waiting = 'idle';
    this.#hold = Lease.holdOf(lease);
  }

  /** @returns {import('../index.d.ts').ElectionStatus} */
  status() {
    const hold = this.#working();
    const remainingMs = hold?.remaining(now()) ?? 0;
    const guarded = this.#isRegistered && Boolean(this.#guard?.isGuarded);
    const status = { token: undefined, remainingMs, terms: this.#terms, lastError: this.#lastError, guarded };
    if (remainingMs > 0) return { ...status, state: 'leading', token: hold?.token };
    return { ...status, state: hold ? 'stopping' : this.waiting };
  }

  /** @param {number} toleranceMs */
  checkHealth(toleranceMs) {
    const hold = this.#working();
    const overdueMs = hold ? now() - hold.deadline : 0;
    if (overdueMs > toleranceMs) throw new StuckLeaderError(hold?.token, overdueMs);
  }

  /** Returns the hold whose work is running, if there is one. */
  #working() {
    return this.#hold?.hasWorkEnded ? undefined : this.#hold;
  }
}
