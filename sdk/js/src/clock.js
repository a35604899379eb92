import { uptime } from 'node:os';

const countingSuspend = process.platform === 'linux' ? () => uptime() * 1000 : Date.now;
const origin = countingSuspend();
let lead = -Infinity;

/**
 * Returns the time in milliseconds. The monotonic clock stands still while the machine is suspended, so the largest
 * lead of a coarse clock that goes on is added. That one is read first, so that a pause here is not counted twice.
 */
export function now() {
  const coarse = countingSuspend() - origin;
  const monotonic = performance.now();
  lead = Math.max(lead, coarse - monotonic);
  return monotonic + lead;
}
