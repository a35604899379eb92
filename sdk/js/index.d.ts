/// <reference lib="esnext.disposable" />
// Every call refuses an option that it does not have, with the kind "misuse".

/** The settings of a client. Tokens and certificates need `https://` URLs, and their files may be replaced. */
export interface ClientOptions {
  /** The HTTP addresses of the replicas. The default is TENURE_URLS, or else the replicas of `tenured dev`. */
  urls?: string[];
  /** The namespace of all calls. The default is "default". */
  namespace?: string;
  /** The time for which a call is repeated while no replica serves it. The default is 10,000. */
  timeoutMs?: number;
  /** The certificates of the cluster's authority. The default is TENURE_CA, or else those of Node. */
  caFile?: string;
  /** The certificate of the caller. The default is TENURE_CERT. */
  certFile?: string;
  /** The key of that certificate. The default is TENURE_KEY, or else the key in `certFile`. */
  keyFile?: string;
  /** The CA certificates themselves, in place of `caFile`. */
  caPem?: string | Uint8Array;
  /** The certificate itself, in place of `certFile`. It may include the key. */
  certPem?: string | Uint8Array;
  /** The key itself, in place of `keyFile`. */
  keyPem?: string | Uint8Array;
  /**
   * The token of the caller, which comes before `tokenFile`. A function is asked again after 5 s, and at once after a
   * rejection. While it is slow or fails, its last token is used.
   */
  bearerToken?: string | (() => string | Promise<string>);
  /** A file with a bearer token, which is read for each request. The default is TENURE_TOKEN_FILE. */
  tokenFile?: string;
  /** Also uses the replicas that the cluster advertises. The default is false. */
  discovery?: boolean;
  /**
   * Keeps an idle connection to a second replica while the client holds a lease, so that a failover needs no TLS
   * handshake. It applies only to direct TLS connections. The default is true.
   */
  standbyConnection?: boolean;
}

/** The option that every call has. */
export interface Abortable {
  /** A signal that makes the call reject with its reason. It has no effect on a lease that was returned. */
  signal?: AbortSignal;
}

/** The settings of a hold. */
export interface LeaseOptions {
  /** The name that others see. The default is made of the host name, the process id and a random part. */
  holder?: string;
  /** The time for which others wait when this process dies. The default is 15,000. */
  durationMs?: number;
  /**
   * The time that work has to stop: a hold that is not renewed counts as lost so long before its deadline. The default
   * and maximum is a third of the duration. A smaller value is padded by a tenth of the duration, for clock slewing.
   */
  stopBeforeMs?: number;
  /**
   * Renews a grant from the queue before it is returned, which is the default. With false, a hand-over is one commit
   * faster, but work that blocks the event loop from its start may lose the lease after 1 s.
   */
  claimFirst?: boolean;
  /** Takes the lease from a holder of the same name, whom the new token fences. An election refuses it. */
  reclaim?: boolean;
  /**
   * Registers with the guard that TENURE_GUARD names, which ends the lease if this process dies. The default is true.
   * Set it to false if the lease protects something that outlives this process, such as a child process or an address.
   */
  guarded?: boolean;
  /** The data to publish with the grant, at most 4 KiB. A string is sent as UTF-8. */
  data?: string | Uint8Array;
  /** The labels of the lease, if this call creates it. */
  labels?: Record<string, string>;
  /** Takes each new position in the queue, where 1 is next. */
  onQueued?: (position: number) => void;
  /**
   * Makes the lease a semaphore: the weights of its holders add up to at most this number. If holders name different
   * limits, the smallest counts. It excludes `shared` and `reclaim`, and an election refuses it.
   */
  limit?: number;
  /** The part of `limit` that this holder takes. The default is 1. */
  weight?: number;
  /**
   * Makes a reader: any number of them hold the lease together, but never beside a request with neither `shared` nor
   * `limit`, which is the writer. It excludes `reclaim`, and an election refuses it.
   */
  shared?: boolean;
  /** The rank in the queue, where the highest is first. It is a safe integer, and the default is 0. */
  priority?: number;
  /**
   * The wait after which a holder is asked to yield, if it has a lower priority and has set `drainMs`. It is at most
   * 24 hours. The default is never.
   */
  preemptAfterMs?: number;
  /**
   * Agrees to yield to a waiter of higher priority, and is the time that this holder needs to step down. It is at most
   * 24 hours. By default only {@link Client.requestYield} asks this holder to yield.
   */
  drainMs?: number;
}

/** One of the leases of {@link Client.acquireAll}. */
export interface LeaseRequest extends LeaseOptions {
  name: string;
}

/**
 * The settings of a worker. No two workers may have the same `holder`. `drainMs` is the time to give up a shard that
 * moves, and 30,000 by default. With `reclaim`, the worker gets the shards that its holder name has from before.
 */
export type WorkerOptions = Pick<
  LeaseOptions,
  'holder' | 'durationMs' | 'stopBeforeMs' | 'reclaim' | 'data' | 'labels' | 'drainMs' | 'guarded'
>;

/** The settings of a run. */
export interface OnceOptions extends Omit<LeaseOptions, 'limit' | 'weight' | 'shared'> {
  /**
   * By default, the lease is left to expire if the work throws or rejects, and its reason is WORK_FAILED. With true it
   * is released at once, so a successor can start while other parts of that work are in the middle of a step.
   */
  releaseOnError?: boolean;
  /** Completes the run before the work, so that nobody repeats it after a crash. */
  atMostOnce?: boolean;
}

/** The settings of a release. */
export interface ReleaseOptions extends Abortable {
  /**
   * The holder name of the waiter that shall be next, whatever its place. If none of that name waits, the first waiter
   * is next. If the cluster refuses the successor, the lease is released without one, and the call rejects.
   */
  successor?: string;
}

/** The settings of {@link Client.revoke}. */
export interface RevokeOptions extends Abortable {
  /**
   * Frees the lease at once. If the holder is alive after all, the lease has two holders. The token may then be 0 for
   * any holder, which also frees a lease that was deleted or is quarantined.
   */
  holderIsDead?: boolean;
}

/** The settings of {@link Client.requestYield}. */
export interface YieldOptions extends Abortable {
  /** The fencing token of the hold. The default is the present one. */
  token?: number;
  /**
   * The time for which the hold can still be renewed, at most 24 hours. The default is the `drainMs` of the holder, or
   * else its duration.
   */
  drainMs?: number;
  /** The holder name of the waiter that shall be next. If none of that name waits, the reason is NO_SUCH_WAITER. */
  successor?: string;
}

/** A selection of leases. */
export interface Selection extends Abortable {
  /** A selector in the syntax of Kubernetes: "app=web,tier in (a,b)". */
  labelSelector?: string;
  allNamespaces?: boolean;
  /**
   * Selects the subleases of the lease of this name, free ones too. Without it they are left out, unless a watch names
   * one, such as "gpus:3".
   */
  subleasesOf?: string;
}

/** The leases and the beginning of a watch. */
export interface WatchOptions extends Selection {
  /** The name of the only lease to watch. */
  name?: string;
  /** The revision after which the watch begins. The default is the one at the first `next()`. */
  afterRevision?: number;
  /** Puts all leases that exist into the first update, as CREATED. It is ignored with `afterRevision`. */
  sendInitial?: boolean;
}

/** A lease as the cluster saw it. Only a {@link Lease} proves that this process holds one. */
export interface LeaseInfo {
  namespace: string;
  name: string;
  state: 'FREE' | 'HELD' | 'EXPIRED';
  /** The holder, which is empty unless the lease is held. It is "tenure.dev/shared" while subleases are held. */
  holder: string;
  holderData: Uint8Array;
  /** The fencing token of the newest grant. */
  token: number;
  labels: Record<string, string>;
  annotations: Record<string, string>;
  durationMs: number;
  /** The rest of the present hold. It is 0 in events. */
  expiresInMs: number;
  /** The number of places in the queue. */
  waiters: number;
  /** The last change other than a renewal. */
  revision: number;
  /** The number of a sublease, whose name is NAME:NUMBER. Other leases have none. */
  number?: number;
  /** The number of subleases of this lease that are held. */
  subleases: number;
  /** The limit with which a sublease is held. It is 0 for a reader, and for any other lease. */
  limit: number;
  /** The weight with which a sublease is held, or 0. */
  weight: number;
  /** The priority with which the present holder has asked. One beyond 2^53 is rounded. */
  priority: number;
  /** The time for which the present hold can still be renewed, if its holder is asked to yield. */
  yieldInMs?: number;
  /** The count of a group, on its lease and on each of its shards that is held. Other leases have 0. */
  shards: number;
  /** The due time of the run for which the lease is held. */
  dueTime?: Date;
  /** The newest due time that was completed. */
  doneUntil?: Date;
  /** How the work went, once a hold has had a result. */
  results?: Results;
  jobState?: 'FAILING' | 'OVERDUE' | 'WITHOUT_RUNNER' | 'PAUSED' | 'RUNNING' | 'IDLE';
  /** The due time of the next run of a job. */
  nextDueTime?: Date;
  /**
   * True if the lease only waits for its holder's release or deadline. That holder is neither a leader nor a live node.
   * It is "tenure.dev/quarantine" after a forced deletion, a restore or a recovery.
   */
  revoked: boolean;
}

/** How the work of a hold went. */
export interface HoldResult {
  failed: boolean;
  /** A whole number of the holder's choice, with 32 bits. The default is 0. */
  code?: number;
  /** An explanation, which is cut to 256 bytes. Everybody who may read the lease sees it. */
  message?: string;
}

/** The sum of the results of a lease. */
export interface Results {
  /** The number of failures in a row. */
  failures: number;
  last: HoldResult;
  lastTime?: Date;
  lastSuccessTime?: Date;
}

/** One change of one lease. */
export interface LeaseEvent {
  type: 'CREATED' | 'ACQUIRED' | 'RELEASED' | 'EXPIRED' | 'UPDATED' | 'DELETED';
  /** The lease after the change, or before its deletion. */
  lease: LeaseInfo;
  previousHolder?: string;
  /** The reason why the hold before the change ended. */
  reason?: string;
  /** How the work of that hold went. */
  result?: HoldResult;
  revision: number;
}

/** The next changes of a watch. There are none if it only tells that the watch has begun or is alive. */
export interface Update {
  events: LeaseEvent[];
  /** The `afterRevision` with which another watch would go on from here. */
  revision: number;
}

/** An update, and whether the watch has contact with a quorum. */
export interface WatchState extends Update {
  isCurrent: boolean;
}

/** A client for one namespace of a cluster. Its calls reject with a {@link TenureError}. */
export class Client {
  /** Makes a client, and sends nothing. Throws the kind "misuse" if an option, a URL or a file is wrong. */
  constructor(options?: ClientOptions);
  /** Waits in the queue for a lease. If the call rejects, the place or the grant is given up in the background. */
  acquire(name: string, options?: LeaseOptions & Abortable): Promise<Lease>;
  /** Acquires a lease without waiting. Rejects with a {@link LeaseHeldError} if somebody else holds it. */
  tryAcquire(name: string, options?: LeaseOptions & Abortable): Promise<Lease>;
  /**
   * Waits until this process holds all the leases, and returns them in the order of the requests. It acquires them in
   * the order of their names, so that its callers cannot deadlock with each other. If one is lost or asked to yield
   * before the last is granted, it releases all and begins again. Before it rejects, it gives up all grants and places,
   * and waits up to 3 s for that.
   */
  acquireAll(requests: readonly LeaseRequest[], options?: Abortable): Promise<Lease[]>;
  /**
   * Acquires all the leases without waiting, or none. Rejects with a {@link LeaseHeldError} if somebody else holds one,
   * and with a {@link LeaseLostError} if one is lost or asked to yield meanwhile.
   */
  tryAcquireAll(requests: readonly LeaseRequest[], options?: Abortable): Promise<Lease[]>;
  /**
   * Prepares a candidate, and sends nothing. No two candidates may have the same holder name. A `signal` among the
   * options is the default for `leader` and `observeStates`.
   */
  election(name: string, options?: LeaseOptions): Election;
  /**
   * Starts the heartbeat of a node in the background, and returns without waiting for the cluster. The default name is
   * that of the host. The heartbeat keeps the process alive until it is stopped.
   */
  heartbeat(node?: string, options?: HeartbeatOptions): Heartbeat;
  /** Selects nodes that send heartbeats, and sends nothing. */
  nodes(options?: NodesOptions): Nodes;
  /**
   * Joins the workers that divide the shards 0 to `count` - 1 of a lease, and returns once the cluster has confirmed
   * the place. `count` is at most 131,072. The reason SHARDS_MISMATCH means that the lease is in use with another
   * count, or with none. After the call, the signal has no effect on the group.
   */
  shardGroup(name: string, count: number, options?: WorkerOptions & Abortable): Promise<ShardGroup>;
  /**
   * Waits until this process holds the lease for the run with this due time. Returns null once somebody has completed
   * that run or a later one. Complete the run after the work, and release it in any case. Without the completion, a
   * standby runs it again.
   *
   * All machines must name the same due time, so take it from the schedule and not from the clock. A fraction of a
   * second is cut off. The cluster refuses a time that is more than 60 s ahead.
   */
  once(name: string, due: Date, options?: OnceOptions & Abortable): Promise<Run | null>;
  /**
   * Calls `work` unless the run is done, and tells whether it has called it. It waits as {@link Client.once} does. If
   * the work returns, the run is completed. If it throws, the lease is only released, so that a standby runs it again.
   *
   * The signal of the work is aborted with that of the call, with the end of the hold, and when the holder is asked to
   * yield. Work that stops early must throw. Rejects with a {@link LeaseLostError} if the hold has ended before the
   * completion. Work that is a generator function is refused.
   */
  runOnce(
    name: string,
    due: Date,
    work: (signal: AbortSignal, run: Run) => unknown,
    options?: OnceOptions & Abortable,
  ): Promise<boolean>;
  /** Shows a lease, or returns null if there is none. */
  get(name: string, options?: Abortable): Promise<LeaseInfo | null>;
  /** Returns the leases of all pages, and the revision after which a watch misses nothing. */
  list(options?: Selection & { pageSize?: number }): Promise<{ leases: LeaseInfo[]; revision: number }>;
  /**
   * Yields changes in their order, without gaps or repeats, and resumes at another replica when one fails. Throws the
   * kind "not_applied" within 15 s after it loses contact with a quorum. The status OUT_OF_RANGE means that changes are
   * forgotten, or that the watch has reached another cluster: begin again with `sendInitial`.
   */
  watch(options?: WatchOptions): AsyncGenerator<Update, void>;
  /** Like `watch`, but outlasts any outage, and also yields a state without events when contact is lost. */
  watchStates(options?: WatchOptions): AsyncGenerator<WatchState, void>;
  /**
   * Takes the lease away from the holder with this fencing token, and returns false if that hold had ended in another
   * way. The holder loses the lease at its next renewal. Nobody else gets it until that holder has released it or its
   * deadline has passed, and this call does not wait for that.
   */
  revoke(name: string, token: number, options?: RevokeOptions): Promise<boolean>;
  /**
   * Asks the holder of a lease, or of a sublease such as "gpus:3", to step down. Returns false if there is no such
   * hold, and does not wait for the next holder. The hold ends only by its release or at its deadline, so two never
   * hold the lease at once.
   */
  requestYield(name: string, options?: YieldOptions): Promise<boolean>;
  /** Lets the process end while this client holds leases, now and later. They then run out. */
  unref(): this;
  /** Undoes {@link Client.unref}. */
  ref(): this;
  /**
   * Ends all waits, watches and heartbeats, closes all groups, and releases all leases. Stop the work under them first.
   * If a release fails, the call rejects, and the remaining leases run out by themselves.
   *
   * The work of an election or of `runOnce` is told to stop, and its lease is released when it has settled. If it needs
   * longer than its `stopBeforeMs`, or than a third of the duration up to 5 s, the lease is left to expire.
   */
  close(): Promise<void>;
}

/** A hold of this process. It is renewed, and keeps the process alive, until it is released or lost. */
export interface Lease {
  /** The name that was asked for, which for a sublease is that of its lease. */
  readonly name: string;
  readonly holder: string;
  /** The fencing token, which is larger than those of all earlier grants, and below 2^53. */
  readonly token: number;
  /** The number of a sublease or a shard, which no other present holder has. It is below `limit` or the count. */
  readonly number?: number;
  /** A signal that is aborted with a {@link LeaseLostError} when the hold ends. Each query reads the clock. */
  readonly signal: AbortSignal;
  /** A promise that is fulfilled when the hold ends, also by a release. It never rejects. */
  readonly lost: Promise<LeaseLostError>;
  /**
   * A signal that is aborted when a renewal tells that this holder shall finish its work and release the lease. Its
   * reason is a {@link LeaseLostError} with the reason YIELDED, but the lease stays held for `yieldInMs()`, and is then
   * lost with the reason PREEMPTED. A loss does not abort this signal, so listen to `signal` too.
   */
  readonly yieldSignal: AbortSignal;
  /** A promise that is fulfilled when `yieldSignal` is aborted. It never rejects. */
  readonly yieldRequested: Promise<void>;
  /** Returns the time for which the lease can still be renewed, or nothing if nobody has asked it to yield. */
  yieldInMs(): number | undefined;
  /** Reads the clock, and returns the time for which this process may rely on the lease. A result of 0 is final. */
  remainingMs(): number;
  /** Reads the clock, and throws a {@link LeaseLostError} if the hold is over. */
  check(): void;
  /** Says how the work went. The completion or the release sends it, and the cluster keeps the first it gets. */
  setResult(result: HoldResult): void;
  /** Replaces the holder data (at most 4 KiB). Rejects with a {@link LeaseLostError} if the hold is over. */
  publish(data: string | Uint8Array, options?: Abortable): Promise<void>;
  /**
   * Ends the hold here, and then tells the cluster. A repeat is harmless. After an error the lease runs out. The
   * release goes on for 2 s after the signal is aborted. The call waits for that if the signal was aborted before it.
   *
   * Rejects with a {@link LeaseLostError} if the lease was lost, and no check, signal or promise has shown that yet.
   * After a loss, the call waits for at most 1 s, and any other failure is only a warning.
   */
  release(options?: Abortable | ReleaseOptions): Promise<void>;
  /** Releases the lease at the end of an `await using` block, which keeps both an error of the block and a loss. */
  [Symbol.asyncDispose](): Promise<void>;
  /** Lets the process end while it holds this lease, which then runs out. It is renewed until then. */
  unref(): this;
  /** Undoes {@link Lease.unref}. */
  ref(): this;
}

/** The hold for one run of a job. */
export interface Run extends Lease {
  readonly dueTime: Date;
  /** Sets the due time of the run that follows. The completion sends it, so that the job can be overdue. */
  setNextDue(due: Date): void;
  /**
   * Marks the run as done, so that nobody is granted its due time or an earlier one again. The hold goes on, and a
   * repeat is harmless. Rejects with a {@link LeaseLostError} if the hold has ended at the cluster, so that another
   * process may run it again. It reports a success, unless `setResult` has said otherwise.
   */
  complete(options?: Abortable): Promise<void>;
}

/**
 * The place of this process among the workers that divide the shards of a lease. It keeps the process alive until it
 * leaves. All shards of a client are renewed together, whether or not the program has taken them.
 */
export interface ShardGroup {
  /**
   * Yields each shard that this worker is granted. Stop the work on a shard and release it when its `yieldSignal` or
   * its `signal` tells so. A shard that moves on before it is taken is never yielded.
   *
   * It ends when the worker leaves. It throws when the signal is aborted, which changes nothing, and when the group
   * fails, which has the effect of `leave`. The reason RECLAIMED means that another process has joined with this holder
   * name. While no replica answers, the worker goes on trying.
   */
  shards(options?: Abortable): AsyncGenerator<Lease & { readonly number: number }, void>;
  /**
   * Gives up the place, releases the shards that the program has not taken, and asks it to yield the others. Those are
   * renewed until they are released, also beyond their `yieldInMs()`. If the call rejects, the place runs out.
   */
  leave(): Promise<void>;
  /**
   * Leaves the group, and releases all shards that are left. Stop the work on them first.
   *
   * With `keep`, it stops renewing and releases nothing. The shards are lost with the reason KEPT, and releasing them
   * has no effect any more. A worker that joins with the same `holder` and `reclaim` in time gets them back.
   */
  close(options?: { keep?: boolean }): Promise<void>;
}

/** An elected leader. */
export interface Leader {
  holder: string;
  token: number;
  data: Uint8Array;
}

/** The last known elected leader, and whether the observer has contact with a quorum. */
export interface LeaderState {
  leader: Leader | null;
  isCurrent: boolean;
}

/** One term of leadership, as the work of {@link Election.runUntil} sees it. */
export interface Term {
  readonly name: string;
  readonly holder: string;
  /** The fencing token, which is larger than those of all earlier terms. Send it with every write. */
  readonly token: number;
  /**
   * A signal that is aborted when the work must stop. Each query reads the clock. Its reason is that of the shutdown,
   * or else a {@link LeaseLostError}, also for YIELDED and UNHEALTHY.
   */
  readonly signal: AbortSignal;
  /** Tells whether this process leads, by the clock. During a shutdown it stays true until the work has settled. */
  isLeader(): boolean;
  /** Throws a {@link LeaseLostError} unless this process leads. */
  check(): void;
  /** Replaces the data that others see (at most 4 KiB), and keeps the token. */
  publish(data: string | Uint8Array, options?: Abortable): Promise<void>;
  /** Is fulfilled when the lease is no longer held, for work that goes on for a while after a shutdown or a yield. */
  readonly lost: Promise<LeaseLostError>;
  /** Reads the clock, and returns how long the term lasts if no renewal succeeds. */
  remainingMs(): number;
  /** Returns what is left of the drain time, or nothing if nobody has asked this leader to yield. */
  yieldInMs(): number | undefined;
  /** Sets the result that the release reports. Work that rejects is followed by no release. */
  setResult(result: HoldResult): void;
  /** Names the waiter to which the release hands the lease. If none of that name waits, the first is next. */
  setSuccessor(holder: string): void;
}

/** The options of {@link Election.runUntil}. An error of a callback is only a warning. */
export interface RunOptions {
  /** Is called after each term of this candidate. */
  onStopped?: () => unknown;
  /** Is called for each new leader, which may be this candidate. */
  onNewLeader?: (leader: Leader) => unknown;
  /**
   * Lets the candidate lead only while this function neither throws nor returns false. An unhealthy leader steps down,
   * and an unhealthy standby does not campaign. The signal is aborted at the timeout.
   */
  healthCheck?: (signal: AbortSignal) => unknown;
  /** The time from the end of one check to the start of the next. The default is 1,000. */
  healthCheckIntervalMs?: number;
  /** The time after which a check has failed. The default is a third of the duration, and at least 1,000. */
  healthCheckTimeoutMs?: number;
  /** The number of failures in a row after which a leader steps down. The default is 1. */
  healthCheckFailures?: number;
}

/** A snapshot of a candidate. */
export interface ElectionStatus {
  /** "stopping" means that the lease is lost, and its work has not ended yet. */
  state: 'idle' | 'campaigning' | 'leading' | 'stopping' | 'unhealthy';
  /** The fencing token, while the candidate leads. */
  token?: number;
  /** The time for which it leads if no renewal succeeds. It is 0 unless it leads. */
  remainingMs: number;
  /** The number of terms that it has begun. */
  terms: number;
  /** Why its last attempt to campaign failed. It is cleared when the candidate is queued or elected. */
  lastError?: Error;
  /** True if the candidate registers with `tenure guard`, and the guard has confirmed that it watches this process. */
  guarded: boolean;
}

/** The settings of a heartbeat. The defaults are those of the kubelet. */
export interface HeartbeatOptions {
  /** The default is "nodes", whatever the namespace of the client is. */
  namespace?: string;
  /** The default is the name of the node, so that a restarted process gets its lease back at once. */
  holder?: string;
  /** The time after its last heartbeat for which the node counts as alive. The default is 40,000. */
  durationMs?: number;
  /** The time between heartbeats. The default is a quarter of the duration, and the maximum a third. */
  renewEveryMs?: number;
  /** The time for which a node that is gone stays in the list, if this call creates its lease. The default is 1 h. */
  retentionMs?: number;
  /** The data that others see, such as an address, at most 4 KiB. */
  data?: string | Uint8Array;
  /** The labels of the node, if this call creates its lease. */
  labels?: Record<string, string>;
  /**
   * Registers with the guard that TENURE_GUARD names, which ends the lease if this process dies. The default is true.
   * Set it to false if the lease protects something that outlives this process, such as a child process or an address.
   */
  guarded?: boolean;
}

/** The status of a heartbeat. While it is waiting, `holder` is the process that has its name, if that is known. */
export type HeartbeatStatus =
  | { state: 'waiting'; holder: string; error?: Error }
  | { state: 'beating'; token: number }
  | { state: 'lost'; error: LeaseLostError }
  | { state: 'stopped'; error?: Error };

/**
 * Renews the lease of a node, and acquires it again after a loss. If another process takes the name over, it waits
 * until that process is gone.
 */
export interface Heartbeat {
  readonly name: string;
  /** Reads the clock, so an expired lease is never shown as beating. */
  status(): HeartbeatStatus;
  /** Yields the present status and each new one, until the heartbeat has stopped. Quick changes may come as one. */
  statuses(options?: Abortable): AsyncGenerator<HeartbeatStatus, void>;
  /**
   * Releases the lease, so that others see at once that the node has left. With `keep` the lease expires instead, which
   * hides a quick restart. Rejects if the release fails, or if wrong settings have stopped the heartbeat.
   */
  stop(options?: { keep?: boolean }): Promise<void>;
}

/** A selection of nodes. Every lease in it counts as a node. */
export interface NodesOptions {
  /** The default is "nodes", whatever the namespace of the client is. */
  namespace?: string;
  allNamespaces?: boolean;
  /** A selector in the syntax of Kubernetes: "zone=a,tier in (web,db)". */
  labelSelector?: string;
}

/** A node. It is UNKNOWN if its lease has expired, is revoked or is quarantined, and LEFT if it has released it. */
export interface Node {
  name: string;
  condition: 'READY' | 'UNKNOWN' | 'LEFT';
  /** The time at which the last heartbeat of an UNKNOWN node expired, if it did. */
  since?: Date;
  lease: LeaseInfo;
}

/** All selected nodes, in the order of namespace and name, and whether the watch has contact with a quorum. */
export interface NodesView {
  nodes: Node[];
  revision: number;
  isCurrent: boolean;
}

/** A node that has appeared or changed. It is `deleted` if its lease is gone or no longer matches the selector. */
export interface NodeChange {
  node: Node;
  deleted: boolean;
}

/** The nodes of a selection. Renewals are no changes. The watches outlast any outage, and also yield when it begins. */
export interface Nodes {
  /** Returns the nodes as they are now. */
  list(options?: Abortable): Promise<NodesView>;
  /** Yields the present view, and a new one after each change. */
  watch(options?: Abortable): AsyncGenerator<NodesView, void>;
  /** Yields all nodes, and then only those that change. Among many nodes this is much cheaper than `watch`. */
  changes(options?: Abortable): AsyncGenerator<{ changes: NodeChange[]; revision: number; isCurrent: boolean }, void>;
}

/** One candidate in an election. The holder of the lease of the same name is the elected leader. */
export interface Election {
  /** The name of this candidate. */
  readonly holder: string;
  /**
   * Campaigns until `shutdown` is aborted, and calls `work` in each term of this candidate. By default the lease lasts
   * 15 s and is renewed every 2 s, and the work has 5 s to stop.
   *
   * The work must settle once the signal of its term is aborted. The lease is released only after that. If the work
   * rejects, even with that abort, the lease is left to expire.
   *
   * The call is fulfilled after a shutdown, when the client is closed, and if the work returns without being cancelled.
   * It rejects with an error of the work, unless that is the abort or the work had to step down for the next leader.
   * It rejects with a {@link StillRunningError} if cancelled work does not stop, and then the process must end.
   */
  runUntil(shutdown: AbortSignal, work: (term: Term) => unknown, options?: RunOptions): Promise<void>;
  /** Asks the cluster for the present leader. Null means that nobody leads. */
  leader(options?: Abortable): Promise<Leader | null>;
  /** Tells whether this candidate leads. It reads the clock, and sends nothing. */
  isLeader(): boolean;
  /** Returns the state of this candidate, for metrics and status pages. It reads the clock, and sends nothing. */
  status(): ElectionStatus;
  /**
   * Throws a {@link StuckLeaderError} if work has outlived its lease by more than the tolerance, which is 0 by default.
   * Use it for a liveness probe: a standby passes it, and so does a candidate that cannot reach the cluster.
   */
  checkHealth(toleranceMs?: number): void;
  /**
   * Yields the current leader, and then a state whenever the leader or its data changes, or contact is lost or
   * restored. Quick changes may come as one. It keeps reconnecting during an outage.
   */
  observeStates(options?: Abortable): AsyncGenerator<LeaderState, void>;
}

/** The failure of a call, after all retries. */
export class TenureError extends Error {
  private constructor();
  /** The conclusion. Only "outcome_unknown" may have taken effect, and "not_applied" may succeed later. */
  readonly kind: 'refused' | 'misuse' | 'not_applied' | 'outcome_unknown';
  /** One of the reasons in docs/errors.md, if a replica gave one. */
  readonly reason?: string;
  /** The canonical code, such as "NOT_FOUND", if a replica gave one. */
  readonly status?: string;
  /** The time after which the same call may succeed, or 0. */
  readonly retryAfterMs: number;
}

/** The answer that somebody else holds the lease. */
export class LeaseHeldError extends Error {
  private constructor();
  readonly lease: LeaseInfo;
}

/** The end of a hold, which is final. Its `cause` is the failure of the last renewal, if there was one. */
export class LeaseLostError extends Error {
  private constructor();
  /**
   * The reason: "NOT_RENEWED" if the time ran out here, "YIELDED" if the holder is asked to step down, "KEPT" if its
   * group was closed with `keep`, or else one of the cluster, such as "REVOKED" or "PREEMPTED".
   */
  readonly reason: string;
  /** The error that the work of {@link Client.runOnce} threw after the loss, if any. */
  readonly errors?: readonly unknown[];
}

/** The work of {@link Election.runUntil} was cancelled and has not stopped. Its lease expires: end the process. */
export class StillRunningError extends Error {
  private constructor();
}

/** The work of a leader has outlived its lease. Restart the process. */
export class StuckLeaderError extends Error {
  private constructor();
  readonly token: number;
  readonly overdueMs: number;
}

/** Returns a valid lease name for any text or bytes. Different bytes get different names, the same in all SDKs. */
export function safeName(input: string | Uint8Array): string;
