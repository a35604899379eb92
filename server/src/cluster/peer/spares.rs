//! Connections to the other voters that are open before anybody needs them.
//!
//! A change of raft leader needs many new connections at once, and no write is committed while they open. Each spare is
//! handed out once, so nobody gets a connection that an earlier user has left stalled.

use std::collections::{BTreeMap, VecDeque};

use parking_lot::Mutex;

use super::Node;

/// The number of spares to each voter. A new raft leader needs them for votes, heartbeats and replication.
const PER_VOTER: usize = 3;
/// The size of the peer port below which spares could crowd out connections that are in use.
pub(super) const MIN_PORT_SIZE: usize = 128;

/// The spare connections by node id, with the record for which they were dialed.
#[derive(Debug)]
pub(super) struct Spares<C>(Mutex<BTreeMap<u64, (Node, VecDeque<C>)>>);

impl<C: Clone> Spares<C> {
    pub(super) fn new() -> Self {
        Self(Mutex::default())
    }

    /// Hands out a connection to this very replica at this address, if there is one.
    pub(super) fn take(&self, id: u64, node: &Node) -> Option<C> {
        self.0.lock().get_mut(&id).filter(|(dialed, _)| dialed == node)?.1.pop_front()
    }

    /// Dials the connections that are missing, and returns those that need a call to be open: the new ones, and in turn
    /// one of the others, which a restart of the peer may have closed.
    pub(super) fn refill(&self, id: u64, node: &Node, dial: impl Fn() -> C) -> Vec<C> {
        let mut all = self.0.lock();
        let mut spares = all.remove(&id).filter(|(dialed, _)| dialed == node).unwrap_or_default().1;
        let mut due = Vec::from_iter(spares.pop_front());
        due.resize_with(PER_VOTER - spares.len(), dial);
        spares.extend(due.iter().cloned());
        all.insert(id, (node.clone(), spares));
        due
    }

    /// Closes the connections to the members that are not wanted.
    pub(super) fn retain(&self, is_wanted: impl Fn(u64) -> bool) {
        self.0.lock().retain(|id, _| is_wanted(*id));
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    fn at(address: &str) -> Node {
        Node { peer_address: address.to_owned(), ..Node::default() }
    }

    #[test]
    fn each_spare_is_handed_out_once_and_checked_in_turn() {
        let spares = Spares::new();
        let dialed = Cell::new(0);
        let refill = || spares.refill(1, &at("a:1"), || dialed.replace(dialed.get() + 1));
        assert_eq!([refill(), refill(), refill()], [vec![0, 1, 2], vec![0], vec![1]]);
        assert_eq!(spares.take(1, &at("a:1")), Some(2));
        assert_eq!(refill(), [0, 3]);
        assert_eq!([(); 4].map(|()| spares.take(1, &at("a:1"))), [Some(1), Some(0), Some(3), None]);
    }

    #[test]
    fn no_spare_leads_to_an_old_address_or_to_a_member_that_was_given_up() {
        let spares = Spares::new();
        spares.refill(1, &at("old:1"), || "old");
        assert_eq!((spares.take(1, &at("new:1")), spares.take(2, &at("old:1"))), (None, None));
        assert_eq!(spares.refill(1, &at("new:1"), || "new"), ["new"; 3]);
        spares.retain(|id| id != 1);
        assert_eq!(spares.take(1, &at("new:1")), None);
    }
}
