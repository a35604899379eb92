// The application of the election matrix. sdk-tests/README.md describes its arguments and its log.
import { once } from 'node:events';
import { existsSync } from 'node:fs';
import { setTimeout } from 'node:timers/promises';
import { Client } from '../index.js';

const STEP_MS = Number(process.env.ELECTION_STEP_MS ?? 10);

if (process.argv.length !== 7) throw new Error('usage: election-app URLS NAME HOLDER DURATION_MS FAULT');
const [urls, name, holder, duration, fault] = process.argv.slice(2);
const durationMs = Number(duration);
/** @type {Promise<void> | undefined} */
let background;

/** @param {() => void} check */
function passes(check) {
  try {
    check();
    return true;
  } catch {
    return false;
  }
}

/** @param {AbortSignal} signal */
const isOpen = (signal) => !signal.aborted || !signal.reason || passes(() => signal.throwIfAborted());

/** @param {number} token */
async function uninterruptibleStep(token, lengthMs = durationMs / 4) {
  for (const end = Date.now() + lengthMs; Date.now() < end; await setTimeout(STEP_MS)) {
    console.log(`working ${Date.now() * 1000} ${token}`);
  }
}

/** Works without a check until it is notified, and after a second fills the heap, which ends the process. */
async function workUntilNotified(signal, token) {
  let isNotified = false;
  signal.addEventListener('abort', () => {
    isNotified = true;
  });
  setTimeout(1000).then(() => Array.from({ length: 1000 }, () => new Array(100_000).fill(0.5)));
  while (!isNotified) await uninterruptibleStep(token, STEP_MS);
}

/**
 * @param {AbortSignal} signal
 * @param {number} token
 * @param {() => boolean} leads Asks all other leadership checks.
 */
async function work(signal, token, leads) {
  if (fault === 'full-heap') return workUntilNotified(signal, token);
  if (fault === 'panic') {
    background = uninterruptibleStep(token);
    await setTimeout(100);
    throw new Error('the work has failed');
  }
  const elected = Date.now();
  for (;;) {
    const now = Date.now();
    // The lease is asked last, because its answer also updates the signals.
    const isWanted = isOpen(signal);
    if (isWanted || leads()) console.log(`working ${now * 1000} ${token}`);
    if (!isWanted && fault !== 'stuck') break;
    if (fault === 'close') await uninterruptibleStep(token, durationMs / 5);
    if (fault === 'block' && now - elected > 300) Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, STEP_MS);
    else await setTimeout(STEP_MS);
  }
  if (fault === 'slow-stop') {
    console.log('stopping');
    await setTimeout(durationMs / 4);
  }
}

/** @param {AbortSignal} signal */
async function observe(signal) {
  try {
    for await (const { leader, isCurrent } of client.election(name).observeStates({ signal })) {
      console.log(isCurrent ? `sees ${Date.now() * 1000} ${leader?.token ?? 0}` : `unknown ${Date.now() * 1000}`);
    }
  } catch (error) {
    if (error !== signal.reason) throw error;
  }
}

/**
 * Prints each change of `guarded` in the status.
 * @param {import('../index.d.ts').Election} election
 */
function reportGuard(election) {
  if (!process.env.TENURE_GUARD) return;
  let shown = false;
  setInterval(() => {
    if (election.status().guarded === shown) return;
    shown = !shown;
    console.log(shown ? 'guarded' : 'unguarded');
  }, 10).unref();
}

/**
 * Works under a plain lock, and acquires it again after each loss.
 * @param {AbortSignal} signal
 */
async function lock(signal) {
  while (!signal.aborted) {
    const lease = await client.acquire(name, { holder, durationMs, signal }).catch((error) => {
      if (error !== signal.reason) throw error;
    });
    if (!lease) return;
    for (let now = Date.now(); !signal.aborted && lease.remainingMs() > 0; now = Date.now()) {
      console.log(`working ${now * 1000} ${lease.token}`);
      await setTimeout(STEP_MS);
    }
    await lease.release();
  }
}

async function runUntil(signal) {
  const election = client.election(name, { holder, ...(durationMs === 15_000 ? {} : { durationMs }) });
  reportGuard(election);
  const options = fault === 'sick' ? { healthCheck: () => !existsSync(process.env.ELECTION_SICK_FILE) } : {};
  const lead = (term) =>
    work(term.signal, term.token, () => election.isLeader() || term.isLeader() || passes(term.check));
  await election.runUntil(signal, lead, options).catch(async (error) => {
    if (error.name !== 'StillRunningError') throw error;
    console.log('still running');
    if (!passes(() => election.checkHealth())) console.log('unhealthy');
    await setTimeout(600_000);
  });
}

/** @param {AbortSignal} signal */
async function beat(signal) {
  const heartbeat = client.heartbeat(name, { durationMs });
  // Neither a listener nor a heartbeat has to keep the process alive.
  const timer = setInterval(() => {}, durationMs);
  await once(signal, 'abort');
  clearInterval(timer);
  await heartbeat.stop();
}

const client = new Client({ urls: urls.split(',') });
const shutdown = new AbortController();
let closing;
process.on('SIGTERM', () => {
  if (fault === 'close') closing = client.close();
  else shutdown.abort();
});
if (fault !== 'heartbeat') console.log(fault === 'observe' ? 'observing' : 'campaigning');
try {
  if (fault === 'heartbeat') await beat(shutdown.signal);
  else if (fault === 'lock') await lock(shutdown.signal);
  else await (fault === 'observe' ? observe : runUntil)(shutdown.signal);
} finally {
  await (closing ?? client.close());
  await background;
}
console.log('shut down');
if (closing) process.exit();
