// What the tests of elections and heartbeats share. Each test has a server of its own.
import { setTimeout } from 'node:timers/promises';
import { TestServer } from '../src/testing.js';

const PATIENCE_MS = 45_000;

export async function serve(t) {
  const server = await TestServer.start();
  t.after(() => server.close());
  return server;
}

/** Returns the first result of the probe that is not falsy. */
export async function until(probe) {
  for (const end = Date.now() + PATIENCE_MS; Date.now() < end; await setTimeout(20)) {
    const result = await probe();
    if (result) return result;
  }
  throw new Error(`This has not happened: ${probe}`);
}

/** Returns how the first hold of a lease has ended, once it has. */
export const firstEnd = (server, name) =>
  until(async () => {
    const response = await fetch(`${server.urls[0]}/v1/namespaces/default/leases/${name}/history`);
    return (await response.json()).holds?.at(-1)?.endReason;
  });

/** Returns a function that lists the warnings since this call that contain a text. */
export function warningsOf(t) {
  const messages = [];
  const note = ({ message }) => messages.push(message);
  process.on('warning', note);
  t.after(() => process.off('warning', note));
  return (text) => messages.filter((message) => message.includes(text));
}

/** Returns a client that tries its URLs in the given order. Each endpoint draws its rank when it is made. */
export function inGivenOrder(makeClient) {
  const { random } = Math;
  let draws = 0;
  Math.random = () => ++draws / 100;
  try {
    return makeClient();
  } finally {
    Math.random = random;
  }
}

/** Returns a promise with the function that fulfils it. */
export function gate() {
  let open;
  const opened = new Promise((resolve) => {
    open = resolve;
  });
  return Object.assign(opened, { open });
}
