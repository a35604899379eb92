// Asks the program's function for bearer tokens. A slow or failing function holds up no call that has a token.
import { now } from './clock.js';
import { checkedToken } from './credentials.js';
import { TenureError } from './errors.js';
import { unlessAborted } from './signals.js';
import { described, warn } from './warnings.js';

/** The time for which a token is used before the function is asked again. */
const REUSE_MS = 5000;
/** The time after which a call of the function counts as hung, so that another may begin. */
const HUNG_MS = 10_000;
/** The time for which a request waits for the successor of a rejected token. */
const REPLACEMENT_WAIT_MS = 250;

export class TokenFunction {
  #source;
  #token = '';
  #isRejected = false;
  #askedAt = -Infinity;
  /** @type {Promise<void> | undefined} */
  #asking;
  #failure = '';

  /** @param {() => string | Promise<string>} source */
  constructor(source) {
    this.#source = source;
  }

  /** Makes the next request ask the function, because a replica has rejected the token. */
  rejected() {
    this.#isRejected = true;
  }

  /**
   * Returns the token for a request. It waits only if there is none, or briefly if the last one was rejected.
   * @param {number} timeoutMs
   * @returns {string | Promise<string>}
   */
  get(timeoutMs) {
    const isWanted = !this.#token || this.#isRejected;
    if (now() - this.#askedAt >= (this.#asking ? HUNG_MS : isWanted ? 0 : REUSE_MS)) this.#ask();
    return isWanted ? this.#wait(this.#token ? Math.min(timeoutMs, REPLACEMENT_WAIT_MS) : timeoutMs) : this.#token;
  }

  #ask() {
    this.#askedAt = now();
    const asking = this.#call().finally(() => {
      if (this.#asking === asking) this.#asking = undefined;
    });
    this.#asking = asking;
  }

  async #call() {
    try {
      const token = await this.#source();
      if (typeof token !== 'string' || token.trim() === '') throw new Error('it must return a non-empty string');
      this.#token = checkedToken('its result', token);
      this.#isRejected = false;
      this.#failure = '';
    } catch (error) {
      const failure = `the function bearerToken has failed: ${described(error)}`;
      if (this.#token && failure !== this.#failure) warn(`${failure}; the client keeps using the last token`);
      this.#failure = failure;
    }
  }

  /** @param {number} timeoutMs */
  async #wait(timeoutMs) {
    const late = new AbortController();
    const timer = setTimeout(() => late.abort(), timeoutMs);
    await unlessAborted(this.#asking, late.signal).catch(() => {});
    clearTimeout(timer);
    if (this.#token) return this.#token;
    throw new TenureError('not_applied', this.#failure || 'the function bearerToken has not returned in time');
  }
}
