// Translates the options with which a request shares a lease and competes for it.
import { misuse, TenureError, TOO_OLD } from './errors.js';
import { seconds } from './wire.js';

/**
 * @typedef {object} Standing The fields of a request.
 * @property {{ limit: number, weight: number }} [share]
 * @property {number} [priority]
 * @property {string} [preemptAfter]
 * @property {string} [drain]
 * @property {string} [dueTime]
 */

/**
 * Returns a time in the form of the API, or nothing if the option is not set.
 * @param {number | null | undefined} ms
 */
export const delayOf = (ms) => (typeof ms === 'number' ? seconds(Math.floor(ms)) : undefined);

/**
 * Returns the fields for checked options. Those that are not set stay undefined and are not sent, because a replica of
 * an earlier release refuses them.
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

/**
 * Throws unless a grant repeats the share, the priority and the due time of its request.
 * @param {Standing} request
 * @param {{ number?: number, limit: number, weight: number, priority: number, dueTime?: Date }} granted
 */
export function checkGrant({ share, priority, dueTime }, granted) {
  if (share && (granted.number === undefined || granted.limit !== share.limit || granted.weight !== share.weight)) {
    throw new TenureError('refused', `the grant ignores limit or shared, so it is given up: ${TOO_OLD}`);
  }
  if (priority && granted.priority !== priority) {
    throw new TenureError('refused', `the grant ignores priority, so it is given up: ${TOO_OLD}`);
  }
  if (dueTime && granted.dueTime?.getTime() !== Date.parse(dueTime)) {
    throw new TenureError('refused', `the grant ignores the due time, so it is given up: ${TOO_OLD}`);
  }
}
