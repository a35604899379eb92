//! Notices when the stream breaks on which the raft leader sends entries. An idle leader keeps that stream open too, so
//! this is the first sign that the leader's process has exited.

use parking_lot::Mutex;

use super::{election::Election, types::LeaderId};

/// Lives as long as the responses of one stream. If it is dropped before an orderly end, it tells the election policy.
pub(super) struct LeaderStream {
    election: Election,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The sender of the requests. `None` before the first one.
    leader: Option<LeaderId>,
    /// False before the first request, and after an orderly end.
    is_open: bool,
}

impl LeaderStream {
    pub(super) fn new(election: Election) -> Self {
        Self { election, state: Mutex::default() }
    }

    pub(super) fn on_request(&self, leader: LeaderId) {
        let before = std::mem::replace(&mut *self.state.lock(), State { leader: Some(leader), is_open: true });
        if !before.is_open {
            self.election.on_connection_opened(leader);
        }
    }

    /// Records that this replica has accepted a request.
    pub(super) fn on_accepted(&self) {
        let leader = self.state.lock().leader;
        if let Some(leader) = leader {
            self.election.on_leader_contact(leader);
        }
    }

    /// Records that the leader has finished its requests, or that this replica has rejected one.
    pub(super) fn on_orderly_end(&self) {
        self.state.lock().is_open = false;
    }
}

impl Drop for LeaderStream {
    fn drop(&mut self) {
        if let State { leader: Some(leader), is_open: true } = *self.state.get_mut() {
            self.election.on_connection_closed(leader);
        }
    }
}
