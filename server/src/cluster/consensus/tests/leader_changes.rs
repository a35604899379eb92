//! What a change of raft leader needs from openraft and from the messages between replicas.

use std::time::Duration;

use futures::StreamExt as _;
use openraft::raft::{AppendEntriesRequest, AppendError};
use tenure_proto::peer::v1 as pb;

use super::{
    super::{
        types::{Vote, log_id},
        wire,
    },
    cluster::Cluster,
    replication::{NEVER, entries, write_all},
};

/// Without the hint, a new raft leader needs about ten round trips to find the end of a follower's log.
#[tokio::test]
async fn conflict_tells_the_raft_leader_where_the_log_of_the_follower_ends() {
    let mut cluster = Cluster::founded(3, NEVER).await;
    write_all(&cluster, &entries(0, 20)).await;
    cluster.agree_on(&entries(0, 20)).await;
    let (id, leading) = cluster.raft_leader().await;
    // Alone, the follower takes part in no election that would change its log.
    for other in [(id + 1) % 3 + 1, id] {
        cluster.replica(other).stop().await;
    }
    let follower = cluster.replica(id % 3 + 1).run().consensus.clone();
    let term = leading.term + 100;
    let beyond = log_id(term, id, 1_000);
    let vote = Vote::new_committed(term, id);
    let probe = AppendEntriesRequest { vote, prev_log_id: Some(beyond), leader_commit: None, entries: Vec::new() };
    // The follower syncs the new vote first, and the response to a heartbeat would not wait for that.
    let requests = futures::stream::iter([Ok(wire::append_to(probe))]);
    let response = follower.append("any replica id".into(), requests).next().await.expect("a response").unwrap();

    let decoded = wire::appended_from(response.clone());
    let Ok(Err(AppendError::Conflict { hint: Some(hint), .. })) = decoded else { panic!("{decoded:?}") };
    assert_eq!(hint.log_ids.last().map(|last| last.index()), Some(follower.progress().last_log_index));
    // An empty hint would mean an empty log to openraft.
    let without_hint = wire::appended_from(pb::AppendResponse { conflict_hint: Vec::new(), ..response });
    assert_eq!(without_hint, Ok(Err(AppendError::Conflict { log_id: beyond, hint: None })));
    cluster.stop().await;
}

#[tokio::test]
async fn only_a_transfer_from_the_current_term_overrides_the_lease_of_the_raft_leader() {
    // The lease of a sole voter never expires, so this does not depend on timing.
    let mut cluster = Cluster::founded(1, NEVER).await;
    cluster.write("entry 0").await;
    let (id, leading) = cluster.raft_leader().await;
    let consensus = cluster.replica(id).run().consensus.clone();
    let is_granted = async |term, leadership_transfer| {
        let vote = Some(pb::Vote { term, node: 2, committed: false });
        let last_log_id = Some(pb::LogId { term: leading.term, node: id, index: 1_000 });
        let request = pb::VoteRequest { vote, last_log_id, leadership_transfer, ..Default::default() };
        consensus.vote(request).await.expect("a response").granted
    };
    assert!(!is_granted(leading.term, true).await, "a delayed transfer from the term before");
    assert!(!is_granted(leading.term + 1, false).await, "an ordinary campaign");
    assert!(is_granted(leading.term + 1, true).await);
    cluster.stop().await;
}

#[tokio::test]
async fn cluster_goes_on_after_a_transfer_to_a_dead_voter() {
    let mut cluster = Cluster::founded(3, NEVER).await;
    write_all(&cluster, &entries(0, 5)).await;
    let (id, leading) = cluster.raft_leader().await;
    let dead = id % 3 + 1;
    cluster.replica(dead).stop().await;
    let consensus = cluster.replica(id).run().consensus.clone();
    let successor = consensus.transfer_leader(Some(dead), Duration::from_secs(5)).await;
    assert_ne!(successor.ok(), Some(dead));
    write_all(&cluster, &entries(5, 10)).await;
    cluster.agree_on(&entries(0, 10)).await;
    assert!(cluster.raft_leader().await.1.term > leading.term);
    cluster.stop().await;
}
