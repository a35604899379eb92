import { setTimeout } from 'node:timers/promises';
import { Client } from '@tenure/client';

async function work(term) {
  while (!term.signal.aborted) {
    console.log(`working with token ${term.token}`);
    await setTimeout(500);
  }
}

const shutdown = new AbortController();
for (const name of ['SIGTERM', 'SIGINT']) process.on(name, () => shutdown.abort());

const client = new Client();
await client.election('scheduler').runUntil(shutdown.signal, work);
await client.close();
