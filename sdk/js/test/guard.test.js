// The registration of requests with `tenure guard`, which a mock stands in for.
import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { randomUUID } from 'node:crypto';
import { once } from 'node:events';
import { mkdtempSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { createServer as createHttpServer } from 'node:http';
import { createServer } from 'node:net';
import { tmpdir } from 'node:os';
import { createInterface } from 'node:readline';
import { json } from 'node:stream/consumers';
import { test } from 'node:test';
import { promisify } from 'node:util';
import { Client } from '../index.js';
import { Guard } from '../src/guard.js';
import { serve, until, warningsOf } from './support.js';

const ACCEPTS = '{"guarded":true}\n';
/** No test lasts until such a lease is dropped for its expiry. */
const LONG = { durationMs: 3_600_000 };

/** Returns a client that has a new path in TENURE_GUARD. */
function stage(t, { suffix = '', ...options } = {}) {
  const folder = mkdtempSync(`${tmpdir()}/guard`);
  const [path, namespace, warnings] = [`${folder}/guard.sock${suffix}`, randomUUID(), warningsOf(t)];
  process.env.TENURE_GUARD = path;
  const client = new Client({ namespace, ...options });
  t.after(() => client.close().finally(() => rmSync(folder, { recursive: true })));
  return { client, path, namespace, logged: () => warnings(path).filter((it) => it.includes('expire as usual')) };
}

async function listen(t, path, { answer = ACCEPTS, isFrozen = false } = {}) {
  const [lines, sockets] = [[], []];
  const server = createServer({ pauseOnConnect: true }, (socket) => {
    sockets.push(socket.on('error', () => {}));
    if (guard.isFrozen) return;
    socket.write(answer);
    const reader = createInterface(socket).on('error', () => {});
    reader.on('line', (line) => line.endsWith('}') && lines.push(JSON.parse(line)));
  });
  const values = (field) => lines.flatMap((line) => line[field] ?? []);
  const close = () => {
    server.close();
    for (const socket of sockets) socket.destroy();
  };
  const awaitDrops = async (count) => {
    await until(() => values('drop').length >= count);
    assert.deepEqual([values('add').length, values('drop').sort()], [count, values('add').sort()]);
  };
  const guard = { lines, sockets, isFrozen, values, close, awaitDrops };
  t.after(close);
  await once(server.listen(path), 'listening');
  return guard;
}

/** Registers requests in one burst, without sending them to the cluster. */
const flood = (path, length) =>
  Array.from({ length }, (_, at) =>
    Guard.at(path).add(`id-${at}`, 1000, { namespace: 'n', name: 'x'.repeat(100), holder: 'h', kind: 'lease' }));

/** Returns once the candidate leads, which it does until its client is closed. */
const lead = (t, election) =>
  new Promise((resolve, reject) => {
    election.runUntil(t.signal, (term) => resolve() ?? once(term.signal, 'abort')).catch(reject);
  });

async function beating(client, namespace, options) {
  const heartbeat = client.heartbeat('node', { ...LONG, namespace: `${namespace}-n`, ...options });
  await until(() => heartbeat.status().state === 'beating');
  return heartbeat;
}

test('the guard has the lines of a lock before its request is answered', async (t) => {
  let id;
  const replica = createHttpServer(async (request, response) => {
    id = (await json(request)).requestId;
    await until(() => guard.values('add').includes(id));
    response.end('{"header":{"revision":"1"},"denied":{"lease":{}}}\n');
  });
  await once(replica.listen(0, '127.0.0.1'), 'listening');
  const { client, path, namespace } = stage(t, { urls: [`http://127.0.0.1:${replica.address().port}`] });
  t.after(() => replica.close());
  const guard = await listen(t, path);
  await assert.rejects(client.tryAcquire('a', { ...LONG, holder: 'me' }), { name: 'LeaseHeldError' });
  await guard.awaitDrops(1);
  const [boot, { dev, ino }] = [readFileSync('/proc/sys/kernel/random/boot_id', 'utf8').trim(), statSync(path)];
  assert.deepEqual(guard.lines, [
    { v: 1, process: guard.lines[0].process, pid: process.pid, boot, socket: `${dev}:${ino}` },
    { add: id, namespace, name: 'a', holder: 'me', kind: 'lease' },
    { drop: id },
  ]);
});

test('each kind registers, and clients share one connection', async (t) => {
  const { client, path, namespace } = stage(t);
  const guard = await listen(t, path);
  await client.election('election', LONG).runUntil(t.signal, () => {});
  await (await client.acquire('permit', { ...LONG, limit: 2 })).release();
  await (await beating(client, namespace)).stop();
  await client.runOnce('job', new Date(), () => {}, LONG);
  await (await client.shardGroup('group', 3, LONG)).shards().next();
  const other = new Client({ namespace });
  await other.acquireAll([{ name: 'set-a', ...LONG }, { name: 'set-b', ...LONG }]);
  await Promise.all([client.close(), other.close()]);
  await guard.awaitDrops(7);
  assert.deepEqual(guard.values('name'), ['election', 'permit', 'node', 'job', 'group', 'set-a', 'set-b']);
  assert.deepEqual(guard.values('kind'), ['lease', 'lease', 'heartbeat', 'run', 'worker', 'lease', 'lease']);
  assert.deepEqual([guard.values('namespace')[2], guard.sockets.length], [`${namespace}-n`, 1]);
});

test('denial, cancellation, errors and loss leave nothing open', async (t) => {
  const { client, path } = stage(t);
  const [guard, waiting] = [await listen(t, path), new AbortController()];
  const lease = await client.acquire('a', LONG);
  await assert.rejects(client.tryAcquire('a', LONG));
  await assert.rejects(client.acquire('b', { ...LONG, data: 'x'.repeat(5000) }));
  await assert.rejects(client.acquire('a', { ...LONG, signal: waiting.signal, onQueued: () => waiting.abort() }));
  await until(() => guard.values('drop').length === 3);
  assert.ok(!guard.values('drop').includes(guard.values('add')[0]));
  await client.revoke('a', lease.token);
  await assert.rejects(lease.publish(''));
  // The guard reads in order, so it would have had a drop before this registration.
  const later = await client.acquire('later', LONG);
  await until(() => guard.values('add').length === 5);
  assert.equal(guard.values('drop').length, 3);
  await Promise.all([lease.release(), later.release()]);
  await guard.awaitDrops(5);
});

test('a lease that is left to expire stays registered until then', async (t) => {
  const { client, path } = stage(t);
  const guard = await listen(t, path);
  for (const durationMs of [LONG.durationMs, 2000]) {
    const election = client.election(`a${durationMs}`, { durationMs });
    await assert.rejects(election.runUntil(t.signal, () => assert.fail()));
  }
  await until(() => guard.values('drop').length > 0);
  assert.deepEqual(guard.values('drop'), guard.values('add').slice(1));
});

test('what must outlive the process is not registered', async (t) => {
  const { client, path, namespace } = stage(t);
  const [guard, unguarded] = [await listen(t, path), { guarded: false }];
  const election = client.election('election', unguarded);
  await lead(t, election);
  await client.acquire('lock', unguarded);
  await client.once('job', new Date(), unguarded);
  await client.shardGroup('group', 1, unguarded);
  await client.acquire('reclaimed', { holder: 'me', reclaim: true });
  await client.shardGroup('reclaiming', 1, { reclaim: true });
  await (await serve(t)).client().acquire('in-a-test');
  await (await beating(client, namespace, unguarded)).stop();
  await (await beating(client, namespace)).stop({ keep: true });
  await (await client.shardGroup('kept', 1, LONG)).close({ keep: true });
  await guard.awaitDrops(2);
  assert.deepEqual(guard.values('name'), ['node', 'kept']);
  await until(() => client.election('other').status().guarded);
  assert.equal(election.status().guarded, false);
});

test('nothing happens without the variable', async (t) => {
  const { path, namespace, logged } = stage(t);
  const guard = await listen(t, path);
  process.env.TENURE_GUARD = '';
  const client = new Client({ namespace });
  const election = client.election('a');
  await lead(t, election);
  assert.deepEqual([election.status().guarded, guard.sockets, logged()], [false, [], []]);
  await client.close();
});

for (const [problem, suffix] of Object.entries({ missing: '', 'a file': '.txt', 'too long': 'x'.repeat(200) })) {
  test(`a path that is ${problem} is logged once`, async (t) => {
    const { client, path, logged } = stage(t, { suffix });
    if (suffix) writeFileSync(path, '');
    for (let round = 0; round < 3; round++) await (await client.acquire('a')).release();
    assert.equal(logged().length, 1);
  });
}

test('a late or restarted guard gets the open requests', async (t) => {
  const { client, path, logged } = stage(t);
  await (await client.acquire('released')).release();
  const [election, processes] = [client.election('a', LONG), new Set()];
  await lead(t, election);
  for (let round = 0; round < 2; round++) {
    const guard = await listen(t, path);
    await until(() => election.status().guarded && guard.values('add').length > 0);
    assert.deepEqual(guard.values('name'), ['a']);
    processes.add(guard.lines[0].process);
    guard.close();
    await until(() => !election.status().guarded);
  }
  assert.deepEqual([processes.size, logged().length], [1, 3]);
});

test('a refusal is logged once, and the newest status counts', async (t) => {
  const { client, path, logged } = stage(t);
  const refusal = '{"guarded":false,"reason":"no\\nproof"}\n';
  const [guard, election] = [await listen(t, path, { answer: refusal + refusal }), client.election('a')];
  await lead(t, election);
  await until(() => logged().length > 0);
  assert.equal(election.status().guarded, false);
  guard.sockets[0].write(`${ACCEPTS}?\nnull\n{"guarded":0}\n${' '.repeat(9000)}${refusal}${ACCEPTS}`);
  await until(() => election.status().guarded);
  guard.sockets[0].write(refusal.replace('proof', 'room'));
  await until(() => logged().at(-1).includes('no\\nroom'));
  assert.deepEqual([logged().length, election.status().guarded, guard.sockets.length], [2, false, 1]);
});

test('a frozen guard fails no call, and catches up', async (t) => {
  const { client, path, logged } = stage(t);
  const guard = await listen(t, path, { isFrozen: true });
  flood(path, 5000);
  await until(() => logged().length > 0);
  assert.match(logged()[0], /stopped reading/);
  await (await client.acquire('a')).release();
  guard.isFrozen = false;
  await until(() => new Set(guard.values('add')).size >= 5000);
});

test('a process with a frozen guard exits', async (t) => {
  const { path } = stage(t);
  await listen(t, path, { isFrozen: true });
  const code = `import { Guard } from '${new URL('../src/guard.js', import.meta.url)}';
    (${flood})(process.env.TENURE_GUARD, 5000);`;
  await promisify(execFile)(process.execPath, ['--input-type=module', '--eval', code], { timeout: 45_000 });
});

test('a burst arrives whole, up to the limit', async (t) => {
  const { client, path, logged } = stage(t);
  const [guard, election] = [await listen(t, path), client.election('over')];
  const [first] = flood(path, 10_002);
  await until(() => new Set(guard.values('add')).size === 10_000 && election.status().guarded);
  await election.runUntil(t.signal, () => {});
  assert.deepEqual([election.status().guarded, logged().filter((it) => it.includes('limit')).length], [false, 1]);
  first.drop();
  await lead(t, election);
  await until(() => election.status().guarded && guard.values('name').includes('over'));
});
