import { isDeepStrictEqual } from 'node:util';
import { uniqueHolder } from './acquire.js';
import { now } from './clock.js';
import { Contact } from './contact.js';
import { isTemporary, misuse } from './errors.js';
import { Lease, resign } from './lease.js';
import { ABORTABLE, checkOptions, ELECTION } from './options.js';
import { noteException } from './result.js';
import { checkedBy, link, sleep } from './signals.js';
import { checkWork, throwIfLost } from './work.js';

const CAMPAIGN_RETRY_DELAY_MS = 500;

export class Election {
  #client;
  #name;
  #options;
  /** The options as the program gave them. */
  #given;
  #releaseOnError;
  #watchStates;

  constructor(client, name, given, watchStates) {
    const { holder = uniqueHolder(), labels, releaseOnError, ...options } = checkOptions('election', given, ELECTION);
    if (options.reclaim) throw misuse('an election cannot reclaim, as two candidates would lead: leave reclaim out');
    if (options.limit || options.weight || options.shared) {
      throw misuse('an election has one elected leader: leave limit, weight and shared out');
    }
    this.#given = given;
    this.#releaseOnError = releaseOnError ?? true;
    this.#client = client;
    this.#watchStates = watchStates;
    this.#name = name;
    this.#options = { ...options, holder, labels: { 'tenure.dev/kind': 'election', ...labels } };
  }

  #signalOf(call, options) {
    return checkOptions(call, options, ABORTABLE, this.#given).signal ?? this.#options.signal;
  }

  async campaign(options) {
    const signal = this.#signalOf('campaign', options);
    for (;;) {
      try {
        return await this.#client.acquire(this.#name, { ...this.#options, signal });
      } catch (error) {
        if (!isTemporary(error)) throw error;
      }
      await sleep(CAMPAIGN_RETRY_DELAY_MS, signal);
    }
  }

  async run(work, options = {}) {
    const outer = this.#signalOf('run', options);
    checkWork(work);
    const lease = await this.campaign({ signal: outer });
    const { signal, unlink } = link(outer, lease.signal, lease.yieldSignal);
    let mustExpire = false;
    try {
      signal.throwIfAborted();
      mustExpire = !this.#releaseOnError;
      const result = await work(checkedBy(signal, () => lease.remainingMs()), lease);
      mustExpire = false;
      Lease.noteSuccess(lease);
      checkWanted(lease);
      return result;
    } catch (error) {
      throwIfLost(lease.signal, error);
      throwIfLost(lease.yieldSignal, error);
      noteException(lease, error, signal);
      throw error;
    } finally {
      if (mustExpire) Lease.leaveToExpire(lease);
      else await resign(lease);
      unlink();
    }
  }

  async *observe(options) {
    const signal = this.#signalOf('observe', options);
    let last;
    for (;;) {
      let isFirst = true;
      try {
        for await (const { events } of this.#client.watch({ name: this.#name, sendInitial: true, signal })) {
          for (const next of isFirst && events.length === 0 ? [null] : events.map(leaderAfter)) {
            if (!isDeepStrictEqual(next, last)) yield next;
            last = next;
          }
          isFirst = false;
        }
      } catch (error) {
        if (error?.status !== 'OUT_OF_RANGE' || signal?.aborted) throw error;
      }
    }
  }

  async *observeStates(options) {
    const signal = this.#signalOf('observeStates', options);
    const contact = new Contact(now());
    let leader = null;
    let last;
    for (;;) {
      let hasBegun = false;
      try {
        for await (const state of this.#watchStates({ name: this.#name, sendInitial: true, signal }, contact)) {
          if (!hasBegun && state.revision > 0) [hasBegun, leader] = [true, null];
          for (const event of state.events) leader = leaderAfter(event);
          const next = { leader, isCurrent: state.isCurrent };
          if (!isDeepStrictEqual(next, last)) yield next;
          last = next;
        }
      } catch (error) {
        if (error?.status !== 'OUT_OF_RANGE' || signal?.aborted) throw error;
      }
    }
  }
}

/** Throws a LeaseLostError if the hold is over, or if its holder is asked to yield. */
function checkWanted(lease) {
  lease.check();
  lease.yieldSignal.throwIfAborted();
}

function leaderAfter({ type, lease: { state, holder, token, holderData } }) {
  return type !== 'DELETED' && state === 'HELD' ? { holder, token, data: holderData } : null;
}
