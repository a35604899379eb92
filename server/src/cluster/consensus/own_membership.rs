//! Decides whether this replica is a member. Members are identified by replica id, because node ids can be reused.
//!
//! openraft knows only node ids. A new replica with a reused node id replays the old memberships while it catches up,
//! and openraft mistakes it for the former member in each of them. If that member was once the only voter, the new
//! replica would elect itself. So a replica may lead only while its membership lists its own replica id.
//!
//! A removed replica gets no more of the log, not even the entry that removes it, so other replicas have to tell it.
//! Any of them may be behind: a replica that has not heard of a new member yet does not count it among the members.
//! Therefore the answers of others are compared with the replica's own log. The replica was removed if a **committed**
//! membership without it is **later** than one that contains it. All replicas see committed memberships in the same
//! order, and a directory that knows that it was a member is never added again (members/). One that did not know may
//! come across its earlier removal in the log. It is then not healthy, and says what to do.

use tenure_lease::bug;

use super::types::{LogId, StoredMembership};

/// The membership of this replica as its own log shows it.
#[derive(Debug)]
pub(super) struct OwnMembership {
    node_id: u64,
    replica_id: String,
    /// The position of the newest membership in the replica's log that contains it.
    member_at: Option<LogId>,
}

impl OwnMembership {
    pub(super) fn new(node_id: u64, replica_id: &str) -> Self {
        Self { node_id, replica_id: replica_id.to_owned(), member_at: None }
    }

    /// Tells whether openraft may campaign and lead under this replica's node id, given the latest membership in the
    /// log and the latest committed one.
    pub(super) fn may_lead(&self, latest: &StoredMembership, committed: &StoredMembership) -> bool {
        // The second bug shows only together with the first.
        if bug!("bug_leads_as_former_member") || bug!("bug_diverges_for_any_sender") {
            return true;
        }
        // A voter that is being removed can be needed as Raft leader until its removal is committed.
        let listed = latest.get_node(&self.node_id).or_else(|| committed.get_node(&self.node_id));
        listed.is_some_and(|node| node.replica_id == self.replica_id)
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
        let mut mine = OwnMembership::new(3, "c");
        mine.note_logged(&members(1, &["a", "b", "c"]));
        assert!(!mine.was_removed(None));
        assert!(!mine.was_removed(mine.absent_at(&members(9, &["a", "b", "c"]))));
        assert!(mine.was_removed(mine.absent_at(&members(9, &["a", "b"]))));
        assert!(mine.was_removed(mine.absent_at(&members(9, &["a", "b", "another under the same node id"]))));
    }

    #[test]
    fn replica_may_lead_only_under_its_own_replica_id() {
        let mine = OwnMembership::new(2, "b");
        let without = members(1, &["a"]);
        let former = members(2, &["a", "former"]);
        let own = members(3, &["a", "b"]);
        assert!(mine.may_lead(&own, &without));
        assert!(mine.may_lead(&without, &own), "its removal is not committed yet");
        assert!(!mine.may_lead(&without, &without));
        assert!(!mine.may_lead(&former, &former));
        assert!(!mine.may_lead(&without, &former));
    }

    #[test]
    fn new_member_is_not_removed_by_a_replica_that_has_not_heard_of_it() {
        let mut mine = OwnMembership::new(4, "d");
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
