//! Membership changes that meet a failure leave a serving cluster.

use anyhow::ensure;
use tenure_tests::{
    Cluster, Settings, api,
    v1::{AddMemberRequest, RemoveMemberRequest, TransferLeaderRequest},
    wait::eventually,
};
use tonic::Code;

async fn start_led_by_first(test: &str, replicas: u64) -> anyhow::Result<Cluster> {
    let cluster = Cluster::start(test, Settings { replicas, ..Settings::calm() }).await?;
    eventually(async || Ok(cluster.api().cluster.transfer_leader(TransferLeaderRequest { node_id: 1 }).await?)).await?;
    cluster.settled().await?;
    Ok(cluster)
}

async fn replace(cluster: &mut Cluster, node_id: u64) -> anyhow::Result<()> {
    cluster.replica(node_id)?.kill()?;
    eventually(async || match cluster.api().cluster.remove_member(RemoveMemberRequest { node_id }).await {
        Err(status) if status.code() != Code::NotFound => Err(status.into()),
        _ => Ok(()),
    })
    .await?;
    let replica = cluster.replica(node_id)?;
    replica.wipe()?;
    replica.spawn()?;
    let request = AddMemberRequest { node_id, peer_address: replica.peer_addr(), learner_only: false };
    eventually(async || Ok(cluster.api().cluster.add_member(request.clone()).await?)).await?;
    cluster.replica(node_id)?.ready().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn voter_that_missed_two_replacements_forms_a_quorum_with_the_new_members() -> anyhow::Result<()> {
    let mut cluster = start_led_by_first("missed-replacements", 5).await?;
    cluster.replica(5)?.kill()?;
    replace(&mut cluster, 3).await?;
    replace(&mut cluster, 4).await?;
    let held = cluster.api().grant(api::acquire("default", "db", "first", 3_600_000)).await?;
    cluster.settled().await?;
    cluster.replica(1)?.kill()?;
    cluster.replica(2)?.kill()?;
    cluster.replica(5)?.spawn()?;

    let fifth = cluster.replica(5)?.api.clone();
    ensure!(eventually(async || Ok(fifth.get("default", "db").await?)).await?.token == held.token);
    for id in [3, 4] {
        let log = cluster.replica(id)?.log_text()?;
        let after_joining = log.rsplit("joined a cluster").next().unwrap_or_default();
        ensure!(!after_joining.contains("remove member"), "{after_joining}");
    }
    cluster.passed()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn removal_just_after_another_voter_has_failed_is_rejected() -> anyhow::Result<()> {
    let mut cluster = start_led_by_first("removal-after-failure", 3).await?;
    cluster.replica(3)?.kill()?;
    let removal = cluster.api().cluster.remove_member(RemoveMemberRequest { node_id: 2 }).await;
    let is_rejected = |status: &tonic::Status| {
        status.code() == Code::FailedPrecondition && status.message().contains("the cluster would stop")
    };
    ensure!(removal.as_ref().is_err_and(is_rejected), "{removal:?}");
    cluster.api().grant(api::acquire("default", "after", "me", 600_000)).await?;
    let left = cluster.api().cluster.remove_member(RemoveMemberRequest { node_id: 3 }).await?.into_inner();
    ensure!(left.members.len() == 2, "{left:?}");
    cluster.passed()
}
