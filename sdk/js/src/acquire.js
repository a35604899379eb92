import { randomUUID } from 'node:crypto';
import { hostname } from 'node:os';
import { now } from './clock.js';
import { afterDoubt, LeaseHeldError, misuse, rejectionOf, TenureError } from './errors.js';
import { Hold, termsOf, unclaimedHold } from './hold.js';
import { Lease } from './lease.js';
import { claim, renewCall } from './renewal.js';
import { unlessAborted } from './signals.js';
import { standingOf } from './standing.js';
import { base64, leaseInfo, millis, seconds } from './wire.js';

/** The longest wait of one request. Longer waits are made of several. */
const MAX_WAIT_MS = 24 * 3600 * 1000;
/** More than two of the intervals at which a replica repeats the position. */
export const MAX_QUEUE_SILENCE_MS = 4500;

export const uniqueHolder = () => `${hostname().slice(0, 200)}-${process.pid}-${randomUUID().slice(0, 8)}`;

/** The name under which this process numbers its requests. */
const CLIENT = randomUUID().replaceAll('-', '');
let requests = 0;

/** Returns a request id whose hold takes no room in the cluster once it has ended. */
export const numberedId = () => `tenure.dev/${CLIENT}/${++requests}/${randomUUID()}`;

/** Checks options against each other, and returns the terms of the hold and the body of its requests. */
export function planOf(options) {
  const { holder = uniqueHolder(), durationMs = 15_000, stopBeforeMs, data = '', labels, onQueued } = options;
  const [duration, stopBefore] = [Math.floor(durationMs), stopBeforeMs ?? durationMs / 3];
  if (!(duration > 0 && stopBefore >= 0 && stopBefore <= durationMs / 3)) {
    throw misuse('durationMs must be positive, and stopBeforeMs between 0 and a third of it');
  }
  // Node.js has no unslewed clock, and one that is slowed by 8.3 % misses a tenth of the duration.
  const terms = termsOf(duration, Math.min(stopBefore + duration / 10, duration / 3));
  const body = { holder, labels: { ...labels }, duration: seconds(terms.duration), holderData: base64(data) };
  if (options.reclaim) body.reclaim = true;
  const guarding = { guarded: options.guarded ?? true, kind: 'lease' };
  // A program that blocks the event loop right after its acquire could not claim within the 2 s of a grant.
  const claimFirst = options.claimFirst ?? true;
  return { terms, body: { ...body, ...standingOf(options) }, onQueued, claimFirst, ...guarding };
}

/** Tells the guard of a request that is about to be sent, unless its lease may outlive the process. */
export function register({ guard, namespace, name }, plan, requestId) {
  const { guarded, kind, terms, body, onRegistered } = plan;
  // After a reclaim, the earlier holder may still be working, so only the expiry may let a third one start.
  if (!guard || !guarded || (body.reclaim && kind !== 'heartbeat')) return undefined;
  const registration = guard.add(requestId, terms.duration, { namespace, name, holder: body.holder, kind });
  onRegistered?.(Boolean(registration));
  return registration;
}

/**
 * Returns a lease that is being renewed, or null if its due time is done. `target` has the lease, the signal and the
 * parts of the client.
 */
export async function acquire(target, plan) {
  const { terms, onQueued, onQueuedBehind, claimFirst } = plan;
  let { body } = plan;
  target.claimFirst = claimFirst;
  target.onQueuedBehind = onQueuedBehind;
  if (body.reclaim) target.keeper.noteReclaim(target.path, body.holder);
  if (target.wait) body = { ...body, waitFor: seconds(MAX_WAIT_MS) };
  const deadline = target.wait ? Infinity : target.transport.deadline();
  const send = (requestId) =>
    request(target, { ...body, requestId }, terms, onQueued, register(target, plan, requestId));
  let hold = await send(numberedId());
  // Further ids are free-form, so that later requests of this process cannot overtake them.
  while (hold === undefined) {
    if (now() >= deadline) {
      throw new TenureError('not_applied', 'each grant had ended before it arrived: use a longer durationMs');
    }
    hold = await send(randomUUID());
  }
  if (hold === null) return null;
  const lease = new Lease({ ...target, holder: body.holder, dueTime: body.dueTime }, hold);
  target.keeper.keep(hold, lease);
  return lease;
}

/** Follows one request id to its end. Returns nothing if a new id is needed, and null if the due time is done. */
async function request(target, body, terms, onQueued, registration) {
  const { transport, path, signal, wait, track, onRelease } = target;
  const sent = now();
  let attemptSent;
  const beginAttempt = () => {
    attemptSent = now();
    return `${path}/acquire`;
  };
  const call = { path: beginAttempt, body, signal, check };
  if (wait) Object.assign(call, { maxSilenceMs: MAX_QUEUE_SILENCE_MS, retryUntil: sent + MAX_WAIT_MS });
  let answer, position, hold, release;
  const giveUp = () => {
    release = track(transport.release(`${path}/release`, { holder: body.holder, requestId: body.requestId }));
    registration?.dropAtExpiry();
    if (registration) release.then(() => registration.drop()).catch(() => {});
    onRelease?.(release);
    return release;
  };
  try {
    for await (answer of transport.run(call)) {
      if (!answer.queued) break;
      if (answer.queued.position !== position) onQueued?.(answer.queued.position);
      position = answer.queued.position;
      target.onQueuedBehind?.(answer.queued.lease?.holder ?? '');
    }
    if (answer.denied && !wait) throw new LeaseHeldError(leaseInfo(answer.denied.lease));
    if (answer.ended?.reason === 'ALREADY_DONE') return null;
    if (answer.granted) {
      const { lease, validFor } = answer.granted;
      const granted = leaseInfo(lease);
      if (!target.claimFirst) hold = unclaimedHold(granted.token, terms, millis(validFor), attemptSent, now());
      hold ??= await holdOf(target, answer.granted, terms, sent);
      hold?.askToYield(attemptSent, lease.yieldIn);
      if (hold) hold.registration = registration;
      if (hold) hold.number = granted.number;
      if (hold) hold.followsFailure = granted.results?.failures > 0;
    }
    return hold;
  } catch (error) {
    if (!rejectionOf(error) || signal.aborted) throw error;
    // A rejection after an attempt in doubt is the whole truth only if the release bars the request.
    const released = await unlessAborted(giveUp(), signal).catch(() => undefined);
    throw released?.outcome === 'BARRED' ? rejectionOf(error) : error;
  } finally {
    // Even after a denial, an attempt that was cut off may still arrive and be granted.
    if (!hold && !release && (call.inDoubt || answer?.granted || answer?.queued)) giveUp();
    if (!hold && !release) registration?.drop();
  }
}

function check({ granted, queued, denied, ended }) {
  if (!(granted || queued || denied || ended)) throw new Error('the response is neither a grant nor a denial');
}

/** Renews a grant if the cluster demands it, or if little of it is left. Returns nothing if the grant is over. */
async function holdOf({ transport, signal }, granted, terms, sent) {
  const token = Number(granted.lease.token);
  const deadline = transport.deadline();
  let { duration } = terms;
  let yieldIn;
  for (let due = granted.mustRenew; due || now() - sent > duration / 2; due = false) {
    if (now() >= deadline) {
      throw new TenureError('outcome_unknown', 'no replica has confirmed the grant in time: use a longer durationMs');
    }
    const answer = await claim(transport, renewCall([{ token }], { signal }), duration, deadline).catch((error) => {
      // The grant has taken effect, so no failure of its claim means that nothing was changed.
      throw signal.aborted ? error : afterDoubt(error);
    });
    const [{ renewed }] = answer.results;
    if (!renewed) return undefined;
    [sent, duration, yieldIn] = [answer.sent, millis(renewed.duration), renewed.yieldIn];
  }
  const hold = new Hold(token, terms, sent, duration);
  hold.askToYield(sent, yieldIn);
  return hold;
}
