//! Votes that somebody forged, of terms that no election has reached.

use tenure_proto::peer::v1::{LogId, Vote, VoteRequest, VoteResponse};

use super::{
    cluster::{Cluster, Replica, wait_until},
    replication::{NEVER, entries, write_all},
};

/// The distance by which a term may be ahead to be accepted at once.
const MAX_TERM_JUMP: u64 = 1 << 20;

/// Requests a replica's vote through another replica, in the name of the third, with a log that is newer than any.
async fn forge(cluster: &mut Cluster, through: u64, to: u64, term: u64) -> Result<VoteResponse, tonic::Status> {
    let node = cluster.replica(to).node.clone();
    let from = 6 - through - to;
    let mut client = cluster.replica(through).run().peers.dial(to, &node);
    let vote = Some(Vote { term, node: from, committed: false });
    let last_log_id = Some(LogId { term: term - 1, node: from, index: 1 << 40 });
    client
        .vote(VoteRequest { vote, last_log_id, leadership_transfer: true, ..Default::default() })
        .await
        .map(tonic::Response::into_inner)
}

#[tokio::test]
async fn one_vote_of_the_last_term_does_not_end_all_elections() {
    let mut cluster = Cluster::founded(3, NEVER).await;
    write_all(&cluster, &entries(0, 5)).await;
    for to in 1..=3 {
        let refused = forge(&mut cluster, to % 3 + 1, to, (1 << 60) - 1).await.expect_err("nobody is there yet");
        assert_eq!(refused.code(), tonic::Code::FailedPrecondition, "{refused}");
    }
    let (id, _) = cluster.raft_leader().await;
    cluster.replica(id).stop().await;
    write_all(&cluster, &entries(5, 10)).await;
    cluster.agree_on(&entries(0, 10)).await;
    cluster.stop().await;
}

#[tokio::test]
async fn replicas_that_were_away_or_are_new_follow_to_a_term_far_ahead() {
    let mut cluster = Cluster::founded(3, NEVER).await;
    write_all(&cluster, &entries(0, 5)).await;
    cluster.replica(3).stop().await;
    let (_, leading) = cluster.raft_leader().await;
    for step in 1..=3 {
        let term = leading.term + 10 + step * (MAX_TERM_JUMP - 10);
        forge(&mut cluster, 1, 2, term).await.expect("believed");
        wait_until(cluster.replica(2).run(), "the term is taken over", |known| known.term >= term).await;
    }
    write_all(&cluster, &entries(5, 10)).await;

    cluster.replica(3).start().await;
    let mut fourth = Replica::new(4, NEVER);
    fourth.start().await;
    fourth.node.replica_id = fourth.run().identity.replica_id().to_owned();
    let (id, _) = cluster.raft_leader().await;
    cluster.replica(id).run().consensus.add_learner(4, fourth.node.clone()).await.expect("added");
    cluster.replicas.push(fourth);
    cluster.agree_on(&entries(0, 10)).await;
    cluster.stop().await;
}
