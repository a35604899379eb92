//! The data that goes into the table and comes out of it. Nothing here has state.
//!
//! The types that this module exports are released, so they cannot change. The table itself works with those in
//! [`engine`], some of which have the same names.

mod account;
mod command;
mod convert;
pub(crate) mod digest;
mod end_reason;
#[doc(hidden)]
pub mod engine;
mod event;
mod job_state;
mod key;
mod outcome;
mod published;
mod record;
mod selector;
mod standing;
mod terms;
mod time;
mod totals;
mod view;
mod work;

pub use command::{
    Acquire, Attachment, Command, Delete, Detach, Entry, HoldChange, Limits, Put, PutHold, Quota, Quotas, RaftLeaderId,
    Release, ReleaseBy, Renew, RenewItem, Replace, Revoke, Sender, SessionId, SetData, WaiterId,
};
pub use convert::Options;
pub(crate) use convert::released_events;
pub use end_reason::EndReason;
pub use event::{Applied, Event, EventKind, Notice, NoticeKind};
pub use key::{InvalidName, Labels, LeaseKey, check_annotations, check_labels, quoted, split_sublease};
pub use outcome::{Lost, Outcome, QuotaKind, QuotaScope, Refusal, ReleaseOutcome, RenewResult};
pub(crate) use record::QUARANTINE_PRINCIPAL;
pub use record::{COUNTER_END, Hold, HoldFacts, Lease, LeaseState, QUARANTINE_HOLDER, QueuePlace};
pub use selector::{InvalidSelector, Scope, Selector};
pub use standing::{SHARED_HOLDER, Standing};
pub use terms::{MAX_SHARDS, Share, Terms};
pub use time::{LeaseTime, MAX_AHEAD_MS, UnixMillis};
pub use totals::{Counts, Totals, Usage};
pub(crate) use work::RUNNER_MS;
