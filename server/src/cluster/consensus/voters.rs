//! The voters of a membership: one set, or the old and the new one while they change.

use std::{collections::BTreeSet, sync::Arc};

/// The sets of voters, oldest first. Cheap to clone.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Voters(Arc<[BTreeSet<u64>]>);

impl Voters {
    pub(crate) fn new(sets: &[BTreeSet<u64>]) -> Self {
        Self(sets.into())
    }

    /// Tells whether this is a joint membership, which needs a majority of each set.
    pub(crate) fn are_changing(&self) -> bool {
        self.0.len() > 1
    }

    /// Tells whether the voters that `count` are a majority of each set.
    pub(crate) fn is_quorum(&self, counts: impl Fn(u64) -> bool) -> bool {
        !self.0.is_empty() && self.0.iter().all(|set| 2 * set.iter().filter(|id| counts(**id)).count() > set.len())
    }

    /// Says what happens to a member that is not in all sets, as the rest of a sentence about it.
    pub(crate) fn change_of(&self, id: u64) -> Option<&'static str> {
        match (self.0.first()?.contains(&id), self.0.last()?.contains(&id)) {
            (false, true) => Some("is becoming a voter"),
            (true, false) => Some("is being removed"),
            _ => None,
        }
    }
}
