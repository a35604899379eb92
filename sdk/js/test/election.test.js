// `runUntil`, and what a loss and a close do to work. These tests need the variable TENURED of ../test.sh.
import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { describe, test } from 'node:test';
import { setTimeout } from 'node:timers/promises';
import { promiseHooks } from 'node:v8';
import { LeaseLostError, StillRunningError, StuckLeaderError } from '../index.js';
import { Race } from '../src/renewal-policy.js';
import { firstEnd, gate, serve, until, warningsOf } from './support.js';

const never = () => new AbortController().signal;
const cancelled = (term) => once(term.signal, 'abort');

describe('elections', { concurrency: 4 }, () => {
  test('the election of the README hands over at SIGTERM', async (t) => {
    const [server, cwd] = [await serve(t), new URL('..', import.meta.url)];
    const [, program] = /```js\n(.*?)```/s.exec(readFileSync(new URL('README.md', cwd), 'utf8'));
    assert.ok(program.split('\n').length < 25);
    const start = () => {
      const options = { cwd, env: { TENURE_URLS: server.urls[0] }, stdio: ['ignore', 'pipe', 'inherit'] };
      const child = spawn(process.execPath, ['--input-type=module', '--eval', program], options);
      t.after(() => child.kill('SIGKILL'));
      const token = once(child.stdout, 'data').then(([line]) => Number(/working with token (\d+)/.exec(line)[1]));
      return { child, token };
    };
    const [first, client] = [start(), server.client()];
    await first.token;
    const second = start();
    await until(async () => (await client.get('scheduler')).waiters);
    first.child.kill('SIGTERM');
    assert.deepEqual(await once(first.child, 'exit'), [0, null]);
    assert.ok((await second.token) > (await first.token));
    assert.equal(await firstEnd(server, 'scheduler'), 'RELEASED');
  });

  test('it leads again after a loss and a yield, and reports each term', async (t) => {
    const server = await serve(t);
    const [client, shutdown, events, leaders] = [server.client(), new AbortController(), [], []];
    const election = client.election('a', { durationMs: 6000 });
    const work = async (term) => {
      await cancelled(term);
      events.push([term.signal.reason.reason ?? term.signal.reason, term.isLeader()]);
      if (!term.isLeader()) throw new Error('the fenced write was rejected');
    };
    const onStopped = () => assert.fail(`a callback may fail: ${events.push('stopped')}`);
    const running = election.runUntil(shutdown.signal, work, { onStopped, onNewLeader: (it) => leaders.push(it) });
    await assert.rejects(election.runUntil(never(), work), { kind: 'misuse' });
    const faults = [() => server.revoke('a'), () => client.requestYield('a'), () => shutdown.abort('bye')];
    for (const [at, disturb] of faults.entries()) {
      await until(() => election.isLeader() && leaders[at]);
      assert.deepEqual(await election.leader(), leaders[at]);
      assert.deepEqual([leaders[at].token, leaders[at].holder], [election.status().token, election.holder]);
      await disturb();
    }
    await running;
    assert.deepEqual(events, [['REVOKED', false], 'stopped', ['YIELDED', true], 'stopped', ['bye', true], 'stopped']);
    assert.deepEqual([election.status().state, election.status().terms, await election.leader()], ['idle', 3, null]);
  });

  test('work that ends by itself ends the call, and only a return releases', async (t) => {
    const server = await serve(t);
    await server.client().election('a').runUntil(never(), () => {});
    assert.equal(await firstEnd(server, 'a'), 'RELEASED');
    let leaked;
    const client = server.client();
    const failing = client.election('b', { durationMs: 2000 }).runUntil(never(), (term) => {
      leaked = term;
      // An abort of the work's own is no cancellation of its term.
      AbortSignal.abort().throwIfAborted();
    });
    await assert.rejects(failing, { name: 'AbortError' });
    await client.close();
    assert.deepEqual([leaked.signal.aborted, leaked.isLeader(), await firstEnd(server, 'b')], [true, false, 'EXPIRED']);
  });

  test('an abort that the work does not catch is no failure, and no proof that the work has stopped', async (t) => {
    const [server, shutdown] = [await serve(t), new AbortController()];
    const work = ({ signal }) => Promise.all([setTimeout(60_000, 0, { signal }), setTimeout(500), shutdown.abort()]);
    await server.client().election('a', { durationMs: 3000 }).runUntil(shutdown.signal, work);
    assert.equal(await firstEnd(server, 'a'), 'EXPIRED');
  });

  test('a leader that yields keeps the lease, and sees its loss', async (t) => {
    const server = await serve(t);
    const [client, elected, finish] = [server.client(), gate(), gate()];
    client.election('a', { durationMs: 600_000 }).runUntil(t.signal, (term) => elected.open(term) ?? finish);
    const term = await elected;
    assert.equal(term.yieldInMs(), undefined);
    await client.requestYield('a', { drainMs: 3_600_000 });
    // Publishing is a renewal, so it brings the news at once.
    for (const data of ['asked', 'stopping']) await term.publish(data);
    const seen = [term.signal.reason.reason, term.yieldInMs() > 60_000, term.remainingMs() > 60_000];
    assert.deepEqual([...seen, (await client.get('a')).token], ['YIELDED', true, true, term.token]);
    await server.revoke('a');
    await assert.rejects(term.publish(''));
    assert.deepEqual([(await term.lost).reason, term.remainingMs()], ['REVOKED', 0]);
    finish.open();
  });

  test('a leader sets its result and its successor', async (t) => {
    const [client, result] = [(await serve(t)).client(), { failed: true, code: 7, message: 'disk full' }];
    await client.election('a').runUntil(never(), async (term) => {
      for (const [at, holder] of ['first', 'chosen'].entries()) {
        client.election('a', { holder }).runUntil(never(), cancelled);
        await until(async () => (await client.get('a')).waiters > at);
      }
      assert.throws(() => term.setSuccessor({ holder: 'chosen' }), { kind: 'misuse' });
      term.setSuccessor('chosen');
      term.setResult(result);
    });
    const { holder, results } = await client.get('a');
    assert.deepEqual([holder, results.last], ['chosen', result]);
  });

  test('a standby leaves the queue at a shutdown and at a close', async (t) => {
    const server = await serve(t);
    const [holder, client, shutdown] = [server.client(), server.client(), new AbortController()];
    await holder.acquire('a');
    for (const [signal, stop] of [[shutdown.signal, () => shutdown.abort()], [never(), () => client.close()]]) {
      const running = client.election('a').runUntil(signal, assert.fail);
      await until(async () => (await holder.get('a')).waiters);
      await Promise.all([stop(), running]);
      await until(async () => (await holder.get('a')).waiters === 0);
    }
  });

  test('a candidate that has reported leading runs its work and onStopped', async (t) => {
    const election = (await serve(t)).client().election('a');
    const [shutdown, events] = [new AbortController(), []];
    // The hook runs between any two steps of the call, so the shutdown comes at the earliest possible moment.
    t.after(promiseHooks.onBefore(() => election.isLeader() && shutdown.abort()));
    await election.runUntil(shutdown.signal, () => events.push('started'), { onStopped: () => events.push('stopped') });
    assert.deepEqual([events, election.status().terms], [['started', 'stopped'], 1]);
  });

  test('stuck work fails the liveness check, and delays the next campaign', async (t) => {
    const server = await serve(t);
    const election = server.client().election('a', { durationMs: 3000 });
    const [shutdown, finish] = [new AbortController(), gate()];
    await assert.rejects(election.runUntil(shutdown.signal, () => shutdown.abort() ?? finish), StillRunningError);
    assert.throws(() => election.checkHealth(), StuckLeaderError);
    election.checkHealth(3_600_000);
    const next = election.runUntil(never(), () => {});
    assert.equal(await firstEnd(server, 'a'), 'EXPIRED');
    assert.deepEqual([election.status().state, election.status().terms], ['stopping', 1]);
    finish.open();
    await next;
    election.checkHealth();
  });

  test('a leader steps down only after consecutive failures', async (t) => {
    const server = await serve(t);
    const [election, checks] = [server.client().election('a'), []];
    const healthCheck = () => checks[checks.push(gate()) - 1].then((result) => result());
    const options = { healthCheck, healthCheckIntervalMs: 10, healthCheckTimeoutMs: 600_000, healthCheckFailures: 2 };
    election.runUntil(never(), cancelled, options);
    const [passes, fails, throws] = [() => {}, () => false, () => assert.fail('sick')];
    const results = [throws, passes, fails, passes, fails, throws];
    for (const [at, state] of ['unhealthy', 'leading', 'leading', 'leading', 'leading', 'unhealthy'].entries()) {
      (await until(() => checks.length > at && checks))[at].open(results[at]);
      await until(() => checks.length > at + 1 && election.status().state === state);
    }
    assert.deepEqual([await firstEnd(server, 'a'), election.status().terms], ['RELEASED', 1]);
  });

  test('a check that hangs has failed, and is not started again', async (t) => {
    const [election, finish, signals] = [(await serve(t)).client().election('a'), gate(), []];
    const healthCheck = (signal) => signals.push(signal) && finish;
    const options = { healthCheck, healthCheckIntervalMs: 10, healthCheckTimeoutMs: 200 };
    const running = election.runUntil(never(), () => {}, options);
    await until(() => signals[0]?.aborted);
    await setTimeout(200);
    assert.deepEqual([signals.length, election.status().state, election.status().terms], [1, 'unhealthy', 0]);
    finish.open();
    await running;
  });

  test('wrong arguments are rejected', async (t) => {
    const client = (await serve(t)).client();
    const election = client.election('a');
    const wrongOptions = [{ healthCheck: true }, { healthCheckFailures: 0 }, { healthCheckInterval: 5 }];
    const calls = [[cancelled, never()], [never(), function* () {}]];
    calls.push(...wrongOptions.map((options) => [never(), cancelled, options]));
    for (const call of calls) await assert.rejects(election.runUntil(...call), { kind: 'misuse' });
    await election.runUntil(AbortSignal.abort(), assert.fail);
    assert.equal(await client.get('a'), null);
  });

  const CALLS = {
    runUntil: (client, work) => client.election('a', { durationMs: 60_000 }).runUntil(never(), work),
    // The run is not completed, because its work may have returned early.
    runOnce: (client, work) =>
      assert.rejects(client.runOnce('a', new Date(2024, 0), work, { durationMs: 60_000 }), LeaseLostError),
  };
  for (const [name, call] of Object.entries(CALLS)) {
    test(`close releases after the work of ${name}, and other leases meanwhile`, async (t) => {
      const server = await serve(t);
      const [client, other, started, finish] = [server.client(), server.client(), gate(), gate()];
      const running = call(client, () => started.open() ?? finish);
      await Promise.all([started, client.acquire('b')]);
      const closing = Promise.race([client.close(), client.close()]).then(() => other.get('a'));
      assert.equal(await firstEnd(server, 'b'), 'RELEASED');
      await setTimeout(300);
      assert.equal((await other.get('a')).state, 'HELD');
      finish.open();
      assert.deepEqual([(await closing).state, (await closing).doneUntil], ['FREE', undefined]);
      await running;
    });
  }

  test('work that closes its client does not wait for ever', async (t) => {
    const server = await serve(t);
    const client = server.client();
    await client.election('a', { durationMs: 4000 }).runUntil(never(), () => client.close());
    assert.equal(await firstEnd(server, 'a'), 'EXPIRED');
  });

  test('every loss is a warning, and no release is', async (t) => {
    const [server, warnings] = [await serve(t), warningsOf(t)];
    const client = server.client();
    for (const [name, durationMs] of [['noticed', 3000], ['unnoticed', 600_000]]) {
      const lease = await client.acquire(name, { durationMs });
      await server.revoke(name);
      if (name === 'noticed') await lease.lost.then(() => lease.release());
      else await assert.rejects(lease.release(), { name: 'LeaseLostError', reason: 'ENDED_BEFORE_RELEASE' });
      await until(() => warnings(`"${name}" with token ${lease.token}`).length === 1);
    }
    const disposed = await client.acquire('disposed', { durationMs: 600_000 });
    await server.revoke('disposed');
    await assert.rejects(disposed[Symbol.asyncDispose](), { name: 'LeaseLostError' });
    const lease = await client.acquire('released');
    await Promise.all([lease.release(), lease.release(), setTimeout(50)]);
    assert.deepEqual(warnings('"released"'), []);
  });

  test('a failed release does not hide a loss', async (t) => {
    const [server, warnings] = [await serve(t), warningsOf(t)];
    const lease = await server.client({ timeoutMs: 2000 }).acquire('hidden', { durationMs: 2000 });
    server.pause();
    await lease.lost;
    await lease.release();
    await until(() => warnings('release of the lost lease "hidden"').length);
  });
});

test('renewals survive an error in their timer', async (t) => {
  const server = await serve(t);
  const lease = await server.client().acquire('a', { durationMs: 6000 });
  const broken = t.mock.method(Race.prototype, 'step', () => assert.fail('no memory'), { times: 1 });
  await until(() => broken.mock.callCount());
  await server.revoke('a');
  assert.equal((await lease.lost).reason, 'REVOKED');
});
