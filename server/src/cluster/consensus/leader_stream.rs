//! Notices when the stream breaks on which the raft leader sends entries. An idle leader keeps that stream open too, so
//! this is the first sign that the leader's process has exited.

use parking_lot::Mutex;

use super::{election::Election, types::LeaderId};

/// Lives as long as the responses of one stream. If it is dropped before an orderly end, it tells the election policy.
pub(super) struct LeaderStream {
    election: Election,
    /// The sender of the requests. `None` before the first one, and after an orderly end.
    leader: Mutex<Option<LeaderId>>,
}

impl LeaderStream {
    pub(super) fn new(election: Election) -> Self {
        Self { election, leader: Mutex::default() }
    }

    pub(super) fn on_request(&self, leader: LeaderId) {
        if self.leader.lock().replace(leader).is_none() {
            self.election.on_connection_opened(leader);
        }
    }

    /// Records that the leader has finished its requests, or that this replica has rejected one.
    pub(super) fn on_orderly_end(&self) {
        *self.leader.lock() = None;
    }
}

impl Drop for LeaderStream {
    fn drop(&mut self) {
        if let Some(leader) = *self.leader.get_mut() {
            self.election.on_connection_closed(leader);
        }
    }
}
