import { once } from 'node:events';
import { now } from './clock.js';
import { LeaseLostError, misuse, rejectionOf, TenureError } from './errors.js';
import { ABORTABLE, checkOptions, dueTimeOf, RELEASE } from './options.js';
import { renewCall } from './renewal.js';
import { jsonOf, reporters } from './report.js';
import { checkResult, results, SUCCESS } from './result.js';
import { checkedBy, delayed, link, unlessAborted } from './signals.js';
import { first } from './transport.js';
import { described, quoted, warn } from './warnings.js';
import { base64, millis } from './wire.js';

/** The time for which a release goes on after its signal was aborted. */
const RELEASE_GRACE_MS = 2000;
/** The time that lets three replicas be asked within that time. */
const HURRIED_ATTEMPT_TIMEOUT_MS = 600;
/** A short time, because the program waits to be told of the loss. */
const LOST_RELEASE_TIMEOUT_MS = 1000;
/** The longest time that failed work waits for its report. */
const MAX_REPORT_WAIT_MS = 500;

const isRefusal = (error) => ['misuse', 'refused'].includes(error?.kind);

/** Releases a lease after its work. If no replica confirms that, it is repeated in the background. */
export async function resign(lease, successor = '') {
  const hold = Lease.holdOf(lease);
  hold.hasWorkEnded = true;
  if (hold.mustExpire) return;
  const signal = lease.remainingMs() === 0 && hold.isLost ? AbortSignal.timeout(LOST_RELEASE_TIMEOUT_MS) : undefined;
  await Lease.releaseUntil(lease, signal, successor).catch((error) => {
    warn(`the release of ${quoted(lease.name)} has failed, so others may have to wait for it: ${described(error)}`);
    Lease.abandonAfter(lease, error);
  });
}

export class Lease {
  #transport;
  #keeper;
  #track;
  #abandoned;
  /** The options of the acquire. */
  #options;
  #path;
  #hold;
  /** The signal for the program, which is made at its first use. */
  #signal;
  /** The end of the last publication, because newer data must wait for the answer to older data. */
  #published = Promise.resolve();
  /** The number of the newest data, by which the cluster ignores late attempts. */
  #dataSequence = 0;
  /** The function that sends a release. Those of shards wait for their turn. */
  #inTurn;
  #isCompleted = false;
  #releases = 0;
  /** The promise of `lost`, and whether the program has asked for it. */
  #lost;
  #isLostWanted = false;
  /** True once the program has been told of the loss, or need not be. */
  #isLossKnown = false;
  /** The loss that only the response to the release has shown. */
  #revealedLoss;
  /** The run that follows, in the form of the API. */
  #next;

  constructor({ transport, keeper, track, abandoned, path, name, holder, options, dueTime = '', inTurn }, hold) {
    this.#inTurn = inTurn ?? ((send) => send());
    this.#transport = transport;
    this.#keeper = keeper;
    this.#track = track;
    this.#abandoned = abandoned;
    this.#options = options;
    this.#path = path;
    this.#hold = hold;
    this.name = name;
    this.holder = holder;
    this.token = hold.token;
    this.number = hold.number;
    if (dueTime) this.dueTime = new Date(dueTime);
    this.yieldSignal = hold.yieldSignal;
    this.yieldRequested = new Promise((resolve) => {
      if (hold.yieldSignal.aborted) resolve();
      else hold.yieldSignal.addEventListener('abort', () => resolve());
    });
    this.#lost = once(hold.signal, 'abort').then(() => {
      this.#isLossKnown ||= this.#isLostWanted && hold.isLost && !hold.hasWorkEnded;
      return hold.signal.reason;
    });
    hold.reporter.path = path;
    reporters.set(this, hold.reporter);
    hold.signal.addEventListener('abort', () => hold.signal.reason.reason === 'RECLAIMED' && Lease.sendReport(this));
    Object.freeze(this);
  }

  static holdOf(lease) {
    return lease.#hold;
  }

  get lost() {
    this.#isLostWanted = true;
    this.remainingMs();
    return this.#lost;
  }

  get signal() {
    this.remainingMs();
    this.#signal ??= checkedBy(link(this.#hold.signal).signal, () => this.remainingMs());
    return this.#signal;
  }

  remainingMs() {
    const left = this.#hold.remaining(now());
    this.#isLossKnown ||= this.#hold.isLost;
    return left;
  }

  yieldInMs() {
    const { yieldAt } = this.#hold;
    return yieldAt === undefined ? undefined : Math.max(yieldAt - now(), 0);
  }

  check() {
    this.signal.throwIfAborted();
  }

  ref() {
    this.#keeper.setReferenced(true, this.#hold);
    return this;
  }

  unref() {
    this.#keeper.setReferenced(false, this.#hold);
    return this;
  }

  async publish(data, options = {}) {
    checkOptions('publish', options, ABORTABLE, this.#options);
    const items = [{ token: this.token, holderData: base64(data), dataSequence: ++this.#dataSequence }];
    const published = this.#published.then(async () => {
      const { signal, unlink } = link(options.signal, this.signal);
      const sent = now();
      const answer = await first(this.#transport.run(renewCall(items, { signal }))).finally(unlink);
      this.#hold.apply(answer.results[0], sent);
      this.check();
    });
    this.#published = published.catch(() => {});
    await published;
  }

  setResult(result) {
    results.set(this, checkResult(result));
  }

  setNextDue(due) {
    const dueTime = dueTimeOf(due);
    if (!(new Date(dueTime) > this.dueTime)) throw misuse(`the next due time ${dueTime} must be after that of a run`);
    this.#next = { dueTime };
    // A run that is completed already needs another completion to send it.
    this.#isCompleted = false;
  }

  /**
   * Makes a success the result of work that has returned under the lease. Without failures to end, it would only cost
   * the cluster memory.
   */
  static noteSuccess(lease) {
    if (lease.#hold.followsFailure && lease.remainingMs() > 0 && !results.has(lease)) results.set(lease, SUCCESS);
  }

  /** Sends the next due time of a run that was completed before its work, as far as the cluster answers. */
  static async sendNextDue(run) {
    if (run.#isCompleted || run.remainingMs() === 0) return;
    await run.#sendCompletion(undefined, undefined).catch(() => {});
  }

  /**
   * Throws if closing the client has ended a run before its completion: its work may have returned for that. A run that
   * is completed already has no completion that could show whether the cluster still counts a lost hold.
   */
  static checkNotCutShort(run) {
    const isClosed = run.signal.reason?.reason === 'RELEASED';
    if (run.#isCompleted ? run.#hold.isLost : isClosed) run.check();
  }

  static completeWithoutResult(run, signal) {
    return run.#sendCompletion(undefined, signal);
  }

  async complete(options = {}) {
    const { signal } = checkOptions('complete', options, ABORTABLE, this.#options);
    if (!this.dueTime) throw misuse(`the lease ${this.name} has no due time to complete: acquire it with once`);
    const result = results.get(this) ?? SUCCESS;
    if (!this.#isCompleted) await this.#sendCompletion(result, signal);
    // The cluster ignores the result of a second completion, so the release must bring it.
    if (!results.has(this)) results.set(this, result);
  }

  async #sendCompletion(result, signal) {
    try {
      // A hold that counts as lost here may still last at the cluster, and then saves a second run.
      await this.#transport.unary(`${this.#path}/complete`, { token: this.token, result, next: this.#next }, signal);
      this.#isCompleted = true;
    } catch (error) {
      if (error?.reason !== 'HOLD_ENDED') throw error;
      this.#hold.rejected(error.endReason);
      this.check();
    }
  }

  async release(options = {}) {
    const { signal, successor } = checkOptions('release', options, RELEASE, this.#options);
    this.#end();
    // Programs release in a `finally` block, where the signal of their work has often been aborted.
    const grace = delayed(signal, RELEASE_GRACE_MS);
    const call = this.#releaseCall(grace.signal);
    if (signal?.aborted) call.attemptTimeoutMs = HURRIED_ATTEMPT_TIMEOUT_MS;
    const released = this.#track(this.#inTurn(() => this.#sendRelease(call, successor)).finally(grace.unlink));
    if (this.#hold.isLost) await this.#afterLoss(released);
    else await (signal?.aborted ? released : unlessAborted(released, signal));
    Lease.checkRelease(this);
  }

  [Symbol.asyncDispose]() {
    return this.release();
  }

  /** Throws the loss of a released lease, unless the program has been told of it. */
  static checkRelease(lease) {
    const loss = lease.#hold.isLost ? lease.#hold.signal.reason : lease.#revealedLoss;
    if (!loss || lease.#isLossKnown) return;
    lease.#isLossKnown = true;
    throw loss;
  }

  static revealedLossOf(lease) {
    return lease.#revealedLoss;
  }

  /** Releases a lease whose loss is no failure, because no work depends on this call. */
  static releaseUnused(lease) {
    lease.#isLossKnown = true;
    return lease.release();
  }

  /** Waits briefly for a release, whose error would replace the loss in the `finally` block of a program. */
  async #afterLoss(released) {
    const logged = released.catch((error) => {
      warn(`the release of the lost lease ${quoted(this.name)} has failed: ${described(error)}`);
    });
    await unlessAborted(logged, AbortSignal.timeout(LOST_RELEASE_TIMEOUT_MS)).catch(() => {});
  }

  /** Releases a lease that is no shard, and stops as soon as the signal is aborted. */
  static releaseUntil(lease, signal, successor) {
    lease.#end();
    return lease.#track(lease.#sendRelease(lease.#releaseCall(signal), successor));
  }

  /**
   * Ends the hold without a release, so that parts of failed work have until its deadline to stop, and reports why.
   * The application may be about to exit, so this waits for the response, but for a small part of the lease at most.
   */
  static async leaveToExpire(lease) {
    lease.#hold.hasWorkEnded = true;
    const waitMs = Math.floor(Math.min(MAX_REPORT_WAIT_MS, lease.remainingMs() / 4));
    if (lease.remainingMs() > 0) lease.#hold.end('WORK_FAILED');
    const header = lease.#releaseCall().report;
    // Nothing was released, so RELEASED would be wrong.
    if (!header || header === 'cause=RELEASED' || lease.#releases > 0) return;
    const result = results.get(lease);
    const body = { token: lease.token, report: jsonOf(header), result: result?.failed ? result : undefined };
    const sent = lease.#transport.keepTrying({ path: () => `${lease.#path}/report`, body, isBackground: true });
    if (waitMs === 0) return;
    await new Promise((resolve) => {
      // This timer keeps the process alive, and the request does not.
      const timer = setTimeout(resolve, waitMs);
      sent.then(() => resolve(clearTimeout(timer)));
    });
  }

  /** Repeats a release in the background, unless this failure of it is a refusal. */
  static abandonAfter(lease, failure) {
    if (isRefusal(failure)) return;
    const release = (signal) => lease.#sendRelease({ ...lease.#releaseCall(signal), isBackground: true });
    lease.#abandoned.add(lease.token, release);
  }

  /** Releases a token that the cluster has ended, only to deliver its report. */
  static sendReport(lease) {
    const call = lease.#releaseCall();
    if (call.report) lease.#track(lease.#transport.tryOnce(call));
  }

  #end() {
    this.#hold.hasWorkEnded = true;
    if (this.#hold.remaining(now()) > 0) this.#hold.end('RELEASED');
  }

  #releaseCall(signal) {
    const loss = this.#hold.isLost ? (this.#hold.signal.reason.reason ?? '') : undefined;
    const report = this.#hold.reporter.header(loss, Boolean(results.get(this)?.failed));
    return { path: () => `${this.#path}/release`, body: { token: this.token }, signal, isRelease: true, report };
  }

  /** Sends a release, and notes if only its response shows that the lease was lost. */
  async #sendOnce(call) {
    const [isFirst, begun] = [++this.#releases === 1, now()];
    const { outcome, releasedAgo } = await first(this.#transport.run(call));
    this.#hold.registration?.drop();
    // A release during this call was a retry or a proxy's copy. The slack covers rounding and a slewed clock.
    const isOwn = outcome === 'RELEASED' || (releasedAgo && millis(releasedAgo) <= (now() - begun) * 1.1 + 5);
    if (isOwn || !isFirst || this.#hold.isLost) return;
    this.#revealedLoss = new LeaseLostError('ENDED_BEFORE_RELEASE');
    warn(`the lease ${quoted(this.name)} with token ${this.token} was lost before its release`);
  }

  async #sendRelease(call, successor) {
    const result = results.get(this);
    const send = (body) => this.#sendOnce({ ...call, body: { ...body, result } });
    try {
      await send(successor ? { ...call.body, successor } : call.body);
    } catch (error) {
      if (!successor || !isRefusal(rejectionOf(error) ?? error)) throw error;
      // The hold has ended here, so others must not wait for its deadline.
      await send(call.body);
      if (rejectionOf(error)) throw error;
      throw new TenureError(error.kind, `the lease is released, but without a successor: ${error.message}`, error);
    }
  }
}
