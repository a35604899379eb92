//! Conversions between openraft's types and `tenure.peer.v1`. Peers and disks can deliver any bytes: decoding returns
//! errors and never panics.

use std::collections::{BTreeMap, BTreeSet};

use openraft::{
    EntryPayload,
    entry::RaftEntry as _,
    raft::{
        AppendEntriesRequest, AppendError, AppendResult, ConflictHint, TransferLeaderRequest, VoteRequest, VoteResponse,
    },
    vote::RaftLeaderId as _,
    vote::RaftVote as _,
};
use tenure_proto::peer::v1 as pb;

use super::types::{
    Blob, Entry, LeaderId, LogId, Membership, Payload, SnapshotMeta, StoredMembership, TypeConfig, Vote, log_id,
};
use crate::cluster::peer::Node;

/// An error in a message of a peer, or in a record on disk.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
pub(crate) enum WireError {
    #[error("{0} is missing")]
    Missing(&'static str),
    #[error("{0}")]
    Wrong(&'static str),
}

/// A bound on terms and indexes. They count up by one, so none comes near it, and openraft can add to them without
/// overflow.
const FAR: u64 = 1 << 60;
/// The longest conflict hint that is used. openraft sends up to 8 log ids.
const MAX_HINT_IDS: usize = 64;

pub(crate) fn log_id_to(id: &LogId) -> pb::LogId {
    let leader = id.committed_leader_id();
    pb::LogId { term: leader.term, node: leader.node_id, index: id.index() }
}

pub(crate) fn log_id_from(id: &pb::LogId) -> Result<LogId, WireError> {
    if id.term >= FAR || id.index >= FAR {
        return Err(WireError::Wrong("a log id out of range"));
    }
    Ok(log_id(id.term, id.node, id.index))
}

fn some_log_id_from(id: Option<&pb::LogId>) -> Result<Option<LogId>, WireError> {
    id.map(log_id_from).transpose()
}

pub(crate) fn vote_to(vote: &Vote) -> pb::Vote {
    let leader = vote.leader_id();
    pb::Vote { term: leader.term, node: leader.node_id, committed: vote.is_committed() }
}

pub(crate) fn vote_from(vote: Option<pb::Vote>) -> Result<Vote, WireError> {
    let vote = vote.ok_or(WireError::Missing("vote"))?;
    if vote.term >= FAR {
        return Err(WireError::Wrong("a term out of range"));
    }
    Ok(Vote::from_leader_id(LeaderId::new(vote.term, vote.node), vote.committed))
}

pub(crate) fn membership_to(membership: &Membership) -> pb::Membership {
    pb::Membership {
        configs: membership
            .get_joint_config()
            .iter()
            .map(|ids| pb::NodeSet { ids: ids.iter().copied().collect() })
            .collect(),
        nodes: membership
            .nodes()
            .map(|(id, node)| pb::MemberNode {
                id: *id,
                peer_address: node.peer_address.clone(),
                client_address: node.client_address.clone(),
                http_address: node.http_address.clone(),
                replica_id: node.replica_id.clone(),
            })
            .collect(),
    }
}

pub(crate) fn membership_from(membership: pb::Membership) -> Result<Membership, WireError> {
    let configs: Vec<BTreeSet<u64>> = membership.configs.into_iter().map(|set| set.ids.into_iter().collect()).collect();
    let nodes: BTreeMap<u64, Node> = membership
        .nodes
        .into_iter()
        .map(|n| {
            (
                n.id,
                Node {
                    peer_address: n.peer_address,
                    client_address: n.client_address,
                    http_address: n.http_address,
                    replica_id: n.replica_id,
                },
            )
        })
        .collect();
    if configs.is_empty() {
        // This is the state before any membership. With an empty voter set, every set of nodes would be a quorum.
        return if nodes.is_empty() {
            Ok(Membership::default())
        } else {
            Err(WireError::Wrong("a membership without voters"))
        };
    }
    Membership::new(configs, nodes)
        .map_err(|_| WireError::Wrong("a membership names a voter without its node, or no voter"))
}

pub(crate) fn entry_to(entry: &Entry) -> pb::LogEntry {
    let payload = match &entry.payload {
        EntryPayload::Blank => pb::log_entry::Payload::Blank(true),
        EntryPayload::Normal(blob) => pb::log_entry::Payload::Normal(blob.0.clone()),
        EntryPayload::Membership(membership) => pb::log_entry::Payload::Membership(membership_to(membership)),
    };
    pb::LogEntry { log_id: Some(log_id_to(&entry.log_id())), payload: Some(payload) }
}

pub(crate) fn entry_from(entry: pb::LogEntry) -> Result<Entry, WireError> {
    let id = entry.log_id.ok_or(WireError::Missing("an entry's log id"))?;
    let payload: Payload = match entry.payload.ok_or(WireError::Missing("an entry's payload"))? {
        pb::log_entry::Payload::Blank(_) => EntryPayload::Blank,
        pb::log_entry::Payload::Normal(bytes) => EntryPayload::Normal(Blob(bytes)),
        pb::log_entry::Payload::Membership(membership) if membership.configs.is_empty() => {
            return Err(WireError::Wrong("a membership without voters"));
        }
        pb::log_entry::Payload::Membership(membership) => EntryPayload::Membership(membership_from(membership)?),
    };
    Ok(Entry::new(log_id_from(&id)?, payload))
}

pub(crate) fn append_to(request: AppendEntriesRequest<TypeConfig>) -> pb::AppendRequest {
    pb::AppendRequest {
        vote: Some(vote_to(&request.vote)),
        prev: request.prev_log_id.as_ref().map(log_id_to),
        leader_commit: request.leader_commit.as_ref().map(log_id_to),
        entries: request.entries.iter().map(entry_to).collect(),
    }
}

/// Decodes an append. Also refuses messages that no raft leader sends and that openraft would not survive: gaps between
/// entries, and entries from after the sender's own term.
pub(crate) fn append_from(request: pb::AppendRequest) -> Result<AppendEntriesRequest<TypeConfig>, WireError> {
    let vote = vote_from(request.vote)?;
    if !vote.is_committed() {
        return Err(WireError::Wrong("an append under a vote that no quorum granted"));
    }
    let prev_log_id = some_log_id_from(request.prev.as_ref())?;
    let entries = request.entries.into_iter().map(entry_from).collect::<Result<Vec<_>, _>>()?;
    let mut before = prev_log_id;
    for entry in &entries {
        let id = entry.log_id();
        let follows = before.is_none_or(|b| {
            b.index().checked_add(1) == Some(id.index()) && b.committed_leader_id() <= id.committed_leader_id()
        });
        if !follows || (before.is_none() && id.index() != 0) {
            return Err(WireError::Wrong("entries do not follow one another"));
        }
        if id.committed_leader_id() > vote.leader_id() {
            return Err(WireError::Wrong("an entry is newer than the Raft leader that sends it"));
        }
        before = Some(id);
    }
    if prev_log_id.is_some_and(|p| p.committed_leader_id() > vote.leader_id()) {
        return Err(WireError::Wrong("the previous entry is newer than the Raft leader that sends it"));
    }
    Ok(AppendEntriesRequest {
        vote,
        prev_log_id,
        entries,
        leader_commit: some_log_id_from(request.leader_commit.as_ref())?,
    })
}

pub(crate) fn appended_to(result: &AppendResult<TypeConfig>) -> pb::AppendResponse {
    use pb::append_response::Result as R;
    let mut conflict_hint = Vec::new();
    let result = match result {
        Ok(last) => R::Appended(pb::Appended { last: last.as_ref().map(log_id_to) }),
        Err(AppendError::Conflict { log_id, hint }) => {
            conflict_hint.extend(hint.iter().flat_map(|hint| &hint.log_ids).map(log_id_to));
            R::Conflict(log_id_to(log_id))
        }
        Err(AppendError::HigherVote(vote)) => R::HigherVote(vote_to(vote)),
    };
    pb::AppendResponse { result: Some(result), conflict_hint }
}

pub(crate) fn appended_from(response: pb::AppendResponse) -> Result<AppendResult<TypeConfig>, WireError> {
    use pb::append_response::Result as R;
    Ok(match response.result.ok_or(WireError::Missing("the result of an append"))? {
        R::Appended(appended) => Ok(some_log_id_from(appended.last.as_ref())?),
        R::Conflict(at) => {
            Err(AppendError::Conflict { log_id: log_id_from(&at)?, hint: hint_from(&response.conflict_hint)? })
        }
        R::HigherVote(vote) => Err(AppendError::HigherVote(vote_from(Some(vote))?)),
    })
}

/// Decodes a conflict hint. Without a usable one, openraft finds the match by bisection.
fn hint_from(ids: &[pb::LogId]) -> Result<Option<ConflictHint<TypeConfig>>, WireError> {
    let ids = ids.iter().map(log_id_from).collect::<Result<Vec<_>, _>>()?;
    let is_usable = (1..=MAX_HINT_IDS).contains(&ids.len()) && ids.is_sorted_by_key(LogId::index);
    Ok(is_usable.then(|| ConflictHint::new(ids)))
}

pub(crate) fn vote_request_to(request: &VoteRequest<TypeConfig>) -> pb::VoteRequest {
    pb::VoteRequest {
        vote: Some(vote_to(&request.vote)),
        last_log_id: request.last_log_id.as_ref().map(log_id_to),
        leadership_transfer: request.leadership_transfer_from.is_some(),
        membership: None,
        leader_is_gone: false,
    }
}

/// Decodes a vote request without its flags, whose meaning depends on the receiver's own vote.
pub(crate) fn vote_request_from(request: pb::VoteRequest) -> Result<VoteRequest<TypeConfig>, WireError> {
    Ok(VoteRequest::new(vote_from(request.vote)?, some_log_id_from(request.last_log_id.as_ref())?))
}

pub(crate) fn vote_response_to(response: &VoteResponse<TypeConfig>) -> pb::VoteResponse {
    pb::VoteResponse {
        vote: Some(vote_to(&response.vote)),
        last_log_id: response.last_log_id.as_ref().map(log_id_to),
        granted: response.vote_granted,
    }
}

pub(crate) fn vote_response_from(response: pb::VoteResponse) -> Result<VoteResponse<TypeConfig>, WireError> {
    Ok(VoteResponse::new(vote_from(response.vote)?, some_log_id_from(response.last_log_id.as_ref())?, response.granted))
}

pub(crate) fn transfer_to(request: &TransferLeaderRequest<TypeConfig>) -> pb::TransferLeaderRequest {
    pb::TransferLeaderRequest {
        from: Some(vote_to(request.from_leader())),
        to: *request.to_node_id(),
        last_log_id: request.last_log_id().map(log_id_to),
    }
}

pub(crate) fn transfer_from(
    request: pb::TransferLeaderRequest,
) -> Result<TransferLeaderRequest<TypeConfig>, WireError> {
    Ok(TransferLeaderRequest::new(
        vote_from(request.from)?,
        request.to,
        some_log_id_from(request.last_log_id.as_ref())?,
    ))
}

pub(crate) fn snapshot_meta_to(meta: &SnapshotMeta) -> pb::SnapshotMeta {
    pb::SnapshotMeta {
        last_log_id: meta.last_log_id.as_ref().map(log_id_to),
        membership_log_id: meta.last_membership.log_id().as_ref().map(log_id_to),
        membership: Some(membership_to(meta.last_membership.membership())),
    }
}

pub(crate) fn snapshot_meta_from(meta: pb::SnapshotMeta) -> Result<SnapshotMeta, WireError> {
    let membership = membership_from(meta.membership.unwrap_or_default())?;
    Ok(SnapshotMeta {
        last_log_id: some_log_id_from(meta.last_log_id.as_ref())?,
        last_membership: StoredMembership::new(some_log_id_from(meta.membership_log_id.as_ref())?, membership),
    })
}
