import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { test } from 'node:test';
import { safeName } from '../index.js';
import { numberedId } from '../src/acquire.js';
import { parseMessage } from '../src/errors.js';
import { Hold, safeDuration, termsOf, unclaimedHold } from '../src/hold.js';
import { batches } from '../src/keeper.js';
import { seconds } from '../src/wire.js';

function cases(file, list = 'cases') {
  const all = JSON.parse(readFileSync(new URL(`../../../sdk-tests/${file}`, import.meta.url)))[list];
  assert.ok(all.length > 0);
  return all;
}

/** Rounds down to microseconds, after rounding away the error of floating point. */
const micros = (ms) => Math.floor(Math.round(ms * 1e6) / 1000);

test('safe names are those of the vectors', () => {
  for (const { hex, name } of cases('safe-names.json')) assert.equal(safeName(Buffer.from(hex, 'hex')), name);
});

test('deadlines are those of the vectors', () => {
  for (const each of cases('deadlines.json', 'terms')) {
    const { duration, stopBefore, renewEvery } = termsOf(each.duration_ms);
    const expected = [each.safe_us, each.stop_before_us, each.renew_every_us];
    assert.deepEqual([safeDuration(duration), stopBefore, renewEvery].map(micros), expected);
  }
  for (const each of cases('deadlines.json', 'holds')) {
    const hold = new Hold(1, termsOf(each.duration_ms, each.stop_before_us / 1000), 0, each.duration_ms);
    for (const { at_us, renewed, lost, remaining_us } of each.steps) {
      if (renewed) hold.renewed(at_us / 1000, renewed.sent_us / 1000, renewed.duration_ms);
      if (lost) hold.end('REVOKED');
      assert.equal(micros(hold.remaining(at_us / 1000)), remaining_us, each.name);
    }
  }
});

test('grants that need no claim first are those of the vectors', () => {
  for (const each of cases('claims.json')) {
    const terms = termsOf(each.duration_ms, each.stop_before_us / 1000);
    const hold = unclaimedHold(1, terms, each.valid_for_ms, 0, each.elapsed_us / 1000);
    assert.equal(Boolean(hold), each.acts_with_one_clock, each.name);
  }
});

test('request ids count up and end at random', () => {
  const [one, next] = [numberedId(), numberedId()].map((id) => id.split('/'));
  assert.deepEqual(next.slice(0, -1), ['tenure.dev', one[1], String(Number(one[2]) + 1)]);
  assert.notEqual(one[3], next[3]);
});

test('kinds of errors are those of the vectors', () => {
  for (const { reason, status, http, retry_after_ms, class: kind } of cases('retries.json')) {
    const details = reason ? [{ domain: 'tenure.dev', reason }] : [];
    if (retry_after_ms) details.push({ retryDelay: seconds(retry_after_ms) });
    assert.throws(() => parseMessage(http, JSON.stringify({ error: { status, details } })), { kind }, `${reason}`);
  }
});

test('batches are those of the vectors', () => {
  for (const each of cases('batching.json')) {
    const holds = each.holds.flatMap((group) => {
      const hold = new Hold(1, { stopBefore: 0, renewEvery: group.renew_every_ms }, 0, 0);
      Object.assign(hold, { deadline: group.remaining_ms, due: group.due_in_ms ?? Infinity });
      return Array(group.count).fill(hold);
    });
    assert.deepEqual(batches(holds, 0).map((batch) => batch.length), each.messages, each.name);
  }
});
