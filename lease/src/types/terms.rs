//! The terms of a request: sharing, priority, yielding, shards and runs.

use super::time::UnixMillis;

/// The largest number of shards in a group. The caller checks it.
pub const MAX_SHARDS: u32 = 131_072;

/// The way in which a request shares a lease and competes for it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Terms {
    /// The share with which the request asks for a sublease. `None` asks for the whole lease.
    pub share: Option<Share>,
    /// The rank in the queue. Higher ones come first, and equal ones in the order of their arrival.
    pub priority: i64,
    /// The milliseconds of waiting after which a holder of lower priority is asked to yield. `None` never asks.
    pub preempt_after_ms: Option<u32>,
    /// The milliseconds that the holder needs to step down. With `None`, no waiter can make it yield.
    pub drain_ms: Option<u32>,
    /// The number of shards in the group that the request joins as a worker; 0 if it is none. A worker keeps its place
    /// after a grant, and gets a [`crate::NoticeKind::Offered`] for each shard. Of the other terms only
    /// `drain_ms` counts.
    pub shards: u32,
    /// The due time of the run for which the request asks. It does not count together with `share`.
    pub due_time: Option<UnixMillis>,
}

impl Terms {
    pub(crate) const NONE: Self =
        Self { share: None, priority: 0, preempt_after_ms: None, drain_ms: None, shards: 0, due_time: None };

    /// Returns these terms without those that do not count together with others.
    pub(crate) fn consistent(self) -> Self {
        if self.shards != 0 {
            return Self { shards: self.shards, drain_ms: self.drain_ms, ..Self::NONE };
        }
        Self { due_time: self.due_time.filter(|due| self.share.is_none() && due.0 != 0), ..self }
    }
}

/// The part of a lease that one of several holders has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Share {
    /// The largest sum of the weights of all holders; 0 allows any.
    pub limit: u32,
    /// The weight of this holder. The caller checks that it is at least 1, and not above the limit.
    pub weight: u32,
}
