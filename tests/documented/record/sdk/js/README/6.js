import { Client } from '@tenure/client';

const client = new Client();
try {
  const gpu = await client.acquire('gpus', { limit: 8, weight: 2 });
  console.log(`holder number ${gpu.number} with token ${gpu.token}`);

  const [table, schema] = await client.acquireAll([{ name: 'table' }, { name: 'schema', shared: true }]);
  console.log(`writing with token ${table.token}, and reading with token ${schema.token}`);

  const db = await client.acquire('db', { durationMs: 6000, drainMs: 20_000 });
  // Usually an operator asks for this, or a waiter with a higher priority and preemptAfterMs.
  await client.requestYield('db');
  const lost = await Promise.race([db.yieldRequested, db.lost]);
  console.log(lost ? `stopping now: ${lost.reason}` : `stepping down within ${db.yieldInMs()} ms`);
  await db.release();
} finally {
  await client.close();
}
