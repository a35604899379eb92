import assert from 'node:assert/strict';
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { createServer } from 'node:http';
import { test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { Client } from '../index.js';
import { configure } from '../src/config.js';
import { Contact } from '../src/contact.js';
import { Latency, maxBackoff, nextAddressDelay, releaseHedges } from '../src/pacing.js';
import { Transport } from '../src/transport.js';

const { version } = JSON.parse(readFileSync(new URL('../package.json', import.meta.url)));
const vectors = JSON.parse(readFileSync(new URL('../../../sdk-tests/recovery.json', import.meta.url)));

/** Returns a client whose server sends the messages that `respond` returns for a path. */
async function mocked(t, respond) {
  const lines = (path) => respond(path).map((message) => `${JSON.stringify(message)}\n`);
  const server = createServer((request, response) => response.end(lines(request.url).join('')));
  server.on('request', ({ headers }) => assert.equal(headers['user-agent'], `tenure-js/${version}`));
  await once(server.listen(0, '127.0.0.1'), 'listening');
  const client = new Client({ urls: [`http://127.0.0.1:${server.address().port}`], timeoutMs: 3000 });
  t.after(() => client.close().then(() => server.close()));
  return client;
}

test('urgent delays are those of the vectors', () => {
  for (const { left_ms, backoff_ms, next_address_ms } of vectors.urgency) {
    assert.deepEqual([maxBackoff(left_ms), nextAddressDelay(left_ms)], [backoff_ms, next_address_ms]);
  }
});

test('release hedges are those of the vectors', () => {
  for (const { timeout_ms, dense, delays } of vectors.releases) {
    assert.deepEqual(releaseHedges(timeout_ms, dense), delays.map((delay) => delay.after_ms));
  }
});

test('contact is that of the vectors', () => {
  const contact = new Contact(0);
  for (const { at_ms, event, lost_at_ms } of vectors.contact) {
    if (event === 'failure') contact.failed(at_ms);
    else contact.heard(at_ms, event === 'stale', event === 'behind');
    assert.equal(contact.lostAt, lost_at_ms);
  }
});

test('silent attempts that overlap count once', () => {
  const latency = new Latency();
  for (const sent of [0, 1, 2, 3]) latency.noteSilence(sent, sent + 3);
  assert.equal(latency.silences, 2);
});

test('an observer reports the states of the vectors', async (t) => {
  let step;
  const client = await mocked(t, (path) => (path.includes('sendInitial=true') ? step.initial : step.resumed));
  const states = client.election('a').observeStates();
  for (step of vectors.observer) {
    const { leader, isCurrent } = (await states.next()).value;
    assert.deepEqual([leader?.token ?? 0, isCurrent], [step.token, step.current], step.name);
  }
  await states.return();
});

test('a watch can be left while it has no contact', async (t) => {
  const states = (await mocked(t, () => [])).watchStates({ afterRevision: 7 });
  assert.deepEqual((await states.next()).value, { events: [], revision: 7, isCurrent: false });
  assert.ok((await states.return()).done);
});

test('a watch that was shed outlasts the request timeout', async (t) => {
  const [{ first, outage_ms, last }] = vectors.shed;
  const healed = performance.now() + outage_ms;
  const resumed = () => (performance.now() < healed ? [] : last);
  const watch = (await mocked(t, (path) => (path.includes('afterRevision') ? resumed() : first))).watch();
  for (const revision of [1, 2]) assert.equal((await watch.next()).value.revision, revision);
  await watch.return();
});

test('a release hedge beyond the limit is skipped', async (t) => {
  const server = createServer();
  await once(server.listen(0, '127.0.0.1'), 'listening');
  t.after(() => server.close());
  const transport = new Transport(configure({ urls: [`http://127.0.0.1:${server.address().port}`] }));
  t.after(() => transport.close());
  for (const round of [1, 2]) {
    let hedges = 0;
    let response;
    transport.attempt = async function* (_call, _timeoutMs, route) {
      if (route.isFresh) hedges++;
      response ??= sleep(1500, {});
      yield await response;
    };
    await Promise.all(Array.from({ length: 40 }, () => transport.release('/release', {})));
    assert.equal(hedges, 32, `round ${round}`);
  }
});
