// These tests need the replicas that ../test.sh starts.
import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { test } from 'node:test';
import { inspect, promisify } from 'node:util';
import { Client } from '../index.js';

const { TEST_SECRETS, TEST_SECURE_URLS } = process.env;
// Test files run side by side, and another one breaks the replicas without TLS.
const SETTINGS = {
  urls: TEST_SECURE_URLS.split(','),
  caFile: `${TEST_SECRETS}/ca.pem`,
  tokenFile: `${TEST_SECRETS}/token`,
  timeoutMs: 30_000,
};
const DUE = new Date('2024-01-01T00:00:00Z');

function connect(t) {
  const client = new Client(SETTINGS);
  t.after(() => client.close());
  return client;
}

test('work that would run only after the release is refused', async (t) => {
  const client = connect(t);
  async function* steps() {
    yield assert.fail('The work has run.');
  }
  await assert.rejects(client.runOnce('lazy-job', DUE, steps), { kind: 'misuse' });
  assert.equal((await client.get('lazy-job'))?.doneUntil, undefined);
});

test('a completed run does not abort the signal of its work', async (t) => {
  let given;
  await connect(t).runOnce('completed-job', DUE, (signal) => {
    given = signal;
  });
  assert.equal(given.aborted, false);
});

test('the parts of a run that outlast its failure are told to stop', async (t) => {
  let given;
  const work = (signal) => {
    given = signal;
    throw new RangeError('one part has failed');
  };
  await assert.rejects(connect(t).runOnce('parts', DUE, work), RangeError);
  assert.equal(given.reason.reason, 'WORK_FAILED');
});

test('the error of a run after its loss is that loss', async (t) => {
  const client = connect(t);
  const work = async (_, run) => {
    await client.revoke('lost-run', run.token);
    await run.publish('').catch(() => Promise.reject(new RangeError('wrapped')));
  };
  await assert.rejects(client.runOnce('lost-run', DUE, work), { name: 'LeaseLostError', reason: 'REVOKED' });
});

test('renewals go on while waiters lack descriptors', async () => {
  const source = `
    import { execFileSync } from 'node:child_process';
    import { Client } from '../index.js';
    const client = new Client(${JSON.stringify(SETTINGS)});
    const lease = await client.acquire('descriptors', { durationMs: 5000 });
    execFileSync('prlimit', ['--pid', process.pid, '--nofile=0:']);
    const wait = await client.acquire('descriptors', { signal: AbortSignal.timeout(5000) }).catch((error) => error);
    console.log(wait.name, lease.remainingMs() > 0);
    process.exit();`;
  const options = { cwd: new URL('.', import.meta.url), timeout: 60_000 };
  const { stdout } = await promisify(execFile)(process.execPath, ['--input-type=module', '--eval', source], options);
  assert.equal(stdout, 'TimeoutError true\n');
});

test('a run that throws can leave its lease to expire', async (t) => {
  const client = connect(t);
  let given;
  const work = (signal) => {
    given = signal;
    throw new RangeError('one part has failed');
  };
  const options = { durationMs: 600_000 };
  await assert.rejects(client.runOnce('expiring', DUE, work, options), RangeError);
  assert.equal(given.reason.reason, 'WORK_FAILED');
  assert.equal((await client.get('expiring')).state, 'HELD');
  await client.runOnce('returning', DUE, () => {}, options);
  assert.equal((await client.get('returning')).state, 'FREE');
});

test('every query of a signal reads the clock in a blocked event loop', async (t) => {
  const client = connect(t);
  const options = { durationMs: 4000 };
  const signalOf = async (name) => (await client.acquire(`blocked-${name}`, options)).signal;
  const [first, second, third] = await Promise.all([1, 2, 3].map(signalOf));
  let isWorkAborted;
  const run = client.runOnce('blocked-run', DUE, (signal) => {
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, options.durationMs);
    assert.equal(first.aborted, true);
    assert.equal(second.reason.reason, 'NOT_RENEWED');
    assert.throws(() => third.throwIfAborted(), { reason: 'NOT_RENEWED' });
    isWorkAborted = signal.aborted;
    signal.throwIfAborted();
  }, options);
  await assert.rejects(run, { name: 'LeaseLostError' });
  assert.equal(isWorkAborted, true);
});

/** Returns the rejection of work that loses its lease, and then throws what `failure` returns for the loss. */
async function lossAfter(client, name, failure) {
  let loss;
  const work = async (_, lease) => {
    await client.revoke(name, lease.token);
    await assert.rejects(lease.publish(''));
    loss = lease.signal.reason;
    throw failure(loss);
  };
  await assert.rejects(client.runOnce(name, DUE, work), (error) => error === loss);
  return loss;
}

test('runOnce attaches a later error to the loss', async (t) => {
  const error = new RangeError('the rollback failed');
  error.circular = error;
  const loss = await lossAfter(connect(t), 'run-attached', () => error);
  assert.deepEqual(loss.errors, [error]);
  assert.match(inspect(loss), /the rollback failed/);
  assert.deepEqual(JSON.parse(JSON.stringify(loss)), { name: 'LeaseLostError', reason: 'REVOKED' });
});

test('runOnce does not attach the loss to itself', async (t) => {
  const aborted = (cause) => Object.assign(new Error('aborted', { cause }), { name: 'AbortError' });
  assert.equal((await lossAfter(connect(t), 'run-rethrown', (loss) => loss)).errors, undefined);
  assert.equal((await lossAfter(connect(t), 'run-aborted', aborted)).errors, undefined);
});
