//! Decides when a follower suspects that its leader is gone, and what it does then. Nothing here reads a clock or does
//! I/O.
//!
//! A follower asks the other voters for a pre-vote if the leader's connection closes and a check of its port fails, or
//! if the leader is silent for an election timeout. The port of a silent leader proves nothing, because the kernel also
//! accepts connections for a frozen process.
//!
//! **Invariant**: a campaign starts early only after a quorum has granted that pre-vote, and a voter that still hears the
//! leader never grants it.

use std::time::Duration;

use tenure_lease::bug;
use tokio::time::Instant;

use crate::cluster::{consensus::types::LeaderId, peer::Timing};

/// The time after a connection has closed in which messages that the leader sent before are still handled.
const LATE_MESSAGES: Duration = Duration::from_millis(25);

/// The position of a voter that follows a leader.
#[derive(Clone, Copy, Debug)]
pub(super) struct Position {
    pub(super) leader: LeaderId,
    /// The number of voters with a lower node id, without the leader.
    pub(super) rank: u32,
    /// The number of voters, without the leader.
    pub(super) followers: u32,
}

/// The next action of the task that starts early campaigns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Action {
    Wait(Duration),
    /// Connect to the leader, and call [`Suspicion::on_port_checked`].
    CheckPort,
    /// Send pre-votes, and call [`Suspicion::on_pre_votes`].
    AskVoters,
}

/// Another voter that suspects the leader, and whose log is at least as recent as this replica's.
#[derive(Clone, Copy, Debug)]
pub(in crate::cluster::consensus) struct Rival {
    pub(in crate::cluster::consensus) id: u64,
    /// True if its log is more recent or its node id is lower.
    pub(in crate::cluster::consensus) precedes: bool,
}

/// The response to the pre-vote of a rival.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::cluster::consensus) enum Support {
    Grant,
    Reject,
    /// openraft decides, which grants nothing until the leader has been silent for an election timeout.
    AsUsual,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Stage {
    #[default]
    Trusting,
    Checking,
    /// The check has failed, or the silence is long. The voters take turns from `since`, so that they do not compete.
    Gone {
        since: Instant,
        not_before: Instant,
    },
    Asking {
        since: Instant,
    },
    /// openraft's own timer handles the rest of this silence.
    Done,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Suspicion {
    /// The leader to which the other fields refer.
    leader: Option<LeaderId>,
    /// The time at which its connection closed. `None`: only its silence can make it suspect.
    closed: Option<Instant>,
    stage: Stage,
    /// The rival that this replica has supported since its own last pre-votes.
    supported: Option<u64>,
}

impl Suspicion {
    pub(super) fn on_leader_contact(&mut self, now: Instant) {
        if self.closed.is_none_or(|closed| now - closed >= LATE_MESSAGES) {
            *self = Self { leader: self.leader, ..Self::default() };
        }
    }

    /// Records that this leader has begun a new stream of entries.
    pub(super) fn on_connection_opened(&mut self, leader: LeaderId) {
        if self.leader <= Some(leader) {
            *self = Self { leader: Some(leader), ..Self::default() };
        }
    }

    /// Records that a connection on which this leader has sent entries has closed.
    pub(super) fn on_connection_closed(&mut self, leader: LeaderId, now: Instant) {
        if self.leader <= Some(leader) && !bug!("bug_ignores_closed_connection") {
            *self = Self { leader: Some(leader), closed: Some(now), ..Self::default() };
        }
    }

    /// Records the result of [`Action::CheckPort`]. It is ignored if the leader has made contact during the check.
    pub(super) fn on_port_checked(&mut self, is_gone: bool, now: Instant) {
        if self.stage != Stage::Checking {
            return;
        }
        self.stage = if is_gone { Stage::Gone { since: now, not_before: now } } else { Stage::Trusting };
        self.closed.take_if(|_| !is_gone);
    }

    /// Records the result of [`Action::AskVoters`], and tells whether to campaign now.
    pub(super) fn on_pre_votes(&mut self, has_quorum: bool, position: Position, now: Instant, timing: &Timing) -> bool {
        // Otherwise the leader has made contact, or this replica has supported a better candidate.
        let Stage::Asking { since } = self.stage else { return false };
        if has_quorum || bug!("bug_one_follower_deposes") {
            self.stage = Stage::Done;
            return true;
        }
        // The others may not have finished their checks. The pauses grow, because election timeouts can be long.
        let pause = (position.followers * timing.turn()).max((now - since) / 4);
        self.stage = Stage::Gone { since, not_before: now + pause };
        false
    }

    /// Decides about the pre-vote of a rival. One that is supported has `time_to_win` without competition.
    pub(super) fn on_rival(&mut self, leader: LeaderId, rival: Rival, now: Instant, time_to_win: Duration) -> Support {
        match self.stage {
            _ if self.leader != Some(leader) => Support::AsUsual,
            // Two candidates in one term could both win, and the second would depose the first.
            Stage::Asking { .. } if !rival.precedes => Support::Reject,
            Stage::Gone { not_before, .. } if now < not_before && self.supported.is_some_and(|id| id != rival.id) => {
                Support::Reject
            }
            Stage::Asking { since } | Stage::Gone { since, .. } => {
                self.stage = Stage::Gone { since, not_before: now + time_to_win };
                self.supported = Some(rival.id);
                if self.closed.is_some() { Support::Grant } else { Support::AsUsual }
            }
            Stage::Trusting | Stage::Checking | Stage::Done => Support::AsUsual,
        }
    }

    /// Tells whether the suspicion rests on a closed connection, which no delay or pause can cause.
    pub(super) fn has_connection_closed(&self) -> bool {
        self.closed.is_some()
    }

    /// Returns the next step. `contact` is the last one with this leader.
    pub(super) fn next_action(
        &mut self,
        position: Position,
        contact: Option<Instant>,
        may_campaign: bool,
        now: Instant,
        timing: &Timing,
    ) -> Action {
        if self.leader != Some(position.leader) {
            *self = Self { leader: Some(position.leader), ..Self::default() };
        }
        let contact = contact.unwrap_or(now);
        let silence = now - contact;
        if self.stage == Stage::Trusting {
            if self.closed.is_some() && silence < timing.election() {
                self.stage = Stage::Checking;
                return Action::CheckPort;
            }
            if silence < timing.suspicious_silence() {
                return Action::Wait(timing.suspicious_silence() - silence);
            }
            // A closed connection is no evidence without a check of the port.
            self.closed = None;
            self.stage = Stage::Gone { since: contact + timing.silence_before_pre_votes(), not_before: now };
        }
        match self.stage {
            Stage::Gone { since, not_before } if now < since + timing.raft_leader_silence() => {
                let due = not_before.max(since + position.rank * timing.turn());
                if now < due {
                    Action::Wait((due - now).min(idle_time(timing)))
                } else if may_campaign {
                    self.stage = Stage::Asking { since };
                    self.supported = None;
                    Action::AskVoters
                } else {
                    Action::Wait(timing.turn())
                }
            }
            _ => Action::Wait(idle_time(timing)),
        }
    }
}

/// Returns a wait that is shorter than a suspicious silence, so that a new contact needs to wake nobody.
pub(super) fn idle_time(timing: &Timing) -> Duration {
    timing.election() / 2
}
