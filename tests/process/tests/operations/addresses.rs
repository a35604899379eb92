//! Several replicas come back at other addresses.

use anyhow::ensure;
use tenure_tests::{Cluster, wait::eventually};

use crate::operator::{granted, healthy, tenured};

/// Returns a cluster that has granted a lease, and was killed.
async fn stopped(name: &str) -> anyhow::Result<Cluster> {
    let mut cluster = Cluster::failovers(name).await?;
    granted(&cluster.replicas[0], "before", "me").await?;
    cluster.kill_all()?;
    Ok(cluster)
}

/// Starts all replicas with the present addresses in `[[members]]`, and checks that the cluster records them.
async fn serves_again(mut cluster: Cluster) -> anyhow::Result<()> {
    let members = Vec::from_iter(cluster.replicas.iter().map(|replica| (replica.id, replica.peer_addr())));
    cluster.replicas.iter().try_for_each(|replica| cluster.configure(replica, &members, false))?;
    cluster.start_all().await?;
    healthy(&cluster).await?;
    eventually(async || {
        let on_record = cluster.api().status().await?.members.into_iter().map(|it| (it.node_id, it.peer_address));
        ensure!(Vec::from_iter(on_record) == members);
        Ok(cluster.api().get("default", "before").await?)
    })
    .await?;
    cluster.passed()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_replicas_move_at_once() -> anyhow::Result<()> {
    let mut cluster = stopped("all-move").await?;
    (1..=3).try_for_each(|id| cluster.move_away(id))?;
    serves_again(cluster).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replicas_get_the_addresses_of_each_other() -> anyhow::Result<()> {
    let mut cluster = stopped("swap").await?;
    let [one, two, three] = cluster.replicas.get_disjoint_mut([0, 1, 2])?;
    std::mem::swap(&mut one.peer, &mut two.peer);
    std::mem::swap(&mut two.peer, &mut three.peer);
    serves_again(cluster).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn survivors_of_a_recovery_have_moved() -> anyhow::Result<()> {
    let mut cluster = stopped("survivors-move").await?;
    for id in 1..=3 {
        tenured(&cluster, &format!("recover --data-dir data-{id} --survivors 1,2,3"), 0).await?;
        cluster.move_away(id)?;
    }
    serves_again(cluster).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn follower_passes_a_new_address_on_to_a_raft_leader_that_has_moved_too() -> anyhow::Result<()> {
    let mut cluster = Cluster::failovers("two-move").await?;
    // Replica 1 lacks an entry, so one of the others becomes the raft leader.
    cluster.replica(1)?.kill()?;
    granted(&cluster.replicas[1], "before", "me").await?;
    cluster.kill_all()?;
    (2..=3).try_for_each(|id| cluster.move_away(id))?;
    cluster.start_all().await?;
    healthy(&cluster).await?;
    cluster.passed()
}
