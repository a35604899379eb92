//! The order of requests in a queue.

use std::cmp::Reverse;

use crate::{Terms, WaiterId};

/// The terms and the rank of a request. They go with it from the queue into its hold.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Bid {
    pub(crate) terms: Terms,
    /// True if a yield or a release has put the request above all priorities.
    pub(crate) is_successor: bool,
    /// True if the request is that of a worker who takes over the shards that its holder name has from before.
    pub(crate) reclaims: bool,
    /// True if the request is only for a run that the record of the job has.
    pub(crate) follows_job: bool,
}

/// Whether a request is a successor, and its priority. The greatest comes first.
pub(crate) type Rank = (bool, i64);
/// The position of a waiter among others. The smallest comes first.
pub(crate) type Place = (Reverse<Rank>, WaiterId);

impl Bid {
    pub(crate) const NONE: Self = Self { terms: Terms::NONE, is_successor: false, reclaims: false, follows_job: false };

    pub(crate) const fn is_run(&self) -> bool {
        self.follows_job || self.terms.due_time.is_some()
    }

    pub(crate) const fn rank(&self) -> Rank {
        (self.is_successor, self.terms.priority)
    }

    pub(crate) const fn place(&self, id: WaiterId) -> Place {
        (Reverse(self.rank()), id)
    }
}
