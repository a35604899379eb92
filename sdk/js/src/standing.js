// Translates the options with which a request shares a lease and competes for it.
import { misuse } from './errors.js';
import { seconds } from './wire.js';

/**
 * @typedef {object} Standing The fields of a request.
 * @property {{ limit: number, weight: number }} [share]
 * @property {number} [priority]
 * @property {string} [preemptAfter]
 * @property {string} [drain]
 */

/**
 * Returns a time in the form of the API, or nothing if the option is not set.
 * @param {number | null | undefined} ms
 */
export const delayOf = (ms) => (typeof ms === 'number' ? seconds(Math.floor(ms)) : undefined);

/**
 * Returns the fields for checked options. Those that are not set stay undefined and are not sent.
 * @param {import('../index.d.ts').LeaseOptions} options
 * @returns {Standing}
 */
export function standingOf({ limit, weight, shared, reclaim, priority, preemptAfterMs, drainMs }) {
  if (limit && shared) throw misuse('shared and limit exclude each other, as readers have no limit: leave one out');
  if (weight && !limit) throw misuse('weight requires limit: set limit, or leave weight out');
  if (weight && limit && weight > limit) throw misuse('weight must not be above limit');
  if ((limit || shared) && reclaim) {
    throw misuse('reclaim excludes limit and shared, as a name may hold several subleases');
  }
  return {
    share: limit || shared ? { limit: limit ?? 0, weight: weight ?? 1 } : undefined,
    priority: priority || undefined,
    preemptAfter: delayOf(preemptAfterMs),
    drain: delayOf(drainMs),
  };
}
