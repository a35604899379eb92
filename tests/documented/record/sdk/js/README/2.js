import { Client } from '@tenure/client';

const client = new Client();
const election = client.election('reporter', { durationMs: 15_000, data: 'starting' });

async function work(term) {
  await term.publish('10.0.0.1:8080'); // Others see this data.
  console.log(election.isLeader(), await election.leader()); // Only leader() asks the cluster.
  election.checkHealth(); // For a liveness probe: throws if work has outlived its lease.
  console.log(election.status()); // The state, token, remaining time, number of terms and last error.
}

await election.runUntil(new AbortController().signal, work, {
  onStopped: () => console.log('no longer the leader'),
  onNewLeader: (leader) => console.log(`${leader.holder} leads`),
  healthCheck: async (signal) => true, // Return false or throw, and this process steps down.
  healthCheckIntervalMs: 1000,
  healthCheckTimeoutMs: 5000,
  healthCheckFailures: 1,
});
await client.close();
