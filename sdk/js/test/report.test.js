// The holder report of each release, as a mock replica sees it.
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { createServer } from 'node:http';
import { json } from 'node:stream/consumers';
import { test } from 'node:test';
import { setTimeout } from 'node:timers/promises';
import { Client } from '../index.js';
import { Keeper } from '../src/keeper.js';
import { Lease } from '../src/lease.js';
import { headerOf, jsonOf, missedDeadline } from '../src/report.js';
import { until } from './support.js';

const LONG = { durationMs: 60_000 };
const YIELD = { renewed: { duration: '60s', yieldIn: '60s' } };
const lost = (reason) => ({ lost: { reason } });
const info = { '@type': 'type.googleapis.com/google.rpc.ErrorInfo', domain: 'tenure.dev', reason: 'NO_RAFT_LEADER' };
const NO_LEADER = { error: { status: 'UNAVAILABLE', message: 'no leader', details: [info] } };
const UNKNOWN_CALL = {
  error: { status: 'UNIMPLEMENTED', message: 'unknown', details: [{ ...info, reason: 'UNKNOWN_CALL' }] },
};
const SILENCE = {};

/** Starts a replica that grants every request, and its client. */
async function mock(t) {
  const replica = { grants: 0, releases: [], reports: [], errors: [] };
  const respond = (route, body, header) => {
    if (route === 'acquire' && body.holder === 'denied') return { denied: { lease: {} } };
    if (route === 'acquire') return { granted: { lease: { token: String(++replica.grants), dueTime: body.dueTime } } };
    if (route === 'renew') return replica.renewal === NO_LEADER ? NO_LEADER : { results: [replica.renewal] };
    if (route === 'release' && body.token) replica.releases.push({ body, header, grants: replica.grants });
    if (route === 'report') replica.reports.push(body);
    return replica.errors.pop() ?? { outcome: 'RELEASED' };
  };
  const server = createServer(async (request, response) => {
    const body = await json(request).catch(() => ({}));
    const message = respond(request.url.split('/').at(-1), body, request.headers['tenure-report']);
    if (message === SILENCE) return;
    if (message.error) response.statusCode = message === UNKNOWN_CALL ? 404 : 503;
    response.end(`${JSON.stringify(message.error ? message : { header: {}, ...message })}\n`);
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  const url = `http://127.0.0.1:${server.address().port}`;
  // With two URLs no release is hedged, so the requests can be counted.
  const client = new Client({ urls: [url, `${url}/v`], discovery: false });
  const { mock: kept } = t.mock.method(Keeper.prototype, 'keep');
  t.after(async () => {
    await client.close();
    server.close();
    server.closeAllConnections();
  });
  const firstHold = () => kept.calls[0].arguments[0];
  return Object.assign(replica, {
    client,
    headers: () => replica.releases.map(({ header }) => header),
    report: () => Object.fromEntries(new URLSearchParams(replica.releases[0].header)),
    /** Makes the first lease renew at the next tick, with this result. */
    renew(result) {
      replica.renewal = result;
      firstHold().due = 0;
    },
    /** Lets the first lease read the clock this long after its give-up time. */
    noticeLoss: (late) => firstHold().remaining(firstHold().deadline - firstHold().terms.stopBefore + late),
  });
}

test('missed deadlines are those of the vectors', () => {
  const { cases } = JSON.parse(readFileSync(new URL('../../../sdk-tests/reports.json', import.meta.url)));
  assert.ok(cases.length > 0);
  for (const it of cases) {
    const found = missedDeadline(it.due_ms, it.sent_ms ?? undefined, it.give_up_ms, it.now_ms);
    assert.deepEqual(found, { cause: it.cause, duration: it.duration_ms, stopped: it.stopped_ms }, it.name);
  }
});

test('the header is ASCII, and its message is cut between characters', () => {
  const paused = { cause: 'PAUSED', durationMs: 9800.2, stopTimeMs: 1799080000123 };
  assert.equal(headerOf(paused), 'cause=PAUSED&duration_ms=9800&stop_time_ms=1799080000123');
  const failed = (message) => headerOf({ cause: 'FAILED', message });
  assert.equal(failed('a&\r\n\ud800'), 'cause=FAILED&message=a%26%0D%0A%EF%BF%BD');
  assert.equal(failed(`a${'é'.repeat(200)}`), `cause=FAILED&message=a${'%C3%A9'.repeat(127)}`);
});

test('a release has its report in a header', async (t) => {
  const { client, releases } = await mock(t);
  await (await client.acquire('a', LONG)).release();
  await client.close();
  assert.deepEqual(releases, [{ body: { token: 1 }, header: 'cause=RELEASED', grants: 1 }]);
});

test('retries and repeats of a release have the first report', async (t) => {
  const { client, errors, headers } = await mock(t);
  const lease = await client.acquire('a', LONG);
  errors.push(NO_LEADER);
  await lease.release();
  lease.setResult({ failed: true });
  await lease.release();
  assert.deepEqual(headers(), Array(3).fill('cause=RELEASED'));
});

for (const [result, header] of [[YIELD, 'cause=YIELDED'], [lost('PREEMPTED'), 'cause=YIELDED'], [lost('REVOKED')]]) {
  test(`a release after ${JSON.stringify(result)} reports ${header}`, async (t) => {
    const { client, renew, headers } = await mock(t);
    const lease = await client.acquire('a', LONG);
    renew(result);
    await Promise.race([lease.lost, lease.yieldRequested]);
    await lease.release();
    assert.deepEqual(headers(), [header]);
  });
}

const WORKS = {
  'cause=FINISHED': () => {},
  'cause=FAILED&message=RangeError': () => Promise.reject(new RangeError('secret')),
  'cause=FAILED&message=error': ({ lease }) => lease.setResult({ failed: true, message: 'secret' }),
  'cause=SHUTDOWN': ({ shutdown }) => {
    shutdown.abort();
    throw new RangeError('secret');
  },
  'cause=YIELDED': async ({ lease, renew }) => {
    renew(YIELD);
    await lease.yieldRequested;
    throw new RangeError('secret');
  },
};
for (const [header, work] of Object.entries(WORKS)) {
  test(`runOnce reports ${header}`, async (t) => {
    const { client, renew, headers } = await mock(t);
    const shutdown = new AbortController();
    const call = (_, lease) => work({ lease, renew, shutdown });
    await client.runOnce('a', new Date(1e12), call, { ...LONG, signal: shutdown.signal, releaseOnError: true })
      .catch(() => {});
    assert.deepEqual(headers(), [header]);
  });
}

for (const cause of ['FINISHED', 'SHUTDOWN', 'UNHEALTHY', 'YIELDED', 'PAUSED']) {
  test(`a term reports ${cause}`, async (t) => {
    const { client, renew, noticeLoss, report } = await mock(t);
    const shutdown = new AbortController();
    let isHealthy = true;
    const work = async ({ signal }) => {
      if (cause === 'FINISHED') return;
      const cancelled = once(signal, 'abort');
      if (cause === 'SHUTDOWN') shutdown.abort();
      if (cause === 'UNHEALTHY') isHealthy = false;
      if (cause === 'YIELDED') renew(YIELD);
      if (cause === 'PAUSED') noticeLoss(3_600_000);
      await cancelled;
    };
    const options = { healthCheck: () => isHealthy, healthCheckIntervalMs: 10, onStopped: () => shutdown.abort() };
    await client.election('a', LONG).runUntil(shutdown.signal, work, options);
    assert.equal(report().cause, cause);
  });
}

test('stopping a heartbeat and closing are shutdowns', async (t) => {
  const { client, headers } = await mock(t);
  const heartbeat = client.heartbeat('n');
  await until(() => heartbeat.status().state === 'beating');
  await heartbeat.stop();
  await client.acquire('a', LONG);
  await client.close();
  assert.deepEqual(headers(), ['cause=SHUTDOWN', 'cause=SHUTDOWN']);
});

test('a grant that the application never received has no report', async (t) => {
  const { client, headers } = await mock(t);
  await assert.rejects(client.tryAcquireAll([{ name: 'a' }, { name: 'b', holder: 'denied' }]));
  assert.deepEqual(headers(), [undefined]);
});

test('a lock reports its pause', async (t) => {
  const { client, noticeLoss, releases, report } = await mock(t);
  const lease = await client.acquire('a', LONG);
  const begun = Date.now();
  noticeLoss(3_600_000);
  await assert.rejects(lease.release(), { name: 'LeaseLostError' });
  await until(() => releases.length);
  assert.deepEqual([report().cause, report().duration_ms], ['PAUSED', '3631879']);
  const noticed = Number(report().stop_time_ms) + 3_631_879;
  assert.ok(noticed >= begun - 1 && noticed <= Date.now() + 1);
});

test('failed renewals report the last reason of a replica', async (t) => {
  const { client, renew, noticeLoss, releases, report } = await mock(t);
  const lease = await client.acquire('a', LONG);
  renew(NO_LEADER);
  await until(() => Lease.holdOf(lease).failure?.reason);
  noticeLoss(1);
  await assert.rejects(lease.release(), { name: 'LeaseLostError' });
  await until(() => releases.length);
  assert.deepEqual([report().cause, report().message], ['NO_RESPONSE', 'NO_RAFT_LEADER']);
});

test('a replaced holder reports that once without being released', async (t) => {
  const { client, renew, errors, releases } = await mock(t);
  const lease = await client.acquire('a', LONG);
  errors.push(NO_LEADER);
  renew(lost('RECLAIMED'));
  await lease.lost;
  await client.close();
  assert.deepEqual(releases, [{ body: { token: 1 }, header: 'cause=REPLACED', grants: 1 }]);
});

test('a client that reclaims its own lease is not replaced', async (t) => {
  const { client, renew, releases } = await mock(t);
  const options = { ...LONG, holder: 'me', reclaim: true };
  const first = await client.acquire('a', options);
  await (await client.acquire('a', options)).release();
  renew(lost('RECLAIMED'));
  await first.lost;
  await client.close();
  assert.deepEqual(releases, [{ body: { token: 2 }, header: 'cause=RELEASED', grants: 2 }]);
});

test('a heartbeat reports its pause after it has the lease again', async (t) => {
  const { client, noticeLoss, releases, report } = await mock(t);
  const heartbeat = client.heartbeat('n');
  await until(() => heartbeat.status().state === 'beating');
  noticeLoss(3_600_000);
  const { body, grants } = await until(() => releases[0]);
  assert.deepEqual([body, grants, report().cause], [{ token: 1 }, 2, 'PAUSED']);
});

test('a report without a release has the times of the API', () => {
  const header = headerOf({ cause: 'PAUSED', durationMs: 9800, stopTimeMs: 1799080000123 });
  assert.deepEqual(jsonOf(header), { cause: 'PAUSED', duration: '9.8s', stopTime: '2027-01-04T16:26:40.123Z' });
});

for (const [name, response] of Object.entries({ known: undefined, unknown: UNKNOWN_CALL, silent: SILENCE })) {
  test(`work that throws is reported without a release: the call is ${name}`, async (t) => {
    const { client, errors, releases, reports } = await mock(t);
    const error = new RangeError('secret');
    let failed;
    const work = () => {
      errors.push(response);
      failed = performance.now();
      throw error;
    };
    await assert.rejects(client.election('a', LONG).runUntil(new AbortController().signal, work), error);
    await client.close();
    assert.ok(performance.now() - failed < (response === SILENCE ? 2000 : 450));
    const report = { cause: 'FAILED', message: 'RangeError' };
    const result = { failed: true, code: 0, message: 'RangeError' };
    assert.deepEqual([reports, releases], [[{ token: 1, report, result }], []]);
  });
}

test('a report is retried until a replica rejects it', async (t) => {
  const { client, errors, noticeLoss, reports } = await mock(t);
  const shutdown = new AbortController();
  const work = (term) => {
    errors.push(UNKNOWN_CALL, NO_LEADER);
    noticeLoss(3_600_000);
    term.check();
  };
  await client.election('a', LONG).runUntil(shutdown.signal, work, { onStopped: () => shutdown.abort() });
  await until(() => reports.length === 2);
  await setTimeout(1000);
  assert.deepEqual(
    reports.map(({ report }) => report.cause),
    ['PAUSED', 'PAUSED'],
  );
});
