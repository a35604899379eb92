//! Decides when a replica campaigns and when it steps down. Nothing here reads a clock or does I/O.
//!
//! openraft's election timer is fixed at startup. This policy delays a campaign that would disrupt a slow but working
//! cluster, and starts one early if [the leader is gone](super::suspicion). Only liveness depends on it: every campaign begins
//! with a pre-vote, and an entry takes effect only under the leader id that it carries.

use std::time::Duration;

use tenure_lease::bug;
use tokio::time::Instant;

use super::{
    lag::RecentLag,
    suspicion::{Action, Position, Rival, Support, Suspicion, idle_time},
};
use crate::cluster::{consensus::types::LeaderId, peer::Timing};

/// The most lag that a follower deducts from one silence of the leader. Without a limit, a starved one would never
/// campaign.
const MAX_DEDUCTED_LAG: Duration = Duration::from_millis(1_500);
/// The longest gap between two contacts that counts as slowness.
const MAX_SLOW_GAP: Duration = Duration::from_millis(750);
/// The time that passes while the longest recent gap between contacts fades by one unit: 1 s for 10 ms.
const GAP_FADING: u32 = 100;

/// What the replica has measured at the time of a decision.
#[derive(Clone, Copy, Debug)]
pub(super) struct Observation<'a> {
    pub(super) now: Instant,
    pub(super) timing: &'a Timing,
    /// The total length of all pauses since the start.
    pub(super) paused: Duration,
    /// The total time since the start by which this replica's timers were late. It includes the pauses.
    pub(super) lag: Duration,
    /// The time that the disk currently needs for a sync.
    pub(super) sync: Duration,
    pub(super) is_disk_hung: bool,
    /// The time since a vote was last saved.
    pub(super) since_vote: Duration,
}

/// The role of this replica according to openraft.
#[derive(Clone, Copy, Debug)]
pub(crate) enum RaftRole {
    /// Also a candidate or a learner. `leader` is never this replica.
    Follower { leader: Option<u64> },
    /// A leader that is a quorum by itself.
    SoleVoter,
    /// `quorum_silence` is the age of the last request that a quorum has acknowledged.
    Leader { term: u64, quorum_silence: Option<Duration> },
}

/// The role in which this replica acts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    Leader,
    Follower {
        leader: Option<u64>,
    },
    /// It accepts no writes and sends no heartbeats, so the others are free to elect.
    SteppedDown(Stall),
}

/// A cause, at this replica, of the lack of a raft leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stall {
    NoQuorum,
    HungDisk,
}

/// The reason for which a campaign must wait, although openraft's election timer has fired.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Delay {
    HungDisk,
    RecentVote,
    RecentContact,
    RecentTransfer,
    RecentPause,
    /// The leader has recently been slow, or this replica lags.
    Overload,
}

#[derive(Clone, Copy, Debug)]
struct Contact {
    leader: LeaderId,
    at: Instant,
}

#[derive(Clone, Debug, Default)]
pub(super) struct ElectionPolicy {
    /// The last contact with a leader.
    contact: Option<Contact>,
    /// The longest recent gap between two contacts with one leader, without this replica's lag.
    longest_gap: Duration,
    /// The end of the first pause since that contact.
    resumed: Option<Instant>,
    /// The start of the last leadership transfer away from this replica since that contact.
    transfer: Option<Instant>,
    suspicion: Suspicion,
    /// The last observed total of pauses.
    paused: Duration,
    lag: RecentLag,
    /// The last term that this replica has won, and when it first saw that.
    elected: Option<(u64, Instant)>,
}

impl ElectionPolicy {
    /// Records an accepted heartbeat, append or snapshot. `lag` is the total, as in an [`Observation`].
    pub(super) fn on_leader_contact(&mut self, leader: LeaderId, lag: Duration, now: Instant) {
        self.lag.note(lag, now);
        if let Some(last) = self.contact {
            self.longest_gap = self.longest_gap.saturating_sub((now - last.at) / GAP_FADING);
            let gap = (now - last.at).saturating_sub(self.lag.since(last.at));
            // A failover or an outage does not show that leaders are slow.
            if last.leader == leader && gap < MAX_SLOW_GAP {
                self.longest_gap = self.longest_gap.max(gap.min(MAX_SLOW_GAP / 3));
            }
        }
        self.contact = Some(Contact { leader, at: now });
        self.resumed = None;
        self.transfer = None;
        self.suspicion.on_leader_contact(now);
    }

    /// Records that this replica has asked another one to take over.
    pub(super) fn on_transfer(&mut self, now: Instant) {
        self.transfer = Some(now);
    }

    pub(super) fn on_connection_opened(&mut self, leader: LeaderId) {
        self.suspicion.on_connection_opened(leader);
    }

    pub(super) fn on_connection_closed(&mut self, leader: LeaderId, now: Instant) {
        self.suspicion.on_connection_closed(leader, now);
    }

    pub(super) fn on_port_checked(&mut self, is_gone: bool, seen: &Observation<'_>) {
        self.suspicion.on_port_checked(is_gone, seen.now);
    }

    /// Returns true if this replica is to campaign now.
    pub(super) fn on_pre_votes(&mut self, has_quorum: bool, position: Position, seen: &Observation<'_>) -> bool {
        self.suspicion.on_pre_votes(has_quorum, position, seen.now, seen.timing)
    }

    /// See [`Suspicion::on_rival`].
    pub(super) fn on_rival(&mut self, leader: LeaderId, rival: Rival, seen: &Observation<'_>) -> Support {
        self.note_pause(seen);
        // openraft's lease runs on while this replica does not, and is the same for a slow leader.
        if self.doubt(seen).is_some() && !self.suspicion.has_connection_closed() {
            return Support::Reject;
        }
        let time_to_win = seen.timing.wait_after_vote(seen.sync).max(seen.timing.election() / 2);
        self.suspicion.on_rival(leader, rival, seen.now, time_to_win)
    }

    /// Returns the reason for which this replica must not send pre-votes now, if there is one.
    pub(super) fn campaign_delay(&mut self, seen: &Observation<'_>) -> Option<Delay> {
        self.note_pause(seen);
        let timing = seen.timing;
        if seen.is_disk_hung {
            // It could save neither its vote nor an entry.
            Some(Delay::HungDisk)
        } else if seen.since_vote < timing.wait_after_vote(seen.sync) {
            // The last election may still finish. If each one were interrupted, nobody would be elected.
            Some(Delay::RecentVote)
        } else if seen.is_recent(self.contact_time(), timing.wait_after_contact(seen.sync)) {
            // With these round trips and syncs, such a silence is normal.
            Some(Delay::RecentContact)
        } else if seen.is_recent(self.transfer, timing.wait_after_transfer(seen.sync)) {
            // openraft would compete with a slow successor, and this replica may be shutting down.
            Some(Delay::RecentTransfer)
        } else {
            self.doubt(seen)
        }
    }

    /// Returns the reason for which the leader may be working although its lease has ended, if there is one.
    fn doubt(&self, seen: &Observation<'_>) -> Option<Delay> {
        if seen.is_recent(self.resumed, seen.timing.election()) {
            // It could not receive heartbeats while it was paused, so the silence says nothing about the leader.
            return Some(Delay::RecentPause);
        }
        let contact = self.contact_time()?;
        let patience = seen.timing.wait_after_gap(self.longest_gap) + self.lag.since(contact).min(MAX_DEDUCTED_LAG);
        (patience > seen.timing.election() && seen.now - contact < patience).then_some(Delay::Overload)
    }

    /// Returns the next step towards a campaign that starts before openraft's election timer fires.
    pub(super) fn next_action(&mut self, position: Position, seen: &Observation<'_>) -> Action {
        let Some(contact) = self.contact else { return Action::Wait(idle_time(seen.timing)) };
        let may_campaign = match self.campaign_delay(seen) {
            None => true,
            // These delays only doubt that a silence means anything.
            Some(Delay::RecentContact | Delay::RecentPause | Delay::Overload) => self.suspicion.has_connection_closed(),
            Some(Delay::HungDisk | Delay::RecentVote | Delay::RecentTransfer) => false,
        };
        // The silence of its predecessor says nothing about a new leader.
        let contact = (contact.leader == position.leader).then_some(contact.at);
        self.suspicion.next_action(position, contact, may_campaign, seen.now, seen.timing)
    }

    /// Returns the role in which this replica must act.
    pub(super) fn role(&mut self, raft: RaftRole, seen: &Observation<'_>) -> Role {
        self.note_pause(seen);
        // Followers would keep a leader that sends heartbeats but cannot write.
        if seen.is_disk_hung && !bug!("bug_hung_leader_stays") {
            return Role::SteppedDown(Stall::HungDisk);
        }
        let has_quorum = match raft {
            // openraft names the last leader for as long as no election succeeds.
            RaftRole::Follower { leader } => {
                let is_alive = seen.is_recent(self.contact_time(), seen.timing.raft_leader_silence());
                return Role::Follower { leader: leader.filter(|_| is_alive) };
            }
            RaftRole::SoleVoter => true,
            // A new leader has to connect before any follower can respond.
            RaftRole::Leader { term, quorum_silence: None } => {
                let elected = self.elected_at(term, seen.now);
                seen.is_recent(Some(elected), seen.timing.first_quorum() + self.lag.since(elected))
            }
            // This is Raft's CheckQuorum. A leader that does not run neither sends heartbeats nor reads responses.
            RaftRole::Leader { quorum_silence: Some(silence), .. } => {
                let lag = seen.now.checked_sub(silence).map(|acknowledged| self.lag.since(acknowledged));
                silence <= seen.timing.quorum_silence() + lag.unwrap_or_default()
            }
        };
        if has_quorum { Role::Leader } else { Role::SteppedDown(Stall::NoQuorum) }
    }

    fn contact_time(&self) -> Option<Instant> {
        self.contact.map(|contact| contact.at)
    }

    fn elected_at(&mut self, term: u64, now: Instant) -> Instant {
        self.elected.take_if(|(won, _)| *won != term);
        self.elected.get_or_insert((term, now)).1
    }

    fn note_pause(&mut self, seen: &Observation<'_>) {
        self.lag.note(seen.lag, seen.now);
        if seen.paused > self.paused && !bug!("bug_campaigns_after_pause") {
            self.paused = seen.paused;
            // Later pauses do not count, or a starved replica would never campaign.
            self.resumed.get_or_insert(seen.now);
        }
    }
}

impl Observation<'_> {
    fn is_recent(&self, event: Option<Instant>, limit: Duration) -> bool {
        event.is_some_and(|at| self.now - at < limit)
    }
}
