//! The health of members, and the autopilot.

use anyhow::{Context as _, ensure};
use rustix::process::Signal;
use serde_json::Value;
use tenure_tests::{Cluster, Settings, proxy::Proxy, wait::eventually};

use crate::operator::{configure, granted, says, tenure, times_logged};

/// Waits until the health of a member has stayed the same for three seconds. Returns the whole report.
async fn health_settles(cluster: &Cluster, at: usize, healthy: bool, code: i32) -> anyhow::Result<Value> {
    eventually(async || {
        let report: Value = serde_json::from_str(&tenure(cluster, "cluster health -o json", code).await?.out)?;
        let member = &report["members"][at];
        let seconds: f64 = member["unchangedFor"].as_str().context("no time")?.trim_end_matches('s').parse()?;
        ensure!(member["healthy"] == healthy && seconds >= 3.0, "{report}");
        Ok(report)
    })
    .await
}

async fn add_learner(cluster: &mut Cluster) -> anyhow::Result<()> {
    let learner = cluster.add_replica(4)?;
    learner.spawn()?;
    let add = format!("cluster add-member 4 {} --learner-only", learner.peer_addr());
    tenure(cluster, &add, 0).await.map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dead_voter_stays_a_member_until_a_learner_can_replace_it() -> anyhow::Result<()> {
    let top = "autopilot = { enabled = true, stable_for = '1s', dead_after = '1s' }";
    let mut cluster = Cluster::start("autopilot", Settings { top, ..Settings::failovers() }).await?;
    cluster.replica(3)?.kill()?;
    let report = health_settles(&cluster, 2, false, 1).await?;
    ensure!(
        report["failureTolerance"] == 0 && report["problem"] == "node 3 does not respond to the Raft leader",
        "{report}"
    );
    add_learner(&mut cluster).await?;
    says(&eventually(async || tenure(&cluster, "cluster health", 0).await).await?, "survives the failure of 1")?;
    ensure!(tenure(&cluster, "cluster status -o name", 0).await?.out == "node/1\nnode/2\nnode/4\n");
    cluster.passed()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn learner_is_promoted_only_once_the_autopilot_is_turned_on() -> anyhow::Result<()> {
    let mut cluster = Cluster::failovers("autopilot-off").await?;
    add_learner(&mut cluster).await?;
    ensure!(health_settles(&cluster, 3, true, 0).await?["members"][3]["role"] == "LEARNER");
    configure(&cluster, "[autopilot]\nenabled = true\nstable_for = '1s'\n")?;
    cluster.replicas.iter().try_for_each(|replica| replica.signal(Signal::HUP))?;
    let promoted = async || {
        (!tenure(&cluster, "cluster status", 0).await?.out.contains("LEARNER")).then_some(()).context("a learner")
    };
    eventually(promoted).await?;
    cluster.passed()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn learner_that_only_old_connections_reach_is_not_promoted() -> anyhow::Result<()> {
    let mut cluster = Cluster::calm("autopilot-old-connections").await?;
    let learner = cluster.add_replica(4)?;
    let mut proxy = Proxy::start(&learner.peer.addr()).await?;
    learner.advertised_peer = Some(proxy.addr.clone());
    cluster.configure(&cluster.replicas[3], &[], false)?;
    cluster.replica(4)?.spawn()?;
    let add = format!("cluster add-member 4 {} --learner-only", proxy.addr);
    eventually(async || tenure(&cluster, &add, 0).await).await?;
    health_settles(&cluster, 3, true, 0).await?;

    let complaints = || times_logged(&cluster, "node 4 is not healthy");
    let before = complaints()?;
    proxy.stop_listening().await;
    configure(&cluster, "[autopilot]\nenabled = true\nstable_for = '1s'\n")?;
    cluster.replicas.iter().try_for_each(|replica| replica.signal(Signal::HUP))?;
    // `tenure cluster health` would examine the learner itself, so this waits for the log.
    eventually(async || (complaints()? > before).then_some(()).context("node 4 counts as healthy")).await?;
    ensure!(times_logged(&cluster, "the autopilot is changing")? == 0);
    cluster.passed()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replica_that_stays_a_learner_serves_clients_and_is_promoted_by_nobody() -> anyhow::Result<()> {
    let top = "autopilot = { enabled = true, stable_for = '1s' }";
    let mut cluster = Cluster::start("stays-learner", Settings { top, ..Settings::failovers() }).await?;
    let learner = cluster.add_replica(4)?;
    let config = std::fs::read_to_string(&learner.config)?.replace("[limits]\n", "[limits]\nconnections = 123\n");
    std::fs::write(&learner.config, format!("learner = true\n{config}"))?;
    learner.spawn()?;
    learner.log_with("clients=123 ").await?;
    let add = format!("cluster add-member 4 {}", learner.peer_addr());
    tenure(&cluster, &format!("{add} --learner-only"), 0).await?;
    says(&tenure(&cluster, &add, 1).await?, "learner = true")?;
    ensure!(health_settles(&cluster, 3, true, 0).await?["members"][3]["role"] == "LEARNER");
    ensure!(times_logged(&cluster, "the autopilot")? == 0);

    let token = granted(&cluster.replicas[3], "lease", "me").await?.token;
    let (raft_leader, api) = (cluster.raft_leader().await?, cluster.replicas[3].api.clone());
    cluster.replica(raft_leader)?.kill()?;
    eventually(async || api.renewed(token).await).await?;
    ensure!(api.get("default", "lease").await?.token == token);
    cluster.passed()
}
