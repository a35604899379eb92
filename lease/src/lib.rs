//! The deterministic lease table of Tenure: committed entries go in, outcomes and events come out.
//!
//! This crate reads no clock, does no input or output, draws no random numbers and has no async code. The same entries
//! therefore give the same table on every replica, whenever they are applied or replayed. Time is data: every entry
//! carries a stamp ([`LeaseTime`]).
//!
//! Start at [`LeaseTable::apply`]. [`Command`] lists what a client can request, and [`Outcome`] lists the responses.

// ARCHITECTURE.md describes the layers below, and the order in which to read them.
#[doc(hidden)]
#[macro_use]
pub mod bugs;
mod commands;
mod core;
mod extensions;
mod index;
mod jobs;
mod shards;
mod snapshot;
mod store;
mod table;
mod types;

pub use index::tail::Compacted;
pub use snapshot::{Frozen, RestoreError};
pub use table::{LeaseRef, LeaseTable, Leases, Quarantined};
#[doc(hidden)]
pub use types::engine;
pub use types::{
    Acquire, Applied, Attachment, COUNTER_END, Command, Counts, Delete, Detach, EndReason, Entry, Event, EventKind,
    Hold, HoldChange, HoldFacts, InvalidName, InvalidSelector, Labels, Lease, LeaseKey, LeaseState, LeaseTime, Limits,
    Lost, MAX_AHEAD_MS, MAX_SHARDS, Notice, NoticeKind, Options, Outcome, Put, PutHold, QUARANTINE_HOLDER, QueuePlace,
    Quota, QuotaKind, QuotaScope, Quotas, RaftLeaderId, Refusal, Release, ReleaseBy, ReleaseOutcome, Renew, RenewItem,
    RenewResult, Replace, Revoke, SHARED_HOLDER, Scope, Selector, Sender, SessionId, SetData, Share, Standing, Terms,
    Totals, UnixMillis, Usage, WaiterId, check_annotations, check_labels, quoted, split_sublease,
};

#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
