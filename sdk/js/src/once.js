// Runs a job once for each due time.
import { beginCallback } from './callbacks.js';
import { Lease, resign } from './lease.js';
import { reporterOf } from './report.js';
import { noteException } from './result.js';
import { checkedBy, link } from './signals.js';
import { throwIfLost } from './work.js';

/** @typedef {import('../index.d.ts').Run} Run */

/**
 * Completes a run before its work, or else releases it.
 * @param {Run} run
 * @param {AbortSignal | undefined} signal
 * @returns {Promise<void>}
 */
export async function completeFirst(run, signal) {
  try {
    await Lease.completeWithoutResult(run, signal);
  } catch (error) {
    reporterOf(run).isReceived = false;
    await resign(run);
    throw error;
  }
}

/**
 * Calls the work of a run, completes the run unless the work fails, and ends the lease.
 * @param {Run} run
 * @param {(signal: AbortSignal, run: Run) => unknown} work
 * @param {{ signal?: AbortSignal, atMostOnce?: boolean, releaseOnError?: boolean }} options
 * @returns {Promise<void>}
 */
export async function perform(run, work, { signal: outer, atMostOnce, releaseOnError }) {
  const { signal, unlink } = link(outer, run.signal, run.yieldSignal);
  const endCallback = beginCallback(run);
  let hasReturned = false;
  try {
    // The completion of `atMostOnce` may have outlasted the hold.
    run.check();
    await work(checkedBy(signal, () => run.remainingMs()), run);
    hasReturned = true;
    Lease.checkNotCutShort(run);
    await run.complete();
    unlink();
  } catch (error) {
    if (run.signal.reason?.reason !== 'RELEASED') throwIfLost(run.signal, error);
    noteException(run, error, signal);
    // A run that nobody repeats must still name the next one.
    if (atMostOnce && !hasReturned) await Lease.sendNextDue(run);
    throw error;
  } finally {
    reporterOf(run).noteWork(hasReturned, outer);
    // After a failure, the end of the hold aborts the signal, for parts of the work that still run.
    const ending = hasReturned || releaseOnError ? resign(run) : Lease.leaveToExpire(run);
    endCallback();
    await ending;
    unlink();
  }
  Lease.checkRelease(run);
}
