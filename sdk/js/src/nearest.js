// Finds the nearest replica by the time to connect. docs/sdks.md has the rule, which all SDKs share.
import { setTimeout as pause } from 'node:timers/promises';
import { now } from './clock.js';

/** @typedef {import('./endpoint.js').Endpoint} Endpoint */

const FIRST_DELAY_MS = 1000;
const DELAY_AFTER_FAILURE_MS = 60_000;
/** The time to connect below which no replica is nearer, and by which times may differ among equals. */
const NEAR_MS = 1;
/** The number of connections of which the fastest counts. */
const SAMPLES = 5;
const PAUSE_MS = 20;
const CONNECT_TIMEOUT_MS = 1000;

export class Nearest {
  /** The time of the next search. It is infinite from a search until a failure. */
  #due = now() + FIRST_DELAY_MS;

  failed() {
    this.#due = now() + DELAY_AFTER_FAILURE_MS;
  }

  /**
   * Moves the first endpoint to the front that is about as near as the nearest one, if a search is due.
   * @param {Endpoint[]} endpoints
   */
  async search(endpoints) {
    if (endpoints.length < 2 || this.#due === Infinity || now() < this.#due) return;
    this.#due = Infinity;
    const measured = [...endpoints];
    const times = [await timeToConnect(measured[0])];
    if (times[0] <= NEAR_MS || times[0] === Infinity) return;
    for (const endpoint of measured.slice(1)) times.push(await timeToConnect(endpoint));
    const limit = 1.5 * Math.min(...times) + NEAR_MS;
    const at = endpoints.indexOf(measured[times.findIndex((time) => time <= limit)]);
    if (at > 0 && this.#due === Infinity) endpoints.unshift(...endpoints.splice(at, 1));
  }
}

/**
 * @param {Endpoint} endpoint
 * @returns {Promise<number>}
 */
async function timeToConnect(endpoint) {
  let shortest = Infinity;
  for (let sample = 0; sample < SAMPLES && shortest > NEAR_MS; sample++) {
    await pause(PAUSE_MS, undefined, { ref: false });
    const time = await endpoint.timeToConnect(CONNECT_TIMEOUT_MS);
    if (time === Infinity) return time;
    shortest = Math.min(shortest, time);
  }
  return shortest;
}
