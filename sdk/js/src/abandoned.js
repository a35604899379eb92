// Releases holds whose work has ended and whose release no replica has confirmed, so that nobody waits for them to run
// out. It sends one release at a time. Nothing waits for it, and it does not keep the process alive.
import { now } from './clock.js';
import { isTemporary } from './errors.js';
import { sleep } from './signals.js';

/** The bound of the repeats. It is far above a usual duration, because holds outlast an outage of the cluster. */
const MAX_TIME_MS = 3600 * 1000;
const RETRY_DELAY_MS = 250;

/** @typedef {(signal: AbortSignal) => Promise<unknown>} Release */

export class Abandoned {
  #closed;
  /** @type {Map<number, { release: Release, until: number }>} The releases by their tokens, the oldest first. */
  #queue = new Map();

  /** @param {AbortSignal} closed The signal of the client. */
  constructor(closed) {
    this.#closed = closed;
  }

  /**
   * @param {number} token
   * @param {Release} release
   */
  add(token, release) {
    if (this.#queue.has(token)) return;
    this.#queue.set(token, { release, until: now() + MAX_TIME_MS });
    if (this.#queue.size === 1) this.#run();
  }

  async #run() {
    for (const [token, { release, until }] of this.#queue) {
      while (!this.#closed.aborted && now() < until && (await release(this.#closed).then(() => false, isTemporary))) {
        await sleep(RETRY_DELAY_MS, undefined, { ref: false });
      }
      this.#queue.delete(token);
    }
  }
}
