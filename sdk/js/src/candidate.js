// Campaigns, and keeps the local state of a candidate for metrics and health checks. Every query reads the clock.
import { now } from './clock.js';
import { isTemporary, StuckLeaderError } from './errors.js';
import { Lease } from './lease.js';
import { sleep } from './signals.js';
import { quoted, warn } from './warnings.js';

const RETRY_DELAY_MS = 500;
/** The time for which `campaign` and `run` wait for new credentials. Kubernetes may need 90 s to update a secret. */
export const CREDENTIAL_WAIT_MS = 120_000;

/** @typedef {import('./hold.js').Hold} Hold */

export class Candidate {
  isUnhealthy = false;
  isRunning = false;
  /** @type {Promise<unknown>} The work of the last term of `runUntil`, which may be stuck. */
  lastWork = Promise.resolve();
  #name;
  #guard;
  /** False if the guard had no room for the newest request. */
  #isRegistered = true;
  #campaigns = 0;
  #terms = 0;
  /** @type {Error | undefined} */
  #lastError;
  #wasAccepted = false;
  /** @type {WeakRef<Hold>[]} There are several only if stuck work has outlived its term. */
  #holds = [];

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
   * Waits until this candidate leads. Once the cluster has accepted it, rejected credentials are retried for a time.
   * @param {(onAccepted: () => void) => Promise<Lease>} acquire
   * @param {AbortSignal | undefined} signal
   * @param {number} credentialWaitMs
   * @returns {Promise<Lease>}
   */
  async campaign(acquire, signal, credentialWaitMs) {
    /** @type {number | undefined} */
    let rejectedSince;
    const noteAccepted = () => {
      rejectedSince = this.#lastError = undefined;
      this.#wasAccepted = true;
    };
    this.#campaigns++;
    try {
      for (;;) {
        try {
          const lease = await acquire(noteAccepted);
          noteAccepted();
          this.#terms++;
          this.#holds = [...this.#working(), Lease.holdOf(lease)].map((hold) => new WeakRef(hold));
          return lease;
        } catch (thrown) {
          const error = Object(thrown);
          if (!signal?.aborted) this.#lastError = error;
          if (!isTemporary(error)) {
            if (error.status !== 'UNAUTHENTICATED' || !this.#wasAccepted) throw thrown;
            if (rejectedSince === undefined) warn(`the candidate for ${quoted(this.#name)} retries: ${error.message}`);
            rejectedSince ??= now();
            if (now() - rejectedSince >= credentialWaitMs) throw thrown;
          }
        }
        await sleep(RETRY_DELAY_MS, signal);
      }
    } finally {
      this.#campaigns--;
    }
  }

  /** @returns {import('../index.d.ts').ElectionStatus} */
  status() {
    const hold = this.#working().at(-1);
    const remainingMs = hold?.remaining(now()) ?? 0;
    const guarded = this.#isRegistered && Boolean(this.#guard?.isGuarded);
    const status = { token: undefined, remainingMs, terms: this.#terms, lastError: this.#lastError, guarded };
    if (remainingMs > 0) return { ...status, state: 'leading', token: hold?.token };
    if (this.#campaigns > 0) return { ...status, state: 'campaigning' };
    if (hold) return { ...status, state: 'stopping' };
    return { ...status, state: this.isUnhealthy ? 'unhealthy' : 'idle' };
  }

  /** @param {number} toleranceMs */
  checkHealth(toleranceMs) {
    for (const { token, deadline } of this.#working()) {
      const overdueMs = now() - deadline;
      if (overdueMs > toleranceMs) throw new StuckLeaderError(token, overdueMs);
    }
  }

  /** Returns the holds whose work may still run. A lease to which nothing refers has none. */
  #working() {
    return this.#holds.flatMap((reference) => reference.deref() ?? []).filter((hold) => !hold.hasWorkEnded);
  }
}
