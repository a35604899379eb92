//! The connections for votes and leadership transfers. They are kept because openraft makes a new client for every
//! election, and shared so that a vote uses the connection that its pre-vote has opened.

use std::{collections::HashMap, sync::Arc};

use openraft::raft::VoteRequest;
use parking_lot::Mutex;
use tenure_proto::peer::v1 as pb;

use super::{LeadershipWatch, log_store::log_id_at, types::TypeConfig, wire};
use crate::cluster::peer::{Kept, Node, PeerClient, Peers};

/// One connection to each member. Cheap to clone.
#[derive(Clone)]
pub(super) struct VoteLinks {
    links: Arc<Mutex<HashMap<u64, Kept>>>,
    peers: Peers,
    leadership: LeadershipWatch,
}

impl VoteLinks {
    pub(super) fn new(peers: Peers, leadership: LeadershipWatch) -> Self {
        Self { links: Arc::default(), peers, leadership }
    }

    pub(super) fn to(&self, id: u64, node: &Node) -> PeerClient {
        self.links.lock().entry(id).or_default().to(&self.peers, id, node)
    }

    /// Encodes a vote request, and tells the voter how recent this replica's membership is.
    pub(super) fn encode(&self, request: &VoteRequest<TypeConfig>) -> pb::VoteRequest {
        let known = self.leadership.current();
        let members_at = known.members_at.filter(|_| known.may_lead);
        let membership = members_at.map(|at| wire::log_id_to(&log_id_at(at)));
        pb::VoteRequest { membership, ..wire::vote_request_to(request) }
    }
}
