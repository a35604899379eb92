import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { test } from 'node:test';
import { isDirect, nextStandby, standbyBackoff, standbyCap } from '../src/standby.js';

const vectors = JSON.parse(readFileSync(new URL('../../../sdk-tests/standby.json', import.meta.url)));

test('standby decisions are those of the vectors', () => {
  for (const { announced, addresses, port, direct } of vectors.direct) {
    assert.equal(isDirect(announced, addresses.map(({ ip }) => ip), port), direct, announced);
  }
  for (const { others, failed, next } of vectors.next) assert.equal(nextStandby(others.split(' '), failed), next);
  for (const { rejections, factor } of vectors.backoff) assert.equal(standbyBackoff(rejections), factor);
  for (const { descriptors, cap } of vectors.caps) assert.equal(standbyCap(descriptors), cap);
});
