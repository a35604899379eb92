import { setMaxListeners } from 'node:events';
import { acquire } from './acquire.js';
import { configure } from './config.js';
import { Election } from './election.js';
import { misuse } from './errors.js';
import { Keeper } from './keeper.js';
import { CLIENT, checkOptions, LEASE, LIST, WATCH } from './options.js';
import { link } from './signals.js';
import { Transport } from './transport.js';
import { leaseEvent, leaseInfo } from './wire.js';

const MAX_LIST_RESTARTS = 3;
/** More than two of the intervals at which a replica sends bookmarks. */
const MAX_WATCH_SILENCE_MS = 12_000;

export class Client {
  #transport;
  #keeper;
  /** The path of the namespace. */
  #prefix;
  #closed = new AbortController();
  /** The acquires and the releases. Closing waits for them. */
  #tasks = new Set();

  constructor(options = {}) {
    options = checkOptions('Client', options, CLIENT);
    this.#transport = new Transport(configure(options));
    this.#keeper = new Keeper(this.#transport);
    this.#prefix = `/v1/namespaces/${encodeURIComponent(options.namespace || 'default')}`;
    setMaxListeners(0, this.#closed.signal);
  }

  acquire(name, options = {}) {
    return this.#acquire(name, options, true);
  }

  tryAcquire(name, options = {}) {
    return this.#acquire(name, options, false);
  }

  election(name, options = {}) {
    return new Election(this, checked(name), options);
  }

  async get(name, options) {
    const { signal } = checkOptions('get', options);
    try {
      return leaseInfo((await this.#transport.unary(this.#path(name), undefined, signal)).lease);
    } catch (error) {
      if (error?.reason === 'LEASE_NOT_FOUND') return null;
      throw error;
    }
  }

  async list(options) {
    const { labelSelector, allNamespaces, pageSize, signal } = checkOptions('list', options, LIST);
    for (let restarts = 0; ; restarts++) {
      const leases = [];
      let page;
      try {
        do {
          const query = { labelSelector, allNamespaces, pageSize, pageToken: page?.nextPageToken };
          page = await this.#transport.unary(this.#queryPath('leases', query), undefined, signal);
          leases.push(...(page.leases ?? []).map(leaseInfo));
        } while (page.nextPageToken);
        return { leases, revision: Number(page.header.revision) };
      } catch (error) {
        // Only the replica that served the first page has the others.
        if (error?.reason !== 'PAGE_TOKEN_EXPIRED' || restarts === MAX_LIST_RESTARTS) throw error;
      }
    }
  }

  async *watch(options) {
    options = checkOptions('watch', options, WATCH);
    let { name, labelSelector, allNamespaces, afterRevision = 0, sendInitial } = options;
    const { signal, unlink } = link(options.signal, this.#closed.signal);
    let events;
    const path = () => {
      events = [];
      sendInitial &&= !afterRevision;
      return this.#queryPath('watch', { name, labelSelector, allNamespaces, afterRevision, sendInitial });
    };
    try {
      for await (const message of this.#transport.run({ path, signal, maxSilenceMs: MAX_WATCH_SILENCE_MS })) {
        events.push(...(message.events ?? []).map(leaseEvent));
        // The initial state has no bookmark until it is complete, and a watch cannot resume in the middle of it.
        if (!message.bookmark) continue;
        afterRevision = Math.max(afterRevision, Number(message.bookmark));
        yield { events: events.splice(0), revision: afterRevision };
      }
    } finally {
      unlink();
    }
  }

  async revoke(name, token, options) {
    const { signal } = checkOptions('revoke', options);
    if (!(Number.isSafeInteger(token) && token > 0)) throw misuse('token must name the hold to revoke: get shows it');
    return 'revokedToken' in (await this.#transport.unary(`${this.#path(name)}/revoke`, { token }, signal));
  }

  ref() {
    this.#keeper.setReferenced(true);
    return this;
  }

  unref() {
    this.#keeper.setReferenced(false);
    return this;
  }

  async close() {
    this.#closed.abort(misuse('the client is closed'));
    while (this.#tasks.size > 0) await Promise.allSettled(this.#tasks);
    try {
      for (const lease of this.#keeper.endAll()) await lease.release();
    } finally {
      this.#transport.close();
    }
  }

  async #acquire(name, given, wait) {
    const options = checkOptions(wait ? 'acquire' : 'tryAcquire', given, LEASE);
    const path = this.#path(name);
    const { signal, unlink } = link(options.signal, this.#closed.signal);
    const parts = { transport: this.#transport, keeper: this.#keeper, track: (task) => this.#track(task) };
    return this.#track(acquire({ ...parts, name, path, wait, signal, options: given }, options).finally(unlink));
  }

  #track(task) {
    const forget = () => this.#tasks.delete(task);
    this.#tasks.add(task);
    task.then(forget, forget);
    return task;
  }

  #path(name) {
    return `${this.#prefix}/leases/${encodeURIComponent(checked(name))}`;
  }

  #queryPath(route, fields) {
    const query = new URLSearchParams(Object.entries(fields).filter(([, value]) => value));
    return `${fields.allNamespaces ? '/v1' : this.#prefix}/${route}?${query}`;
  }
}

function checked(name) {
  if (typeof name !== 'string' || name === '') throw misuse('the name of a lease must be a string that is not empty');
  return name;
}
