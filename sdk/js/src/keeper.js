import { MAX_SLEEP_MS, now } from './clock.js';
import { renew, renewCall } from './renewal.js';
import { postponed } from './renewal-policy.js';
import { described, quoted, warn } from './warnings.js';

/** The time by which a renewal may be early, to share a message with others. */
const BATCH_WINDOW_MS = 100;
const MAX_BATCH = 5000;

/** Returns the messages to send at this time. */
export function batches(holds, at) {
  const isSoon = (hold) => hold.due <= at + Math.min(BATCH_WINDOW_MS, hold.terms.renewEvery / 10);
  const soon = holds.filter((hold) => isSoon(hold) && hold.remaining(at) > 0);
  if (!soon.some((hold) => hold.due <= at)) return [];
  return Array.from({ length: Math.ceil(soon.length / MAX_BATCH) }, () => soon.splice(0, MAX_BATCH));
}

function warnOfLoss({ name, token }, { signal: { reason: loss } }) {
  const cause = loss.cause ? `, after ${described(loss.cause)}` : '';
  warn(`the lease ${quoted(name)} with token ${token} is lost: ${loss.reason}${cause}`);
}

/** Renews the holds of a client, and ends those that run out. Its timer never waits for the network. */
export class Keeper {
  #transport;
  #leases = new Map();
  #timer;
  #wakeAt = Infinity;
  /** The holds that keep the process alive, unless `#isReferenced` is false. */
  #referenced = new Set();
  #isReferenced = true;

  constructor(transport) {
    this.#transport = transport;
  }

  keep(hold, lease) {
    const { pool } = this.#transport;
    this.#leases.set(hold, lease);
    if (!hold.signal.aborted) pool.holds++;
    hold.signal.addEventListener('abort', () => pool.holds--);
    // A hold that is over from the start was never the program's.
    if (hold.remaining(now()) > 0) hold.signal.addEventListener('abort', () => hold.isLost && warnOfLoss(lease, hold));
    this.#wakeBy(Math.min(hold.due, now() + MAX_SLEEP_MS));
    this.setReferenced(true, hold);
  }

  /** Says whether a hold keeps the process alive. Without a hold, it says whether any may. */
  setReferenced(isReferenced, hold) {
    if (!hold) this.#isReferenced = isReferenced;
    else if (isReferenced && this.#leases.has(hold)) this.#referenced.add(hold);
    else this.#referenced.delete(hold);
    this.#referenceTimer();
  }

  #referenceTimer() {
    if (this.#isReferenced && this.#referenced.size > 0) this.#timer?.ref();
    else this.#timer?.unref();
  }

  /** Ends the holds that still last, and returns their leases. */
  endAll() {
    const holds = [...this.#leases.keys()].filter((hold) => hold.remaining(now()) > 0);
    for (const hold of holds) hold.reporter.isShuttingDown = true;
    holds.forEach((hold) => hold.end('RELEASED'));
    this.#wakeBy(now());
    return holds.map((hold) => this.#leases.get(hold));
  }

  /** Keeps the holds that this client is about to reclaim from reporting that another process replaced them. */
  noteReclaim(path, holder) {
    for (const [{ reporter }, lease] of this.#leases) {
      if (reporter.path === path && lease.holder === holder) reporter.isSelfReclaimed = true;
    }
  }

  #wakeBy(at) {
    if (at >= this.#wakeAt) return;
    clearTimeout(this.#timer);
    this.#wakeAt = at;
    this.#timer = setTimeout(() => this.#tick(), Math.max(Math.ceil(at - now()), 1));
    this.#referenceTimer();
  }

  #tick() {
    const at = now();
    this.#wakeAt = Infinity;
    // The next tick is planned first, so that no error below can end the renewals and the signals for good.
    if (this.#leases.size > 0) this.#wakeBy(at + MAX_SLEEP_MS);
    for (const batch of batches([...this.#leases.keys()], at)) this.#renew(batch);
    for (const hold of this.#leases.keys()) {
      const left = hold.remaining(at);
      if (left > 0) this.#wakeBy(Math.min(hold.due, at + left, at + MAX_SLEEP_MS));
      else this.#forget(hold);
    }
  }

  #forget(hold) {
    this.#leases.delete(hold);
    this.setReferenced(false, hold);
  }

  async #renew(batch) {
    const begun = now();
    const onTrouble = (failure) => {
      for (const hold of batch) {
        hold.failure = failure;
        hold.reporter.lastReason = failure.reason || hold.reporter.lastReason;
      }
    };
    try {
      for (const hold of batch) {
        hold.due = Infinity;
        hold.reporter.sent ??= begun;
      }
      const call = renewCall(batch.map(({ token }) => ({ token })), { isBackground: true });
      const left = Math.min(...batch.map((hold) => hold.remaining(begun)));
      const interval = Math.min(...batch.map((hold) => hold.interval));
      const timeLeft = (at) => Math.max(...batch.map((hold) => hold.remaining(at)));
      const { sent, results, overloaded } = await renew(this.#transport, call, { left, interval, timeLeft, onTrouble });
      for (const [index, hold] of batch.entries()) {
        hold.apply(results[index], sent);
        hold.reporter.sent = undefined;
        hold.due = sent + hold.interval;
        if (overloaded) hold.reporter.due = hold.due = postponed(hold.due, sent, hold.deadline - hold.terms.stopBefore);
      }
    } catch (error) {
      onTrouble(error);
      for (const hold of batch) hold.due = now() + Math.min(hold.interval / 10, MAX_SLEEP_MS);
    }
    for (const hold of batch) if (!hold.signal.aborted) this.#wakeBy(hold.due);
  }
}
