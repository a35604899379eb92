//! Replicas that are far from each other, and the time at which they elect.

use std::time::Duration;

use anyhow::ensure;
use futures::future::join_all;
use rustix::process::Signal;
use tenure_tests::{Cluster, Settings, api, clock, proxy::Proxy};

use crate::operator::{granted, healthy, logged, start_led_by_first};

/// Prepares a cluster with a round trip of 200 ms between its replicas.
async fn far(name: &str, top: &'static str) -> anyhow::Result<(Cluster, Vec<Proxy>)> {
    let mut cluster = Cluster::prepare(name, Settings { top, ..Settings::failovers() })?;
    let mut proxies = Vec::new();
    for replica in &mut cluster.replicas {
        let proxy = Proxy::start(&replica.peer.addr()).await?;
        proxy.delay_answers(Duration::from_millis(200));
        replica.advertised_peer = Some(proxy.addr.clone());
        proxies.push(proxy);
    }
    let members = Vec::from_iter(cluster.replicas.iter().map(|replica| (replica.id, replica.peer_addr())));
    cluster.replicas.iter().try_for_each(|replica| cluster.configure(replica, &members, true))?;
    Ok((cluster, proxies))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "measures time: .ci/run timed"]
async fn timed_idle_cluster_whose_round_trip_outlasts_a_heartbeat_keeps_its_term_and_reads() -> anyhow::Result<()> {
    let (mut cluster, _proxies) = far("far", "server_identity = false").await?;
    cluster.start_all().await?;
    healthy(&cluster).await?;
    let (term, begun) = (cluster.api().status().await?.term, clock::now());
    while clock::since(begun) < Duration::from_secs(5) {
        for api in cluster.apis() {
            api.list("default", "").await?;
            ensure!(api.status().await?.term == term);
        }
    }
    cluster.passed()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn follower_becomes_ready_although_some_entry_is_always_under_way() -> anyhow::Result<()> {
    let (mut cluster, _proxies) = far("far-restart", "").await?;
    start_led_by_first(&mut cluster).await?;
    let (token, api) = (granted(&cluster.replicas[0], "busy", "me").await?.token, cluster.replicas[0].api.clone());
    let renew = async |writer: u32| {
        for _ in 0..1_000 {
            tokio::time::sleep(Duration::from_millis(7) * writer).await;
            let _ = api.renew(vec![api::renewal(token)]).await;
        }
    };
    let follower = cluster.replica(2)?;
    follower.kill()?;
    let restart = async {
        // The writers spread over the round trip meanwhile.
        tokio::time::sleep(Duration::from_secs(1)).await;
        follower.spawn()?;
        follower.ready().await
    };
    tokio::select! {
        _ = join_all((0..12).map(renew)) => anyhow::bail!("the writers have ended first"),
        ready = restart => ready?,
    }
    cluster.passed()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replicas_too_far_for_their_timing_say_what_to_configure() -> anyhow::Result<()> {
    let (mut cluster, _proxies) = far("too-far", "raft.round_trip = '120ms'").await?;
    cluster.start_all().await?;
    logged(&cluster.replicas[0], "remove the section [raft]").await?;
    cluster.passed()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn killed_raft_leader_is_replaced_without_an_election_timeout() -> anyhow::Result<()> {
    let top = "raft.election_min = '30s'\nraft.election_max = '60s'";
    let mut cluster = Cluster::prepare("no-timeout", Settings { top, ..Settings::failovers() })?;
    cluster.start_all().await?;
    for lease in ["first", "second"] {
        healthy(&cluster).await?;
        let raft_leader = cluster.raft_leader().await?;
        cluster.replica(raft_leader)?.kill()?;
        granted(cluster.replica(raft_leader % 3 + 1)?, lease, "me").await?;
        cluster.replica(raft_leader)?.spawn()?;
    }
    healthy(&cluster).await?;
    cluster.passed()
}

/// openraft's own timer needs at least 450 ms, and a term of 1 s survives 530 ms.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "measures time: .ci/run timed"]
async fn timed_frozen_raft_leader_is_replaced_when_its_lease_ends() -> anyhow::Result<()> {
    let mut cluster = Cluster::failovers("frozen").await?;
    let mut gaps = Vec::new();
    for round in 0..5 {
        healthy(&cluster).await?;
        let frozen = cluster.raft_leader().await?;
        let follower = cluster.replica(frozen % 3 + 1)?.api.clone();
        let name = format!("lease-{round}");
        let token = follower.grant(api::acquire("default", &name, "me", 60_000)).await?.token;
        let begun = clock::now();
        cluster.replica(frozen)?.signal(Signal::STOP)?;
        follower.renew(vec![api::renewal(token)]).await?;
        gaps.push(clock::since(begun));
        cluster.replica(frozen)?.signal(Signal::CONT)?;
    }
    gaps.sort_unstable();
    println!("renewals took {gaps:?}");
    ensure!(gaps[2] < Duration::from_millis(400), "{gaps:?}");
    cluster.passed()
}
