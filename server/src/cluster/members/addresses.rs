//! The addresses of the members: keeps this replica's own on the cluster's record, and finds members that have moved
//! while no majority could record that.
//!
//! **Invariant**: a member that answers at the address on record keeps its place. Another process with a copy of its
//! data directory is a clone, and stops.

use futures::{
    StreamExt as _,
    future::{join_all, join3},
    stream::FuturesUnordered,
};
use tenure_proto::peer::v1::{ChangeMembersRequest, HelloResponse, MemberNode, change_members_request::Change};
use tokio::time::{sleep, timeout};

use super::{Members, MembershipError, POLL_INTERVAL, POLLS_PER_LOG_LINE, RAFT_LEADER_TIMEOUT, request};
use crate::cluster::{consensus::RaftLeadership, peer::Node};

impl Members {
    /// Keeps the addresses of the other members at hand. Spawn it once.
    pub(crate) async fn follow_addresses(self) {
        let members = self
            .consensus
            .leadership()
            .into_stream()
            .map(|now| now.nodes.values().map(|member| member.node.peer_address.clone()).collect());
        let others = self.configured.iter().filter(|(id, _)| *id != self.consensus.node_id());
        let searches: Vec<_> = others.map(|(id, address)| self.find(*id, address)).collect();
        join3(join_all(searches), self.follow_returns(), self.peers.follow_members(members.boxed())).await;
    }

    /// Calls a member at the address that it has announced, because the majority that could record that may need it.
    ///
    /// The member must be gone from its old address. Silence does not prove that: if it were only cut off, it and a
    /// clone could each complete a majority.
    pub(super) async fn follow_move(&self, id: u64, announced: &str) {
        let known = self.consensus.leadership().current().nodes.get(&id).cloned();
        let Some(node) = known.map(|member| member.node) else { return };
        let old = self.peers.address_of(id, &node);
        if old == announced {
            return;
        }
        let is_gone = self.peers.is_refused_by(id, &node).await
            || self.peers.hello(&old).await.is_ok_and(|hello| hello.replica_id != node.replica_id);
        if is_gone && self.answer_of(&node.replica_id, announced).await.is_some_and(|it| it.peer_address == announced) {
            tracing::info!(peer = id, address = announced, "a member has moved, and responds at a new address");
            self.peers.redirect(id, &node, announced.to_owned());
        }
    }

    /// Calls each member at the address on record again when it answers there. Never returns.
    async fn follow_returns(&self) {
        loop {
            sleep(POLL_INTERVAL).await;
            let nodes = self.consensus.leadership().current().nodes.clone();
            for (id, node) in nodes.iter().map(|(id, member)| (*id, &member.node)) {
                let is_redirected = self.peers.address_of(id, node) != node.peer_address;
                // A process that listens at both addresses names the new one.
                let is_back = |hello: HelloResponse| hello.peer_address == node.peer_address;
                if is_redirected && self.answer_of(&node.replica_id, &node.peer_address).await.is_some_and(is_back) {
                    self.peers.redirect(id, node, node.peer_address.clone());
                }
            }
        }
    }

    /// Calls a member at the address in the configuration, if it answers only there. The search ends for good once the
    /// member has answered at the address on record, so that an old configuration leads nobody to an old copy.
    async fn find(&self, id: u64, configured: &str) {
        let mut leadership = self.consensus.leadership();
        loop {
            let known = leadership.wait_for(|now| !now.nodes.is_empty()).await.map(|now| now.nodes.get(&id).cloned());
            let Some(node) = known.ok().flatten().map(|member| member.node) else { return };
            if node.peer_address == configured || self.answer_of(&node.replica_id, &node.peer_address).await.is_some() {
                return self.peers.redirect(id, &node, node.peer_address.clone());
            }
            if self.peers.address_of(id, &node) != configured
                && self.answer_of(&node.replica_id, configured).await.is_some()
            {
                tracing::info!(peer = id, address = configured, "a member was found at its address in [[members]]");
                self.peers.redirect(id, &node, configured.to_owned());
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Returns the answer of the process at an address, if it has this data directory or a copy of it.
    async fn answer_of(&self, replica_id: &str, address: &str) -> Option<HelloResponse> {
        self.peers.hello(address).await.ok().filter(|hello| hello.replica_id == replica_id)
    }

    /// Refuses the new addresses of a member while another process answers as that member at the address on record. One
    /// process may answer at both, and then names the new one.
    pub(super) async fn refuse_clone(&self, id: u64, on_record: &str, new: &Node) -> Result<(), MembershipError> {
        let address = &new.peer_address;
        if address == on_record
            || self.answer_of(&new.replica_id, on_record).await.is_none_or(|it| it.peer_address == *address)
        {
            return Ok(());
        }
        Err(MembershipError::Refused(format!(
            "node {id} still responds at {on_record}, so the replica at {address} is a clone of it. To move the \
             member, stop it before you copy its data directory. To add a member, give it a different node_id and an \
             empty data directory"
        )))
    }

    /// Puts this replica's addresses on the cluster's record whenever that has others. Returns only if this replica is a
    /// clone, which must stop.
    pub(crate) async fn keep_own_addresses(&self) -> MembershipError {
        let (own_id, mut leadership) = (self.consensus.node_id(), self.consensus.leadership());
        let own = Node {
            peer_address: self.advertise.peer.clone(),
            client_address: self.advertise.client.clone(),
            http_address: self.advertise.http.clone(),
            replica_id: self.identity.replica_id().to_owned(),
        };
        let _ = leadership.wait_for(|now| now.nodes.contains_key(&own_id)).await;
        let mut failures = 0_u32;
        loop {
            let known = leadership.current();
            if known.raft_leader.is_none() && self.is_answered_for(&own).await {
                return MembershipError::Refused(format!(
                    "another process responds as node {own_id} at {}, so this replica is a clone of it. To add a \
                     member, give it a different node_id, its own addresses and an empty data directory",
                    own.peer_address
                ));
            }
            if let Some(on_record) = self.outdated_address(&known, &own) {
                if let Err(refusal) = self.refuse_clone(own_id, &on_record, &own).await {
                    return refusal;
                }
                if failures == 0 {
                    tracing::info!(
                        node = own_id,
                        advertise = ?self.advertise,
                        "the cluster has outdated addresses for this replica: updating them"
                    );
                }
                let announced = self.announce(&known).await;
                failures = if announced.is_ok() { 0 } else { failures.wrapping_add(1) };
                if let Err(error) = announced
                    && failures % POLLS_PER_LOG_LINE == 3
                {
                    tracing::warn!(
                        %error,
                        "the addresses of this replica are not updated yet. If several replicas have moved, or nothing \
                         refuses connections at the old address, list the new peer addresses in [[members]] of every \
                         replica, and restart them"
                    );
                }
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Tells whether the calls for this replica go to another process with a copy of its data directory.
    async fn is_answered_for(&self, own: &Node) -> bool {
        self.answer_of(&own.replica_id, &own.peer_address).await.is_some_and(|it| it.process_id != self.process_id)
    }

    /// Returns the peer address on record, unless the record is right.
    fn outdated_address(&self, known: &RaftLeadership, own: &Node) -> Option<String> {
        let logged = &known.nodes.get(&self.consensus.node_id())?.node;
        if known.removed || logged.replica_id != own.replica_id {
            return None;
        }
        // A replica whose place another process has taken gets no more of the log, and only the raft leader can tell it.
        let told = self.address_at_raft_leader().filter(|it| known.raft_leader.is_none() && *it != own.peer_address);
        told.or_else(|| (logged != own).then(|| logged.peer_address.clone()))
    }

    /// Asks for this replica's addresses to be recorded. It may not know which member leads, nor where that is, so it asks
    /// each to pass the request on.
    async fn announce(&self, known: &RaftLeadership) -> Result<(), MembershipError> {
        let (own_id, peer_address) = (self.consensus.node_id(), self.advertise.peer.clone());
        let change = request(Change::Add(MemberNode { id: own_id, peer_address, ..MemberNode::default() }));
        if known.leading.is_some() {
            return self.change(change).await;
        }
        let change = &ChangeMembersRequest { pass_on: true, ..change };
        // All are asked at once, because each may have to follow the move before a raft leader can be elected.
        let others = known.nodes.iter().filter(|(id, _)| **id != own_id);
        let mut answers = FuturesUnordered::from_iter(others.map(|(id, member)| async move {
            (*id, timeout(RAFT_LEADER_TIMEOUT, self.change_at(*id, &member.node, change.clone())).await)
        }));
        while let Some((id, answer)) = answers.next().await {
            match answer {
                Ok(Ok(())) => return Ok(()),
                Ok(Err(error)) => tracing::debug!(peer = id, %error, "the addresses were not updated"),
                Err(_) => {}
            }
        }
        Err(MembershipError::NoRaftLeader(RAFT_LEADER_TIMEOUT))
    }
}
