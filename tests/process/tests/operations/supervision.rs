//! A replica that has lost a task, a thread or its data says so.

use std::{os::unix::net::UnixDatagram, time::Duration};

use anyhow::{Context as _, ensure};
use tenure_tests::{
    Cluster, Settings, api, page, thread_faults,
    wait::{eventually, eventually_within},
    waiter::Waiter,
};
use tonic_health::pb::{HealthCheckRequest, health_check_response::ServingStatus, health_client::HealthClient};

use crate::operator::{granted, logged, says, start_led_by_first, tenure, unhealthy};

const MINUTE: Duration = Duration::from_secs(60);

fn prepare(name: &str) -> anyhow::Result<Cluster> {
    let mut cluster = Cluster::prepare(name, Settings::calm())?;
    cluster.replicas.iter_mut().try_for_each(thread_faults::install)?;
    Ok(cluster)
}

#[tokio::test]
async fn replica_whose_task_panics_exits_with_the_cause() -> anyhow::Result<()> {
    let mut cluster = prepare("panic")?;
    start_led_by_first(&mut cluster).await?;
    let mut exit = None;
    // A panic may hit a single call, which ends alone. The next one must wait, or it would hit the shutdown.
    for _ in 0..10 {
        thread_faults::panic_once(&cluster.replicas[0], "raft")?;
        let ended = async || cluster.replica(1)?.ended()?.context("no exit yet");
        exit = eventually_within(Duration::from_secs(10), ended).await.ok();
        if exit.is_some() {
            break;
        }
    }
    ensure!(!exit.context("the replica runs on")?.success());
    logged(&cluster.replicas[0], "has panicked").await?;
    granted(&cluster.replicas[1], "afterwards", "me").await?;
    // `passed` looks for panics.
    std::fs::write(&cluster.replicas[0].log, "")?;
    cluster.passed()
}

#[tokio::test]
async fn frozen_thread_of_clients_fails_health_liveness_and_the_watchdog() -> anyhow::Result<()> {
    let mut cluster = prepare("frozen-clients")?;
    let folder = tempfile::tempdir()?;
    let socket = folder.path().join("notify");
    let systemd = UnixDatagram::bind(&socket)?;
    systemd.set_nonblocking(true)?;
    let is_fed = async || {
        tokio::time::sleep(Duration::from_secs(2)).await;
        std::iter::from_fn(|| systemd.recv(&mut [0; 256]).ok()).count() > 0
    };
    cluster.replica(3)?.env.push(("NOTIFY_SOCKET".into(), socket.display().to_string()));
    start_led_by_first(&mut cluster).await?;
    ensure!(is_fed().await);
    let frozen = &cluster.replicas[2];
    thread_faults::freeze(frozen, "clients")?;
    unhealthy(&cluster, 3, "has not been ready").await?;
    eventually_within(MINUTE, async || {
        ensure!(!is_fed().await && page(&frozen.http.addr(), "/healthz").await?.0 == 503);
        Ok(())
    })
    .await?;
    cluster.passed()
}

#[tokio::test]
async fn frozen_thread_of_raft_sheds_waiters_and_fails_grpc_health() -> anyhow::Result<()> {
    let mut cluster = prepare("frozen-raft")?;
    start_led_by_first(&mut cluster).await?;
    let frozen = &cluster.replicas[2];
    granted(frozen, "lock", "first").await?;
    let waiter = Waiter::join(&frozen.api, api::whole("lock", "next")).await?;
    thread_faults::freeze(frozen, "raft")?;
    let ended = waiter.granted().await.unwrap_err();
    ensure!(format!("{ended:#}").contains("a thread of this replica does not respond"), "{ended:#}");
    for service in ["tenure.v1.LeaseService", ""] {
        eventually_within(MINUTE, async || {
            let request = HealthCheckRequest { service: service.into() };
            let response = HealthClient::new(frozen.api.channel.clone()).check(request).await?;
            ensure!(response.get_ref().status() == ServingStatus::NotServing);
            Ok(())
        })
        .await?;
    }
    cluster.passed()
}

#[tokio::test]
async fn status_and_health_describe_the_cluster_beside_an_empty_replica() -> anyhow::Result<()> {
    let mut cluster = Cluster::calm("empty-replica").await?;
    let empty = cluster.replica(3)?;
    empty.kill()?;
    empty.wipe()?;
    empty.spawn()?;
    ensure!(eventually(async || Ok(empty.api.status().await?)).await?.members.is_empty());
    for _ in 0..10 {
        says(&tenure(&cluster, "cluster status", 0).await?, "VOTER")?;
        says(&tenure(&cluster, "cluster health", 1).await?, "VOTER")?;
    }
    cluster.passed()
}
