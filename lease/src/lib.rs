//! The deterministic lease table of Tenure: committed entries go in, outcomes and events come out.
//!
//! This crate reads no clock, does no input or output, draws no random numbers and has no async code. The same entries
//! therefore give the same table on every replica, whenever they are applied or replayed. Time is data: every entry
//! carries a stamp ([`LeaseTime`]).
//!
//! Start at [`LeaseTable::apply`]. [`Command`] lists what a client can request, and [`Outcome`] lists the answers.

mod account;
#[doc(hidden)]
pub mod bugs;
mod command;
#[doc(hidden)]
pub mod engine;
mod event;
mod key;
mod leases;
mod outcome;
mod published;
mod record;
mod released;
mod selector;
mod snapshot;
mod standing;
mod table;
mod terms;
mod time;
mod work;

pub use command::{
    Acquire, Attachment, Command, Delete, Detach, Entry, HoldChange, Limits, Put, PutHold, Quota, Quotas, RaftLeaderId,
    Release, ReleaseBy, Renew, RenewItem, Replace, Revoke, Sender, SessionId, SetData, WaiterId,
};
pub use event::{Applied, Event, EventKind, Notice, NoticeKind};
pub use key::{InvalidName, Labels, LeaseKey, check_annotations, check_labels, quoted, split_sublease};
pub use leases::{LeaseRef, Leases};
pub use outcome::{EndReason, Lost, Outcome, QuotaKind, QuotaScope, Refusal, ReleaseOutcome, RenewResult};
pub use record::{Hold, HoldFacts, Lease, LeaseState, QueuePlace};
pub use released::Options;
pub use selector::{InvalidSelector, Selector};
pub use snapshot::{Frozen, RestoreError};
pub use standing::{SHARED_HOLDER, Standing};
pub use table::{COUNTER_END, Compacted, Counts, LeaseTable, QUARANTINE_HOLDER, Quarantined, Scope, Totals, Usage};
pub use terms::{MAX_SHARDS, Share, Terms};
pub use time::{LeaseTime, MAX_AHEAD_MS, UnixMillis};

#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
