// Runs a job once for each due time.
import { types } from 'node:util';
import { misuse } from './errors.js';
import { resign } from './lease.js';
import { link } from './signals.js';

/** @typedef {import('../index.d.ts').Run} Run */

/**
 * Returns a due time in the form of the API.
 * @param {Date} due
 * @returns {string}
 */
export function dueTimeOf(due) {
  if (!(types.isDate(due) && due.getTime() >= 1000 && due.getUTCFullYear() <= 9999)) {
    throw misuse('due must be a Date after 1970: the time for which the run is scheduled');
  }
  return due.toISOString().replace(/\.\d+Z$/, 'Z');
}

/**
 * Completes a run before its work, or else releases it.
 * @param {Run} run
 * @param {AbortSignal | undefined} signal
 * @returns {Promise<void>}
 */
export async function completeFirst(run, signal) {
  try {
    await run.complete({ signal });
  } catch (error) {
    await resign(run);
    throw error;
  }
}

/**
 * Calls the work of a run, completes the run unless the work fails, and releases it.
 * @param {Run} run
 * @param {(signal: AbortSignal, run: Run) => unknown} work
 * @param {AbortSignal | undefined} outer
 * @returns {Promise<void>}
 */
export async function perform(run, work, outer) {
  const { signal, unlink } = link(outer, run.signal, run.yieldSignal);
  try {
    await work(signal, run);
    await run.complete();
  } finally {
    unlink();
    await resign(run);
  }
}
