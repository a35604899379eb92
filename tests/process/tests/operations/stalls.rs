//! Disks, networks and readers of the log that take long, or never answer.

use std::time::Duration;

use anyhow::ensure;
use tenure_tests::{
    Cluster, Settings, page,
    slow_disk::{self, HANGS, delay_syncs},
    v1,
    wait::eventually,
};

use crate::operator::{granted, healthy, logged, metric, run, start_led_by_first, times_logged, unhealthy};

async fn with_slow_disks(name: &str, settings: Settings) -> anyhow::Result<Cluster> {
    let mut cluster = Cluster::prepare(name, settings)?;
    cluster.replicas.iter_mut().try_for_each(slow_disk::install)?;
    start_led_by_first(&mut cluster).await?;
    Ok(cluster)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn raft_leader_whose_disk_hangs_is_unhealthy_at_once_and_hands_over() -> anyhow::Result<()> {
    let mut cluster = with_slow_disks("hung", Settings::calm()).await?;
    let hung = &cluster.replicas[0];
    delay_syncs(hung, HANGS)?;
    ensure!(cluster.replicas[1].api.problems().await?.iter().any(|(id, _)| *id == 1));
    logged(hung, "handing over Raft leadership").await?;
    granted(&cluster.replicas[1], "meanwhile", "me").await?;
    unhealthy(&cluster, 1, "for its disk").await?;
    ensure!(metric(hung, "tenure_log_sync_age_seconds").await? >= 2.0);
    delay_syncs(hung, Duration::ZERO)?;
    healthy(&cluster).await?;
    cluster.replica(3)?.kill()?;
    granted(&cluster.replicas[0], "afterwards", "me").await?;
    cluster.passed()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replica_whose_disk_hangs_at_a_new_log_file_answers_probes_and_ends_at_term() -> anyhow::Result<()> {
    let settings = Settings { snapshot_log_bytes: "64KiB", ..Settings::calm() };
    let mut cluster = with_slow_disks("hung-file", settings).await?;
    delay_syncs(&cluster.replicas[2], HANGS)?;
    let put = v1::PutRequest {
        name: "filler".into(),
        annotations: [("a".into(), "x".repeat(9_000))].into(),
        ..Default::default()
    };
    for _ in 0..4 {
        eventually(async || Ok(cluster.api().lease.put(put.clone()).await?)).await?;
    }
    let http = cluster.replicas[2].http.addr();
    eventually(async || {
        ensure!(tokio::time::timeout(Duration::from_secs(5), page(&http, "/readyz")).await??.0 == 503);
        Ok(())
    })
    .await?;
    ensure!(cluster.replica(3)?.terminate().await?.code() == Some(1));
    logged(&cluster.replicas[2], "check its disk").await?;
    cluster.passed()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn disks_that_need_half_a_second_for_a_sync_elect_write_and_read() -> anyhow::Result<()> {
    let mut cluster = with_slow_disks("slow", Settings::failovers()).await?;
    cluster.replicas.iter().try_for_each(|replica| delay_syncs(replica, Duration::from_millis(500)))?;
    let dead = cluster.raft_leader().await?;
    cluster.replica(dead)?.kill()?;
    for replica in cluster.replicas.iter().filter(|replica| replica.running()) {
        let token = granted(replica, "lock", "me").await?.token;
        ensure!(eventually(async || Ok(replica.api.get("default", "lock").await?)).await?.token >= token);
    }
    ensure!(times_logged(&cluster, "the disk of this replica was slow")? > 0);
    cluster.passed()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replica_whose_log_nobody_reads_votes_counts_the_lost_lines_and_ends_at_term() -> anyhow::Result<()> {
    let mut cluster = Cluster::prepare("pipe", Settings::calm())?;
    run("mkfifo", cluster.dir(), "pipe").await?.exited(0)?;
    let pipe = cluster.dir().join("pipe").display().to_string();
    cluster.replica(2)?.wrapper = ["sh", "-c", r#"RUST_LOG=debug exec "$@" 2<>"$0""#, &pipe].map(String::from).into();
    start_led_by_first(&mut cluster).await?;
    eventually(async || {
        granted(&cluster.replicas[1], "noise", "me").await?;
        ensure!(metric(&cluster.replicas[1], "tenure_log_lines_lost_total").await? > 0.0);
        Ok(())
    })
    .await?;
    cluster.replica(1)?.kill()?;
    granted(&cluster.replicas[1], "lock", "me").await?;
    ensure!(cluster.replica(2)?.terminate().await?.success());
    cluster.passed()
}
