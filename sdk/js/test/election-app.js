// The application of the election matrix. sdk-tests/README.md describes its arguments and its log.
import { setTimeout } from 'node:timers/promises';
import { Client, LeaseLostError } from '../index.js';

const STEP_MS = Number(process.env.ELECTION_STEP_MS ?? 10);

if (process.argv.length < 7) throw new Error('usage: election-app URLS NAME HOLDER DURATION_MS FAULT [released]');
const [urls, name, holder, duration, fault, released] = process.argv.slice(2);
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
async function uninterruptibleStep(token) {
  for (const end = Date.now() + durationMs / 4; Date.now() < end; await setTimeout(STEP_MS)) {
    console.log(`working ${Date.now() * 1000} ${token}`);
  }
}

/**
 * @param {AbortSignal} signal
 * @param {import('../index.d.ts').Lease} lease
 */
async function work(signal, lease) {
  if (fault === 'panic') {
    background = uninterruptibleStep(lease.token);
    await setTimeout(100);
    throw new Error('the work has failed');
  }
  const [elected, held] = [Date.now(), lease.signal];
  for (;;) {
    const now = Date.now();
    // The lease is asked last, because its answer also updates the signals.
    const isWanted = isOpen(signal);
    if (isWanted || isOpen(held) || passes(() => lease.check()) || lease.remainingMs() > 0) {
      console.log(`working ${now * 1000} ${lease.token}`);
    }
    if (!isWanted) break;
    if (fault === 'block' && now - elected > 300) Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, STEP_MS);
    else await setTimeout(STEP_MS);
  }
  if (fault === 'slow-stop') {
    console.log('stopping');
    await setTimeout(durationMs / 2);
  }
}

/**
 * @param {import('../index.d.ts').Election} election
 * @param {AbortSignal} signal
 */
async function observe(election, signal) {
  const show = ({ leader, isCurrent = true }) =>
    console.log(isCurrent ? `sees ${Date.now() * 1000} ${leader?.token ?? 0}` : `unknown ${Date.now() * 1000}`);
  if (released || !election.observeStates) for await (const leader of election.observe({ signal })) show({ leader });
  else for await (const state of election.observeStates({ signal })) show(state);
}

const client = new Client({ urls: urls.split(',') });
const election = client.election(name, { holder, durationMs, ...(released ? {} : { releaseOnError: false }) });
const shutdown = new AbortController();
process.on('SIGTERM', () => shutdown.abort());
console.log(fault === 'observe' ? 'observing' : 'campaigning');
try {
  while (!shutdown.signal.aborted) {
    const { signal } = shutdown;
    await (fault === 'observe' ? observe(election, signal) : election.run(work, { signal })).catch((error) => {
      if (!(error instanceof LeaseLostError) && error !== shutdown.signal.reason) throw error;
    });
  }
} finally {
  await client.close();
  await background;
}
console.log('shut down');
