// These tests need the replicas that ../test.sh starts. The suite of behaviour has those that all SDKs share.
import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { X509Certificate } from 'node:crypto';
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { test } from 'node:test';
import { promisify } from 'node:util';
import { Client } from '../index.js';

const { TEST_SECRETS, TEST_SECURE_URLS, TEST_SILENT_URL } = process.env;
const urls = TEST_SECURE_URLS.split(',');
const [caFile, tokenFile] = [`${TEST_SECRETS}/ca.pem`, `${TEST_SECRETS}/token`];
const secret = (name) => readFileSync(`${TEST_SECRETS}/${name}`, 'utf8');

// Test files run side by side, and another one breaks the replicas without TLS.
function connect(t, options) {
  const client = new Client({ urls, caFile, tokenFile, timeoutMs: 30_000, ...options });
  t.after(() => client.close());
  return client;
}

function saved(t, content) {
  const folder = mkdtempSync(`${tmpdir()}/tenure-js-`);
  t.after(() => rmSync(folder, { recursive: true }));
  writeFileSync(`${folder}/file`, content);
  return `${folder}/file`;
}

/** Runs a program that has a `client` until it ends by itself, and returns what it has printed. */
async function program(text, firstUrls = []) {
  const options = JSON.stringify({ urls: [...firstUrls, ...urls], caFile, tokenFile, timeoutMs: 30_000 });
  const source = `
    import { Client } from '../index.js';
    import { inGivenOrder } from './support.js';
    const client = inGivenOrder(() => new Client(${options}));
    ${text}`;
  const settings = { cwd: new URL('.', import.meta.url), timeout: 60_000 };
  return (await promisify(execFile)(process.execPath, ['--input-type=module', '--eval', source], settings)).stdout;
}

test('a process ends although it holds leases that were unreferenced', async (t) => {
  await program("(await client.acquire('unref-one', { durationMs: 120_000 })).unref();");
  const silent = TEST_SILENT_URL.replace('http:', 'https:');
  await program("await client.unref().acquire('unref-all', { durationMs: 120_000 });", [silent]);
  for (const name of ['unref-one', 'unref-all']) assert.equal((await connect(t).get(name)).state, 'HELD');
});

test('an unreferenced lease is renewed, and another one keeps the process alive', async () => {
  const output = await program(`
    const loose = (await client.acquire('loose')).unref();
    const kept = (await client.acquire('kept', { durationMs: 120_000 })).unref().ref();
    let last = Infinity;
    const look = setInterval(() => {
      const left = loose.remainingMs();
      if (left > last) {
        clearInterval(look);
        kept.release().then(() => console.log('renewed'));
      }
      last = left;
    }, 50).unref();`);
  assert.equal(output, 'renewed\n');
});

test('every call refuses a misspelt option, and what is no object', async (t) => {
  const client = connect(t);
  const [lease, election] = [await client.acquire('options'), client.election('options-vote')];
  const calls = [
    (options) => new Client(options),
    (options) => client.acquire('never', options),
    (options) => client.tryAcquire('never', options),
    (options) => client.acquireAll([{ name: 'never' }], options),
    (options) => client.tryAcquireAll([options]),
    (options) => client.requestYield('never', options),
    (options) => client.election('never', options),
    (options) => client.get('never', options),
    (options) => client.list(options),
    (options) => client.watch(options).next(),
    (options) => client.revoke('never', 1, options),
    (options) => election.leader(options),
    (options) => election.observeStates(options).next(),
    (options) => lease.publish('data', options),
    (options) => lease.release(options),
  ];
  for (const call of calls) {
    const misspelt = { Signal: 1, url: 1, duration: 1 };
    await assert.rejects(async () => call(misspelt), { kind: 'misuse', message: /: use (signal|urls|durationMs|one of .*)$/ });
    for (const options of [5000, 'http://a:1', ['http://a:1'], AbortSignal.abort()]) {
      await assert.rejects(async () => call(options), { kind: 'misuse', message: /must be an object/ });
    }
  }
  for (const [name, value] of Object.entries({ durationMs: '15s', reclaim: 'false', signal: new AbortController() })) {
    await assert.rejects(client.acquire('never', { [name]: value }), { kind: 'misuse', message: new RegExp(name) });
  }
  assert.equal(await client.get('never'), null);
});

test('an unknown option is an error, but a controller serves as options', async (t) => {
  const [client, job] = [connect(t), { name: 'further', durationMs: 60_000 }];
  await assert.rejects(client.acquire(job.name, job), { kind: 'misuse', message: /no option "name": use one of/ });
  await client.acquire(job.name, { durationMs: job.durationMs });
  const controller = new AbortController();
  assert.equal((await client.get(job.name, controller)).durationMs, 60_000);
  controller.abort();
  await assert.rejects(client.get(job.name, controller), { name: 'AbortError' });
});

test('one object of options serves an acquire and the calls that follow it', async (t) => {
  const [client, options] = [connect(t), { durationMs: '60000', signal: AbortSignal.timeout(60_000), ttl: undefined }];
  const lease = await client.acquire('shared', options);
  assert.equal((await client.get('shared')).durationMs, 60_000);
  await lease.publish('data', options);
  await lease.release(options);
  assert.equal(await client.election('shared', options).leader(options), null);
});

test('a release goes on when its signal is aborted meanwhile', async (t) => {
  const [client, controller] = [connect(t), new AbortController()];
  const lease = await client.acquire('aborted', { durationMs: 120_000 });
  const released = lease.release({ signal: controller.signal });
  controller.abort();
  await assert.rejects(released, { name: 'AbortError' });
  await client.close();
  assert.equal((await connect(t).get('aborted')).state, 'FREE');
});

test('files are taken in UTF-8, and a certificate also in DER', async (t) => {
  const pair = `${secret('user-alice.pem').trim()}${secret('user-alice.key').replaceAll('\n', '\r  ')}`;
  const other = secret('member-1.pem').trim();
  for (const mark of ['', '\ufeff']) {
    const texts = [other + mark + secret('ca.pem'), pair, `${secret('token').trim()}\r\n`];
    const [caFile, certFile, tokenFile] = texts.map((text) => saved(t, mark + text));
    assert.equal(await connect(t, { caFile, tokenFile }).get('none'), null);
    assert.equal(await connect(t, { caFile, certFile, tokenFile: '' }).get('none'), null);
  }
  assert.equal(await connect(t, { caFile: saved(t, new X509Certificate(secret('ca.pem')).raw) }).get('none'), null);
});

function assertRejectsFile(t, content, options) {
  const file = saved(t, content);
  for (const option of options) {
    const isNamed = ({ kind, message }) => kind === 'misuse' && message.includes(file);
    assert.throws(() => connect(t, { [option]: file }), isNamed, `${option} takes ${content}`);
  }
}

test('a file that is not UTF-8 is rejected', (t) => {
  const text = secret('user-alice.pem') + secret('user-alice.key');
  const [wide, marked] = [text, `\ufeff${text}`].map((it) => Buffer.from(it, 'utf16le'));
  const joined = Buffer.concat([Buffer.from(text), wide]);
  for (const content of [wide, marked, joined, Buffer.from(`Köln\n${text}`, 'latin1')]) {
    assertRejectsFile(t, content, ['caFile', 'certFile', 'tokenFile']);
  }
});

test('a damaged bundle is rejected', (t) => {
  const [one, key] = [secret('user-alice.pem'), secret('user-alice.key')];
  const [lines, { raw }] = [one.trim().split('\n'), new X509Certificate(one)];
  const block = (body) => `${lines[0]}\n${body}\n${lines.at(-1)}\n`;
  const fused = Buffer.concat([raw, raw]);
  const damages = [one.slice(0, 200), one.slice(1), one.slice(100), `${one.slice(0, 100)}!${one.slice(101)}`];
  damages.push(one.replace(lines[2], ''), one.replaceAll('-----', '\u2014'));
  for (const damaged of [...damages, block(''), block(fused.toString('base64'))]) {
    for (const bundle of [one + damaged, damaged + one]) assertRejectsFile(t, bundle + key, ['caFile', 'certFile']);
  }
  assertRejectsFile(t, fused, ['caFile']);
});

test('an election rejects releaseOnError, which only a job has', (t) => {
  for (const releaseOnError of [true, false]) {
    assert.throws(() => connect(t).election('never', { releaseOnError }), { kind: 'misuse', message: /releaseOnE/ });
  }
});

test('the last token counts while its file is empty or gone', async (t) => {
  const tokenFile = saved(t, secret('token'));
  const client = connect(t, { tokenFile });
  for (const change of [() => writeFileSync(tokenFile, ''), () => rmSync(tokenFile)]) {
    change();
    assert.equal(await client.get('none'), null);
  }
  writeFileSync(tokenFile, 'another');
  await assert.rejects(client.get('none'), { reason: 'CREDENTIALS_INVALID' });
});

test('a call ends early if a setting is wrong for every replica', async () => {
  const plain = urls.map((url) => url.replace('https:', 'http:'));
  const signal = AbortSignal.timeout(60_000);
  for (const [options, message] of [[{ urls }, /certificate/], [{ urls: plain }, /https:\/\//]]) {
    const client = new Client({ ...options, timeoutMs: 3_600_000 });
    await assert.rejects(client.tryAcquire('never', { signal }), { kind: 'not_applied', message });
  }
});
