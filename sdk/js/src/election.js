import { isDeepStrictEqual } from 'node:util';
import { planOf, uniqueHolder } from './acquire.js';
import { Candidate } from './candidate.js';
import { now } from './clock.js';
import { Contact } from './contact.js';
import { misuse } from './errors.js';
import { ABORTABLE, checkOptions, isSignal, LEASE, RUN_UNTIL } from './options.js';
import { runUntil } from './run-until.js';
import { checkWork } from './work.js';

export class Election {
  #client;
  #name;
  #options;
  /** The options as the program gave them. */
  #given;
  #watchStates;
  /** The parts of the client that are not public. */
  #internals;
  #candidate;

  constructor(client, name, given, internals) {
    if (given?.releaseOnError !== undefined) {
      throw misuse('an election always lets its lease expire after an error: leave releaseOnError out');
    }
    const { holder = uniqueHolder(), labels, ...options } = checkOptions('election', given, LEASE);
    if (options.reclaim) throw misuse('an election cannot reclaim, as two candidates would lead: leave reclaim out');
    if (options.limit || options.weight || options.shared) {
      throw misuse('an election has one leader: leave limit, weight and shared out');
    }
    this.#given = given;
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
    const plan = planOf(this.#options);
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

function leaderAfter({ type, lease: { state, holder, token, holderData, revoked } }) {
  return type !== 'DELETED' && state === 'HELD' && !revoked ? { holder, token, data: holderData } : null;
}
