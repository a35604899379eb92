//! Says when a replica stands for election later than openraft would, and when sooner. The waits come from
//! [`Timing`].
//!
//! openraft waits for `election_max`, during which no replica votes, and then for a random time. That second wait is
//! left out if the process of the raft leader is known to be gone. The pre-vote keeps a false alarm harmless.

use std::sync::Arc;

use openraft::async_runtime::WatchReceiver as _;
use tokio::time::sleep;

use super::{contact::LeaderContact, log_store::LogStore, state_machine::Raft};
use crate::cluster::peer::{Peers, Timing};

/// Decides whether this replica may ask for votes. Cheap to clone.
#[derive(Clone)]
pub(super) struct Candidacy {
    pub(super) log: LogStore,
    pub(super) contact: Arc<LeaderContact>,
    pub(super) peers: Peers,
}

impl Candidacy {
    pub(super) fn must_wait(&self) -> bool {
        let syncs = self.log.access.state();
        let timing = self.peers.timing();
        let sync = syncs.last.max(syncs.oldest);
        syncs.is_hung()
            || self.log.since_vote() < timing.wait_after_vote(sync)
            || self.contact.within(timing.wait_after_contact(sync))
            || self.contact.has_just_resumed(&timing)
    }

    /// Stands for election whenever a silent raft leader refuses connections. Never returns.
    pub(super) async fn stand_early(self, raft: Raft) {
        loop {
            let timing = self.peers.timing();
            let lease = timing.election();
            let probe_at = timing.port_check();
            match self.contact.age() {
                Some(silence) if silence < probe_at => sleep(probe_at - silence).await,
                Some(silence) if silence < lease => {
                    self.stand_if_refused(&raft, &timing).await;
                    sleep(lease - probe_at).await;
                }
                _ => sleep(lease / 2).await,
            }
        }
    }

    async fn stand_if_refused(&self, raft: &Raft, timing: &Timing) -> Option<()> {
        let known = raft.server_metrics().borrow_watched().clone();
        let (leader, members) = (known.current_leader?, known.membership_config.membership());
        let (rank, _) =
            (0_u32..).zip(members.voter_ids().filter(|id| *id != leader)).find(|(_, id)| *id == known.id)?;
        self.peers.is_refused_by(leader, members.get_node(&leader)?).await.then_some(())?;
        sleep(timing.early_turn(rank).saturating_sub(self.contact.age()?)).await;
        if self.contact.within(timing.election()) || self.log.has_voted_after(&known.vote) {
            return None;
        }
        tracing::info!(raft_leader = leader, "the process of the raft leader is gone: standing for election");
        raft.trigger().elect(true).await.ok()
    }
}
