//! The commands that an entry carries. The caller checks names, labels and sizes before it proposes a command (for
//! example with [`crate::LeaseKey::new`]); apply does not check them again.

use std::sync::Arc;

use super::{
    key::{Labels, LeaseKey},
    terms::Terms,
    time::{LeaseTime, UnixMillis},
    work::{HoldResult, JobAction, NextRun},
};

/// The identity of a raft leader: its term and its node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct RaftLeaderId {
    /// The Raft term.
    pub term: u64,
    /// The Raft node id.
    pub node: u64,
}

/// One Raft log entry: any number of commands under one stamp.
#[derive(Clone, Debug, Default)]
pub struct Entry {
    /// The raft leader that proposed the entry. If the entry was committed under another leader id, it is inert.
    pub proposer: RaftLeaderId,
    /// The lease clock of the proposer, read after the last command was drained from the queue.
    pub stamp: LeaseTime,
    /// The wall clock of the proposer, which is shown to people.
    pub wall: UnixMillis,
    /// The commands, in order. An entry without commands is a tick: it only moves the lease clock.
    pub commands: Vec<Command>,
    /// The sender of each command, in the same order. Senders that are missing at the end are unknown, so that entries
    /// without authentication need none.
    pub senders: Vec<Sender>,
}

/// The sender of a command, as the replica that received it has authenticated it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Sender {
    /// The name of the sender, for example `user:alice`. `None`: the sender is unknown.
    ///
    /// A hold, a place in a queue and a request id belong to the principal that sent the acquire. Another principal can
    /// neither renew nor release them. An unknown sender can, and everybody can use what an unknown sender was granted:
    /// so a running cluster can begin to authenticate its clients, and stop again.
    pub principal: Option<Arc<str>>,
    /// The quotas that hold for the command. `None`: there are none.
    pub quotas: Option<Box<Quotas>>,
    /// The sender's id for a put, a deletion, a revocation, a yield or a job's action. From cluster
    /// version 12 on, a copy with the same id changes nothing, and gets the outcome of the first command.
    pub request_id: Option<Arc<str>>,
}

/// The quotas that hold for one command. They are in the log with it, so they are the same on every replica.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Quotas {
    /// The quota of the principal, for everything that it has in any namespace.
    pub principal: Quota,
    /// The quota of the namespace, for everything in it.
    pub namespace: Quota,
}

/// Limits of what a principal or a namespace may have. `None` is no limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Quota {
    /// The number of leases. A lease counts for the principal that was granted it last, or else created it.
    pub leases: Option<u64>,
    /// The bytes of the leases: their names, labels, annotations, holders and holder data, and of their
    /// attachments the own part and what the shared part has beyond 1 KiB.
    pub bytes: Option<u64>,
    /// The number of places in queues.
    pub waiters: Option<u64>,
}

/// One client request. Every command gives one [`crate::Outcome`].
#[derive(Clone, Debug)]
pub enum Command {
    /// Renews holds. Takes effect before the expiries of its entry.
    Renew(Renew),
    /// Ends a hold or removes a waiter from the queue. Takes effect before the expiries of its entry.
    Release {
        /// The hold or waiter.
        release: Box<Release>,
        /// The holder name of the waiter that a release by token puts before all others. An earlier successor goes back
        /// to its place.
        successor: Option<Arc<str>>,
        /// The result that the holder reports.
        result: Option<Arc<HoldResult>>,
    },
    /// Ends the requests of a process that has died.
    Abandon(Vec<AbandonedRequest>),
    /// Keeps the session of a replica alive, and with it all waiters of that replica. Takes effect before the expiries
    /// of its entry.
    KeepSession {
        /// The session of the present boot of the replica.
        session: SessionId,
        /// True if the replica shuts down: its waiters are detached at once.
        close: bool,
    },
    /// Requests a lease.
    Acquire(Box<(Acquire, Terms)>),
    /// Requests the next run of a job's record, or without a due time the requested run.
    AcquireRun(Box<(Acquire, Terms)>),
    /// Changes the record of a job.
    UpdateJob(Box<(LeaseKey, JobAction)>),
    /// Reports that the stream of a waiter has ended.
    Detach(Box<Detach>),
    /// Creates or edits a lease.
    Put(Box<Put>),
    /// Replaces a lease as a whole, if it has not changed since the caller has read it.
    Replace(Box<Replace>),
    /// Deletes a lease.
    Delete(Box<Delete>),
    /// Revokes a hold, whoever it belongs to, and keeps the lease. The outcome is [`crate::Outcome::Released`]: it says
    /// "released" if this command or an earlier one has revoked the hold, and "not holder" otherwise. For a former
    /// holder, it is [`crate::Outcome::Interrupted`].
    Revoke(Box<Revoke>),
    /// Asks a holder to step down: the hold can be renewed for the drain time, and then ends by its release or at its
    /// deadline. If the token is not live, the outcome is [`crate::Outcome::Released`] and says "not holder".
    Yield(Box<Yield>),
    /// Completes a run: no request with the due time of the hold, or an earlier one, is granted any more. The hold goes
    /// on. Takes effect before the expiries of its entry.
    ///
    /// The outcome is [`crate::Outcome::Completed`], also if one of the lease's recent holds has this token and was
    /// completed. It is [`crate::Outcome::Ended`] for any other token that is not live.
    Complete(Box<Complete>),
    /// Replaces the data of a hold, and keeps its token and its deadline. The outcome is [`crate::Outcome::Done`], or
    /// [`crate::Outcome::Ended`] if a renewal by the same sender would be lost.
    SetData(Box<SetData>),
    /// A holder's report, which only the server's history reads.
    Report,
    /// Records the result of a hold that is left to expire. It is ignored if a renewal by the same sender would be lost.
    SetResult {
        /// The lease.
        key: Box<LeaseKey>,
        /// The fencing token of the hold.
        token: u64,
        /// The result, which counts only if it is the first of the hold.
        result: Arc<HoldResult>,
    },
    /// Changes the limits. Leases and waiters beyond a lower limit stay, and new ones are refused.
    SetLimits {
        /// The new [`Limits::leases_per_namespace`]. `None` keeps the present one.
        leases_per_namespace: Option<u64>,
        /// The new [`Limits::waiters_per_lease`]. `None` keeps the present one.
        waiters_per_lease: Option<u32>,
    },
    /// Initialises the cluster. It is the first command; later ones change nothing.
    Bootstrap {
        /// The number at which the counter of changes starts: `unix_ms << 10`. Tokens therefore keep growing even if
        /// the cluster is wiped and bootstrapped again.
        counter_start: u64,
        /// The limits that are in force until [`Command::SetLimits`] changes them.
        limits: Limits,
    },
}

/// The limits that apply enforces. They are in the log, so they are the same on every replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// The largest number of leases in one namespace.
    pub leases_per_namespace: u64,
    /// The largest number of waiters of one lease.
    pub waiters_per_lease: u32,
}

impl Default for Limits {
    fn default() -> Self {
        Self { leases_per_namespace: 2_000_000, waiters_per_lease: 10_000 }
    }
}

/// The random number that identifies one boot of one replica. 0 stands for no session.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SessionId(pub u64);

/// The identity of a waiter: the number of the change that enqueued it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct WaiterId(pub u64);

/// The holds that a [`Command::Renew`] renews.
#[derive(Clone, Debug, Default)]
pub struct Renew {
    /// One item for each hold, at most 10,000.
    pub items: Vec<RenewItem>,
}

/// The renewal of one hold.
#[derive(Clone, Debug)]
pub struct RenewItem {
    /// The fencing token of the hold.
    pub token: u64,
    /// The new duration in milliseconds. `None` keeps the present duration.
    pub duration_ms: Option<u32>,
    /// The lease that the caller expects the token to hold. `None` skips this check.
    pub key: Option<Box<LeaseKey>>,
}

/// The hold or waiter that a [`Command::Release`] ends.
#[derive(Clone, Debug)]
pub struct Release {
    /// The lease.
    pub key: LeaseKey,
    /// The hold or waiter.
    pub by: ReleaseBy,
}

/// The ways in which a release can name the hold that it ends.
#[derive(Clone, Debug)]
pub enum ReleaseBy {
    /// The fencing token of the hold.
    Token(u64),
    /// The fencing token of a grant that a replica could not deliver. The release has no effect if the hold was ever
    /// renewed, because a renewal proves that another attempt of the same request has delivered the grant. Only apply
    /// can tell the two cases apart without a race.
    Undelivered(u64),
    /// The acquire request whose token never arrived. The release also removes a waiter from the queue, and bars the
    /// request if it arrives later.
    Request {
        /// The holder that the request named.
        holder: Arc<str>,
        /// The id of the request.
        request_id: Arc<str>,
    },
}

/// The parameters of a [`Command::Revoke`].
#[derive(Clone, Debug)]
pub struct Revoke {
    /// The lease.
    pub key: LeaseKey,
    /// The fencing token of the hold; 0 if the lease has none, and only a former holder can be meant.
    pub token: u64,
    /// True to reject the renewals only, and leave the hold until its release or its deadline. That needs cluster
    /// version 12. Otherwise the hold ends at once.
    pub waits: bool,
}

/// The message of the failure that [`Command::Abandon`] records.
pub const PROCESS_DIED: &str = "the process died";

/// One acquire request of a process that has died.
#[derive(Clone, Debug)]
pub struct AbandonedRequest {
    /// The lease.
    pub key: LeaseKey,
    /// The holder that the request named.
    pub holder: Arc<str>,
    /// The id of the request.
    pub request_id: Arc<str>,
}

/// The parameters of a [`Command::Yield`].
#[derive(Clone, Debug)]
pub struct Yield {
    /// The lease.
    pub key: LeaseKey,
    /// The fencing token of the hold.
    pub token: u64,
    /// The drain time in milliseconds. With `None`, that of the holder counts, or else its duration.
    pub drain_ms: Option<u32>,
    /// The holder name of the waiter to put before all others. An earlier successor goes back to its place.
    pub successor: Option<Arc<str>>,
}

/// The parameters of a [`Command::Complete`].
#[derive(Clone, Debug)]
pub struct Complete {
    /// The lease.
    pub key: LeaseKey,
    /// The fencing token of the hold.
    pub token: u64,
    /// The result that the holder reports.
    pub result: Option<Arc<HoldResult>>,
    /// The run that follows, and the revision of the period from which it was computed.
    pub next: Option<(NextRun, u64)>,
}

/// The parameters of a [`Command::SetData`].
#[derive(Clone, Debug)]
pub struct SetData {
    /// The lease.
    pub key: LeaseKey,
    /// The fencing token of the hold.
    pub token: u64,
    /// The new `holder_data` of the lease.
    pub holder_data: Arc<[u8]>,
    /// The holder's number for this data. The data is ignored if the hold has had a higher one since
    /// [`crate::LeaseTable::use_version`]. With 0 it never is.
    pub sequence: u64,
}

/// The parameters of a [`Command::Acquire`].
#[derive(Clone, Debug)]
pub struct Acquire {
    /// The lease. It is created if it does not exist.
    pub key: LeaseKey,
    /// The name of the new holder.
    pub holder: Arc<str>,
    /// The duration of the hold in milliseconds.
    pub duration_ms: u32,
    /// The id of the request. It is never empty: the server makes one if the client gave none.
    ///
    /// From cluster version 7 on, an id of the form `tenure.dev/CLIENT/NUMBER/ANYTHING` is numbered. When very many holds
    /// of such requests have ended, the table remembers only the highest number of the oldest for each client. Unknown
    /// requests up to that number are answered as [`crate::Outcome::Ended`], with token 0 and an unknown token as reason.
    pub request_id: Arc<str>,
    /// The longest time to wait in the queue, in milliseconds of lease clock. 0 means not to wait.
    pub wait_ms: u64,
    /// True to take the lease over, with a new token, if the same holder name holds it. From cluster version 8 on, the
    /// new hold has at least the deadline of the old one, and until its first renewal only [`ReleaseBy::Token`] releases it.
    pub reclaim: bool,
    /// The value of the lease's `holder_data` while this hold lasts.
    pub holder_data: Arc<[u8]>,
    /// The session of the replica whose stream waits for the answer; 0 if `wait_ms` is 0.
    pub session: SessionId,
    /// The retention in milliseconds. It counts only if this request creates the lease.
    pub retention_ms: u64,
    /// The labels. They count only if this request creates the lease.
    pub labels: Arc<Labels>,
    /// The annotations. They count only if this request creates the lease.
    pub annotations: Arc<Labels>,
}

/// The waiter that a [`Command::Detach`] detaches. The command has no effect if the waiter does not exist, or has
/// reattached through another session.
#[derive(Clone, Debug)]
pub struct Detach {
    /// The lease.
    pub key: LeaseKey,
    /// The session through which the waiter waited.
    pub session: SessionId,
    /// The waiter. If it was granted the lease in the meantime, the hold stays. Before [`crate::LeaseTable::use_version`]
    /// with 7, a hold that was not claimed yet ends as UNCLAIMED instead, and the next waiter gets the lease.
    pub waiter: WaiterId,
}

/// The parameters of a [`Command::Put`]. A field that is `None` leaves the lease as it is. In a new lease, such a field
/// has its default: no labels, no annotations, and no end of retention.
#[derive(Clone, Debug)]
pub struct Put {
    /// The lease.
    pub key: LeaseKey,
    /// The new labels, which replace all present ones.
    pub labels: Option<Arc<Labels>>,
    /// The new annotations, which replace all present ones.
    pub annotations: Option<Arc<Labels>>,
    /// The new retention in milliseconds. `Some(None)` keeps the lease for ever.
    pub retention_ms: Option<Option<u64>>,
    /// The revision that the lease must have; otherwise the command is refused.
    pub if_revision: Option<u64>,
    /// True to refuse the command if the lease exists.
    pub must_not_exist: bool,
    /// The hold to grant in the same change. Either the edit and the grant both happen, or neither does.
    pub hold: Option<PutHold>,
}

/// The hold that a [`Put`] declares.
#[derive(Clone, Debug)]
pub struct PutHold {
    /// The name of the new holder.
    pub holder: Arc<str>,
    /// The duration of the hold in milliseconds.
    pub duration_ms: u32,
    /// The id of the request. It is never empty: the server makes one if the client gave none. A repeated request is
    /// answered from the live state, like a repeated [`Acquire`].
    pub request_id: Arc<str>,
    /// The value of the lease's `holder_data` while this hold lasts.
    pub holder_data: Arc<[u8]>,
}

/// The parameters of a [`Command::Replace`]. A front end that keeps more than this table knows reads a lease, computes
/// the whole lease that it wants, and sends it. If anything has changed the lease in between, even a renewal, the
/// command is refused as [`crate::Refusal::Changed`], and the front end begins anew.
#[derive(Clone, Debug)]
pub struct Replace {
    /// The lease.
    pub key: LeaseKey,
    /// The `renew_revision` that the lease must have. 0: the lease must not exist, and is created. It is then kept for
    /// ever.
    pub if_renew_revision: u64,
    /// The labels, which replace all present ones.
    pub labels: Arc<Labels>,
    /// The annotations, which replace all present ones.
    pub annotations: Arc<Labels>,
    /// The attachment, which replaces the present one. `None` removes it.
    pub attachment: Option<Arc<Attachment>>,
    /// The change of the hold. Either it and the edit both happen, or neither does.
    pub hold: HoldChange,
}

/// The change that a [`Replace`] makes to the hold of its lease.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HoldChange {
    /// Leaves the hold as it is.
    Keep,
    /// Grants the lease with a new token. A hold of the same holder ends as RECLAIMED in the same change. The command
    /// is refused if another holder has the lease, or if the lease is free and has waiters.
    ///
    /// From cluster version 12 on, this change and the next two are refused for a hold that no replace has granted.
    Grant {
        /// The name of the new holder.
        holder: Arc<str>,
        /// The duration of the hold in milliseconds.
        duration_ms: u32,
    },
    /// Renews the present hold. The new deadline is never before the present one. The command is refused if the lease
    /// has no holder, or if the hold belongs to another principal.
    Renew {
        /// The new duration in milliseconds.
        duration_ms: u32,
    },
    /// Ends the present hold as RELEASED, if there is one. The next waiter gets the lease in the same change. The
    /// command is refused if the hold belongs to another principal.
    Release,
}

/// Data that a front end keeps with a lease. The table neither reads nor changes it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Attachment {
    /// The data that many leases have in common. The table stores equal ones once.
    pub shared: Arc<[u8]>,
    /// The data of this lease alone.
    pub own: Arc<[u8]>,
}

/// The parameters of a [`Command::Delete`].
#[derive(Clone, Debug)]
pub struct Delete {
    /// The lease.
    pub key: LeaseKey,
    /// The revision that the lease must have; otherwise the command is refused.
    pub if_revision: Option<u64>,
    /// The `renew_revision` that the lease must have; otherwise the command is refused.
    pub if_renew_revision: Option<u64>,
    /// True to delete the lease even if it is held or has waiters. From cluster version 12 on, the deadline of the hold
    /// outlives the lease.
    pub force: bool,
}
