// Credentials from memory, and tokens that are replaced late. These tests need the replicas that ../test.sh starts.
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { describe, test } from 'node:test';
import { setTimeout } from 'node:timers/promises';
import { inspect } from 'node:util';
import { Client } from '../index.js';
import { until } from './support.js';

const secret = (name) => readFileSync(`${process.env.TEST_SECRETS}/${name}`, 'utf8');
const [caPem, certPem, keyPem, token] = ['ca.pem', 'user-alice.pem', 'user-alice.key', 'token'].map(secret);

function connect(t, options) {
  const client = new Client({ urls: process.env.TEST_SECURE_URLS.split(','), caPem, timeoutMs: 30_000, ...options });
  t.after(() => client.close());
  return client;
}

describe('credentials', { concurrency: 4 }, () => {
  test('they can come from memory, and are never shown', async (t) => {
    const joined = Buffer.from(certPem + keyPem);
    for (const options of [{ certPem, keyPem }, { certPem: joined }, { bearerToken: () => token }]) {
      const client = connect(t, options);
      await (await client.acquire('from-memory')).release();
      assert.doesNotMatch(inspect(client, { depth: 9 }), /PRIVATE|tnr_/);
    }
    await assert.rejects(connect(t).get('from-memory'), { reason: 'CREDENTIALS_MISSING' });
    assert.throws(() => connect(t, { certPem, keyPem: 'secret' }), /keyPem has no private key/);
    assert.throws(() => connect(t, { caFile: 'ca.pem' }), /caFile and caPem exclude each other/);
  });

  test('a token function that fails or hangs costs no lease', async (t) => {
    const failing = connect(t, { bearerToken: () => assert.fail('no vault'), timeoutMs: 300 });
    await assert.rejects(failing.get('a'), { kind: 'not_applied', message: /bearerToken has failed.*no vault/ });
    let calls = 0;
    const bearerToken = async () => (calls++ === 0 ? token : new Promise(() => {}));
    const lease = await connect(t, { bearerToken }).acquire('hung-token', { durationMs: 4000 });
    await until(() => calls === 2);
    await setTimeout(4000);
    lease.check();
  });

  test('a candidate survives a late token, but a newcomer fails at once', async (t) => {
    const lead = (election) => election.runUntil(t.signal, () => {});
    let present = token;
    const client = connect(t, { bearerToken: () => present });
    const election = client.election('late');
    await lead(election);
    present = 'wrong';
    await until(() => client.get('a').then(() => false, (error) => error.status === 'UNAUTHENTICATED'));
    const standby = lead(election);
    await until(() => election.status().lastError?.status === 'UNAUTHENTICATED');
    await assert.rejects(lead(client.election('newcomer')), { reason: 'CREDENTIALS_INVALID' });
    present = token;
    await standby;
    assert.deepEqual([election.status().terms, election.status().lastError], [2, undefined]);
  });
});
