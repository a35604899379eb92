// Claims the shards that a worker is offered, and hands them to the program.
import { EventEmitter, once, setMaxListeners } from 'node:events';
import { now } from './clock.js';
import { isTemporary } from './errors.js';
import { Hold } from './hold.js';
import { Lease } from './lease.js';
import { CLOSE_GROUP, checkOptions } from './options.js';
import { Place } from './place.js';
import { claim, renewCall } from './renewal.js';
import { unlessAborted } from './signals.js';
import { Turns } from './turns.js';
import { millis } from './wire.js';

/** The bound of the offers that wait for the next claim. The cluster has at most 256 open for a worker. */
const MAX_OFFERS = 1024;
/** The drain time that the cluster gives a worker. */
const DEFAULT_DRAIN = '30s';
/** The reasons with which a program ends its group. */
const [LEFT, KEPT] = ['LEFT', 'KEPT'];

/** @typedef {import('./place.js').Offer} Offer */
/** @typedef {{ number: number, hold: Hold, lease: Lease }} Shard */
/**
 * @typedef {object} Plan
 * @property {{ duration: number, stopBefore: number, renewEvery: number }} terms
 * @property {{ holder: string, shards: number, drain?: string, reclaim?: boolean }} body
 * @property {boolean} guarded
 * @property {string} kind What the guard is told that the request is for.
 * @property {(isRegistered: boolean) => void} [onRegistered]
 */

export class ShardGroup {
  #target;
  #plan;
  #onClosed;
  #place;
  /** Its reason is LEFT, KEPT or the failure of the group. */
  #stopped = new AbortController();
  /** Emits "joined" for each message that confirms the place, and "change" when an iteration has something new. */
  #events = new EventEmitter();
  /** @type {Offer[]} */
  #offers = [];
  /** @type {Promise<void> | undefined} */
  #claiming;
  /** @type {Map<number, Shard>} */
  #unreleased = new Map();
  /** @type {Set<Shard>} The shards that the program has not taken, the oldest first. */
  #ready = new Set();
  #turns = new Turns();
  /** @type {Promise<void>} */
  #left;

  /**
   * Sends the request at once.
   * @param {import('./place.js').Target} target
   * @param {Plan} plan
   * @param {() => void} onClosed
   */
  constructor(target, plan, onClosed) {
    this.#target = target;
    this.#plan = plan;
    this.#onClosed = onClosed;
    this.#place = new Place(target, plan);
    setMaxListeners(0, this.#events);
    this.#stopped.signal.addEventListener('abort', () => this.#events.emit('change'));
    this.#left = this.#run();
    this.#left.catch(() => {});
  }

  /**
   * Returns a new group once its place is confirmed. If it fails, it closes the group in the background.
   * @param {ShardGroup} group
   * @param {AbortSignal} signal
   */
  static async joined(group, signal) {
    try {
      await unlessAborted(Promise.race([once(group.#events, 'joined'), once(group.#events, 'change')]), signal);
      group.#stopped.signal.throwIfAborted();
      return group;
    } catch (error) {
      group.close().catch(() => {});
      throw error;
    }
  }

  /** @param {{ signal?: AbortSignal }} [options] */
  async *shards(options) {
    const signal = /** @type {AbortSignal | undefined} */ (checkOptions('shards', options).signal ?? undefined);
    const stopped = this.#stopped.signal;
    while (!stopped.aborted) {
      signal?.throwIfAborted();
      const [shard] = this.#ready;
      // A hold that has run out ends when the clock is read, which withdraws it.
      if (!shard) await once(this.#events, 'change', { signal }).catch(() => {});
      else if (shard.hold.remaining(now()) > 0 && this.#ready.delete(shard)) {
        shard.hold.reporter.isReceived = true;
        yield shard.lease;
      }
    }
    if (![LEFT, KEPT].includes(stopped.reason)) throw stopped.reason;
  }

  async leave() {
    this.#stopped.abort(LEFT);
    await this.#left;
  }

  /** @param {{ keep?: boolean }} [options] */
  async close(options) {
    const { keep } = checkOptions('close', options, CLOSE_GROUP);
    if (keep) this.#place.registration?.drop();
    this.#stopped.abort(keep ? KEPT : LEFT);
    try {
      await this.#left;
    } finally {
      for (const { hold } of this.#unreleased.values()) hold.reporter.isShuttingDown = true;
      if (keep) for (const { hold } of this.#unreleased.values()) hold.end(KEPT);
      await releaseAll(keep ? [] : this.#unreleased.values()).finally(this.#onClosed);
    }
  }

  async #run() {
    const { signal } = this.#stopped;
    try {
      for await (const offers of this.#place.follow(signal)) {
        this.#events.emit('joined');
        if (this.#offers.push(...offers) > 0) this.#claiming ??= this.#claimAll();
        if (this.#offers.length >= MAX_OFFERS) await this.#claiming;
      }
    } catch (error) {
      this.#stopped.abort(error);
    }
    await this.#claiming;
    try {
      // The place ends first, or the cluster would grant the released shards to it again.
      await this.#place.giveUp();
    } finally {
      if (signal.reason !== KEPT) {
        const { drain = DEFAULT_DRAIN } = this.#plan.body;
        for (const { hold } of this.#unreleased.values()) hold.askToYield(now(), drain, false);
        await releaseAll(this.#ready);
      }
    }
  }

  /** The offers that arrive during one claim share the next, so that none waits for more than one. */
  async #claimAll() {
    while (this.#offers.length > 0) await this.#claim(this.#offers.splice(0));
    this.#claiming = undefined;
  }

  /**
   * Renews offers in one message. An offer that is not known to be renewed makes a hold that is over at once, so that
   * it is released like any other shard that the program has not taken.
   * @param {Offer[]} offers
   */
  async #claim(offers) {
    const { terms } = this.#plan;
    const { transport } = this.#target;
    const call = renewCall(offers.map(({ token }) => ({ token })), { signal: this.#stopped.signal });
    const answer = await claim(transport, call, terms.duration, transport.deadline()).catch((error) => {
      if (!isTemporary(error)) this.#stopped.abort(error);
    });
    const sent = answer?.sent ?? now();
    for (const [at, { number, token }] of offers.entries()) {
      const renewed = answer?.results[at].renewed;
      const hold = Object.assign(new Hold(token, terms, sent, millis(renewed?.duration)), { number });
      this.#add(number, hold);
      hold.askToYield(sent, renewed?.yieldIn);
    }
    this.#events.emit('change');
  }

  /**
   * @param {number} number
   * @param {Hold} hold
   */
  #add(number, hold) {
    /** @param {() => Promise<unknown>} send */
    const inTurn = async (send) => {
      try {
        if (hold.signal.reason?.reason !== KEPT) await this.#turns.take(send);
      } catch (error) {
        Lease.abandonAfter(lease, error);
        throw error;
      }
      if (this.#unreleased.get(number) === shard) this.#unreleased.delete(number);
    };
    const lease = new Lease({ ...this.#target, holder: this.#plan.body.holder, inTurn }, hold);
    const shard = { number, hold, lease };
    hold.reporter.isReceived = false;
    // The cluster grants a shard only when its last hold is over.
    const earlier = this.#unreleased.get(number);
    if (earlier?.hold.remaining(now())) earlier.hold.end('REVOKED');
    this.#unreleased.set(number, shard);
    this.#ready.add(shard);
    const withdraw = () => {
      if (!this.#stopped.signal.aborted && this.#ready.delete(shard)) Lease.releaseUnused(lease).catch(() => {});
    };
    for (const signal of [hold.signal, hold.yieldSignal]) signal.addEventListener('abort', withdraw);
    this.#target.keeper.keep(hold, lease);
  }
}

/**
 * Ends the holds of shards, and rejects with the first failure when all releases have settled.
 * @param {Iterable<Shard>} shards
 */
async function releaseAll(shards) {
  const releases = [...shards].map(({ lease }) => Lease.releaseUnused(lease));
  await Promise.allSettled(releases);
  await Promise.all(releases);
}
