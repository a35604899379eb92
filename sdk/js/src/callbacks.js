// Keeps track of the work that the SDK calls under a lease, so that closing the client never releases beside it.
import { Lease } from './lease.js';
import { quoted, warn } from './warnings.js';

/** The time that a callback gets to stop when its client is closed, if its lease is long enough. */
const STOP_TIME_MS = 5000;

/** @type {WeakMap<object, AbortController>} Each is aborted when its lease is released or left to expire. */
const callbacks = new WeakMap();

/**
 * Notes that a callback works under a lease. Call the result once its release has begun, or it is left to expire.
 * @param {object} lease
 * @returns {() => void}
 */
export function beginCallback(lease) {
  const ended = new AbortController();
  callbacks.set(lease, ended);
  return () => {
    callbacks.delete(lease);
    ended.abort();
  };
}

/** @param {object} lease */
export const hasCallback = (lease) => callbacks.has(lease);

/**
 * Waits for the callback of a lease that has ended here. If that takes too long, the lease is left to expire.
 * @param {Lease} lease
 * @returns {Promise<void>}
 */
export function awaitCallback(lease) {
  const hold = Lease.holdOf(lease);
  const limit = Math.max(hold.terms.stopBefore, Math.min(hold.terms.duration / 3, STOP_TIME_MS));
  return new Promise((resolve) => {
    const timer = setTimeout(() => {
      hold.mustExpire = true;
      warn(`the work under ${quoted(lease.name)} has not stopped within ${Math.round(limit)} ms, so its lease expires`);
      resolve();
    }, limit);
    callbacks.get(lease)?.signal.addEventListener('abort', () => {
      clearTimeout(timer);
      resolve();
    });
  });
}
