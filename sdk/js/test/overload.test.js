// What a client sends and keeps open while its replicas are slow.
import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { once } from 'node:events';
import { createServer } from 'node:http';
import { connect, createServer as createRelay } from 'node:net';
import { test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { promisify } from 'node:util';
import { Client } from '../index.js';
import { gate, until } from './support.js';

const LEASE = { namespace: 'default', name: 'a', token: '1' };
const never = () => new Promise(() => {});

/** Returns a replica that grants and renews. `before` sees each path, and may wait or return the status of a proxy. */
async function serve(t, options) {
  const mock = { before() {}, duration: '3s', overloaded: false, paths: [], accepted: 0, open: 0, ...options };
  mock.count = (call) => mock.paths.filter((path) => path.endsWith(call)).length;
  const server = createServer({ keepAliveTimeout: 60_000 }, async (request, response) => {
    const [path] = request.resume().url.split('?');
    const revision = mock.paths.push(path);
    const status = await mock.before(path, mock);
    if (status) return response.writeHead(status).end('no route');
    const results = [{ renewed: { duration: mock.duration } }];
    const message = { header: {}, lease: LEASE, granted: { lease: LEASE }, outcome: 'RELEASED', bookmark: revision };
    const events = [{ type: 'CREATED', revision, lease: LEASE }];
    response.end(`${JSON.stringify({ ...message, events, results, overloaded: mock.overloaded })}\n`);
  });
  server.on('connection', (socket) => {
    mock.accepted++;
    mock.open++;
    socket.on('close', () => mock.open--);
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  mock.urls = [`http://127.0.0.1:${server.address().port}`];
  mock.client = new Client({ urls: mock.urls, timeoutMs: options?.timeoutMs });
  t.after(() => mock.client.close().finally(() => server.close().closeAllConnections()));
  return mock;
}

test('the first call goes to a random replica', async (t) => {
  const mocks = [await serve(t), await serve(t)];
  for (let round = 0; round < 30; round++) {
    const client = new Client({ urls: mocks.flatMap((mock) => mock.urls) });
    await client.get('a').finally(() => client.close());
  }
  assert.ok(mocks.every((mock) => mock.paths.length > 0));
});

for (const overloaded of [false, true]) {
  test(`a cluster that is ${overloaded ? 'overloaded gets no' : 'not overloaded gets a'} hedge`, async (t) => {
    const before = (path, { count }) => (path !== '/v1/renew' ? undefined : count('/renew') > 1 ? never() : sleep(300));
    const mock = await serve(t, { overloaded, before });
    await (await mock.client.tryAcquire('a', { durationMs: 3000 })).lost;
    assert.equal(mock.count('/renew') === 2, overloaded);
  });
}

test('an overloaded cluster gets fewer renewals, and a hedge if it was quick', async (t) => {
  const times = [];
  const before = (path) => (path === '/v1/renew' && times.push(performance.now()) === 2 ? never() : undefined);
  const mock = await serve(t, { duration: '9s', overloaded: true, before });
  const lease = await mock.client.tryAcquire('a', { durationMs: 9000 });
  await until(() => times.length === 4);
  assert.ok(times[1] - times[0] > 2500 && lease.remainingMs() > 0);
});

test('a late response leaves a spare', async (t) => {
  const mock = await serve(t, { timeoutMs: 3000, before: (_, { paths }) => sleep(paths.length === 1 ? 1500 : 0) });
  await mock.client.get('a');
  await sleep(1500);
  await Promise.all([mock.client.get('a'), mock.client.get('a')]);
  assert.deepEqual([mock.accepted, mock.paths.length], [2, 4]);
});

test('a renewal that shows a light load ends the spares', async (t) => {
  const hedged = gate();
  const before = (path, { count }) => {
    if (path === '/v1/renew' && count('/renew') === 1) return hedged;
    if (path === '/v1/renew') sleep(300).then(hedged.open);
  };
  const mock = await serve(t, { duration: '6s', before });
  await mock.client.tryAcquire('a', { durationMs: 6000 });
  await until(() => mock.count('/renew') >= 5);
  assert.ok(mock.accepted > 1);
  assert.equal(mock.open, 1);
});

test('parked connections are bounded, and end with the client', async (t) => {
  const mock = await serve(t, { timeoutMs: 1500, before: never });
  await Promise.all([1, 2, 3].map(() => assert.rejects(mock.client.get('a'))));
  await sleep(1000);
  assert.ok(mock.accepted > 4);
  assert.equal(mock.open, 4);
  await mock.client.close();
  await sleep(1000);
  assert.equal(mock.open, 0);
});

test('an aborted call closes its connection', async (t) => {
  const controller = new AbortController();
  const mock = await serve(t, { before: () => never(controller.abort()) });
  await assert.rejects(mock.client.get('a', { signal: controller.signal }), { name: 'AbortError' });
  await sleep(1000);
  assert.equal(mock.open, 0);
});

test('parked connections keep no process alive', async (t) => {
  const { urls } = await serve(t, { before: never });
  const silent = createRelay((socket) => socket.on('error', () => {}).resume());
  await once(silent.listen(0, '127.0.0.1'), 'listening');
  t.after(() => silent.close());
  const options = JSON.stringify({ urls: [...urls, `https://127.0.0.1:${silent.address().port}`], timeoutMs: 1000 });
  const code = `import { Client } from '${new URL('../index.js', import.meta.url)}';
    await new Client(${options}).get('a').catch(() => {});`;
  const env = { ...process.env, NODE_TEST_CONTEXT: undefined };
  await promisify(execFile)(process.execPath, ['--input-type=module', '--eval', code], { env, timeout: 20_000 });
});

test('a parked handshake goes on, and sends nothing', async (t) => {
  const { TEST_SECRETS, TEST_SECURE_URLS } = process.env;
  const { hostname: host, port } = new URL(TEST_SECURE_URLS.split(',')[0]);
  const relay = createRelay(async (socket) => {
    socket.on('error', () => {});
    await sleep(3000);
    socket.pipe(connect({ host, port }).on('error', () => socket.destroy())).pipe(socket);
  });
  await once(relay.listen(0, host), 'listening');
  const files = { caFile: `${TEST_SECRETS}/ca.pem`, tokenFile: `${TEST_SECRETS}/token` };
  const client = new Client({ urls: [`https://${host}:${relay.address().port}`], timeoutMs: 2000, ...files });
  t.after(() => client.close().finally(() => relay.close()));
  await assert.rejects(client.tryAcquire('parked'), { kind: 'not_applied' });
  await sleep(4000);
  assert.equal((await until(() => client.get('parked').then((lease) => ({ lease }), () => false))).lease, null);
});

test('a heartbeat waits longer after each call that fails', async (t) => {
  t.mock.method(Math, 'random', () => 0.999);
  const arrivals = [];
  const mock = await serve(t, { timeoutMs: 1000 });
  const heartbeat = mock.client.heartbeat('a', { durationMs: 8000 });
  await until(() => heartbeat.status().state === 'beating');
  mock.before = (path) => {
    if (path.endsWith('/acquire')) arrivals.push(performance.now());
    return 503;
  };
  let lost;
  for await (const { state, error } of heartbeat.statuses()) {
    if (state === 'lost') lost = performance.now();
    if (state === 'waiting' && error) break;
  }
  const failed = performance.now();
  await until(() => arrivals.at(-1) > failed);
  const pauseAfter = (time) => arrivals.find((arrival) => arrival > time) - time;
  assert.ok(pauseAfter(lost) > 450 && pauseAfter(failed) > 900, `${[lost, failed].map(pauseAfter)}`);
  mock.before = () => {};
  await heartbeat.stop();
});

test('a node that returns waits for a slow grant', async (t) => {
  const mock = await serve(t, { timeoutMs: 3000 });
  const heartbeat = mock.client.heartbeat('a', { durationMs: 3000 });
  await until(() => heartbeat.status().state === 'beating');
  mock.before = (path) => (path.endsWith('/acquire') ? sleep(1500) : 503);
  await until(() => mock.count('/acquire') === 2);
  mock.before = () => {};
  await until(() => heartbeat.status().state === 'beating');
  assert.equal(mock.count('/acquire'), 2);
  await heartbeat.stop();
});

for (const call of ['get', 'wait', 'watch']) {
  test(`a ${call} of a client that was served outlasts a proxy without a route`, async (t) => {
    const mock = await serve(t, { duration: '60s' });
    const { client } = mock;
    const watch = client.watch();
    await watch.next();
    const routed = performance.now() + 2000;
    mock.before = () => (performance.now() < routed ? 404 : undefined);
    const calls = { get: () => client.get('a'), wait: () => client.acquire('a'), watch: () => watch.next() };
    assert.ok(await calls[call]());
    assert.ok(performance.now() >= routed);
    await watch.return();
  });
}
