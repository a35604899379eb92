// Campaigns for ever in the chaos scenario, and prints the times for which it believes that it leads.
import { setTimeout } from 'node:timers/promises';
import { Client } from '../index.js';

const REPORT_INTERVAL_MS = 50;

if (process.argv.length !== 7) throw new Error('usage: candidate URLS NAMESPACE NAME HOLDER SECONDS');
const [urls, namespace, name, holder, seconds] = process.argv.slice(2);
const client = new Client({ urls: urls.split(','), namespace });
const election = client.election(name, { holder, durationMs: seconds * 1000 });

/** Returns the wall clock in microseconds. Date.now rounds down, so this waits for its next millisecond to begin. */
function wallMicros() {
  const before = Date.now();
  while (Date.now() === before);
  return Date.now() * 1000;
}

async function report(term) {
  while (term.isLeader()) {
    // The wall clock is read first, so that a pause between the two readings cannot lengthen the claim.
    const wall = wallMicros();
    const left = Math.floor(term.remainingMs() * 1000);
    if (left > 0) console.log(`LEADS ${wall} ${wall + left} ${term.token}`);
    await setTimeout(REPORT_INTERVAL_MS);
  }
}

for (;;) {
  await election.runUntil(new AbortController().signal, report).catch((error) => console.error(String(error)));
  await setTimeout(REPORT_INTERVAL_MS);
}
