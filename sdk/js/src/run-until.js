// The loop of `runUntil`: campaigns while the candidate is healthy, and supervises each term.
import { once } from 'node:events';
import { misuse, StillRunningError } from './errors.js';
import { Health } from './health-check.js';
import { Lease, resign } from './lease.js';
import { link, sleep, unlessAborted } from './signals.js';
import { Supervisor } from './supervisor.js';
import { described, quoted, warn } from './warnings.js';

const OBSERVE_RETRY_DELAY_MS = 500;

/** @typedef {import('../index.d.ts').Leader} Leader */
/**
 * @typedef {object} Parts What the loop needs of its election.
 * @property {string} name
 * @property {number} durationMs
 * @property {import('./candidate.js').Candidate} candidate
 * @property {AbortSignal} closed The signal of the client.
 * @property {(signal: AbortSignal, onAccepted: () => void) => Promise<Lease>} acquire
 * @property {(signal: AbortSignal) => AsyncIterable<{ leader: Leader | null }>} observe
 */

/**
 * @param {Parts} parts
 * @param {AbortSignal} signal
 * @param {(term: import('../index.d.ts').Term) => unknown} work
 * @param {import('../index.d.ts').RunOptions} options
 * @returns {Promise<void>}
 */
export async function runUntil(parts, signal, work, options) {
  const { name, candidate } = parts;
  if (candidate.isRunning) throw misuse('runUntil is already running: create another election for a second candidate');
  if (signal.aborted || parts.closed.aborted) return;
  const shutdown = link(signal, parts.closed);
  const ended = new AbortController();
  candidate.isRunning = true;
  const health = new Health(name, options, parts.durationMs, ended.signal);
  if (options.onNewLeader) reportLeaders(parts, options.onNewLeader, ended.signal);
  try {
    for (;;) {
      const lease = await campaign(parts, shutdown.signal, health);
      if (!lease) return;
      if (shutdown.signal.aborted || !health.hasPassed || lease.signal.aborted || lease.yieldSignal.aborted) {
        Lease.holdOf(lease).reporter.isReceived = false;
        await resign(lease);
        continue;
      }
      candidate.beginTerm(lease);
      const supervisor = new Supervisor(lease, shutdown.signal, health);
      const { next, error } = await supervisor.run(work);
      candidate.lastWork = Promise.resolve(supervisor.settled);
      if (options.onStopped) await callOnStopped(name, options.onStopped, Lease.holdOf(lease).terms.stopBefore);
      if (next === 'still_running') throw new StillRunningError(name);
      if (next === 'fail') throw error;
      if (next === 'return') return;
    }
  } finally {
    ended.abort();
    shutdown.unlink();
    candidate.isRunning = false;
    candidate.waiting = 'idle';
  }
}

/**
 * Waits until the candidate is healthy and elected. Returns nothing after a shutdown.
 * @param {Parts} parts
 * @param {AbortSignal} shutdown
 * @param {Health} health
 * @returns {Promise<Lease | undefined>}
 */
async function campaign({ candidate, acquire }, shutdown, health) {
  while (!shutdown.aborted) {
    const sick = new AbortController();
    const { signal, unlink } = link(shutdown, sick.signal);
    const leaveIfSick = () => health.hasPassed || sick.abort();
    health.addEventListener('change', leaveIfSick);
    try {
      await unlessAborted(candidate.lastWork, signal);
      candidate.waiting = health.hasPassed ? 'campaigning' : 'unhealthy';
      if (health.hasPassed) return await candidate.campaign((accepted) => acquire(signal, accepted), signal);
      await once(health, 'change', { signal });
    } catch (error) {
      if (!signal.aborted) throw error;
    } finally {
      health.removeEventListener('change', leaveIfSick);
      unlink();
    }
  }
}

/**
 * @param {string} name
 * @param {() => unknown} onStopped
 * @param {number} limitMs
 */
async function callOnStopped(name, onStopped, limitMs) {
  const late = new AbortController();
  const timer = setTimeout(() => late.abort(new Error(`it took longer than ${Math.round(limitMs)} ms`)), limitMs);
  await unlessAborted(callBack(name, 'onStopped', onStopped), late.signal).catch((/** @type {unknown} */ error) => {
    warn(`onStopped of ${quoted(name)} is not awaited any longer: ${described(error)}`);
  });
  clearTimeout(timer);
}

/**
 * Calls `onNewLeader` for each new token, until `ended` is aborted. The campaign reports any errors of the cluster.
 * @param {Parts} parts
 * @param {(leader: Leader) => unknown} onNewLeader
 * @param {AbortSignal} ended
 */
async function reportLeaders({ name, observe }, onNewLeader, ended) {
  let token = 0;
  while (!ended.aborted) {
    try {
      for await (const { leader } of observe(ended)) {
        if (!leader || leader.token === token) continue;
        token = leader.token;
        await callBack(name, 'onNewLeader', () => onNewLeader(leader));
      }
    } catch {
      await sleep(OBSERVE_RETRY_DELAY_MS, ended).catch(() => {});
    }
  }
}

/**
 * @param {string} name
 * @param {string} option
 * @param {() => unknown} callback
 */
async function callBack(name, option, callback) {
  try {
    await callback();
  } catch (error) {
    warn(`${option} of ${quoted(name)} has failed: ${described(error)}`);
  }
}
