//! A new replica with a reused node id is never mistaken for the former member.

use std::time::Duration;

use futures::StreamExt as _;
use tenure_proto::peer::v1 as pb;
use tonic::Status;

use super::{
    cluster::{Cluster, Replica, wait_until},
    replication::{NEVER, entries, write_all},
};
use crate::cluster::consensus::Consensus;

/// Several election timeouts of these tests.
const ELECTIONS: Duration = Duration::from_secs(3);

/// Appends one entry of node 2, or sends its heartbeat.
async fn append(consensus: &Consensus, term: u64, entry: Option<pb::LogEntry>) -> Result<(), Status> {
    let index = entry.as_ref().and_then(|entry| entry.log_id).map_or(0, |id| id.index);
    let request = pb::AppendRequest {
        vote: Some(pb::Vote { term, node: 2, committed: true }),
        prev: index.checked_sub(1).map(|index| pb::LogId { term, node: 2, index }),
        leader_commit: None,
        entries: entry.into_iter().collect(),
    };
    let mut responses = consensus.append("second".into(), futures::stream::iter([Ok(request)]));
    responses.next().await.expect("a response").map(drop)
}

/// Returns an entry that makes node 1 the only voter.
fn sole_voter(index: u64, replica_id: &str) -> pb::LogEntry {
    let membership = pb::Membership {
        configs: vec![pb::NodeSet { ids: vec![1] }],
        nodes: vec![pb::MemberNode { id: 1, replica_id: replica_id.into(), ..Default::default() }],
    };
    pb::LogEntry {
        log_id: Some(pb::LogId { term: 1, node: 2, index }),
        payload: Some(pb::log_entry::Payload::Membership(membership)),
    }
}

#[tokio::test]
async fn replica_does_not_campaign_as_the_former_sole_voter_even_after_a_restart() {
    let mut replica = Replica::new(1, NEVER);
    replica.start().await;
    replica.run().identity.join("test-cluster").await.expect("joined");
    append(&replica.run().consensus, 1, Some(sole_voter(0, "former"))).await.expect("appended");
    for _ in 0..2 {
        tokio::time::sleep(ELECTIONS).await;
        let known = replica.run().consensus.leadership().current();
        assert!(known.voters.is_quorum(|id| id == 1) && known.term == 1 && known.leading.is_none(), "{known:?}");
        replica.stop().await;
        replica.start().await;
    }
    let own = sole_voter(1, replica.run().identity.replica_id());
    append(&replica.run().consensus, 1, Some(own)).await.expect("appended");
    wait_until(replica.run(), "it leads under its own replica id", |known| known.leading.is_some()).await;
    replica.stop().await;
}

/// A new replica that campaigned nevertheless would send its log to the learners of that membership.
#[tokio::test]
async fn contradicting_sender_that_is_not_a_voter_is_rejected_and_stops_nobody() {
    let mut cluster = Cluster::founded(1, NEVER).await;
    write_all(&cluster, &entries(0, 5)).await;
    let (_, leading) = cluster.raft_leader().await;
    let consensus = cluster.replica(1).run().consensus.clone();
    let term = leading.term + 1;
    let blank = pb::LogEntry {
        log_id: Some(pb::LogId { term, node: 2, index: 2 }),
        payload: Some(pb::log_entry::Payload::Blank(true)),
    };
    for entry in [Some(blank), None] {
        let rejected = append(&consensus, term, entry).await.expect_err("it is rejected");
        assert!(rejected.message().contains("not a voter"), "{rejected}");
    }
    write_all(&cluster, &entries(5, 10)).await;
    assert_eq!(cluster.raft_leader().await.1, leading);
    assert_eq!(consensus.inner.diverged.get(), None);
    cluster.stop().await;
}
