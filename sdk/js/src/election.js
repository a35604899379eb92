import { isDeepStrictEqual } from 'node:util';
import { planOf, uniqueHolder } from './acquire.js';
import { beginCallback } from './callbacks.js';
import { Candidate, CREDENTIAL_WAIT_MS } from './candidate.js';
import { now } from './clock.js';
import { Contact } from './contact.js';
import { misuse } from './errors.js';
import { ON_REGISTERED } from './guard.js';
import { Lease, resign } from './lease.js';
import { ABORTABLE, checkOptions, ELECTION, isSignal, RUN_UNTIL } from './options.js';
import { noteException } from './result.js';
import { runUntil } from './run-until.js';
import { checkedBy, link } from './signals.js';
import { checkWork, throwIfLost } from './work.js';

export class Election {
  #client;
  #name;
  #options;
  /** The options as the program gave them. */
  #given;
  #releaseOnError;
  #watchStates;
  /** The parts of the client that are not public. */
  #internals;
  #candidate;

  constructor(client, name, given, internals) {
    const { holder = uniqueHolder(), labels, releaseOnError, ...options } = checkOptions('election', given, ELECTION);
    if (options.reclaim) throw misuse('an election cannot reclaim, as two candidates would lead: leave reclaim out');
    if (options.limit || options.weight || options.shared) {
      throw misuse('an election has one elected leader: leave limit, weight and shared out');
    }
    this.#given = given;
    this.#releaseOnError = releaseOnError ?? true;
    this.#client = client;
    this.#watchStates = internals.watchStates;
    this.#internals = internals;
    this.#candidate = new Candidate(name, options.guarded === false ? undefined : internals.guard);
    this.#name = name;
    this.#options = { ...options, holder, labels: { 'tenure.dev/kind': 'election', ...labels } };
  }

  #signalOf(call, options) {
    return checkOptions(call, options, ABORTABLE, this.#given).signal ?? this.#options.signal;
  }

  get holder() {
    return this.#options.holder;
  }

  async runUntil(shutdown, work, given = {}) {
    if (!isSignal(shutdown) || typeof work !== 'function') {
      throw misuse('runUntil takes an AbortSignal for the shutdown, and then the work, which must be a function');
    }
    checkWork(work);
    const options = checkOptions('runUntil', given, RUN_UNTIL);
    const durationMs = this.#options.durationMs ?? 15_000;
    const plan = planOf({ ...this.#options, stopBeforeMs: this.#options.stopBeforeMs ?? durationMs / 3 });
    plan.terms.renewEvery = Math.min(plan.terms.renewEvery, (durationMs * 2) / 15);
    plan.onRegistered = this.#candidate.noteRegistered;
    const parts = {
      name: this.#name,
      durationMs,
      candidate: this.#candidate,
      closed: this.#internals.closed,
      acquire: (signal, onQueuedBehind) => this.#internals.acquire({ ...plan, onQueuedBehind }, signal),
      observe: (signal) => this.observeStates({ signal }),
    };
    await runUntil(parts, shutdown, work, options);
  }

  async leader(options) {
    const lease = await this.#client.get(this.#name, { signal: this.#signalOf('leader', options) });
    return lease && leaderAfter({ lease });
  }

  isLeader() {
    return this.status().state === 'leading';
  }

  status() {
    return this.#candidate.status();
  }

  checkHealth(toleranceMs = 0) {
    if (!(typeof toleranceMs === 'number' && toleranceMs >= 0)) throw misuse('toleranceMs must be a number from 0');
    this.#candidate.checkHealth(toleranceMs);
  }

  async campaign(options) {
    const signal = this.#signalOf('campaign', options);
    const acquire = (onAccepted) => {
      const onQueued = (position) => {
        onAccepted();
        this.#options.onQueued?.(position);
      };
      const onRegistered = this.#candidate.noteRegistered;
      return this.#client.acquire(this.#name, { ...this.#options, onQueued, signal, [ON_REGISTERED]: onRegistered });
    };
    return this.#candidate.campaign(acquire, signal, CREDENTIAL_WAIT_MS);
  }

  async run(work, options = {}) {
    const outer = this.#signalOf('run', options);
    checkWork(work);
    const lease = await this.campaign({ signal: outer });
    const { signal, unlink } = link(outer, lease.signal, lease.yieldSignal);
    const endCallback = beginCallback(lease);
    let mustExpire = false;
    let hasReturned = false;
    try {
      signal.throwIfAborted();
      mustExpire = !this.#releaseOnError;
      const result = await work(checkedBy(signal, () => lease.remainingMs()), lease);
      mustExpire = false;
      hasReturned = true;
      Lease.noteSuccess(lease);
      checkWanted(lease);
      return result;
    } catch (error) {
      throwIfLost(lease.signal, error);
      throwIfLost(lease.yieldSignal, error);
      noteException(lease, error, signal);
      throw error;
    } finally {
      Lease.holdOf(lease).reporter.noteWork(hasReturned, outer);
      const ending = mustExpire ? Lease.leaveToExpire(lease) : resign(lease);
      endCallback();
      await ending;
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
