import { randomUUID } from 'node:crypto';
import { setMaxListeners } from 'node:events';
import { Abandoned } from './abandoned.js';
import { acquire, planOf } from './acquire.js';
import { awaitCallback, hasCallback } from './callbacks.js';
import { now } from './clock.js';
import { configure } from './config.js';
import { Contact, statesOf, untilLost } from './contact.js';
import { Election } from './election.js';
import { misuse, replicaError } from './errors.js';
import { ShardGroup } from './group.js';
import { Guard, WITHOUT_GUARD } from './guard.js';
import { Heartbeat } from './heartbeat.js';
import { Keeper } from './keeper.js';
import { Lease } from './lease.js';
import { Nodes } from './nodes.js';
import { completeFirst, perform } from './once.js';
import {
  CLIENT, checkCount, checkOptions, dueTimeOf, LEASE, LIST, ONCE, REQUEST, REVOKE, WATCH, WORKER, YIELD,
} from './options.js';
import { acquireAll } from './several.js';
import { link } from './signals.js';
import { delayOf } from './standing.js';
import { first, Transport } from './transport.js';
import { leaseEvent, leaseInfo } from './wire.js';
import { checkWork } from './work.js';

const MAX_LIST_RESTARTS = 3;
/** The time after which a stream is dead. A replica sends a bookmark at least every 5 s. */
const MAX_WATCH_SILENCE_MS = 8000;
/** The time for which a write is retried at most. The cluster remembers its request id for 5 minutes. */
const MAX_WRITE_TIME_MS = 240_000;

export class Client {
  #transport;
  #keeper;
  /** Undefined unless TENURE_GUARD is set. */
  #guard;
  #namespace;
  /** The path of the namespace. */
  #prefix;
  #closed = new AbortController();
  #abandoned = new Abandoned(this.#closed.signal);
  /** The acquires and the releases. Closing waits for them. */
  #tasks = new Set();
  /** The groups that are not closed. */
  #groups = new Set();

  constructor(options = {}) {
    this.#guard = options?.[WITHOUT_GUARD] ? undefined : Guard.at(process.env.TENURE_GUARD);
    options = checkOptions('Client', options, CLIENT);
    this.#transport = new Transport(configure(options));
    this.#keeper = new Keeper(this.#transport);
    this.#namespace = `${options.namespace || 'default'}`;
    this.#prefix = `/v1/namespaces/${encodeURIComponent(this.#namespace)}`;
    setMaxListeners(0, this.#closed.signal);
  }

  acquire(name, options = {}) {
    return this.#acquire(name, options, true);
  }

  tryAcquire(name, options = {}) {
    return this.#acquire(name, options, false);
  }

  acquireAll(requests, options) {
    return this.#acquireAll(requests, options, true);
  }

  tryAcquireAll(requests, options) {
    return this.#acquireAll(requests, options, false);
  }

  election(name, options = {}) {
    return new Election(this, checked(name), options, {
      closed: this.#closed.signal,
      guard: this.#guard,
      watchStates: (selection, contact) => this.#states(selection, contact),
      acquire: (plan, signal) => this.#acquirePlan(undefined, name, plan, signal),
    });
  }

  heartbeat(node = '', options = undefined) {
    const { latency } = this.#transport;
    return new Heartbeat(node, options, (...request) => this.#acquirePlan(...request), this.#closed.signal, latency);
  }

  nodes(options) {
    const watch = (selection, contact) => (contact ? this.#states(selection, contact) : this.#watch(selection));
    return new Nodes(options, watch);
  }

  async shardGroup(name, count, given = {}) {
    const options = checkOptions('shardGroup', given, WORKER);
    const [target, plan] = [this.#targetOf(name, given), planOf(options)];
    plan.body.shards = checkCount(count);
    plan.kind = 'worker';
    // The shards of a worker that reclaims must outlast its restart.
    if (options.reclaim) plan.guarded = false;
    for (const signal of [options.signal, this.#closed.signal]) signal?.throwIfAborted();
    const group = new ShardGroup(target, plan, () => this.#groups.delete(group));
    this.#groups.add(group);
    const { signal, unlink } = link(options.signal, this.#closed.signal);
    return ShardGroup.joined(group, signal).finally(unlink);
  }

  async once(name, due, given = {}) {
    const options = checkOptions('once', given, ONCE);
    const request = this.#prepare(name, options, given, true, dueTimeOf(due));
    const { signal, unlink } = link(options.signal, this.#closed.signal);
    const run = await this.#track(request.acquire(signal).finally(unlink));
    if (run && options.atMostOnce) await completeFirst(run, options.signal);
    return run;
  }

  async runOnce(name, due, work, options = {}) {
    if (typeof work !== 'function') throw misuse('the work of runOnce must be a function, and come before the options');
    checkWork(work);
    const run = await this.once(name, due, options);
    if (run) await perform(run, work, options);
    return run !== null;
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
    const { labelSelector, allNamespaces, subleasesOf, pageSize, signal } = checkOptions('list', options, LIST);
    for (let restarts = 0; ; restarts++) {
      const leases = [];
      let page;
      try {
        do {
          const query = { labelSelector, allNamespaces, subleasesOf, pageSize, pageToken: page?.nextPageToken };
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
    const [selection, contact] = [checkOptions('watch', options, WATCH), new Contact(now(), { givesUp: true })];
    yield* untilLost(this.#states(selection, contact), contact);
  }

  async *watchStates(options) {
    yield* this.#states(checkOptions('watchStates', options, WATCH), new Contact(now()));
  }

  #states(options, contact) {
    return statesOf((ended) => this.#watch(options, contact, ended), contact, Number(options.afterRevision ?? 0));
  }

  /** With a contact, the watch keeps that up to date, and outlasts any outage unless the contact gives up. */
  async *#watch(options, contact, ended) {
    let { name, labelSelector, allNamespaces, subleasesOf, afterRevision = 0, sendInitial } = options;
    const { signal, unlink } = link(options.signal, this.#closed.signal, ended);
    let events;
    let clusterId;
    const path = () => {
      events = [];
      sendInitial &&= !afterRevision;
      const query = { name, labelSelector, allNamespaces, subleasesOf, afterRevision, sendInitial };
      return this.#queryPath('watch', query, options.namespace);
    };
    const call = { path, signal, maxSilenceMs: MAX_WATCH_SILENCE_MS, onFailure: () => contact?.failed(now()) };
    if (contact && !contact.givesUp) call.deadline = call.retryUntil = Infinity;
    try {
      for await (const message of this.#transport.run(call)) {
        const reached = message.header.clusterId;
        if (afterRevision && clusterId && reached !== clusterId) {
          const text = `the watch has reached the cluster ${reached} instead of ${clusterId}: list again`;
          throw replicaError({ status: 'OUT_OF_RANGE', reason: 'REVISION_UNKNOWN', message: text });
        }
        clusterId = reached;
        events.push(...(message.events ?? []).map(options.eventOf ?? leaseEvent));
        // The initial state has no bookmark until it is complete, and a watch cannot resume in the middle of it.
        if (!message.bookmark) continue;
        const isBehind = Number(message.bookmark) <= afterRevision && afterRevision < Number(message.header.revision);
        contact?.heard(now(), Boolean(message.stale), isBehind);
        afterRevision = Math.max(afterRevision, Number(message.bookmark));
        yield { events: events.splice(0), revision: afterRevision };
      }
    } finally {
      unlink();
    }
  }

  async revoke(name, token, options) {
    const { holderIsDead, signal } = checkOptions('revoke', options, REVOKE);
    if (!(Number.isSafeInteger(token) && token >= (holderIsDead ? 0 : 1))) {
      throw misuse('token must be a fencing token: get shows it');
    }
    const body = { token, holderIsDead: Boolean(holderIsDead) };
    return 'revokedToken' in (await this.#write(`${this.#path(name)}/revoke`, body, signal));
  }

  async requestYield(name, options) {
    const { token, drainMs, successor, signal } = checkOptions('requestYield', options, YIELD);
    const body = { token: token || 0, drain: delayOf(drainMs), successor: successor || undefined };
    return 'yieldingToken' in (await this.#write(`${this.#path(name)}/yield`, body, signal));
  }

  /** Sends a write with a new request id, so that a retry or a proxy's copy of it changes nothing. */
  #write(path, fields, signal) {
    const deadline = Math.min(this.#transport.deadline(), now() + MAX_WRITE_TIME_MS);
    const body = { ...fields, requestId: randomUUID() };
    return first(this.#transport.run({ path: () => path, body, signal, deadline }));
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
    const closings = [...this.#groups].map((group) => this.#track(group.close()));
    while (this.#tasks.size > 0) await Promise.allSettled(this.#tasks);
    const leases = this.#keeper.endAll();
    const idle = leases.filter((lease) => !hasCallback(lease));
    // The call that runs a callback releases its lease afterwards.
    for (const lease of leases.filter(hasCallback)) this.#track(awaitCallback(lease));
    try {
      for (const lease of idle) await Lease.releaseUnused(lease);
      await Promise.all(closings);
    } finally {
      while (this.#tasks.size > 0) await Promise.allSettled(this.#tasks);
      this.#transport.close();
    }
  }

  async #acquire(name, given, wait) {
    const options = checkOptions(wait ? 'acquire' : 'tryAcquire', given, LEASE);
    const request = this.#prepare(name, options, given, wait);
    const { signal, unlink } = link(options.signal, this.#closed.signal);
    return this.#track(request.acquire(signal).finally(unlink));
  }

  /** Waits for a lease. Without a namespace, it is in that of the client. */
  #acquirePlan(namespace, name, plan, outer) {
    const { signal, unlink } = link(outer, this.#closed.signal);
    const target = { ...this.#targetOf(name, {}, namespace), wait: true, signal };
    return this.#track(acquire(target, plan).finally(unlink));
  }

  async #acquireAll(list, options, wait) {
    const call = wait ? 'acquireAll' : 'tryAcquireAll';
    const outer = checkOptions(call, options).signal;
    if (!Array.isArray(list)) throw misuse(`the requests of ${call} must be an array of objects, each with a name`);
    if (list.length === 0) throw misuse('the list of requests is empty: name at least one lease');
    const requests = Array.from(list, (given) => {
      const request = checkOptions(`a request of ${call}`, given, REQUEST);
      return this.#prepare(request.name, request, given, wait);
    });
    const { signal, unlink } = link(outer, this.#closed.signal);
    return this.#track(acquireAll(requests, wait, signal).finally(unlink));
  }

  /** Checks a request, and sends nothing. `onRelease` gets the releases of the places and grants that it gives up. */
  #prepare(name, options, given, wait, dueTime) {
    const [target, plan] = [this.#targetOf(name, given), planOf(options)];
    plan.body.dueTime = dueTime;
    if (dueTime) plan.kind = 'run';
    return { name, acquire: (signal, onRelease) => acquire({ ...target, wait, signal, onRelease }, plan) };
  }

  #targetOf(name, options, namespace = this.#namespace) {
    const parts = { transport: this.#transport, keeper: this.#keeper, track: (task) => this.#track(task) };
    const lease = { namespace, name, path: this.#path(name, namespace) };
    return { ...parts, ...lease, abandoned: this.#abandoned, guard: this.#guard, options };
  }

  #track(task) {
    const forget = () => this.#tasks.delete(task);
    this.#tasks.add(task);
    task.then(forget, forget);
    return task;
  }

  #prefixOf(namespace) {
    return namespace ? `/v1/namespaces/${encodeURIComponent(namespace)}` : this.#prefix;
  }

  #path(name, namespace) {
    return `${this.#prefixOf(namespace)}/leases/${encodeURIComponent(checked(name))}`;
  }

  #queryPath(route, fields, namespace) {
    const query = new URLSearchParams(Object.entries(fields).filter(([, value]) => value));
    return `${fields.allNamespaces ? '/v1' : this.#prefixOf(namespace)}/${route}?${query}`;
  }
}

function checked(name) {
  if (typeof name !== 'string' || name === '') throw misuse('the name of a lease must be a string that is not empty');
  return name;
}
