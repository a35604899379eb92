import { Client } from '@tenure/client';

async function consume(shard) {
  console.log(`shard ${shard.number} with token ${shard.token}`);
  const lost = await Promise.race([shard.yieldRequested, shard.lost]);
  console.log(lost ? `shard ${shard.number} stops now: ${lost.reason}` : `shard ${shard.number} has drained`);
  await shard.release();
}

const client = new Client();
try {
  const due = new Date(new Date().setUTCMinutes(0, 0, 0));
  const ran = await client.runOnce('hourly-report', due, async (signal, run) => {
    console.log(`report for ${run.dueTime.toISOString()} with token ${run.token}`);
  }, { releaseOnError: false });
  if (!ran) console.log('the report is done already');

  const group = await client.shardGroup('mail', 4);
  const consumers = new Set();
  for await (const shard of group.shards()) {
    const consumer = consume(shard).catch(console.error).finally(() => consumers.delete(consumer));
    consumers.add(consumer);
    // A real worker leaves when it is told to stop. This one does when it has the last shard.
    if (shard.number === 3) await group.leave();
  }
  await Promise.all(consumers);
} finally {
  await client.close();
}
