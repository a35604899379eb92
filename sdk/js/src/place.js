// Follows the request with which a worker stays in its group.
import { randomUUID } from 'node:crypto';
import { MAX_QUEUE_SILENCE_MS, register } from './acquire.js';
import { isTemporary, TenureError } from './errors.js';
import { sleep } from './signals.js';

/** The time within which a request that has ended is sent again. */
const REJOIN_DELAY_MS = 250;

/** @typedef {{ number: number, token: number }} Offer The grant of a shard that is not claimed yet. */
/**
 * @typedef {object} Answer
 * @property {object} [queued]
 * @property {object} [denied]
 * @property {{ reason: string }} [ended]
 * @property {{ shards?: { number: number, token: string }[] }} [offered]
 */
/**
 * @typedef {object} Target The lease of a group, and the parts of the client.
 * @property {string} namespace
 * @property {string} name
 * @property {string} path
 * @property {import('./transport.js').Transport} transport
 * @property {import('./keeper.js').Keeper} keeper
 * @property {import('./abandoned.js').Abandoned} abandoned
 * @property {import('./guard.js').Guard | undefined} guard
 * @property {(task: Promise<unknown>) => Promise<unknown>} track
 * @property {object} options
 */

export class Place {
  #target;
  #body;
  /** @type {import('./guard.js').Registration | undefined} */
  registration;
  #hasJoined = false;
  #mayExist = false;
  /** @type {Map<number, number>} The newest token that was offered for each number, because offers are repeated. */
  #known = new Map();

  /**
   * @param {Target} target
   * @param {import('./group.js').Plan} plan
   */
  constructor(target, plan) {
    const { body } = plan;
    this.#target = target;
    if (body.reclaim) target.keeper.noteReclaim(target.path, body.holder);
    this.#body = { ...body, requestId: randomUUID() };
    this.registration = register(target, plan, this.#body.requestId);
  }

  /**
   * Yields the new offers of each message that confirms the place. It repeats the request, and ends only with an error.
   * @param {AbortSignal} signal
   * @returns {AsyncGenerator<Offer[], never>}
   */
  async *follow(signal) {
    for (;;) {
      try {
        yield* this.#listen(signal);
      } catch (error) {
        // The transport warns of an outage.
        if (!this.#hasJoined || !isTemporary(error)) throw error;
      }
      await sleep((REJOIN_DELAY_MS * (1 + Math.random())) / 2, signal);
    }
  }

  /** Ends the place, and none of its shards. */
  async giveUp() {
    const { transport, path } = this.#target;
    const { holder, requestId } = this.#body;
    this.registration?.dropAtExpiry();
    if (this.#mayExist) await transport.release(`${path}/release`, { holder, requestId });
    this.registration?.drop();
  }

  /** @param {AbortSignal} signal */
  async *#listen(signal) {
    const path = () => `${this.#target.path}/acquire`;
    const call = { path, body: this.#body, signal, check, maxSilenceMs: MAX_QUEUE_SILENCE_MS, inDoubt: false };
    try {
      for await (const answer of this.#target.transport.run(call)) {
        this.#mayExist = true;
        if (!answer.queued && !answer.offered) return this.#end(answer);
        this.#hasJoined = true;
        this.#body.reclaim = undefined;
        yield this.#newOffers(answer);
      }
    } finally {
      this.#mayExist ||= call.inDoubt;
    }
  }

  /** @param {Answer} answer */
  #newOffers({ offered }) {
    const offers = (offered?.shards ?? []).map(({ number, token }) => ({ number, token: Number(token) }));
    const fresh = offers.filter(({ number, token }) => token > (this.#known.get(number) ?? 0));
    for (const { number, token } of fresh) this.#known.set(number, token);
    return fresh;
  }

  /**
   * Throws unless the request may be sent again after this last message.
   * @param {Answer} answer
   */
  #end({ ended }) {
    if (ended && !['DETACHED', 'UNCLAIMED'].includes(ended.reason)) {
      const { reason } = ended;
      const why =
        reason === 'RECLAIMED' ? 'another process has joined with this holder name' : 'the cluster removed it';
      const message = `"${this.#body.holder}" is no longer in the group ${this.#target.name}: ${why}`;
      throw Object.assign(new TenureError('refused', message), { reason });
    }
    this.#known.clear();
  }
}

/** @param {Answer} answer */
function check({ queued, denied, ended, offered }) {
  if (!(queued || denied || ended || offered)) {
    throw new Error('the response is neither a queue position nor an offer');
  }
}
