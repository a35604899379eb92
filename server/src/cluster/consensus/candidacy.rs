//! Says when a replica stands for election later than openraft would, and when sooner.
//!
//! An election takes round trips, a sync at the candidate, and then one at each voter. If these outlast the election
//! timeout, every replica would begin the next election before the last one has ended, and nobody would ever be elected.
//!
//! openraft waits for `election_max`, during which no replica votes, and then for a random time. That second wait is
//! left out if the process of the raft leader is known to be gone. The pre-vote keeps a false alarm harmless.

use std::{sync::Arc, time::Duration};

use openraft::async_runtime::WatchReceiver as _;
use tokio::time::sleep;

use super::{leadership::LeaderContact, log_store::LogStore, state_machine::Raft};
use crate::{cluster::peer::Peers, config::RaftTiming};

/// The time by which the last contacts of near followers with the raft leader may differ.
const MARGIN: Duration = Duration::from_millis(5);
/// The time that a near voter has to win before the next one stands.
const TURN: Duration = Duration::from_millis(25);
/// The number of its own syncs for which a replica waits after a vote, or after it has heard from a raft leader.
const SYNCS_TO_WAIT: u32 = 3;
/// The longest such wait, so that one very slow sync delays no later election by much.
const MAX_WAIT: Duration = Duration::from_secs(5);

/// Decides whether this replica may ask for votes. Cheap to clone.
#[derive(Clone)]
pub(super) struct Candidacy {
    pub(super) log: LogStore,
    pub(super) contact: Arc<LeaderContact>,
    pub(super) peers: Peers,
    /// The timing that openraft has.
    pub(super) configured: RaftTiming,
}

impl Candidacy {
    pub(super) fn must_wait(&self) -> bool {
        let syncs = self.log.access.state();
        let timing = self.peers.timing();
        let for_distance = if timing == self.configured { Duration::ZERO } else { timing.election_max };
        let wait = (SYNCS_TO_WAIT * syncs.last.max(syncs.oldest)).min(MAX_WAIT).max(for_distance);
        syncs.is_hung() || self.log.since_vote() < wait || self.contact.within(wait)
    }

    /// Stands for election whenever a silent raft leader refuses connections. Never returns.
    pub(super) async fn stand_early(self, raft: Raft) {
        loop {
            let lease = self.peers.timing().election_max;
            // The port is tried late, because a large process takes some time to end.
            let probe_at = (lease * 5 / 6).saturating_sub(self.peers.distance().farthest);
            match self.contact.age() {
                Some(silence) if silence < probe_at => sleep(probe_at - silence).await,
                Some(silence) if silence < lease => {
                    self.stand_if_refused(&raft, lease).await;
                    sleep(lease - probe_at).await;
                }
                _ => sleep(lease / 2).await,
            }
        }
    }

    async fn stand_if_refused(&self, raft: &Raft, lease: Duration) -> Option<()> {
        let known = raft.server_metrics().borrow_watched().clone();
        let (leader, members) = (known.current_leader?, known.membership_config.membership());
        let (rank, _) =
            (0_u32..).zip(members.voter_ids().filter(|id| *id != leader)).find(|(_, id)| *id == known.id)?;
        self.peers.is_refused_by(leader, members.get_node(&leader)?).await.then_some(())?;
        let own_turn = lease + MARGIN + rank * (TURN + 2 * self.peers.distance().farthest);
        sleep(own_turn.saturating_sub(self.contact.age()?)).await;
        if self.contact.within(lease) || self.log.has_voted_after(&known.vote) {
            return None;
        }
        tracing::info!(raft_leader = leader, "the process of the raft leader is gone: standing for election");
        raft.trigger().elect(true).await.ok()
    }
}
