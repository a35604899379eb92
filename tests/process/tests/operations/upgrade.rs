//! A rolling upgrade from the previous release and back, and the commands that need a newer cluster version.

use std::{path::Path, sync::Arc};

use anyhow::ensure;
use tenure_tests::{
    Cluster, History, Settings, api, installed, v1,
    workload::{Ending, Holder, Outcome, Plan},
};

use crate::operator::{eventually, says, tenure};

/// Writes until the raft leader tries to send a snapshot to a stopped replica. No number of writes ensures that, because
/// the raft leader keeps the entries that it is trying to send.
async fn write_until_snapshot_is_needed(cluster: &mut Cluster, id: u64) -> anyhow::Result<()> {
    let other = cluster.replica(id % 3 + 1)?.api.clone();
    let words = format!("sending a snapshot peer={id}");
    let attempts = || -> anyhow::Result<usize> {
        cluster.replicas.iter().map(|replica| Ok(replica.log_text()?.matches(&words).count())).sum()
    };
    let before = attempts()?;
    // A put that changes nothing fills the log, and not the snapshots.
    let annotations = [("text".to_owned(), "x".repeat(1_000))].into();
    let put = v1::PutRequest { name: "filler".into(), annotations, ..Default::default() };
    eventually(async || {
        for _ in 0..200 {
            other.lease.clone().put(put.clone()).await?;
        }
        ensure!(attempts()? > before, "the raft leader still has the entries that replica {id} lacks");
        Ok(())
    })
    .await
}

/// Restarts a replica with another program, after so many writes that it needs a snapshot from a raft leader. `None`
/// stands for this build. Then compares the states of all replicas.
async fn replace(cluster: &mut Cluster, id: u64, program: Option<&Path>) -> anyhow::Result<()> {
    eventually(async || tenure(cluster, "cluster upgrade --check", 0).await).await?;
    let received =
        |cluster: &mut Cluster| anyhow::Ok(cluster.replica(id)?.log_text()?.matches("snapshot received").count());
    let before = received(cluster)?;
    ensure!(cluster.replica(id)?.terminate().await?.success());
    write_until_snapshot_is_needed(cluster, id).await?;
    eventually(async || tenure(cluster, "cluster upgrade --check", 1).await).await?;
    cluster.replica(id)?.program = program.map(Path::to_owned);
    cluster.start_all().await?;
    let statuses = cluster.settled().await?;
    ensure!(statuses.iter().all(|status| status.state_hash == statuses[0].state_hash), "{statuses:?}");
    ensure!(received(cluster)? > before, "replica {id} needed no snapshot");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_rolls_from_the_previous_release_and_back_and_loses_no_lease() -> anyhow::Result<()> {
    let Some(previous) = installed::previous_release()? else {
        println!("skipped: git does not have the previous release here");
        return Ok(());
    };
    let mut cluster = Cluster::prepare("upgrade", Settings { snapshot_log_bytes: "64KiB", ..Settings::default() })?;
    cluster.replicas.iter_mut().for_each(|replica| replica.program = Some(previous.clone()));
    cluster.start_all().await?;
    let (history, mut holders) = (Arc::new(History::of("upgrade")), Vec::new());
    for n in 0..20 {
        let plan = Plan::new("rolled", &format!("lease-{n}"), &format!("holder-{n}"), 3_000, &cluster.apis(), n);
        let mut holder = Holder::spawn(plan, Arc::clone(&history));
        holder.granted().await?;
        holders.push(holder);
    }

    let new_command = &format!("cluster limits --waiters-per-lease 7 --endpoints {}", cluster.api().addr);
    for id in 1..=2 {
        replace(&mut cluster, id, None).await?;
        says(&tenure(&cluster, new_command, 1).await?, &format!("node {} supports only 4", id + 1))?;
    }
    replace(&mut cluster, 3, None).await?;
    says(
        &eventually(async || tenure(&cluster, "cluster upgrade --check", 0).await).await?,
        "is 6. Every program that supports 4",
    )?;
    for id in 1..=3 {
        replace(&mut cluster, id, Some(&previous)).await?;
    }

    let mut renewals = 0;
    for holder in holders {
        let hold = holder.stop(Ending::Release).await?;
        ensure!(hold.outcome == Outcome::Stopped(Ending::Release), "{hold:?}");
        renewals += hold.renewals;
    }
    history.check()?;
    println!("6 restarts with 6 snapshots received, {renewals} renewals of 20 leases of 3 s, none lost");
    cluster.passed()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn upgraded_cluster_needs_all_members_only_for_its_first_new_command() -> anyhow::Result<()> {
    let Some(previous) = installed::previous_release()? else { return Ok(()) };
    let mut cluster = Cluster::prepare("first-use", Settings::default())?;
    for program in [Some(previous), None] {
        cluster.kill_all()?;
        cluster.replicas.iter_mut().for_each(|replica| replica.program.clone_from(&program));
        cluster.start_all().await?;
        cluster.settled().await?;
    }
    for name in ["first", "second"] {
        cluster.api().grant(api::acquire("default", name, "me", 600_000)).await?;
    }
    cluster.replica(3)?.kill()?;
    says(&tenure(&cluster, "revoke first", 1).await?, "node 3 does not answer")?;
    cluster.start_all().await?;
    eventually(async || tenure(&cluster, "revoke first", 0).await).await?;
    cluster.replica(3)?.kill()?;
    tenure(&cluster, "revoke second", 0).await?;
    cluster.passed()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_cluster_uses_the_newest_version_and_keeps_changed_limits() -> anyhow::Result<()> {
    let mut cluster = Cluster::three("limits").await?;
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
        "Every program that supports 6",
    )?;

    if let Some(previous) = installed::previous_release()? {
        let old = cluster.add_replica(4)?;
        old.program = Some(previous);
        old.spawn()?;
        let add = format!("cluster add-member 4 {}", old.peer_addr());
        says(&tenure(&cluster, &add, 1).await?, "supports only cluster version 4")?;
    }
    cluster.passed()
}
