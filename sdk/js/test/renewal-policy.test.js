import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { test } from 'node:test';
import { Load, postponed, Race, rejoinDelay, renewalDelay, Schedule } from '../src/renewal-policy.js';

const vectors = JSON.parse(readFileSync(new URL('../../../sdk-tests/renewals.json', import.meta.url)));

/** Applies the event of a step to the client of a trace, and returns the decisions that follow it. */
function play(client, step) {
  const now = step.at_ms;
  client.endpoints = step.endpoints?.split(' ') ?? client.endpoints;
  if (step.event === 'begin') {
    const schedule = new Schedule(now, step.left_ms, step.interval_ms, client.load);
    Object.assign(client, { schedule, race: new Race(), end: step.end_ms, open: [], attempts: 0 });
  }
  const { schedule, race, open } = client;
  const attempt = open.findIndex(({ number }) => number === step.attempt);
  if (step.event === 'response') {
    client.load = Load.ofResponse(now, open[attempt].sent, schedule, step.overloaded);
    return { light: client.load.isLight };
  }
  if (step.event === 'failure') {
    race.failed(now, schedule, attempt, { hasConnected: step.connected, retryAfter: step.retry_after_ms }, step.random);
    open.splice(attempt, 1);
  } else assert.match(step.event, /^(begin|timer)$/);
  for (const sends = []; ; ) {
    const decision = race.step(now, schedule, client.end, client.endpoints);
    if (!decision) return { give_up: true };
    if ('wait' in decision) return { send: sends.join(' '), wake_ms: Math.round(decision.wait) };
    open.push({ number: ++client.attempts, sent: now });
    sends.push(decision.send);
  }
}

test('renewal decisions are those of the traces', () => {
  assert.ok(vectors.traces.length > 0);
  for (const { name, steps } of vectors.traces) {
    const client = { load: new Load() };
    for (const step of steps) assert.deepEqual(play(client, step), step.then, `${name}: ${JSON.stringify(step)}`);
  }
});

test('renewal and rejoin delays are those of the vectors', () => {
  for (const { interval_ms, granted_ms, jitter, random, delay_ms } of vectors.renewal_delays) {
    assert.equal(Math.round(renewalDelay(interval_ms, granted_ms, jitter, random)), delay_ms);
  }
  for (const { due_ms, sent_ms, end_ms, then_ms } of vectors.postponements) {
    assert.equal(postponed(due_ms, sent_ms, end_ms), then_ms);
  }
  for (const { duration_ms, failures, random, delay_ms } of vectors.rejoin_delays) {
    assert.equal(Math.round(rejoinDelay(duration_ms, failures, random)), delay_ms);
  }
});
