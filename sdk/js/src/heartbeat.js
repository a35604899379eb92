// The heartbeat of a node, as that of a kubelet: a lease under the name of the node, acquired again after each loss.
import { EventEmitter, once } from 'node:events';
import { hostname } from 'node:os';
import { planOf } from './acquire.js';
import { misuse } from './errors.js';
import { termsOf } from './hold.js';
import { Lease } from './lease.js';
import { checkOptions, HEARTBEAT, STOP_HEARTBEAT } from './options.js';
import { SILENCES_UNTIL_SLOW } from './pacing.js';
import { rejoinDelay, renewalDelay } from './renewal-policy.js';
import { link, sleep, unlessAborted } from './signals.js';
import { delayOf } from './standing.js';
import { quoted, warn } from './warnings.js';

export const NODES_NAMESPACE = 'nodes';
const DEFAULT_DURATION_MS = 40_000;
/** The share by which the interval varies, so that nodes that start together drift apart. */
const JITTER = 0.04;

/** @typedef {import('../index.d.ts').HeartbeatStatus} Status */
/** @typedef {(namespace: string, name: string, plan: object, signal: AbortSignal) => Promise<Lease>} Acquire */

export class Heartbeat {
  /** @type {Status} */
  #status = { state: 'waiting', holder: '' };
  /** @type {Lease | undefined} */
  #lease;
  #events = new EventEmitter().setMaxListeners(0);
  #stopped = new AbortController();
  #keepsLease = false;
  #latency;
  /** @type {Promise<void>} */
  #running;

  /**
   * @param {string} node
   * @param {Record<string, unknown> | undefined} given
   * @param {Acquire} acquire
   * @param {AbortSignal} closed The signal of the client.
   * @param {import('./pacing.js').Latency} latency That of the client.
   */
  constructor(node, given, acquire, closed, latency) {
    this.#latency = latency;
    if (typeof node !== 'string') throw misuse('the name of a node must be a string, and come before the options');
    closed.throwIfAborted();
    /** @type {import('../index.d.ts').HeartbeatOptions} */
    const options = checkOptions('heartbeat', given, HEARTBEAT);
    this.name = node || hostname().toLowerCase();
    const durationMs = options.durationMs ?? DEFAULT_DURATION_MS;
    const renewEvery = options.renewEveryMs ?? durationMs / 4;
    const plan = planOf({ ...options, holder: options.holder || this.name, durationMs });
    if (!(renewEvery > 0)) throw misuse('renewEveryMs must be positive');
    const interval = renewalDelay(renewEvery, durationMs, JITTER, Math.random());
    // A heartbeat protects no work, so it needs almost no time to stop.
    plan.terms = termsOf(plan.terms.duration, Math.min(durationMs / 20, 250), interval);
    const body = { ...plan.body, retention: delayOf(options.retentionMs) };
    /** @param {string} holder */
    const onQueuedBehind = (holder) => {
      const status = this.#status;
      if (status.state !== 'waiting' || status.holder !== holder) this.#set({ state: 'waiting', holder });
    };
    const { signal, unlink } = link(this.#stopped.signal, closed);
    /** @param {boolean} reclaim */
    const acquireOnce = (reclaim) => {
      const namespace = options.namespace || NODES_NAMESPACE;
      const request = { ...plan, kind: 'heartbeat', body: { ...body, reclaim }, onQueuedBehind };
      return acquire(namespace, this.name, request, signal);
    };
    this.#running = this.#run(acquireOnce, durationMs, signal).finally(unlink);
    // `stop` and the status report the error.
    this.#running.catch(() => {});
  }

  /** @returns {Status} */
  status() {
    const loss = this.#status.state === 'beating' && this.#lease?.signal.reason;
    return loss ? { state: 'lost', error: loss } : this.#status;
  }

  /**
   * @param {Record<string, unknown>} [options]
   * @returns {AsyncGenerator<Status, void>}
   */
  async *statuses(options) {
    const { signal } = /** @type {import('../index.d.ts').Abortable} */ (checkOptions('statuses', options));
    for (;;) {
      signal?.throwIfAborted();
      const status = this.#status;
      yield status;
      if (status.state === 'stopped') return;
      if (status === this.#status) await once(this.#events, 'change', { signal }).catch(() => {});
    }
  }

  /** @param {{ keep?: boolean }} [options] */
  async stop(options) {
    const { keep } = checkOptions('stop', options, STOP_HEARTBEAT);
    if (!this.#stopped.signal.aborted) this.#keepsLease = Boolean(keep);
    this.#stopped.abort();
    await this.#running;
  }

  /** @param {Status} status */
  #set(status) {
    this.#status = status;
    this.#events.emit('change');
  }

  /**
   * @param {(reclaim: boolean) => Promise<Lease>} acquire
   * @param {number} durationMs
   * @param {AbortSignal} signal
   */
  async #run(acquire, durationMs, signal) {
    // A process whose name was taken over waits until the other one is gone, or the two would fight for ever.
    let isFenced = false;
    try {
      while (!signal.aborted) {
        const lease = await this.#acquire(() => acquire(!isFenced), durationMs, signal);
        if (!lease) break;
        // Before the new grant, this release would have shown the node as having left.
        if (this.#lease?.signal.reason.reason === 'NOT_RENEWED') Lease.sendReport(this.#lease);
        this.#lease = lease;
        this.#set({ state: 'beating', token: lease.token });
        if (!signal.aborted && !lease.signal.aborted) await unlessAborted(lease.lost, signal).catch(() => {});
        if (signal.aborted) {
          Lease.holdOf(lease).reporter.isShuttingDown = true;
          if (this.#keepsLease) Lease.holdOf(lease).end('KEPT');
          else await Lease.releaseUnused(lease);
          break;
        }
        isFenced = lease.signal.reason.reason === 'RECLAIMED';
        this.#set({ state: 'lost', error: lease.signal.reason });
        // A heartbeat has no work for which the next holder would have to wait.
        if (lease.signal.reason.reason === 'REVOKED') await Lease.releaseUnused(lease);
      }
      this.#set({ state: 'stopped' });
    } catch (error) {
      this.#set({ state: 'stopped', error: Object(error) });
      throw error;
    }
  }

  /**
   * Tries until the lease is held. Returns nothing once the heartbeat is stopped, and throws for wrong settings.
   * @param {() => Promise<Lease>} acquire
   * @param {number} durationMs
   * @param {AbortSignal} signal
   */
  async #acquire(acquire, durationMs, signal) {
    // An overload costs many leases at once, and their holders must not come back together.
    const isRejoin = this.#lease?.signal.reason.reason === 'NOT_RENEWED';
    // All nodes may be returning now, so the attempts get the time of a slow cluster.
    if (isRejoin) this.#latency.silences = SILENCES_UNTIL_SLOW;
    for (let failures = 0; !signal.aborted; failures++) {
      try {
        if (isRejoin || failures > 0) await sleep(rejoinDelay(durationMs, failures, Math.random()), signal);
        return await acquire();
      } catch (thrown) {
        if (signal.aborted) return;
        const error = Object(thrown);
        const isWrong = error.kind === 'misuse' || !error.kind;
        if (isWrong || failures === 0) {
          warn(`the heartbeat of ${quoted(this.name)} ${isWrong ? 'has stopped' : 'retries'}: ${error.message}`);
        }
        if (isWrong) throw thrown;
        this.#set({ state: 'waiting', holder: '', error });
      }
    }
  }
}
