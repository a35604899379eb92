import { uptime } from 'node:os';

/** The bound of each timer, because timers stand still while the machine is suspended. */
export const MAX_SLEEP_MS = 250;

/** @typedef {{ least: number, most: number }} Bounds */
export const randomDelay = (/** @type {Bounds} */ { least, most }) => least + Math.random() * (most - least);

const isLinux = process.platform === 'linux';
const countingSuspend = isLinux ? () => uptime() * 1000 : Date.now;
// The time by which that clock may seem to fall behind without having done so. A wall clock ticks at least every 16 ms.
// Linux slews its uptime and its monotonic clock alike, so the uptime never falls behind.
const TOLERANCE_MS = isLinux ? Infinity : 20;

/** @type {number} The lead of the clock that counts suspend. */
let offset = countingSuspend() - performance.now();
/** @type {number} The sum of all rises of the offset. */
let gained = 0;

/**
 * Returns the time in milliseconds. The monotonic clock stands still while the machine is suspended, so this adds
 * whatever a coarse clock that goes on gains on it from one reading to the next. With the larger total alone, an earlier
 * lead of one clock would hide a later suspend.
 * @returns {number}
 */
export function now() {
  // The offset moves only as far as the readings around it demand, so that a pause here does not count twice.
  const before = performance.now();
  const counted = countingSuspend();
  const after = performance.now();
  gained += Math.max(0, counted - after - offset);
  offset = Math.max(counted - after, Math.min(offset, counted - before + TOLERANCE_MS));
  return after + gained;
}
