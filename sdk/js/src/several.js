// Acquires several leases or none.
import { misuse } from './errors.js';
import { Lease } from './lease.js';
import { reporterOf } from './report.js';
import { link, unlessAborted } from './signals.js';

/** The time for which a call that fails waits for its releases. They go on afterwards. */
const RELEASES_TIMEOUT_MS = 3000;

/** @typedef {import('../index.d.ts').Lease} Held */
/**
 * @typedef {object} Request
 * @property {string} name
 * @property {(signal: AbortSignal, onRelease: (release: Promise<unknown>) => void) => Promise<Held>} acquire
 */

/**
 * Returns the leases in the order of the requests. It acquires them in the order of their names, which all SDKs share.
 * @param {Request[]} requests
 * @param {boolean} wait True if it begins again when a lease is lost or asked to yield.
 * @param {AbortSignal} signal
 * @returns {Promise<Held[]>}
 */
export async function acquireAll(requests, wait, signal) {
  const sorted = requests.toSorted((one, other) => (one.name < other.name ? -1 : 1));
  const twice = sorted.find(({ name }, at) => name === sorted[at + 1]?.name);
  if (twice) throw misuse(`the name ${JSON.stringify(twice.name)} occurs twice among the requests: leave one out`);
  for (;;) {
    const { held, broken } = await round(sorted, signal);
    if (held) return requests.flatMap((request) => held.get(request) ?? []);
    if (!wait) throw broken;
  }
}

/**
 * Acquires each lease once. If one is lost or asked to yield meanwhile, it returns that error as `broken`. Unless it
 * returns all leases, it gives up what it has.
 * @param {Request[]} requests
 * @param {AbortSignal} outer
 * @returns {Promise<{ held?: Map<Request, Held>, broken?: unknown }>}
 */
async function round(requests, outer) {
  const broken = new AbortController();
  const { signal, unlink } = link(outer, broken.signal);
  const unlinks = [unlink];
  /** @type {Map<Request, Held>} */
  const held = new Map();
  /** @type {Promise<unknown>[]} */
  const releases = [];
  try {
    for (const request of requests) {
      const lease = await request.acquire(signal, (release) => releases.push(release));
      held.set(request, lease);
      const unwanted = link(lease.signal, lease.yieldSignal);
      const abort = () => broken.abort(unwanted.signal.reason);
      if (unwanted.signal.aborted) abort();
      unwanted.signal.addEventListener('abort', abort);
      unlinks.push(unwanted.unlink);
    }
    // A hold that has run out ends when the clock is read, also before its timer.
    for (const lease of held.values()) lease.remainingMs();
    broken.signal.throwIfAborted();
    return { held };
  } catch (error) {
    const isBroken = broken.signal.aborted && error === broken.signal.reason;
    for (const lease of held.values()) {
      reporterOf(lease).isReceived = false;
      releases.push(Lease.releaseUnused(lease));
    }
    await unlessAborted(Promise.allSettled(releases), AbortSignal.timeout(RELEASES_TIMEOUT_MS)).catch(() => {});
    if (isBroken) return { broken: error };
    throw error;
  } finally {
    for (const each of unlinks) each();
  }
}
