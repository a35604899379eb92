//! The cluster version: when it rises, and what is refused until then.

use std::{collections::BTreeMap, fs, path::Path};

use anyhow::ensure;
use rustix::process::Signal;
use tenure_tests::{Cluster, api, releases, replica::Replica, stored, wait::eventually};

use crate::operator::{says, tenure};

/// The newest cluster version that this build supports.
pub(crate) const NEWEST: u32 = 12;

/// Starts the previous release on the data of the one before it, as after an upgrade that was not finished.
async fn unfinished_upgrade() -> anyhow::Result<Cluster> {
    let [.., older, previous] = &releases::all()?[..] else { anyhow::bail!("there are not two releases") };
    let mut cluster = stored::cluster::unpack(older)?;
    cluster.replicas.iter_mut().try_for_each(|replica| releases::install(replica, Some(previous)))?;
    cluster.start_all().await?;
    eventually(async || tenure(&cluster, "cluster health", 0).await).await?;
    Ok(cluster)
}

/// Returns the content of every file below a folder.
fn files_in(dir: &Path) -> anyhow::Result<BTreeMap<std::path::PathBuf, Vec<u8>>> {
    let mut files = BTreeMap::new();
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        if path.is_dir() {
            files.extend(files_in(&path)?);
        } else {
            files.insert(path.clone(), fs::read(path)?);
        }
    }
    Ok(files)
}

async fn exits_and_says_what_to_do(replica: &mut Replica) -> anyhow::Result<()> {
    ensure!(replica.exited().await?.code() == Some(1));
    let log = replica.log_tail(3);
    ensure!(log.contains("tenure cluster upgrade --finish") && log.contains("stop all replicas"), "{log}");
    Ok(())
}

/// Checks that the first two replicas still serve, and have not raised the cluster version.
async fn is_untouched(cluster: &mut Cluster) -> anyhow::Result<()> {
    cluster.replicas[..2].iter_mut().try_for_each(Replica::still_alive)?;
    eventually(async || cluster.api().renewed(cluster.api().get("default", "last").await?.token).await).await?;
    says(&tenure(cluster, "cluster status", 0).await?, "the upgrade from cluster version 10")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "builds an older release: .ci/run upgrades"]
async fn older_release_below_the_served_versions_is_left_alone_until_its_upgrade_is_finished() -> anyhow::Result<()> {
    let (mut cluster, previous) = (unfinished_upgrade().await?, releases::latest()?);
    let replica = cluster.replica(3)?;
    replica.kill()?;
    let before = files_in(&replica.data_dir)?;
    releases::install(replica, None)?;
    // The members on record are enough.
    let config = fs::read_to_string(&replica.config)?;
    let sections = config.split("\n[").filter(|section| !section.starts_with("[members]]"));
    let without_members = Vec::from_iter(sections).join("\n[").replace("bootstrap = true", "");
    for config in [without_members, config] {
        fs::write(&replica.config, config)?;
        replica.spawn()?;
        exits_and_says_what_to_do(replica).await?;
        ensure!(files_in(&replica.data_dir)? == before, "the data directory has changed");
    }
    is_untouched(&mut cluster).await?;

    releases::install(cluster.replica(3)?, Some(&previous))?;
    cluster.start_all().await?;
    eventually(async || tenure(&cluster, "cluster upgrade --finish", 0).await).await?;
    cluster.replica(3)?.kill()?;
    releases::install(cluster.replica(3)?, None)?;
    cluster.start_all().await?;
    cluster.replica(3)?.api.grant(api::acquire("default", "upgraded", "me", 60_000)).await?;
    cluster.passed()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "builds an older release: .ci/run upgrades"]
async fn older_release_below_the_served_versions_is_noticed_after_the_start() -> anyhow::Result<()> {
    let mut cluster = unfinished_upgrade().await?;
    // Its log falls behind, so that it cannot be elected.
    cluster.replica(3)?.kill()?;
    eventually(async || cluster.api().grant(api::acquire("default", "missed", "me", 60_000)).await).await?;
    cluster.replicas[..2].iter().try_for_each(|replica| replica.signal(Signal::STOP))?;
    let replica = cluster.replica(3)?;
    releases::install(replica, None)?;
    replica.spawn()?;
    eventually(async || Ok(replica.api.status().await?)).await?;
    ensure!(!replica.serves_soon().await);
    cluster.replicas[..2].iter().try_for_each(|replica| replica.signal(Signal::CONT))?;
    exits_and_says_what_to_do(cluster.replica(3)?).await?;
    is_untouched(&mut cluster).await?;
    cluster.passed()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "builds an older release: .ci/run upgrades"]
async fn older_release_below_the_served_versions_cannot_keep_an_empty_replica() -> anyhow::Result<()> {
    let mut cluster = unfinished_upgrade().await?;
    let replaced = cluster.replica(3)?;
    replaced.kill()?;
    replaced.wipe()?;
    releases::install(replaced, None)?;
    replaced.spawn()?;
    exits_and_says_what_to_do(replaced).await?;

    // Without [[members]], it learns of the cluster only when it is added.
    let added = cluster.add_replica(4)?;
    added.spawn()?;
    eventually(async || Ok(added.api.status().await?)).await?;
    let request =
        tenure_tests::v1::AddMemberRequest { node_id: 4, peer_address: added.peer_addr(), learner_only: true };
    let mut old = cluster.api().cluster;
    tokio::spawn(async move { old.add_member(request).await });
    exits_and_says_what_to_do(cluster.replica(4)?).await?;
    is_untouched(&mut cluster).await?;
    cluster.passed()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_cluster_uses_the_newest_version_and_keeps_changed_limits() -> anyhow::Result<()> {
    let mut cluster = Cluster::failovers("limits").await?;
    says(&tenure(&cluster, "cluster limits --waiters-per-lease 10001", 2).await?, "at most 10000")?;
    cluster.replica(3)?.kill()?;
    eventually(async || tenure(&cluster, "cluster limits --leases-per-namespace 1", 0).await).await?;
    cluster.kill_all()?;
    cluster.start_all().await?;
    cluster.api().grant(api::acquire("default", "first", "me", 60_000)).await?;
    says(&tenure(&cluster, "acquire second --holder me", 1).await?, "NAMESPACE_FULL")?;
    says(&tenure(&cluster, "cluster limits", 0).await?, "1 leases, and a lease 10000 waiters")?;
    says(
        &eventually(async || tenure(&cluster, "cluster upgrade --check", 0).await).await?,
        &format!("any release that supports {NEWEST}"),
    )?;
    cluster.passed()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "builds an older release: .ci/run upgrades"]
async fn older_release_cannot_join_a_new_cluster() -> anyhow::Result<()> {
    let mut cluster = Cluster::calm("old-member").await?;
    let check = async || tenure(&cluster, "cluster upgrade --check", 0).await;
    eventually(async || says(&check().await?, &format!("that supports {NEWEST}"))).await?;
    let old = cluster.add_replica(4)?;
    releases::install(old, Some(&releases::latest()?))?;
    old.spawn()?;
    let add = format!("cluster add-member 4 {}", old.peer_addr());
    eventually(async || says(&tenure(&cluster, &add, 1).await?, "runs an earlier release")).await?;
    cluster.passed()
}
