//! Logs which calls of this replica to a peer fail, and why. Only changes are logged, not each attempt.

use std::{collections::HashMap, fmt, sync::Arc};

use parking_lot::Mutex;

use super::LeadershipWatch;
use crate::cluster::peer::Peers;

/// The number of different errors that are logged for one outage.
const MAX_ERRORS: usize = 8;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Purpose {
    Replication,
    Heartbeat,
    Snapshot,
    Vote,
}

impl fmt::Display for Purpose {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Replication => "replication",
            Self::Heartbeat => "heartbeats",
            Self::Snapshot => "snapshots",
            Self::Vote => "votes",
        })
    }
}

/// The errors since the last attempt that succeeded. Often two of them take turns.
type Outages = HashMap<(u64, Purpose), Vec<String>>;

/// The state of each peer, shared by all links.
#[derive(Clone)]
pub(super) struct Reachability {
    outages: Arc<Mutex<Outages>>,
    peers: Peers,
    leadership: LeadershipWatch,
}

impl Reachability {
    pub(super) fn new(peers: Peers, leadership: LeadershipWatch) -> Self {
        Self { outages: Arc::default(), peers, leadership }
    }

    pub(super) fn up(&self, target: u64, purpose: Purpose) {
        if self.outages.lock().remove(&(target, purpose)).is_some() {
            tracing::info!(peer = target, %purpose, "peer is reachable again");
        }
    }

    pub(super) fn down(&self, target: u64, purpose: Purpose, why: &str) {
        let mut outages = self.outages.lock();
        let errors = outages.entry((target, purpose)).or_default();
        if errors.len() < MAX_ERRORS && !errors.iter().any(|error| error == why) {
            errors.push(why.to_owned());
            let address =
                self.leadership.current().nodes.get(&target).map(|it| self.peers.address_of(target, &it.node));
            tracing::warn!(peer = target, %purpose, why, address, "peer cannot be reached");
        }
    }
}
