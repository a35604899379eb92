//! The types with which openraft is instantiated.

use std::fmt;

use bytes::Bytes;
use openraft::{RaftTypeConfig, alias, impls::leader_id_adv, vote::RaftLeaderId as _};
use tenure_lease::Outcome;

use super::runtime::Runtime;
use crate::cluster::peer::Node;

/// An encoded `tenure.peer.v1.Entry`. Consensus never decodes it.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Blob(pub(crate) Bytes);

impl fmt::Debug for Blob {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Blob({} bytes)", self.0.len())
    }
}

impl fmt::Display for Blob {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

/// The outcomes of an entry's commands, in order.
#[derive(Debug, Default)]
pub(crate) struct Outcomes(pub(crate) Vec<Outcome>);

openraft::declare_raft_types!(
    /// The types of this crate, for openraft.
    pub(crate) TypeConfig:
        D = Blob,
        R = Outcomes,
        NodeId = u64,
        Node = Node,
        AsyncRuntime = Runtime,
);

pub(crate) type LeaderId = leader_id_adv::LeaderId<u64, u64>;
pub(crate) type LogId = alias::LogIdOf<TypeConfig>;
pub(crate) type Vote = alias::VoteOf<TypeConfig>;
pub(crate) type Entry = alias::EntryOf<TypeConfig>;
pub(crate) type Payload = <TypeConfig as RaftTypeConfig>::Payload;
pub(crate) type Membership = openraft::Membership<u64, Node>;
pub(crate) type StoredMembership = alias::StoredMembershipOf<TypeConfig>;
pub(crate) type SnapshotMeta = alias::SnapshotMetaOf<TypeConfig>;

/// Builds a log id from its parts.
pub(crate) fn log_id(term: u64, node: u64, index: u64) -> LogId {
    LogId::new(LeaderId::new(term, node), index)
}

/// Returns the leader id of a log id, in the lease table's type.
pub(crate) fn core_leader(id: &LogId) -> tenure_lease::RaftLeaderId {
    let leader = id.committed_leader_id();
    tenure_lease::RaftLeaderId { term: leader.term, node: leader.node_id }
}
