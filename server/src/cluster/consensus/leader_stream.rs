//! Notices the end of the stream on which the raft leader sends entries. An idle leader keeps that stream open too, so
//! its end is the first sign that the leader's process has exited.

use parking_lot::Mutex;

use super::{election::Election, types::LeaderId};

/// Lives as long as the responses of one stream, and tells the election policy when it is dropped.
pub(super) struct LeaderStream {
    election: Election,
    /// The sender of the last request. `None` after a rejection, with which this replica ends the stream itself.
    leader: Mutex<Option<LeaderId>>,
}

impl LeaderStream {
    pub(super) fn new(election: Election) -> Self {
        Self { election, leader: Mutex::default() }
    }

    pub(super) fn on_request(&self, leader: LeaderId) {
        *self.leader.lock() = Some(leader);
    }

    pub(super) fn on_response(&self, is_accepted: bool) {
        if !is_accepted {
            *self.leader.lock() = None;
        }
    }
}

impl Drop for LeaderStream {
    fn drop(&mut self) {
        if let Some(leader) = *self.leader.get_mut() {
            self.election.on_connection_closed(leader);
        }
    }
}
