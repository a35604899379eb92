//! Bootstrapping is a one-time act with `tenure cluster init`.

use std::{fs, time::Duration};

use anyhow::{Context as _, ensure};
use tenure_proto::v1::PutRequest;
use tenure_tests::{Cluster, Settings, Tool, api, binaries, tool::Output, wait::eventually};
use tokio::{process::Command, task::JoinSet, time::sleep};

/// Runs `tenure` against one replica.
async fn tenure(cluster: &Cluster, id: u64, line: &str) -> anyhow::Result<Output> {
    let replica = cluster.replicas.iter().find(|replica| replica.id == id).context("no such replica")?;
    let mut command = Command::new(binaries::tenure()?);
    command.args(line.split(' ')).args(["--endpoints", &replica.client.addr()]);
    Tool::spawn(command)?.ended().await
}

/// Lists all replicas in `[[members]]`, and sets `bootstrap = true` only for these.
fn configure(cluster: &Cluster, bootstrapping: &[u64]) -> anyhow::Result<()> {
    let members: Vec<_> = cluster.replicas.iter().map(|replica| (replica.id, replica.peer_addr())).collect();
    cluster
        .replicas
        .iter()
        .try_for_each(|replica| cluster.configure(replica, &members, bootstrapping.contains(&replica.id)))
}

/// Starts all replicas, and waits until each has found that all of them are empty.
async fn start_empty(cluster: &mut Cluster) -> anyhow::Result<()> {
    let waits = |cluster: &Cluster| -> anyhow::Result<Vec<usize>> {
        let logs = cluster.replicas.iter().map(|replica| replica.log_text().unwrap_or_default());
        Ok(logs.map(|log| log.matches("To create a new cluster, run `tenure cluster init`").count()).collect())
    };
    let before = waits(cluster)?;
    cluster.replicas.iter_mut().try_for_each(|replica| replica.spawn())?;
    eventually(async || {
        ensure!(waits(cluster)?.iter().zip(&before).all(|(now, before)| now > before), "a replica does not wait yet");
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn empty_replicas_bootstrap_only_at_init_and_not_again_without_their_volumes() -> anyhow::Result<()> {
    let mut cluster = Cluster::prepare("init", Settings::calm())?;
    configure(&cluster, &[])?;
    start_empty(&mut cluster).await?;
    tenure(&cluster, 1, "acquire migration --holder early --timeout 1s").await?.exited(3)?;

    // Concurrent commands at two replicas create one cluster, although neither replica is the one that bootstraps it.
    let init = async |id| -> anyhow::Result<serde_json::Value> {
        let output = tenure(&cluster, id, "cluster init -o json").await?.exited(0)?;
        Ok(serde_json::from_str(&output.out)?)
    };
    let (second, third) = tokio::try_join!(init(2), init(3))?;
    ensure!(second["clusterId"] == third["clusterId"] && second["members"].as_array().map(Vec::len) == Some(3));
    cluster.start_all().await?;
    let again = tenure(&cluster, 1, "cluster init").await?.exited(0)?;
    ensure!(again.out.contains("already exists: nothing was changed"), "{again:?}");
    let held = cluster.api().grant(api::acquire("default", "migration", "first", 3_600_000)).await?;

    cluster.kill_all()?;
    for replica in &cluster.replicas {
        fs::rename(&replica.data_dir, replica.data_dir.with_extension("volume"))?;
    }
    start_empty(&mut cluster).await?;
    cluster.replicas[0].log_with("is its volume mounted?").await?;
    tenure(&cluster, 1, "acquire migration --holder second --timeout 2s").await?.exited(3)?;

    cluster.kill_all()?;
    for replica in &cluster.replicas {
        replica.wipe()?;
        fs::rename(replica.data_dir.with_extension("volume"), &replica.data_dir)?;
    }
    cluster.start_all().await?;
    ensure!(cluster.api().get("default", "migration").await?.token == held.token);
    cluster.passed()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn init_says_what_prevents_it_and_leaves_no_request_behind() -> anyhow::Result<()> {
    let mut cluster = Cluster::prepare("init-rejected", Settings { replicas: 2, ..Settings::calm() })?;
    configure(&cluster, &[])?;
    let rejects = async |cluster: &Cluster, id, words: &str| {
        eventually(async || {
            let output = tenure(cluster, id, "cluster init --timeout 1s").await?.exited(1)?;
            ensure!(output.err.contains(words), "{output:?}");
            Ok(())
        })
        .await
    };
    cluster.replica(1)?.spawn()?;
    rejects(&cluster, 1, "are required, but these are missing: node 2").await?;
    cluster.replica(2)?.spawn()?;
    cluster.replica(1)?.log_with("To create a new cluster").await?;
    ensure!(cluster.api().status().await?.members.is_empty(), "the failed command has bootstrapped a cluster later");

    eventually(async || tenure(&cluster, 1, "cluster init").await?.exited(0)).await?;
    cluster.start_all().await?;
    let first = cluster.replica(1)?;
    first.kill()?;
    first.wipe()?;
    first.spawn()?;
    rejects(&cluster, 1, "nodes [2] already belong to a cluster").await?;
    cluster.replica(1)?.log_with("Is its volume mounted?").await?;
    cluster.add_replica(3)?.spawn()?;
    rejects(&cluster, 3, "node 3 is not an initial member").await?;
    cluster.passed()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sole_initial_member_without_its_volume_rejects_init_while_its_cluster_runs() -> anyhow::Result<()> {
    let mut cluster = Cluster::one("init-grown").await?;
    cluster.add_replica(2)?.spawn()?;
    let add = format!("cluster add-member 2 {}", cluster.replica(2)?.peer_addr());
    eventually(async || tenure(&cluster, 1, &add).await?.exited(0)).await?;
    cluster.configure(&cluster.replicas[0], &[(1, cluster.replicas[0].peer_addr())], false)?;
    let first = cluster.replica(1)?;
    first.kill()?;
    first.wipe()?;
    first.spawn()?;
    first.log_with("cannot be bootstrapped").await?;
    let rejected = tenure(&cluster, 1, "cluster init --timeout 2s").await?.exited(1)?;
    ensure!(rejected.err.contains("Is the volume of node 1 mounted?"), "{rejected:?}");
    cluster.passed()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn health_notes_the_members_that_would_bootstrap_again() -> anyhow::Result<()> {
    let mut cluster = Cluster::prepare("init-note", Settings::calm())?;
    configure(&cluster, &[1, 3])?;
    cluster.start_all().await?;
    let health =
        async |cluster: &Cluster| eventually(async || tenure(cluster, 2, "cluster health").await?.exited(0)).await;
    let before = health(&cluster).await?.out;
    ensure!(before.contains("\nNote: nodes 1, 3 have bootstrap = true"), "{before}");
    ensure!(before.ends_with("survives the failure of 1 of its healthy voters.\n"), "{before}");

    configure(&cluster, &[])?;
    cluster.kill_all()?;
    cluster.start_all().await?;
    let after = health(&cluster).await?.out;
    ensure!(!after.contains("bootstrap"), "{after}");
    cluster.passed()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn write_that_arrives_during_the_bootstrap_keeps_its_request_id() -> anyhow::Result<()> {
    let mut cluster = Cluster::prepare("write-during-init", Settings::calm())?;
    configure(&cluster, &[])?;
    start_empty(&mut cluster).await?;
    let (mut puts, mut applied) = (JoinSet::new(), Vec::new());
    let put_all_the_time = async {
        for (number, replica) in (0..10_000).zip(cluster.replicas.iter().cycle()) {
            while let Some(ended) = puts.try_join_next() {
                applied.extend(ended.ok().flatten());
            }
            if !applied.is_empty() {
                break;
            }
            let (mut client, name) = (replica.api.lease.clone(), format!("lease-{number}"));
            let put = PutRequest { request_id: name.clone(), name, must_not_exist: true, ..PutRequest::default() };
            puts.spawn(async move { client.put(put.clone()).await.ok().map(|_| put) });
            sleep(Duration::from_millis(5)).await;
        }
    };
    let (init, ()) = tokio::join!(tenure(&cluster, 1, "cluster init"), put_all_the_time);
    init?;

    applied.extend(puts.join_all().await.into_iter().flatten());
    ensure!(!applied.is_empty(), "no put has succeeded");
    for copy in applied {
        cluster.api().lease.put(copy).await.context("a copy was applied again")?;
    }
    cluster.passed()
}
