//! The data of leases as the cluster has it: what reads, watches and lists return.

use std::{
    collections::BTreeMap,
    fmt,
    time::{Duration, SystemTime},
};

/// The data of a lease.
///
/// Times other than due times are those of the raft leader's wall clock. They are for people: Tenure decides nothing
/// by them.
#[non_exhaustive]
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LeaseInfo {
    /// The namespace of the lease.
    pub namespace: String,
    /// The name of the lease in its namespace. A sublease is named `NAME:NUMBER`.
    pub name: String,
    /// The id of this lease. A lease that is deleted and created again gets another one.
    pub uid: String,
    /// The labels, by which selectors choose leases.
    pub labels: BTreeMap<String, String>,
    /// The annotations, for other programs and for people.
    pub annotations: BTreeMap<String, String>,
    /// The state: free, held or expired.
    pub state: LeaseState,
    /// The present holder; empty unless the lease is held. It is `tenure.dev/shared` while subleases are held.
    pub holder: String,
    /// The last holder; empty while the lease is held, and if it never was.
    pub last_holder: String,
    /// The data that the newest holder published, such as its address.
    pub data: Vec<u8>,
    /// The fencing token of the newest grant; 0 if there was none.
    pub token: u64,
    /// The duration of the newest grant or renewal.
    pub duration: Option<Duration>,
    /// The time that the present hold lasts unless it is renewed. Set by reads and lists, and for the holder that is in
    /// the way of an attempt.
    pub expires_in: Option<Duration>,
    /// The time for which the lease is kept once nobody holds or waits for it. `None` if it is kept for ever.
    pub retention: Option<Duration>,
    /// The time at which the newest hold began.
    pub acquire_time: Option<SystemTime>,
    /// The time of the newest grant or renewal.
    pub renew_time: Option<SystemTime>,
    /// The time at which the lease was created.
    pub create_time: Option<SystemTime>,
    /// The number of times that the lease went from one holder to another.
    pub transitions: u64,
    /// The number of waiters in the queue.
    pub waiters: u32,
    /// The revision of the last change other than a renewal.
    pub revision: u64,
    /// The revision of the last change, renewals included.
    pub renew_revision: u64,
    /// The revision that created the lease.
    pub create_revision: u64,
    /// The last 8 holds, the newest first. Set by [`Client::get`](crate::Client::get) only.
    pub recent_holds: Vec<HoldInfo>,
    /// The first 100 waiters, in order. Set with [`GetLease::include_queue`](crate::GetLease::include_queue) only.
    pub queue: Vec<Waiter>,
    /// The number of a sublease, from 0. `None` for any other lease.
    pub number: Option<u32>,
    /// The number of subleases of this lease that are held.
    pub subleases: u32,
    /// The share with which a sublease is held.
    pub share: Option<Share>,
    /// The priority with which the present holder has asked.
    pub priority: i64,
    /// The time for which the present hold can still be renewed. `None` unless its holder was asked to yield.
    pub yield_in: Option<Duration>,
    /// The number of shards in the group, for a lease that workers use and for its shards that are held; otherwise 0.
    pub shards: u32,
    /// The due time of the run for which the present holder has asked.
    pub due_time: Option<SystemTime>,
    /// The newest due time that was completed.
    pub done_until: Option<SystemTime>,
    /// The newest result of a hold. Of a job, only runs count.
    pub last_result: Option<HoldResult>,
    /// The number of failures in a row.
    pub failures: u32,
    /// The time at which the last success was reported.
    pub last_success_time: Option<SystemTime>,
}

/// The part of a lease that one of several holders has, or asks for.
#[non_exhaustive]
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Share {
    /// The largest sum of the weights of all holders. `None` for a reader, which admits any number.
    pub limit: Option<u32>,
    /// The part of the limit that this holder takes; at least 1.
    pub weight: u32,
}

/// One place in the queue of a lease.
#[non_exhaustive]
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Waiter {
    /// The holder name with which the waiter has asked.
    pub holder: String,
    /// The time that it has waited so far. `None` if it began to wait before the cluster used version 6.
    pub waited: Option<Duration>,
    /// Set if its stream is gone. It keeps its place for 10 s, and is skipped until it comes back.
    pub detached: bool,
    /// The share for which it has asked. `None` if it waits for the whole lease.
    pub share: Option<Share>,
    /// The priority with which it has asked.
    pub priority: i64,
    /// Set if a yield or a release has named it as the successor.
    pub successor: bool,
    /// The due time of the run for which it waits.
    pub due_time: Option<SystemTime>,
}

/// The state of a lease.
#[non_exhaustive]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum LeaseState {
    /// Nobody holds the lease. It was never held, or its last holder released it.
    #[default]
    Free,
    /// Somebody holds the lease.
    Held,
    /// Nobody holds the lease. Its last hold ran out.
    Expired,
}

/// One hold of a lease, from a grant until its end.
#[non_exhaustive]
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HoldInfo {
    /// The holder.
    pub holder: String,
    /// The fencing token.
    pub token: u64,
    /// The time at which the hold began, by the raft leader's wall clock.
    pub acquire_time: Option<SystemTime>,
    /// The time at which the hold ended, by the raft leader's wall clock. `None` while it lasts.
    pub end_time: Option<SystemTime>,
    /// The reason why the hold ended. `None` while it lasts.
    pub end_reason: Option<EndReason>,
    /// The revision that ended the hold; 0 while it lasts.
    pub end_revision: u64,
    /// The client that was granted the lease, as the cluster authenticated it, such as `user:alice`. Empty if the
    /// cluster did not authenticate its clients.
    pub principal: String,
    /// The due time of the run for which the lease was held.
    pub due_time: Option<SystemTime>,
    /// Set if this hold has completed its due time.
    pub done: bool,
    /// The time at which a hold that ran out was granted or renewed last. `None` for other holds.
    pub renew_time: Option<SystemTime>,
    /// The result of its work, if the holder has reported one.
    pub result: Option<HoldResult>,
}

/// The result of the work under a lease; see [`Lease::set_result`](crate::Lease::set_result).
#[non_exhaustive]
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HoldResult {
    /// True for a failure, and false for a success.
    pub failed: bool,
    /// A number of the holder's choice, such as an exit code.
    pub code: i32,
    /// An explanation for people. Everybody who may read the lease sees it.
    pub message: String,
}

impl HoldResult {
    const MAX_MESSAGE_BYTES: usize = 256;

    /// Returns a success.
    #[must_use]
    pub fn success() -> Self {
        Self { failed: false, code: 0, message: String::new() }
    }

    /// Returns a failure. The message is cut to 256 bytes.
    #[must_use]
    pub fn failure(code: i32, message: impl Into<String>) -> Self {
        let mut message = message.into();
        message.truncate((0..=Self::MAX_MESSAGE_BYTES).rfind(|at| message.is_char_boundary(*at)).unwrap_or(0));
        Self { failed: true, code, message }
    }

    /// Returns a success for `Ok`, and otherwise a failure with the name of the error's type. The text of the error is
    /// left out, because it may hold secrets.
    #[must_use]
    pub fn of<T, E>(outcome: &Result<T, E>) -> Self {
        if outcome.is_ok() { Self::success() } else { Self::failure(0, std::any::type_name::<E>()) }
    }
}

/// The reason why a hold, or a place in a queue, ended.
#[non_exhaustive]
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum EndReason {
    /// The holder released the lease.
    Released,
    /// The duration ran out without a renewal.
    Expired,
    /// The same holder name acquired the lease again, with `reclaim`.
    Reclaimed,
    /// An operator revoked the hold, or deleted the lease by force.
    Revoked,
    /// A waiter was granted the lease, and did not renew it in time.
    Unclaimed,
    /// The request was released before it arrived.
    Barred,
    /// The waiter was disconnected for too long.
    Detached,
    /// The token is not known. It was never granted here, or its hold ended long ago.
    UnknownToken,
    /// The token belongs to another lease.
    WrongLease,
    /// This version of the crate does not know the reason.
    Other,
    /// The holder was asked to yield, and its drain time has passed.
    Preempted,
    /// The due time of the request, or a later one, is completed.
    AlreadyDone,
}

impl fmt::Display for EndReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Released => "RELEASED",
            Self::Expired => "EXPIRED",
            Self::Reclaimed => "RECLAIMED",
            Self::Revoked => "REVOKED",
            Self::Unclaimed => "UNCLAIMED",
            Self::Barred => "BARRED",
            Self::Detached => "DETACHED",
            Self::UnknownToken => "UNKNOWN_TOKEN",
            Self::WrongLease => "WRONG_LEASE",
            Self::Preempted => "PREEMPTED",
            Self::AlreadyDone => "ALREADY_DONE",
            Self::Other => "UNKNOWN",
        })
    }
}

/// One change of a lease.
#[non_exhaustive]
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeaseEvent {
    /// The kind of change.
    pub kind: EventKind,
    /// The lease after the change; for a deletion, before it.
    pub lease: LeaseInfo,
    /// The holder before the change.
    pub previous_holder: String,
    /// The reason why the hold before the change ended, if one did.
    pub reason: Option<EndReason>,
    /// The number of the change.
    pub revision: u64,
    /// The time of the change, by the raft leader's wall clock. `None` for edits, and for leases that existed before
    /// the watch.
    pub time: Option<SystemTime>,
    /// The result of the hold that the change has ended.
    pub result: Option<HoldResult>,
}

/// The kind of a change.
#[non_exhaustive]
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum EventKind {
    /// The lease was created, or existed when the watch began.
    Created,
    /// The lease was granted. If it went from one holder to the next, this is the only event.
    Acquired,
    /// The hold was renewed.
    Renewed,
    /// The holder released the lease, and nobody waited for it.
    Released,
    /// The hold ran out, and nobody waited for the lease.
    Expired,
    /// Labels, annotations, retention or the data of the holder were edited, or the holder was asked to yield or has
    /// completed its run.
    Updated,
    /// The lease was deleted, or its labels do not match the selector any more.
    Deleted,
    /// This version of the crate does not know the kind.
    Other,
}

/// The leases that a list found.
#[non_exhaustive]
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LeaseList {
    /// The leases, ordered by namespace and name.
    pub leases: Vec<LeaseInfo>,
    /// The revision that the list shows. A watch after it misses nothing.
    pub revision: u64,
}

/// The past and present holds of a lease.
#[non_exhaustive]
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LeaseHistory {
    /// The holds, the newest first.
    pub holds: Vec<HoldInfo>,
    /// The history has every hold that ended after this revision.
    pub complete_since: u64,
}

/// The effect of a release. Whatever it is, the token or request holds nothing afterwards.
#[non_exhaustive]
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ReleaseOutcome {
    /// The caller held the lease, or waited for it, until now.
    Released,
    /// The hold had ended before.
    AlreadyReleased,
    /// Another token holds the lease, or held it later.
    NotHolder,
    /// The request was not known. Should it arrive late, it will not be granted.
    Barred,
    /// This version of the crate does not know the outcome.
    Other,
}

/// The identity of this client, as the answering replica has authenticated it.
#[non_exhaustive]
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Identity {
    /// The name of the client, such as `user:alice`. Empty if the replica authenticates nobody.
    pub principal: String,
    /// The groups of the client, such as `group:nodes`.
    pub groups: Vec<String>,
    /// The kind of credential that the client has shown. `None` if the replica authenticates nobody.
    pub credential: Option<Credential>,
    /// The time at which the credential ends. `None` if it does not, or if the replica does not know.
    pub expires_at: Option<SystemTime>,
    /// The digest of the policy that decides what clients may do. Replicas that return another one have another policy.
    pub policy_digest: String,
}

/// The kind of a credential.
#[non_exhaustive]
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Credential {
    /// A certificate.
    Certificate,
    /// A token that the operator has listed.
    StaticToken,
    /// A JSON Web Token.
    Jwt,
    /// This version of the crate does not know the kind.
    Other,
}

/// An action that a client may be allowed to take.
#[non_exhaustive]
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Verb {
    /// Take a lease, renew it and release it.
    Acquire,
    /// Read one lease.
    Get,
    /// List leases.
    List,
    /// Watch leases.
    Watch,
    /// Read who held a lease.
    History,
    /// Create and edit leases.
    Put,
    /// Delete leases that nobody holds.
    Delete,
    /// End the holds of others, by revoking them or by deleting their leases.
    Revoke,
    /// See the members of the cluster.
    Status,
    /// Add and remove members, and hand over raft leadership.
    Members,
    /// Read metrics.
    Metrics,
    /// Read the descriptions of the API by reflection.
    Reflection,
    /// Take a backup, which has all leases of all namespaces.
    Backup,
    /// Change the limits of the cluster and the log level of its replicas.
    Configure,
}

/// The answer to the question whether this client may do something.
#[non_exhaustive]
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Access {
    /// Set if the client may do it.
    pub allowed: bool,
    /// The role that allows it, or what is missing, for people.
    pub explanation: String,
}

/// The state of the cluster, as the answering replica knows it.
#[non_exhaustive]
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClusterStatus {
    /// The id of the cluster.
    pub cluster_id: String,
    /// The revision up to which the answering replica has applied all changes.
    pub revision: u64,
    /// The node id of the answering replica.
    pub served_by: u64,
    /// The address at which clients reach the raft leader; empty while there is none.
    pub raft_leader_address: String,
    /// All members of the cluster.
    pub members: Vec<ClusterMember>,
    /// Set if the raft leader told the answering replica how far the members are, and which of them it reaches.
    pub progress_known: bool,
    /// The Raft term of the answering replica.
    pub term: u64,
    /// The index of the last entry in the log of the answering replica.
    pub last_log_index: u64,
    /// The index of the last log entry that the answering replica has applied.
    pub applied_index: u64,
    /// The index of the last log entry that the newest snapshot of the answering replica covers.
    pub snapshot_index: u64,
    /// The time of the lease clock.
    pub lease_clock: Duration,
    /// The number of leases.
    pub leases: u64,
    /// The number of held leases.
    pub held: u64,
    /// The number of places in all queues.
    pub waiters: u64,
    /// The number of watches on the answering replica.
    pub watches: u64,
    /// The version of the answering replica.
    pub version: String,
}

/// One replica of the cluster.
#[non_exhaustive]
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClusterMember {
    /// The node id from the configuration of the replica.
    pub node_id: u64,
    /// Set if the member votes; a learner only receives the log.
    pub is_voter: bool,
    /// Set if the member is the raft leader.
    pub is_raft_leader: bool,
    /// Set if the raft leader heard from the member within the last second. Unless
    /// [`ClusterStatus::progress_known`] is set, it is set for the answering replica only.
    pub reachable: bool,
    /// The last log index that the member is known to have; 0 if that is not known.
    pub matched_index: u64,
    /// The address at which clients reach the member.
    pub client_address: String,
    /// The address at which other replicas reach the member.
    pub peer_address: String,
    /// The address of the member's metrics and health pages.
    pub http_address: String,
    /// The id of the member's data directory.
    pub replica_id: String,
}
