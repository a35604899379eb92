import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { test } from 'node:test';
import { Hold, termsOf } from '../src/hold.js';

const TOLERANCE_MS = 20;
let copies = 0;

/** Returns `now` of a new copy of the module, on a system whose wall clock has to count suspend. */
async function clockOf(t, awake, wall) {
  const platform = Object.getOwnPropertyDescriptor(process, 'platform');
  Object.defineProperty(process, 'platform', { value: 'win32' });
  t.mock.method(performance, 'now', awake);
  t.mock.method(Date, 'now', wall);
  try {
    return (await import(`../src/clock.js?copy=${++copies}`)).now;
  } finally {
    Object.defineProperty(process, 'platform', platform);
  }
}

for (const each of JSON.parse(readFileSync(new URL('../../../sdk-tests/clocks.json', import.meta.url))).cases) {
  test(`the time is that of the vectors: ${each.name}`, async (t) => {
    let [awake, wall] = [0, 2 ** 40];
    const now = await clockOf(t, () => awake, () => wall);
    const pass = (steps) => {
      for (const step of steps) {
        awake += step.awake_ms;
        wall += step.counting_ms;
        now();
      }
      return now();
    };
    now();
    const sent = pass(each.before);
    const elapsed = pass(each.after) - sent;
    assert.ok(elapsed <= each.elapsed_ms && elapsed >= each.elapsed_ms - TOLERANCE_MS, `${elapsed} ms have passed`);
  });
}

test('ticks of a wall clock and pauses add no time', async (t) => {
  let [time, readings] = [0, 0];
  const now = await clockOf(t, () => (time += ++readings % 7 ? 1 : 1000), () => time - (time % 16));
  for (let reading = 0; reading < 1000; reading++) assert.ok(now() - time <= TOLERANCE_MS);
});

test('a tenth of the duration covers the fastest slew of chrony', () => {
  assert.equal(new Hold(1, termsOf(15_000, 1500), 0, 15_000).remaining((15_000 * 11) / 12), 0);
});
