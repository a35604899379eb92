//! Read indexes: how far a replica must have applied the log to answer a linearizable read.
//!
//! **Invariant**: a read index counts only if a majority has answered heartbeats that were sent after it was taken. A
//! lease on raft leadership would not do, because the clock of a suspended raft leader would vouch for a quorum that has
//! moved on. openraft's own confirmation would not do either: heartbeats overlap, so it could be given an older answer.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use futures::{StreamExt as _, stream::FuturesUnordered};
use openraft::raft::AppendEntriesRequest;
use parking_lot::Mutex;
use tenure_proto::peer::v1 as pb;
use tokio::sync::Semaphore;

use super::{
    Consensus, LeadershipWatch, ProposeError, heartbeats,
    outgoing::FlushSignal,
    state_machine::Raft,
    types::{StoredMembership, Vote, core_leader},
    wire,
};
use crate::{
    base::{
        batcher::Batcher,
        overlap::{MAX_UNDER_WAY, Overlap},
    },
    cluster::peer::{Kept, Node, Peers},
};

/// The reads that wait for a quorum to confirm that this replica leads.
pub(super) type PendingReads = Batcher<Result<pb::LogId, ProposeError>>;

impl Consensus {
    /// Returns the index up to which a linearizable read that begins now must have applied the log. A quorum confirms
    /// it, so only the raft leader can answer.
    pub(crate) async fn read_index(&self) -> Result<u64, ProposeError> {
        self.read_log_id().await.map(|id| id.index)
    }

    /// Does the same as [`Self::read_index`], and returns the whole log id. Concurrent reads share a confirmation.
    pub(crate) async fn read_log_id(&self) -> Result<pb::LogId, ProposeError> {
        tokio::select! {
            biased;
            answer = self.inner.reads.wait() => answer,
            () = self.inner.stopping.cancelled() => Err(ProposeError::Stopped("it is shutting down".into())),
        }
    }
}

/// Asks the voters whether this replica still leads.
pub(super) struct Confirmations {
    pub(super) raft: Raft,
    pub(super) peers: Peers,
    pub(super) leadership: LeadershipWatch,
    pub(super) flush: FlushSignal,
    pub(super) links: Mutex<BTreeMap<u64, VoterLink>>,
}

/// The connection to one voter, with a place for each question that is under way.
pub(super) struct VoterLink {
    vote: Vote,
    connection: Kept,
    places: Arc<Semaphore>,
}

impl Confirmations {
    /// Answers batches of reads. Never returns.
    pub(super) async fn run(self, reads: Arc<PendingReads>) {
        let this = &self;
        let overlap = || Overlap::for_round_trip(this.peers.distance().majority);
        reads.answer_all(overlap, |batch| async move { batch.answer(&this.confirm().await) }).await;
    }

    async fn confirm(&self) -> Result<pb::LogId, ProposeError> {
        let state = super::read_state(&self.raft, |state| {
            (*state.vote_ref(), state.local_committed().copied(), Arc::clone(state.membership_state.effective()))
        });
        let (vote, committed, members) = state.await.map_err(|fatal| super::stopped(&fatal))?;
        let committed = committed.ok_or(ProposeError::NotLeader)?;
        if tenure_lease::bug!("bug_read_deposed") {
            // A replica that takes itself for the raft leader answers without a quorum (etcd#20418, Jepsen's Redis-Raft).
            return Ok(wire::log_id_to(&committed));
        }
        // Only with an entry of its own does a raft leader know all that earlier ones have committed.
        let leads = committed.committed_leader_id() == vote.leader_id()
            && self.leadership.current().leading == Some(core_leader(&committed));
        if !leads || !self.has_quorum(vote, &members).await {
            return Err(ProposeError::NotLeader);
        }
        // A read at another replica waits until that replica has heard of the commit.
        self.flush.send();
        Ok(wire::log_id_to(&committed))
    }

    /// Tells whether a majority has given no later vote. While the voters change, the old and the new ones must agree.
    async fn has_quorum(&self, vote: Vote, members: &StoredMembership) -> bool {
        let (me, members) = (vote.leader_id().node_id, members.membership());
        let sets = members.get_joint_config();
        let is_asked = |id: &u64| *id != me && sets.iter().any(|voters| voters.contains(id));
        self.links.lock().retain(|id, link| link.vote == vote && is_asked(id));
        let mut answers: FuturesUnordered<_> =
            members.nodes().filter(|(id, _)| is_asked(id)).map(|(id, node)| self.ask(*id, node, vote)).collect();
        let mut loyal = BTreeSet::from([me]);
        while !sets.iter().all(|voters| 2 * voters.intersection(&loyal).count() > voters.len()) {
            let Some(answer) = answers.next().await else { return false };
            loyal.extend(answer);
        }
        true
    }

    /// Returns the node id of a voter if it still follows this vote.
    async fn ask(&self, id: u64, node: &Node, vote: Vote) -> Option<u64> {
        let (client, places) = {
            let new = || VoterLink { vote, connection: Kept::default(), places: Semaphore::new(MAX_UNDER_WAY).into() };
            let mut links = self.links.lock();
            let link = links.entry(id).or_insert_with(new);
            (link.connection.to(&self.peers, id, node), Arc::clone(&link.places))
        };
        let (place, patience) = (places.acquire_owned().await.ok()?, self.peers.timing().raft_call(id));
        let heartbeat = AppendEntriesRequest { vote, prev_log_id: None, leader_commit: None, entries: Vec::new() };
        // The call goes on when the quorum is complete without it, because a peer ends a connection with many resets.
        let call = tokio::spawn(async move {
            let _place = place;
            heartbeats::exchange(client, heartbeat, patience).await
        });
        matches!(call.await, Ok(Ok(Ok(_)))).then_some(id)
    }
}
