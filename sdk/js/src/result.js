// Tells the cluster how the work of a hold went.
import { misuse } from './errors.js';
import { reporterOf } from './report.js';

/** @typedef {import('../index.d.ts').HoldResult} HoldResult */

/** The cluster keeps so many bytes of a message, so it needs no more characters. */
const MAX_MESSAGE_LENGTH = 256;

/** @type {HoldResult} */
export const SUCCESS = { failed: false };

/** @type {WeakMap<object, HoldResult>} The result of each lease that has one. */
export const results = new WeakMap();

/**
 * Returns a copy of a result that no replica refuses.
 * @param {HoldResult} result
 * @returns {HoldResult}
 */
export function checkResult(result) {
  const { failed, code = 0, message = '' } = result ?? {};
  if (typeof failed !== 'boolean' || typeof message !== 'string') {
    throw misuse("a result must be like { failed: false } or { failed: true, code: 1, message: 'disk full' }");
  }
  if (typeof code !== 'number' || code !== (code | 0)) throw misuse('code must be a 32-bit integer');
  // The way through UTF-8 replaces the half of a surrogate pair.
  return { failed, code, message: Buffer.from(message.slice(0, MAX_MESSAGE_LENGTH)).toString() };
}

/** @param {unknown} thrown */
export function typeOf(thrown) {
  return thrown instanceof DOMException ? thrown.name : String(Object(thrown).constructor?.name);
}

/**
 * Makes an exception the failure of a hold, unless the work was asked to stop. A timeout is no such request. The failure
 * names only the type of the exception, whose text may have secrets.
 * @param {import('../index.d.ts').Lease} lease
 * @param {unknown} thrown
 * @param {AbortSignal} signal The signal of the work.
 */
export function noteException(lease, thrown, signal) {
  const error = Object(thrown);
  const isTimeout = [signal.reason, error.cause].some((cause) => cause?.name === 'TimeoutError');
  const wasStopped = (signal.aborted || error.name === 'AbortError') && !isTimeout;
  if (wasStopped || results.get(lease)?.failed) return;
  const message = isTimeout ? 'TimeoutError' : typeOf(error);
  lease.setResult({ failed: true, message });
  reporterOf(lease).failure = message;
}
