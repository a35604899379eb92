//! The facts about a lease that concern sharing, priority, yielding, shards and runs.
//!
//! Programs build and match [`Lease`] field by field, so it cannot gain one. For them, in the events of snapshots and between
//! replicas, these facts are annotations under keys that no client can write. Nothing outside this file knows the keys.

use std::{str::FromStr, sync::Arc};

use super::{
    key::{Labels, split_sublease},
    record::Lease,
    terms::Share,
    time::{LeaseTime, UnixMillis},
};

/// The holder of a lease while its subleases are held. Nobody can renew, release, reclaim or revoke this placeholder.
pub const SHARED_HOLDER: &str = "tenure.dev/shared";

/// The beginning of the keys below. No valid key of an annotation has it.
const PREFIX: char = ':';
const LIMIT: &str = ":limit";
const WEIGHT: &str = ":weight";
const PRIORITY: &str = ":priority";
const SUBLEASES: &str = ":subleases";
const YIELD_AT: &str = ":yield-at";
const YIELD_IN: &str = ":yield-in";
const SHARDS: &str = ":shards";
const DUE_TIME: &str = ":due-time";
const DONE_UNTIL: &str = ":done-until";

/// The standing of the present hold of a lease. A lease without a holder has the default, except for `done_until`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Standing {
    /// The share with which a sublease is held.
    pub share: Option<Share>,
    /// The priority with which the holder has asked.
    pub priority: i64,
    /// True if the hold is the placeholder of [`SHARED_HOLDER`]. Its deadline is always a whole duration away.
    pub is_placeholder: bool,
    /// The number of the subleases that are held. Like the number of waiters, it changes without a new revision.
    pub subleases: u32,
    /// The time after which the hold is not renewed any more, if its holder was asked to yield.
    pub yield_at: Option<LeaseTime>,
    /// The milliseconds that were left until `yield_at` when this copy of the lease was made.
    pub yield_in_ms: Option<u64>,
    /// The number of shards in the group, if the hold is the placeholder of a group or one of its shards; otherwise 0.
    pub shards: u32,
    /// The due time of the run for which the holder has asked.
    pub due_time: Option<UnixMillis>,
    /// The newest due time that was completed.
    pub done_until: Option<UnixMillis>,
}

impl Standing {
    /// Returns the annotations of a lease together with this standing.
    pub(crate) fn added_to(self, annotations: &Arc<Labels>) -> Arc<Labels> {
        let mut all = annotations.clone();
        if self != Self::default() {
            Arc::make_mut(&mut all).extend(self.as_annotations().map(|(key, value)| (key.into(), value.into())));
        }
        all
    }

    pub(crate) fn as_annotations(self) -> impl Iterator<Item = (&'static str, String)> {
        let facts = [
            (LIMIT, self.share.map(|share| share.limit.to_string())),
            (WEIGHT, self.share.map(|share| share.weight.to_string())),
            (PRIORITY, (self.priority != 0).then(|| self.priority.to_string())),
            (SUBLEASES, self.is_placeholder.then(|| self.subleases.to_string())),
            (YIELD_AT, self.yield_at.map(|at| at.0.to_string())),
            (YIELD_IN, self.yield_in_ms.map(|ms| ms.to_string())),
            (SHARDS, (self.shards != 0).then(|| self.shards.to_string())),
            (DUE_TIME, self.due_time.map(|time| time.0.to_string())),
            (DONE_UNTIL, self.done_until.map(|time| time.0.to_string())),
        ];
        facts.into_iter().filter_map(|(key, value)| Some((key, value?)))
    }
}

impl Lease {
    /// Returns how the lease is shared, and whether its holder yields.
    #[must_use]
    pub fn standing(&self) -> Standing {
        if self.annotations.is_empty() {
            return Standing::default();
        }
        let subleases = self.fact(SUBLEASES);
        Standing {
            share: self.fact(LIMIT).zip(self.fact(WEIGHT)).map(|(limit, weight)| Share { limit, weight }),
            priority: self.fact(PRIORITY).unwrap_or(0),
            is_placeholder: subleases.is_some(),
            subleases: subleases.unwrap_or(0),
            yield_at: self.fact(YIELD_AT).map(LeaseTime),
            yield_in_ms: self.fact(YIELD_IN),
            shards: self.fact(SHARDS).unwrap_or(0),
            due_time: self.fact(DUE_TIME).map(UnixMillis),
            done_until: self.fact(DONE_UNTIL).map(UnixMillis),
        }
    }

    /// Returns the annotations that clients have written, without those that carry [`Self::standing`].
    #[must_use]
    pub fn own_annotations(&self) -> Arc<Labels> {
        if !self.annotations.keys().any(|key| key.starts_with(PREFIX)) {
            return self.annotations.clone();
        }
        let own = self.annotations.iter().filter(|(key, _)| !key.starts_with(PREFIX));
        Arc::new(own.map(|(key, value)| (key.clone(), value.clone())).collect())
    }

    /// Returns the number of a sublease, or `None` for any other lease.
    #[must_use]
    pub fn number(&self) -> Option<u32> {
        split_sublease(&self.name).map(|(_, number)| number)
    }

    fn fact<T: FromStr>(&self, key: &str) -> Option<T> {
        self.annotations.get(key)?.parse().ok()
    }
}
