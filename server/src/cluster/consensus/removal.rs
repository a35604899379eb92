//! The question whether the cluster has removed this replica.
//!
//! A removed replica gets no more of the log, not even the entry that removes it, so other replicas have to tell it.
//! Any of them may be behind: a replica that has not heard of a new member yet does not count it among the members.
//! Therefore the answers of others are compared with the replica's own log. The replica was removed if a **committed**
//! membership without it is **later** than one that contains it. All replicas see committed memberships in the same
//! order, and a directory that knows that it was a member is never added again (members/). One that did not know may
//! come across its earlier removal in the log. It is then not healthy, and says what to do.

use super::types::{LogId, StoredMembership};

/// The membership of this replica as its own log shows it.
#[derive(Debug)]
pub(super) struct OwnMembership {
    replica_id: String,
    /// The position of the newest membership in the replica's log that contains it.
    member_at: Option<LogId>,
}

impl OwnMembership {
    pub(super) fn new(replica_id: &str) -> Self {
        Self { replica_id: replica_id.to_owned(), member_at: None }
    }

    /// Takes note of a membership in the replica's own log, committed or not.
    pub(super) fn note_logged(&mut self, membership: &StoredMembership) {
        if self.is_in(membership) {
            self.member_at = self.member_at.max(*membership.log_id());
        }
    }

    fn is_in(&self, membership: &StoredMembership) -> bool {
        membership.nodes().any(|(_, node)| node.replica_id == self.replica_id)
    }

    /// Returns the position of a committed membership, if it does not contain this replica.
    pub(super) fn absent_at(&self, committed: &StoredMembership) -> Option<LogId> {
        (*committed.log_id()).filter(|_| !self.is_in(committed))
    }

    /// Tells whether the replica was removed, given the position of a committed membership without it.
    pub(super) fn was_removed(&self, absent_at: Option<LogId>) -> bool {
        self.member_at.is_some() && absent_at > self.member_at
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use super::{
        super::types::{Membership, log_id},
        *,
    };
    use crate::cluster::peer::Node;

    /// Returns a membership of term 1.
    fn members(index: u64, replica_ids: &[&str]) -> StoredMembership {
        let nodes: BTreeMap<u64, Node> = (1..)
            .zip(replica_ids)
            .map(|(id, replica)| (id, Node { replica_id: (*replica).into(), ..Node::default() }))
            .collect();
        let voters: BTreeSet<u64> = nodes.keys().copied().collect();
        StoredMembership::new(Some(log_id(1, 1, index)), Membership::new(vec![voters], nodes).expect("has voters"))
    }

    #[test]
    fn replica_is_removed_by_a_later_committed_membership_without_it() {
        let mut mine = OwnMembership::new("c");
        mine.note_logged(&members(1, &["a", "b", "c"]));
        assert!(!mine.was_removed(None));
        assert!(!mine.was_removed(mine.absent_at(&members(9, &["a", "b", "c"]))));
        assert!(mine.was_removed(mine.absent_at(&members(9, &["a", "b"]))));
        assert!(mine.was_removed(mine.absent_at(&members(9, &["a", "b", "another under the same node id"]))));
    }

    #[test]
    fn new_member_is_not_removed_by_a_replica_that_has_not_heard_of_it() {
        let mut mine = OwnMembership::new("d");
        let behind = mine.absent_at(&members(9, &["a", "b", "c"]));
        assert!(!mine.was_removed(behind), "it has nothing of the log yet");
        // The new member reads the log from its beginning.
        mine.note_logged(&members(1, &["a", "b", "c"]));
        mine.note_logged(&members(9, &["a", "b", "c"]));
        assert!(!mine.was_removed(behind));
        mine.note_logged(&members(20, &["a", "b", "c", "d"]));
        assert!(!mine.was_removed(behind));
        assert!(mine.was_removed(mine.absent_at(&members(30, &["a", "b", "c"]))));
    }
}
