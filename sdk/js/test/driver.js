// Translates the commands of the suite of behaviour (sdk-tests/README.md) into calls of the SDK.
import { createInterface } from 'node:readline';
import { inspect } from 'node:util';
import { Client } from '../index.js';

const CLIENT_OPTIONS = {
  urls: 'urls',
  timeout_ms: 'timeoutMs',
  ca: 'caFile',
  cert: 'certFile',
  key: 'keyFile',
  token_file: 'tokenFile',
  token: 'bearerToken',
  discovery: 'discovery',
};
const LEASE_OPTIONS = { holder: 'holder', reclaim: 'reclaim', duration_ms: 'durationMs' };

let client;
const leases = new Map();

function optionsOf(command, names) {
  const given = Object.entries(names).filter(([field]) => field in command);
  return { ...Object.fromEntries(given.map(([field, option]) => [option, command[field]])), ...command.extra };
}

function keep(lease) {
  leases.set(lease.name, lease);
  return { token: lease.token };
}

const COMMANDS = {
  connect(command) {
    client = new Client(optionsOf(command, CLIENT_OPTIONS));
    return { shown: inspect(client, { depth: null, showHidden: true }) };
  },
  acquire: async (command) => keep(await client.tryAcquire(command.name, optionsOf(command, LEASE_OPTIONS))),
  campaign: async (command) => keep(await client.election(command.name, optionsOf(command, LEASE_OPTIONS)).campaign()),
  held: ({ name }) => ({ held: leases.get(name).remainingMs() > 0 }),
  release: ({ name }) => leases.get(name).release(),
  async cancelled({ name, duration_ms, steps }) {
    const [own, context] = [new Client(), new AbortController()];
    const { signal } = context;
    const lease = await own.tryAcquire(name, { durationMs: duration_ms, signal });
    context.abort();
    for (const step of steps) await (step === 'release' ? lease.release({ signal }) : own.close()).catch(() => {});
  },
};

for await (const line of createInterface({ input: process.stdin })) {
  const command = JSON.parse(line);
  let answer;
  try {
    answer = { ok: true, ...(await COMMANDS[command.do](command)) };
  } catch (error) {
    answer = { ok: false, error: inspect(error, { depth: null }) };
  }
  await new Promise((resolve) => process.stdout.write(`${JSON.stringify(answer)}\n`, resolve));
  if (command.steps?.includes('close')) break;
}
process.exit();
