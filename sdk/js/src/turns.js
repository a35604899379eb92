// Keeps the releases of thousands of shards from opening a connection each.
import { isTemporary } from './errors.js';

/** The number of releases that a group sends at a time. */
const MAX_TURNS = 16;

export class Turns {
  #running = 0;
  /** @type {Set<() => void>} The calls that wait, the oldest first. */
  #waiting = new Set();
  /** @type {unknown} The failure of the last call that no replica has served. */
  #outage;

  /**
   * Makes a call when it has its turn. If no replica serves one, all that wait fail with it.
   * @param {() => Promise<unknown>} send
   * @returns {Promise<void>}
   */
  async take(send) {
    const before = this.#outage;
    if (this.#running < MAX_TURNS) this.#running++;
    else await new Promise((resolve) => this.#waiting.add(() => resolve(undefined)));
    try {
      if (this.#outage !== before) throw this.#outage;
      await send();
    } catch (error) {
      if (isTemporary(error)) this.#outage = error;
      throw error;
    } finally {
      const [next] = this.#waiting;
      if (this.#waiting.delete(next)) next();
      else this.#running--;
    }
  }
}
