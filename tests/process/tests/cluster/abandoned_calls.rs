//! A reclaim that its client has given up during an outage does not take the lease when the cluster returns.

use std::time::Duration;

use anyhow::ensure;
use tenure_tests::{
    Api, Cluster, api, v1,
    wait::{answered, eventually},
};
use tokio::time::timeout;
use tonic::Request;

fn reclaim(node: &str, id: &str) -> v1::AcquireRequest {
    v1::AcquireRequest { request_id: id.into(), reclaim: true, ..api::acquire("nodes", node, node, 600_000) }
}

/// Sends a reclaim to a replica without a quorum, and cancels it.
async fn abandon_reclaim(api: &Api) -> anyhow::Result<()> {
    let reach = async || eventually(async || Ok(api.status().await?)).await;
    reach().await?;
    // The replica may wait for a Raft leader for longer than the test lasts.
    let mut request = Request::new(reclaim("web", "abandoned"));
    request.set_timeout(Duration::from_secs(3_600));
    let response = timeout(Duration::from_millis(300), api.lease.clone().acquire(request)).await;
    ensure!(!matches!(response, Ok(Ok(_))), "a replica without a quorum has responded");
    // This follows the cancellation on the same connection.
    reach().await.map(drop)
}

/// Ends the outage, and checks that the token still holds the lease after a later write through the same replica.
async fn is_kept(mut cluster: Cluster, api: &Api, token: u64) -> anyhow::Result<()> {
    for replica in cluster.replicas.iter_mut().filter(|replica| !replica.running()) {
        replica.spawn()?;
    }
    answered(|| api.acquire(reclaim("db", "later"))).await?;
    let lease = answered(|| api.get("nodes", "web")).await?;
    ensure!(lease.token == token, "the abandoned call was granted: {lease:?}");
    cluster.passed()
}

#[tokio::test]
async fn reclaim_that_waits_for_a_raft_leader_is_dropped() -> anyhow::Result<()> {
    let mut cluster = Cluster::calm("abandoned-unsent").await?;
    let token = cluster.api().grant(reclaim("web", "first")).await?.token;
    let follower = cluster.raft_leader().await? % 3 + 1;
    cluster.kill_all()?;
    cluster.replica(follower)?.spawn()?;
    let api = Api::new(&cluster.replica(follower)?.api.addr);
    abandon_reclaim(&api).await?;
    is_kept(cluster, &api, token).await
}

#[tokio::test]
async fn reclaim_that_went_to_a_frozen_raft_leader_is_not_sent_again() -> anyhow::Result<()> {
    let mut cluster = Cluster::calm("abandoned-in-doubt").await?;
    let raft_leader = cluster.raft_leader().await?;
    let follower = raft_leader % 3 + 1;
    let api = cluster.replica(follower)?.api.clone();
    let token = api.grant(reclaim("web", "first")).await?.token;
    cluster.replica(follower % 3 + 1)?.kill()?;
    cluster.replica(raft_leader)?.freeze()?;
    abandon_reclaim(&api).await?;
    cluster.replica(raft_leader)?.kill()?;
    is_kept(cluster, &api, token).await
}
