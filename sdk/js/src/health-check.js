// Runs the health check of a candidate. At most one check runs at a time, and one that hangs has failed.
import { sleep, unlessAborted } from './signals.js';
import { described, quoted, warn } from './warnings.js';

/** Dispatches the event `change` after each result. A candidate without a check is always healthy. */
export class Health extends EventTarget {
  hasPassed;
  mustStepDown = false;
  #name;
  #failures = 0;
  #isChecking = false;

  /**
   * @param {string} name
   * @param {import('../index.d.ts').RunOptions} options
   * @param {number} durationMs
   * @param {AbortSignal} ended Stops the checks.
   */
  constructor(name, options, durationMs, ended) {
    super();
    this.#name = name;
    this.hasPassed = !options.healthCheck;
    // The loop ends by the rejection of its sleep.
    if (options.healthCheck) this.#repeat(options.healthCheck, options, durationMs, ended).catch(() => {});
  }

  /**
   * @param {(signal: AbortSignal) => unknown} check
   * @param {import('../index.d.ts').RunOptions} options
   * @param {number} durationMs
   * @param {AbortSignal} ended
   */
  async #repeat(check, options, durationMs, ended) {
    const timeoutMs = options.healthCheckTimeoutMs ?? Math.max(durationMs / 3, 1000);
    for (;;) {
      const failure = await this.#check(check, timeoutMs, ended);
      ended.throwIfAborted();
      if (failure && this.#failures === 0) warn(`the health check for ${quoted(this.#name)} fails: ${failure}`);
      if (!failure && this.#failures > 0) warn(`the health check for ${quoted(this.#name)} passes again`);
      this.#failures = failure ? this.#failures + 1 : 0;
      this.hasPassed = !failure;
      this.mustStepDown = this.#failures >= (options.healthCheckFailures ?? 1);
      this.dispatchEvent(new Event('change'));
      await sleep(options.healthCheckIntervalMs ?? 1000, ended);
    }
  }

  /**
   * Returns why the check has failed, or an empty string.
   * @param {(signal: AbortSignal) => unknown} check
   * @param {number} timeoutMs
   * @param {AbortSignal} ended
   * @returns {Promise<string>}
   */
  async #check(check, timeoutMs, ended) {
    if (this.#isChecking) return 'an earlier check is still running';
    const late = new AbortController();
    const abort = () => late.abort(new DOMException(`it took longer than ${Math.round(timeoutMs)} ms`, 'TimeoutError'));
    const timer = setTimeout(abort, timeoutMs);
    ended.addEventListener('abort', abort);
    this.#isChecking = true;
    const checking = Promise.resolve(late.signal).then(check).finally(() => {
      this.#isChecking = false;
    });
    try {
      return (await unlessAborted(checking, late.signal)) === false ? 'it returned false' : '';
    } catch (error) {
      return described(error);
    } finally {
      clearTimeout(timer);
      ended.removeEventListener('abort', abort);
    }
  }
}
