// These tests need the replicas that ../test.sh starts.
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { subscribe, unsubscribe } from 'node:diagnostics_channel';
import { readFileSync } from 'node:fs';
import { test } from 'node:test';
import { setTimeout } from 'node:timers/promises';
import { Client } from '../index.js';
import { inGivenOrder } from './support.js';

const { TENURE_URLS, TEST_FAULTS_URL, TEST_SECRETS, TEST_SECURE_URLS, TEST_SILENT_URL } = process.env;
/** A hold that no test outlasts. */
const LONG = { durationMs: 60_000 };

const fault = async (name) => (await (await fetch(`${TEST_FAULTS_URL}/${name}`)).text()).split(',');
const next = async (generator) => (await generator.next()).value;

function choose(t, replica) {
  t.after(() => fault('heal'));
  return fault(`choose_${replica}`);
}

function connect(t, urls, options) {
  const client = inGivenOrder(() => new Client({ urls, timeoutMs: 30_000, ...options }));
  t.after(() => client.close());
  return client;
}

/** Returns once a new waiter is the first in the queue. */
async function enqueue(client, name, options) {
  let granted;
  const position = await new Promise((onQueued, reject) => {
    granted = client.acquire(name, { ...LONG, onQueued, ...options });
    granted.then(reject, reject);
  });
  assert.equal(position, 1);
  return { granted };
}

test('a lease has one holder, who publishes and releases', async (t) => {
  const client = connect(t);
  assert.equal(await client.get('one'), null);
  for (const name of ['No/name', '..', undefined]) await assert.rejects(client.tryAcquire(name), { kind: 'misuse' });
  const lease = await client.tryAcquire('one', { data: 'first' });
  await assert.rejects(client.tryAcquire('one'), (error) => String(error.lease.holderData) === 'first');
  for (const data of [Buffer.of(255, 254), Buffer.of()]) {
    await Promise.all([lease.publish('older'), lease.publish(data)]);
    const { holderData, token } = await client.get('one');
    assert.deepEqual([holderData, token], [data, lease.token]);
  }
  const body = JSON.stringify({ items: [{ token: lease.token, holderData: 'late', dataSequence: 3 }] });
  assert.ok((await fetch(`${TENURE_URLS.split(',')[0]}/v1/renew`, { method: 'POST', body })).ok);
  assert.equal((await client.get('one')).holderData.length, 0);
  await lease.release();
  assert.equal((await lease.lost).reason, 'RELEASED');
  await assert.rejects(lease.publish('late'), { name: 'LeaseLostError' });
  assert.equal((await client.get('one')).state, 'FREE');
});

test('a list has all pages, and closing releases', async (t) => {
  const client = connect(t);
  for (const name of 'abc') await client.tryAcquire(name, { labels: { app: 'list' } });
  await client.close();
  await assert.rejects(client.tryAcquire('a'), /closed/);
  const { leases } = await connect(t).list({ labelSelector: 'app in (list)', pageSize: 2, allNamespaces: true });
  assert.deepEqual(leases.map((lease) => lease.state), ['FREE', 'FREE', 'FREE']);
});

test('a waiter may block the event loop as soon as it has the lease', async (t) => {
  const client = connect(t);
  const first = await client.tryAcquire('busy', LONG);
  const { granted } = await enqueue(client, 'busy');
  const [lease] = await Promise.all([granted, first.release()]);
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 2500);
  lease.check();
  assert.equal((await client.get('busy')).state, 'HELD');
});

test('without claimFirst, a grant from the queue is returned at once and renewed soon', async (t) => {
  const client = connect(t);
  let [lease, left] = [await client.tryAcquire('claim', LONG), Infinity];
  // A grant that comes late, as on a busy machine, is claimed first all the same.
  for (let round = 0; left >= 2000; round++) {
    assert.ok(round < 20, 'Every grant was claimed first.');
    const { granted } = await enqueue(client, 'claim', { claimFirst: false, durationMs: 6000, stopBeforeMs: 0 });
    [[lease, left]] = await Promise.all([granted.then((next) => [next, next.remainingMs()]), lease.release()]);
  }
  while ((await client.get('claim')).expiresInMs <= 2000) {
    assert.equal(lease.signal.aborted, false);
    await setTimeout(10);
  }
  assert.equal((await client.get('claim')).token, lease.token);
});

test('an aborted waiter leaves the queue', async (t) => {
  const [client, waiter, controller] = [connect(t), connect(t), new AbortController()];
  await client.tryAcquire('cancel', LONG);
  const { granted } = await enqueue(waiter, 'cancel', { signal: controller.signal });
  controller.abort();
  await assert.rejects(granted, { name: 'AbortError' });
  await waiter.close();
  assert.equal((await client.get('cancel')).waiters, 0);
});

test('a holder that blocks the event loop sees its loss before any timer runs', async (t) => {
  const lease = await connect(t).tryAcquire('blocked', { durationMs: 1000 });
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 1000);
  assert.throws(() => lease.check(), { reason: 'NOT_RENEWED' });
});

test('an elected leader is observed, and stops when revoked', async (t) => {
  const client = connect(t);
  const election = client.election('vote', { holder: 'me', durationMs: 5000 });
  const [observed, shutdown] = [election.observeStates(), new AbortController()];
  const nextLeader = async () => (await next(observed)).leader;
  assert.equal(await nextLeader(), null);
  let revoked, stopped;
  const work = async ({ signal, token, publish }) => {
    assert.equal((await nextLeader()).holder, 'me');
    await publish('here');
    assert.deepEqual(await nextLeader(), { holder: 'me', token, data: Buffer.from('here') });
    revoked = await client.revoke('vote', token);
    stopped = await setTimeout(30_000, false, { signal }).catch(() => signal.reason.reason);
  };
  await election.runUntil(shutdown.signal, work, { onStopped: () => shutdown.abort() });
  assert.deepEqual([revoked, stopped, await nextLeader()], [true, 'REVOKED', null]);
  await observed.return();
  const { state, labels } = await client.get('vote');
  assert.deepEqual([state, labels], ['FREE', { 'tenure.dev/kind': 'election' }]);
});

test('a silent endpoint is skipped, and proves nothing', async (t) => {
  const lease = await connect(t, [TEST_SILENT_URL, TENURE_URLS]).tryAcquire('silent', LONG);
  assert.ok(lease.remainingMs() < 57_000, 'The duration counts from the send to the silent endpoint.');
  const alone = new Client({ urls: [TEST_SILENT_URL], timeoutMs: 1000 });
  await assert.rejects(alone.tryAcquire('silent'), { kind: 'outcome_unknown' });
});

test('short holds and waiters outlive a frozen replica', async (t) => {
  const urls = await choose(t, 'follower');
  const client = connect(t, urls);
  const held = await Promise.all(['frozen', 'frozen-too'].map((name) => client.acquire(name, { durationMs: 3000 })));
  const { granted } = await enqueue(connect(t, urls), 'frozen');
  await fault('freeze');
  await setTimeout(4000);
  held.forEach((lease) => lease.check());
  await held[0].release();
  (await granted).check();
});

test('a cut-off holder is told before another is granted', async (t) => {
  const [url, ...others] = await choose(t, 'follower');
  const { signal } = await connect(t, [url]).tryAcquire('cut', { durationMs: 3000, stopBeforeMs: 1000 });
  await fault('freeze');
  await connect(t, others).acquire('cut', LONG);
  assert.equal(signal.reason?.reason, 'NOT_RENEWED');
});

test('holds, queues and watches outlive the raft leader', async (t) => {
  const client = connect(t, await choose(t, 'raft_leader'));
  const first = await client.tryAcquire('kill', LONG);
  const watch = client.watch({ name: 'kill', sendInitial: true });
  assert.equal((await next(watch)).events.length, 1);
  const { granted } = await enqueue(client, 'kill');
  await fault('kill');
  await first.publish('alive');
  assert.equal((await client.get('kill')).waiters, 1);
  await first.release();
  const [second, events] = [await granted, []];
  while (events.at(-1)?.lease.token !== second.token) events.push(...(await next(watch)).events);
  assert.deepEqual([events[0].type, events[1].reason], ['UPDATED', 'RELEASED']);
});

test('TLS checks both sides', async (t) => {
  const files = ['ca.pem', 'user-alice.pem', 'user-alice.key', 'token'];
  const [caFile, certFile, keyFile, tokenFile] = files.map((file) => `${TEST_SECRETS}/${file}`);
  const use = async (options) => (await connect(t, [TEST_SECURE_URLS], options).tryAcquire('secure')).release();
  await use({ caFile, tokenFile });
  await use({ caFile, certFile, keyFile });
  await assert.rejects(use({ caFile, bearerToken: 'wrong' }), { reason: 'CREDENTIALS_INVALID' });
  await assert.rejects(use({ tokenFile, timeoutMs: 300 }), { kind: 'not_applied' });
  assert.throws(() => new Client({ bearerToken: 'without-tls' }), { kind: 'misuse' });
});

test('an aborted acquireAll leaves no hold and no waiter', async (t) => {
  const [client, waiter, controller] = [connect(t), connect(t), new AbortController()];
  await client.tryAcquire('cancel-all-b', LONG);
  const requests = [{ name: 'cancel-all-b', onQueued: () => controller.abort() }, { name: 'cancel-all-a', ...LONG }];
  await assert.rejects(waiter.acquireAll(requests, { signal: controller.signal }), { name: 'AbortError' });
  // A busy machine may not finish the releases within the call.
  for (let round = 0; ; round++) {
    const [first, last] = [await client.get('cancel-all-a'), await client.get('cancel-all-b')];
    if (first.state === 'FREE' && last.waiters === 0) break;
    assert.ok(round < 100, `The first lease is ${first.state}, and the last has ${last.waiters} waiters.`);
    await setTimeout(100);
  }
});

test('a watch shows subleases', async (t) => {
  const client = connect(t);
  const watch = client.watch({ subleasesOf: 'watched', sendInitial: true });
  const { events } = await next(watch);
  await client.tryAcquire('watched', { limit: 3, weight: 2, priority: -7 });
  while (events.at(-1)?.lease.state !== 'HELD') events.push(...(await next(watch)).events);
  const { name, number, limit, weight, priority } = events.at(-1).lease;
  assert.deepEqual([name, number, limit, weight, priority], ['watched:0', 0, 3, 2, -7]);
  const parent = await client.get('watched');
  assert.deepEqual([parent.subleases, parent.number, parent.yieldInMs], [1, undefined, undefined]);
});

test('a lease is released although its successor is refused', async (t) => {
  const client = connect(t);
  const lease = await client.tryAcquire('no-heir', LONG);
  await assert.rejects(lease.release({ successor: 'x'.repeat(5000) }), { kind: 'misuse', message: /without a succ/ });
  assert.equal((await client.get('no-heir')).state, 'FREE');
});

test('many shards share few connections, and closing spares those that are kept', async (t) => {
  const [client, other, count, shards] = [connect(t), connect(t), 600, new Map()];
  let sockets = 0;
  const countSocket = () => sockets++;
  subscribe('net.client.socket', countSocket);
  t.after(() => unsubscribe('net.client.socket', countSocket));
  const group = await client.shardGroup('many', count, LONG);
  const [closed, kept] = await Promise.all(['closed', 'kept'].map((name) => client.shardGroup(name, 1, LONG)));
  for await (const shard of group.shards()) if (shards.set(shard.number, shard).size === count) break;
  const info = await client.get('many');
  assert.deepEqual([info.shards, info.subleases], [count, count]);

  const revoked = shards.get(7);
  await client.revoke('many:7', revoked.token);
  await assert.rejects(revoked.publish(''));
  assert.equal((await client.get('many:7')).revoked, true);
  await revoked.release();
  shards.set(7, await next(group.shards()));
  assert.deepEqual([shards.get(7).number, revoked.signal.reason?.reason], [7, 'REVOKED']);

  const releases = [...shards.values()].map((shard) => shard.yieldRequested.then(() => shard.release()));
  await Promise.all([group.leave(), ...releases]);
  assert.ok(sockets > 0 && sockets < count / 3, `The client has opened ${sockets} connections.`);

  const [, shard] = await Promise.all([closed, kept].map((each) => next(each.shards())));
  const waiting = closed.shards().next();
  await kept.close({ keep: true });
  await shard.release();
  await client.close();
  assert.deepEqual([(await waiting).done, (await shard.lost).reason], [true, 'KEPT']);
  await assert.rejects(client.shardGroup('closed', 1), /closed/);
  const states = await Promise.all(['many', 'closed', 'kept:0'].map(async (name) => (await other.get(name)).state));
  assert.deepEqual(states, ['FREE', 'FREE', 'HELD']);
});

test('a run is completed only by work that succeeds', async (t) => {
  const [client, due, controller] = [connect(t), new Date('2024-01-01T02:30:00+01:00'), new AbortController()];
  const runOnce = (work) => client.runOnce('job', due, work, { ...LONG, signal: controller.signal });
  const yielding = async (signal, run) => {
    await client.requestYield('job');
    await run.publish('asked');
    signal.throwIfAborted();
  };
  await assert.rejects(runOnce(yielding), { name: 'LeaseLostError', reason: 'YIELDED' });
  const revoking = (_, run) => client.revoke('job', run.token);
  await assert.rejects(runOnce(revoking), { name: 'LeaseLostError', reason: 'REVOKED' });
  assert.equal((await client.get('job')).doneUntil, undefined);
  const ran = await runOnce(async (_, run) => {
    assert.deepEqual([run.dueTime, (await client.get('job')).dueTime], [due, due]);
    controller.abort();
  });
  assert.deepEqual([ran, (await client.get('job')).doneUntil], [true, due]);
});

test('a run needs a due time', async (t) => {
  const client = connect(t);
  for (const due of ['2024-01-01T02:30:00', Date.now(), new Date(NaN), new Date(0), undefined]) {
    await assert.rejects(client.once('no-due', due), { kind: 'misuse', message: /^due must be a Date/ });
  }
  await assert.rejects(client.runOnce('no-due', new Date(), LONG), { kind: 'misuse', message: /work/ });
  await assert.rejects((await client.tryAcquire('no-due')).complete(), { kind: 'misuse', message: /no due time/ });
});

test('the examples of the README run, and their processes end', () => {
  const cwd = new URL('..', import.meta.url);
  // election.test.js runs the first, which needs a signal.
  const [, ...blocks] = readFileSync(new URL('README.md', cwd), 'utf8').matchAll(/```js\n(.*?)```/gs);
  const lastWords = [/no longer the leader/, /failed over/, /node-1 READY/];
  lastWords.push(/step 3 with token/, /stepping down/, /shard 3 has drained/);
  assert.equal(blocks.length, lastWords.length);
  const env = { ...process.env, NODE_TEST_CONTEXT: undefined };
  for (const [at, [, input]] of blocks.entries()) {
    const output = execFileSync(process.execPath, ['--input-type=module'], { cwd, env, input, timeout: 25_000 });
    assert.match(String(output), lastWords[at]);
  }
});
