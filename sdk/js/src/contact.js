// Tells whether a watch has contact with a quorum. See docs/contributing/sdk-rules.md.
import { now } from './clock.js';
import { TenureError } from './errors.js';

const AFTER_RESPONSE_MS = 12_000;
const AFTER_FAILURE_MS = 5000;
/** The time for the responses that have arrived while the program was busy, before contact counts as lost. */
const READ_GRACE_MS = 100;

/** @typedef {{ events: object[], revision: number }} Update */

export class Contact {
  /** @param {number} at */
  constructor(at, { givesUp = false } = {}) {
    /** True if the watch need not outlast an outage. */
    this.givesUp = givesUp;
    this.lostAt = at + AFTER_RESPONSE_MS;
  }

  /** @param {number} at */
  failed(at) {
    this.lostAt = Math.min(this.lostAt, at + AFTER_FAILURE_MS);
  }

  /**
   * Notes a response. One that comes before the missed changes keeps contact, but does not restore it.
   * @param {number} at
   * @param {boolean} isStale
   * @param {boolean} isBehind
   */
  heard(at, isStale, isBehind) {
    if (isStale) this.failed(at);
    else if (at < this.lostAt || !isBehind) this.lostAt = at + AFTER_RESPONSE_MS;
  }
}

/**
 * Yields the updates of a watch with its contact, and one without events when that is lost.
 * @param {(ended: AbortSignal) => AsyncGenerator<Update, void>} watch
 * @param {Contact} contact
 * @param {number} revision
 * @returns {AsyncGenerator<Update & { isCurrent: boolean }, void>}
 */
export async function* statesOf(watch, contact, revision) {
  const ended = new AbortController();
  const updates = watch(ended.signal);
  try {
    for (let isCurrent = true; ; ) {
      const next = updates.next();
      if (isCurrent && (await isLostBefore(next, contact))) yield { events: [], revision, isCurrent: false };
      const { done, value } = await next;
      if (done) return;
      [revision, isCurrent] = [value.revision, now() < contact.lostAt];
      yield { ...value, isCurrent };
    }
  } finally {
    ended.abort();
    await updates.return();
  }
}

/**
 * Yields the updates of states, and throws when contact is lost.
 * @param {AsyncGenerator<Update & { isCurrent: boolean }, void>} states
 * @param {Contact} contact
 * @returns {AsyncGenerator<Update, void>}
 */
export async function* untilLost(states, contact) {
  let hasBegun = false;
  for await (const { isCurrent, ...update } of states) {
    if (isCurrent || update.events.length > 0) {
      const handedOver = now();
      yield update;
      // The watch could not reconnect while the program was busy.
      contact.lostAt += now() - handedOver;
    } else if (hasBegun) {
      throw new TenureError('not_applied', 'the watch has lost contact with a quorum: watch again from its revision');
    }
    // The first attempts have the whole timeout, and their error names the cause.
    hasBegun = true;
  }
}

/**
 * @param {Promise<unknown>} next
 * @param {Contact} contact
 * @returns {Promise<boolean>}
 */
function isLostBefore(next, contact) {
  /** @type {ReturnType<typeof setTimeout>} */
  let timer;
  return new Promise((resolve, reject) => {
    const wait = () => {
      // A failure during this wait cannot bring the loss forward to before its end.
      const delay = Math.max(Math.min(contact.lostAt - now(), AFTER_FAILURE_MS), READ_GRACE_MS);
      timer = setTimeout(() => (now() < contact.lostAt ? wait() : resolve(true)), delay);
    };
    wait();
    next.then(() => resolve(false), reject);
  }).finally(() => clearTimeout(timer));
}
