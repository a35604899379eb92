// Tells a program of trouble that no call reports in time, because the client goes on trying.
import { inspect } from 'node:util';
import { now } from './clock.js';

/** The time for which all replicas must fail before that is told. An election of a raft leader takes less. */
const OUTAGE_AFTER_MS = 2000;
/** The time after which an outage that lasts is told again. */
const REPEAT_INTERVAL_MS = 60_000;

/** @param {string} message */
export function warn(message) {
  process.emitWarning(message, 'TenureWarning');
}

/**
 * Returns a user's text in a form that cannot forge a line of a log.
 * @param {string} text
 */
export const quoted = (text) => JSON.stringify(text);

/**
 * Describes anything that a program may throw, on one line.
 * @param {unknown} thrown
 */
export const described = (thrown) =>
  quoted(thrown instanceof Error ? `${thrown.name}: ${thrown.message}` : inspect(thrown));

/** The time for which no replica has served a client. */
export class Outage {
  #began = Infinity;
  #last = -Infinity;
  #told = -Infinity;

  end() {
    this.#began = Infinity;
  }

  /**
   * Notes a failed attempt.
   * @param {string} message
   */
  failed(message) {
    const at = now();
    // Nothing is known of the time in which the client made no calls.
    this.#began = at - this.#last > REPEAT_INTERVAL_MS ? at : Math.min(this.#began, at);
    this.#last = at;
    if (at - this.#began < OUTAGE_AFTER_MS || at - this.#told < REPEAT_INTERVAL_MS) return;
    this.#told = at;
    warn(`no replica has served this client for ${Math.round((at - this.#began) / 1000)} s: ${message}`);
  }
}
