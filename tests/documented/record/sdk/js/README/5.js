import { setTimeout } from 'node:timers/promises';
import { Client } from '@tenure/client';

const client = new Client();
const lease = await client.acquire('report', {
  durationMs: 15_000,
  signal: AbortSignal.timeout(60_000),
  onQueued: (position) => console.log(`waiting at position ${position}`),
});
try {
  // The lease is renewed in the background. Give lease.signal to calls that must stop when it is lost.
  for (const step of [1, 2, 3]) {
    lease.check();
    console.log(`step ${step} with token ${lease.token}`);
    await setTimeout(100, undefined, { signal: lease.signal });
  }
} finally {
  await lease.release();
}
