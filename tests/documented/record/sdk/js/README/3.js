import assert from 'node:assert/strict';
import { once } from 'node:events';
import { test } from 'node:test';
import { setTimeout } from 'node:timers/promises';
import { TestServer } from '@tenure/client/testing';

test('a standby takes over, and nobody leads during an outage', { timeout: 60_000 }, async (t) => {
  const server = await TestServer.start();
  t.after(() => server.close()); // This also closes the clients, which ends their elections.
  const until = async (isTrue) => {
    while (!isTrue()) await setTimeout(20, undefined, { signal: t.signal });
  };
  const start = () => {
    const election = server.client().election('scheduler', { durationMs: 3000 });
    election.runUntil(t.signal, (term) => once(term.signal, 'abort'));
    return election;
  };

  const first = start();
  await until(() => first.isLeader());
  const { token } = first.status();
  const second = start();
  await until(() => first.isLeader() && second.status().state === 'campaigning');

  server.pause();
  await until(() => !first.isLeader());
  assert.equal(second.isLeader(), false);
  server.resume();
  await until(() => [first, second].some((election) => election.status().token > token));
  console.log('failed over');
});
