import { once } from 'node:events';
import { now } from './clock.js';
import { renewCall } from './keeper.js';
import { link } from './signals.js';
import { first } from './transport.js';
import { base64 } from './wire.js';

export class Lease {
  #transport;
  #path;
  #hold;
  /** The end of the last publication, because newer data must wait for the answer to older data. */
  #published = Promise.resolve();
  /** The number of the newest data, by which the cluster ignores late attempts. */
  #dataSequence = 0;

  constructor({ transport, path, name, holder }, hold) {
    this.#transport = transport;
    this.#path = path;
    this.#hold = hold;
    this.name = name;
    this.holder = holder;
    this.token = hold.token;
    this.lost = once(hold.signal, 'abort').then(() => hold.signal.reason);
    Object.freeze(this);
  }

  get signal() {
    this.remainingMs();
    return this.#hold.signal;
  }

  remainingMs() {
    return this.#hold.remaining(now());
  }

  check() {
    this.signal.throwIfAborted();
  }

  async publish(data, options = {}) {
    const items = [{ token: this.token, holderData: base64(data), dataSequence: ++this.#dataSequence }];
    const published = this.#published.then(async () => {
      const { signal, unlink } = link(options.signal, this.signal);
      const sent = now();
      const { results } = await first(this.#transport.run(renewCall(items, { signal }))).finally(unlink);
      this.#hold.apply(results[0], sent);
      this.check();
    });
    this.#published = published.catch(() => {});
    await published;
  }

  async release({ signal } = {}) {
    if (this.remainingMs() > 0) this.#hold.end('RELEASED');
    await this.#transport.unary(`${this.#path}/release`, { token: this.token }, signal);
  }
}
