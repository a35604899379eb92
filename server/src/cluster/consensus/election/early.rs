//! The task that replaces a dead or silent raft leader before openraft does. [`suspicion`](super::suspicion) decides,
//! and this file checks the port, collects the pre-votes and starts the campaign.

use std::collections::BTreeSet;

use futures::{StreamExt as _, stream::FuturesUnordered};
use openraft::{
    async_runtime::WatchReceiver as _,
    metrics::RaftServerMetrics,
    raft::{TransferLeaderRequest, VoteRequest},
};
use tenure_proto::peer::v1 as pb;
use tokio::time::timeout;

use super::{
    Election,
    suspicion::{Action, Position, idle_time},
};
use crate::cluster::consensus::{
    Voters, read_state,
    state_machine::Raft,
    types::{TypeConfig, Vote},
    vote_links::VoteLinks,
};

type ServerMetrics = RaftServerMetrics<TypeConfig>;

pub(in crate::cluster::consensus) struct EarlyCampaigns {
    pub(in crate::cluster::consensus) election: Election,
    pub(in crate::cluster::consensus) raft: Raft,
    pub(in crate::cluster::consensus) votes: VoteLinks,
}

impl EarlyCampaigns {
    /// Never returns.
    pub(in crate::cluster::consensus) async fn run(self) {
        let election = &self.election;
        loop {
            let known = self.raft.server_metrics().borrow_watched().clone();
            let Some(position) = self.position(&known) else {
                let _ = timeout(idle_time(&election.peers.timing()), election.closed.notified()).await;
                continue;
            };
            match election.decide(|policy, seen| policy.next_action(position, seen)) {
                Action::Wait(time) => _ = timeout(time, election.closed.notified()).await,
                Action::CheckPort => {
                    let is_gone = self.is_leader_gone(&known).await;
                    election.decide(|policy, seen| policy.on_port_checked(is_gone, seen));
                }
                Action::AskVoters => {
                    let has_quorum = self.has_quorum(&known).await;
                    if election.decide(|policy, seen| policy.on_pre_votes(has_quorum, position, seen)) {
                        self.campaign(&known).await;
                    }
                }
            }
        }
    }

    /// Returns `None` unless this replica may campaign, follows a leader and has voted for nobody since.
    fn position(&self, known: &ServerMetrics) -> Option<Position> {
        let leader = known.current_leader.filter(|leader| *leader != known.id)?;
        if !self.raft.runtime_config().is_elect_enabled() || self.election.log.has_voted_after(&known.vote) {
            return None;
        }
        let followers = Vec::from_iter(known.membership_config.voter_ids().filter(|id| *id != leader));
        Some(Position {
            leader: *known.vote.leader_id(),
            rank: u32::try_from(followers.iter().position(|id| *id == known.id)?).ok()?,
            followers: u32::try_from(followers.len()).ok()?,
        })
    }

    async fn is_leader_gone(&self, known: &ServerMetrics) -> bool {
        let leader = known.vote.leader_id().node_id;
        let Some(node) = known.membership_config.membership().get_node(&leader) else { return false };
        self.election.peers.is_gone(leader, node).await
    }

    /// Tells whether a quorum would vote for this replica although the leader's lease may not have ended.
    async fn has_quorum(&self, known: &ServerMetrics) -> bool {
        let Ok(last) = read_state(&self.raft, |state| state.log_ids.last().copied()).await else { return false };
        let leader = known.vote.leader_id();
        let request = VoteRequest::new(Vote::new(leader.term + 1, known.id), last);
        let request = &pb::VoteRequest { leader_is_gone: true, ..self.votes.encode(&request) };
        let members = known.membership_config.membership();
        let asked = members.voter_ids().filter(|id| ![known.id, leader.node_id].contains(id));
        let ask = |id| {
            let mut client = self.votes.to(id, members.get_node(&id)?);
            Some(async move { client.pre_vote(*request).await.is_ok_and(|it| it.get_ref().granted).then_some(id) })
        };
        let mut responses: FuturesUnordered<_> = asked.filter_map(ask).collect();
        let voters = Voters::new(members.get_joint_config());
        let mut granted = BTreeSet::from([known.id]);
        let timing = self.election.peers.timing();
        let mut patience = timing.election();
        while !voters.is_quorum(|id| granted.contains(&id)) {
            match timeout(patience, responses.next()).await {
                Ok(Some(Some(id))) => _ = granted.insert(id),
                // That voter may agree in the next round, which a silent one must not delay.
                Ok(Some(None)) => patience = timing.turn(),
                Ok(None) | Err(_) => return false,
            }
        }
        true
    }

    async fn campaign(&self, known: &ServerMetrics) {
        let raft_leader = known.current_leader;
        tracing::info!(raft_leader, "the Raft leader is gone or silent: starting an election");
        // Only the campaign of a leadership transfer overrides the voters' leases. openraft ignores this request if the
        // vote has changed. It fails only if Raft has stopped, which `Consensus::failed` reports.
        let _ = self.raft.handle_transfer_leader(TransferLeaderRequest::new(known.vote, known.id, None)).await;
    }
}
