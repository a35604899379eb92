//! The commands, outcomes and end reasons with which the table works. Each variant has one meaning.
//!
//! These types are hidden, so they may grow, and the compiler then finds every place that must handle the new case. The
//! types at the root of the crate are released and cannot grow. `convert.rs` converts between the two.
#![allow(missing_docs, reason = "the released types of the same names have the documentation")]

use std::sync::Arc;

pub use super::{
    account::{Account, LeftOut, LeftOutOutcome, LeftOutReason},
    digest::RequestKey,
    view::{EventView, LeaseView, View},
    work::{Attempts, Group, HoldNote, HoldResult, Job, JobState, Kind, NextRun, Period, Results, Runner, Work},
};
use super::{
    command::{
        Acquire, Delete, Detach, Limits, Put, RaftLeaderId, Release, Renew, Replace, Revoke, Sender, SessionId,
        SetData, WaiterId,
    },
    key::LeaseKey,
    outcome::{Refusal, ReleaseOutcome},
    terms::Terms,
    time::{LeaseTime, UnixMillis},
};

#[derive(Clone, Debug, Default)]
pub struct Entry {
    pub proposer: RaftLeaderId,
    pub stamp: LeaseTime,
    pub wall: UnixMillis,
    pub commands: Vec<Command>,
    pub senders: Vec<Sender>,
}

#[derive(Clone, Debug)]
pub enum Command {
    Renew(Renew),
    Release {
        release: Box<Release>,
        successor: Option<Arc<str>>,
        result: Option<Arc<HoldResult>>,
    },
    /// Ends the requests of a process that has died.
    Abandon(Vec<AbandonedRequest>),
    KeepSession {
        session: SessionId,
        close: bool,
    },
    Acquire(Box<(Acquire, Terms)>),
    /// Asks for the next run of a job's record, or without a due time for the requested one.
    AcquireRun(Box<(Acquire, Terms)>),
    UpdateJob(Box<(LeaseKey, JobAction)>),
    Detach(Box<Detach>),
    Put(Box<Put>),
    Replace(Box<Replace>),
    Delete(Box<Delete>),
    Revoke(Box<Revoke>),
    Yield(Box<Yield>),
    Complete(Box<Complete>),
    SetData(Box<SetData>),
    /// A holder's report, which only the server's history reads.
    Report,
    SetLimits {
        leases_per_namespace: Option<u64>,
        waiters_per_lease: Option<u32>,
    },
    Bootstrap {
        counter_start: u64,
        limits: Limits,
    },
}

/// The message of the failure that [`Command::Abandon`] records.
pub const PROCESS_DIED: &str = "the process died";

/// One acquire request of a process that has died.
#[derive(Clone, Debug)]
pub struct AbandonedRequest {
    pub key: LeaseKey,
    pub holder: Arc<str>,
    pub request_id: Arc<str>,
}

/// Asks a holder to step down after the drain time.
#[derive(Clone, Debug)]
pub struct Yield {
    pub key: LeaseKey,
    pub token: u64,
    pub drain_ms: Option<u32>,
    pub successor: Option<Arc<str>>,
}

/// Marks the due time of a hold as done.
#[derive(Clone, Debug)]
pub struct Complete {
    pub key: LeaseKey,
    pub token: u64,
    pub result: Option<Arc<HoldResult>>,
    /// The run that follows, and the revision of the period from which it was computed.
    pub next: Option<(NextRun, u64)>,
}

/// A change of the record of a job, as `tenure.v1.UpdateJobRequest` describes it.
#[derive(Clone, Debug)]
pub enum JobAction {
    Attend(Attend),
    Leave(Arc<str>),
    Pause,
    Resume,
    Run,
    Cancel,
    /// Skips the due times up to now that have not begun. The caller may know which those are.
    Skip(Option<LeftOut>),
    Acknowledge,
    /// Requests a run that has this due time as its date.
    Repeat(UnixMillis),
    CancelRun(RunId),
}

/// One run of a job.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RunId {
    Due(UnixMillis),
    Request(u64),
}

#[derive(Clone, Debug, Default)]
pub struct Attend {
    pub runner: Arc<str>,
    pub schedules: Vec<Arc<str>>,
    pub time_zone: Arc<str>,
    pub next: Option<NextRun>,
    pub if_period_revision: u64,
    pub if_due_time: Option<UnixMillis>,
    pub gives_up: bool,
    pub left_out: Option<LeftOut>,
    pub schedule_digest: u32,
    pub paused: bool,
    /// The request that the runner gives up, or 0.
    pub request: u64,
}

#[derive(Clone, Debug, PartialEq)]
pub enum Outcome {
    /// The result of each item, and while any hold yields, the times of those yields by the places of their items.
    Renewed {
        results: Vec<RenewResult>,
        yields: Option<Vec<(u32, LeaseTime)>>,
    },
    Granted {
        lease: LeaseView,
        must_renew: bool,
    },
    Queued {
        position: u32,
        waiter: WaiterId,
        lease: LeaseView,
    },
    Denied {
        lease: LeaseView,
    },
    /// The hold or the wait is over. The token is 0 if the request was never granted.
    Ended {
        token: u64,
        reason: EndReason,
    },
    /// The lease is in use with another number of shards, which is 0 if it is no group.
    ShardsMismatch {
        in_use: u32,
    },
    Released {
        outcome: ReleaseOutcome,
        lease: Option<LeaseView>,
    },
    /// The outcome for each abandoned request.
    Abandoned(Vec<ReleaseOutcome>),
    /// The hold yields.
    Yielding {
        lease: LeaseView,
    },
    /// The successor that a yield names is no attached waiter.
    NoSuchWaiter {
        lease: LeaseView,
    },
    /// The run is completed, by this command or an earlier one.
    Completed {
        lease: LeaseView,
    },
    /// The hold cannot be completed, because it has no due time.
    NotARun {
        lease: LeaseView,
    },
    Put {
        lease: LeaseView,
    },
    Deleted {
        lease: LeaseView,
    },
    /// The answer to a change of a job.
    Job {
        lease: LeaseView,
        changed: bool,
    },
    Done,
    Refused(Refusal),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RenewResult {
    Renewed { duration_ms: u32 },
    Lost(Box<Lost>),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Lost {
    pub reason: EndReason,
    pub holder: Option<Arc<str>>,
    pub token: u64,
}

/// Why a hold or a wait ended, or why a token cannot be used.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum EndReason {
    /// The holder released the lease, or the waiter withdrew its request.
    Released,
    /// The lease clock passed the deadline, or the holder's process died.
    Expired,
    /// The same holder name acquired the lease again.
    Reclaimed,
    /// Another client revoked the hold, or deleted the lease by force.
    Revoked,
    /// The lease was granted from the queue, and the waiter did not renew it in time.
    Unclaimed,
    /// The holder was asked to yield, and its drain time has passed.
    Preempted,
    /// The release of the request arrived before the request.
    Barred,
    /// The request is for a scheduled run that is over.
    AlreadyDone,
    /// The waiter's stream was disconnected for too long.
    Detached,
    /// The token does not exist, is no longer remembered, or belongs to another principal.
    UnknownToken,
    /// The token holds another lease than the one that the request names.
    WrongLease,
}

#[derive(Clone, Debug, Default)]
pub struct Applied {
    pub outcomes: Vec<Outcome>,
    pub events: Vec<EventView>,
    pub notices: Vec<Notice>,
    pub more_expiries: bool,
    pub first_expired: Option<LeaseTime>,
    /// The holds that ended, in order of revision. The table keeps none of these details.
    pub closed: Vec<ClosedHold>,
    /// The tokens that were asked to yield because of a waiter's priority, each with that waiter's holder name.
    pub preemptions: Vec<(u64, Arc<str>)>,
}

/// The state of a hold just before it ended.
#[derive(Clone, Copy, Debug)]
pub struct ClosedHold {
    pub token: u64,
    pub end_revision: u64,
    pub renew_time: UnixMillis,
    pub duration_ms: u32,
    pub was_asked_to_yield: bool,
    pub process_died: bool,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Notice {
    pub session: SessionId,
    pub waiter: WaiterId,
    pub kind: NoticeKind,
}

#[derive(Clone, Debug, PartialEq)]
pub enum NoticeKind {
    Granted(LeaseView),
    /// A worker was granted this shard, and keeps its place.
    Offered(LeaseView),
    Denied(LeaseView),
    Ended(EndReason),
    Moved,
}
