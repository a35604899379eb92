// Finds the home of a client among the nearest replicas. See docs/contributing/sdk-rules.md.
import { setTimeout as pause } from 'node:timers/promises';

/** @typedef {import('./endpoint.js').Endpoint} Endpoint */

/** The time to connect below which no replica is nearer, and by which times may differ among equals. */
const NEAR_MS = 1;
/** The number of connections of which the fastest counts. */
const SAMPLES = 2;
const PAUSE_MS = 20;
const CONNECT_TIMEOUT_MS = 1000;

/**
 * Moves to the first of the nearest endpoints that answers, if a search is due. The kernel of a frozen replica still
 * accepts connections.
 * @param {import('./order.js').Order} order
 * @param {(endpoint: Endpoint) => Promise<boolean>} probe Tells whether a read is answered.
 */
export async function lookForHome(order, probe) {
  const ranked = order.beginSearch();
  if (!ranked) return;
  /** @type {Map<Endpoint, number>} */
  const times = new Map();
  for (;;) {
    const home = await nearest(ranked, times);
    const isFound = !home || home === order.current || (await probe(home));
    if (isFound) return order.endSearch(home, ranked.filter((it) => times.get(it) === Infinity));
    times.set(home, Infinity);
  }
}

/**
 * Returns the first endpoint that is about as near as any, if one can be reached. It measures the times that it lacks.
 * @param {Endpoint[]} ranked
 * @param {Map<Endpoint, number>} times
 */
async function nearest(ranked, times) {
  let shortest = Infinity;
  for (const endpoint of ranked) {
    const time = times.get(endpoint) ?? (await timeToConnect(endpoint));
    times.set(endpoint, time);
    shortest = Math.min(shortest, time);
    if (shortest <= NEAR_MS) break;
  }
  if (shortest === Infinity) return undefined;
  return ranked.find((it) => (times.get(it) ?? Infinity) <= 1.5 * shortest + NEAR_MS);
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
