//! Stopped processes. The time for which the whole cluster was stopped does not count, and a raft leader that was
//! replaced during its pause does no harm.

use std::{sync::Arc, time::Duration};

use anyhow::ensure;
use rustix::process::Signal;
use tenure_tests::{
    Cluster, History, api, clock,
    v1::lease,
    wait::{answered, eventually},
    watcher::Watcher,
    workload::{Ending, Holder, Outcome, Plan},
};

use crate::peer_port::Impostor;

/// Returns the length of a pause: 6 s, or 30 s with `TENURE_TEST_LONG=1`.
fn pause() -> Duration {
    Duration::from_secs(if std::env::var_os("TENURE_TEST_LONG").is_some() { 30 } else { 6 })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stopping_all_replicas_ends_no_lease_with_time_left() -> anyhow::Result<()> {
    let mut cluster = Cluster::failovers("sigstop-all").await?;
    // The durations are shorter than the pause. All leases would be over if the lease clock ran on.
    let apis = cluster.apis();
    let grants =
        (0..30_usize).map(|at| apis[at % 3].grant(api::acquire("default", &format!("lease-{at}"), "me", 5000)));
    let held = futures::future::try_join_all(grants).await?;
    let before = cluster.api().status().await?.lease_clock_ms;
    for replica in &cluster.replicas {
        replica.signal(Signal::STOP)?;
    }
    tokio::time::sleep(pause()).await;
    for replica in &cluster.replicas {
        replica.signal(Signal::CONT)?;
    }
    let continued = clock::now();
    for replica in &mut cluster.replicas {
        replica.ready().await?;
    }
    // A linearizable read shows the state of a quorum.
    let after = answered(|| async { cluster.api().list("default", "").await }).await?;
    let waited = clock::since(continued);
    for granted in &held {
        let now = after.iter().find(|lease| lease.name == granted.name);
        let kept = now.is_some_and(|now| now.token == granted.token && now.state() == lease::State::Held);
        ensure!(kept, "{} was ended by the pause ({waited:?} after it): {now:?}", granted.name);
    }
    let ran = cluster.api().status().await?.lease_clock_ms.saturating_sub(before);
    println!("the lease clock ran {ran} ms over a pause of {:?}; readable again after {waited:?}", pause());
    let answer = cluster.api().renew(held.iter().map(|lease| api::renewal(lease.token)).collect()).await?;
    for result in &answer.results {
        ensure!(matches!(result.result, Some(tenure_tests::v1::renew_result::Result::Renewed(_))), "{result:?}");
    }
    cluster.passed()
}

/// A CPU quota stops and resumes the replicas in the same way.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "measures time: .ci/run timed"]
async fn timed_throttled_cluster_keeps_its_raft_leader() -> anyhow::Result<()> {
    let mut cluster = Cluster::failovers("throttled").await?;
    let raft_leader = cluster.raft_leader().await?;
    let term = cluster.api().status().await?.term;
    let logged = cluster.replica(raft_leader)?.log_text()?.len();
    for stopped_ms in [90, 190, 290, 390, 990].repeat(4) {
        cluster.replicas.iter().try_for_each(|replica| replica.signal(Signal::STOP))?;
        tokio::time::sleep(Duration::from_millis(stopped_ms)).await;
        // The followers have their turn first, and find that the raft leader has been silent.
        for is_leader in [false, true] {
            let mut resumed = cluster.replicas.iter().filter(|replica| (replica.id == raft_leader) == is_leader);
            resumed.try_for_each(|replica| replica.signal(Signal::CONT))?;
            tokio::time::sleep(Duration::from_millis(30)).await;
        }
    }
    let log = cluster.replica(raft_leader)?.log_text()?;
    ensure!(!log[logged..].contains("NoQuorum"), "the Raft leader has stepped down");
    ensure!(cluster.api().status().await?.term == term, "there was an election");
    cluster.passed()
}

/// Followers that report 3 s without serving may refuse their raft leader.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pause_does_not_count_as_time_without_serving() -> anyhow::Result<()> {
    let mut cluster = Cluster::calm("sigstop-unserved").await?;
    let member = Impostor::of(&mut cluster, 2, 1).await?;
    let before = member.vitals().await?.unserved_ms;
    cluster.replicas.iter().try_for_each(|replica| replica.signal(Signal::STOP))?;
    tokio::time::sleep(pause()).await;
    // A replica that resumes alone cannot serve, so nothing resets its count.
    cluster.replica(1)?.signal(Signal::CONT)?;
    let after = eventually(async || member.vitals().await).await?.unserved_ms;
    ensure!(after < before + 4_000, "{before} ms without serving before the pause, and {after} ms after it");
    cluster.replicas.iter().try_for_each(|replica| replica.signal(Signal::CONT))?;
    cluster.passed()
}

/// Otherwise a restarted replica could never help to replace a raft leader that does not reach it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn recovery_counts_as_time_without_serving() -> anyhow::Result<()> {
    let mut cluster = Cluster::calm("restart-unserved").await?;
    let member = Impostor::of(&mut cluster, 2, 1).await?;
    cluster.kill_all()?;
    // Without a raft leader, the recovery does not end.
    cluster.replica(1)?.spawn()?;
    eventually(async || {
        let unserved_ms = member.vitals().await?.unserved_ms;
        ensure!(unserved_ms >= 1_000, "{unserved_ms} ms without serving");
        Ok(())
    })
    .await?;
    cluster.passed()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "measures time: .ci/run timed"]
async fn timed_replicas_that_were_all_stopped_go_on_at_once_and_without_an_election() -> anyhow::Result<()> {
    let cluster = Cluster::calm("sigstop-no-election").await?;
    let follower = cluster.followers_first().await?.remove(0);
    let term = follower.status().await?.term;
    let mut waits = Vec::new();
    for round in 0..3 {
        // The pause outlasts every election timeout of this timing. The followers resume first.
        let raft_leader = cluster.raft_leader().await?;
        let mut replicas = Vec::from_iter(&cluster.replicas);
        replicas.sort_by_key(|replica| replica.id == raft_leader);
        replicas.iter().rev().try_for_each(|replica| replica.signal(Signal::STOP))?;
        tokio::time::sleep(Duration::from_secs(3)).await;
        for replica in replicas {
            tokio::time::sleep(Duration::from_millis(50)).await;
            replica.signal(Signal::CONT)?;
        }
        let continued = clock::now();
        follower.grant(api::acquire("default", &format!("lease-{round}"), "me", 60_000)).await?;
        waits.push(clock::since(continued));
        ensure!(follower.status().await?.term == term, "pause {round} has caused an election");
    }
    // Two rounds of heartbeats are enough: one finds the quorum, and the next one tells the followers.
    ensure!(waits.iter().any(|wait| *wait < Duration::from_millis(400)), "{waits:?}");
    cluster.passed()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "measures time: .ci/run timed"]
async fn timed_raft_leader_that_slept_through_its_replacement_does_no_harm() -> anyhow::Result<()> {
    let cluster = Cluster::failovers("sigstop-leader").await?;
    let history = Arc::new(History::of("raft-leader-that-slept"));
    let start = cluster.api().grant(api::acquire("load", "first", "me", 1000)).await?.revision;
    let mut watcher = Watcher::recorded(&cluster.apis(), 0, "load", start, &history);
    let mut holders = Vec::new();
    for at in 0..12_usize {
        // Each lease has two users. The second one waits for the first one to fail.
        let mut plan =
            Plan::new("load", &format!("lease-{}", at / 2), &format!("holder-{at}"), 3000, &cluster.apis(), at);
        plan.wait_ms = Some(60_000);
        let mut holder = Holder::spawn(plan, Arc::clone(&history));
        if at % 2 == 0 {
            holder.granted().await?;
        }
        holders.push(holder);
    }
    for _ in 0..2 {
        let raft_leader = cluster.raft_leader().await?;
        let stopped = cluster.replicas.iter().find(|replica| replica.id == raft_leader).expect("is one of them");
        let fault = history.fault("SIGSTOP", raft_leader);
        stopped.signal(Signal::STOP)?;
        tokio::time::sleep(Duration::from_secs(4)).await;
        stopped.signal(Signal::CONT)?;
        history.healed(fault);
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    for (at, holder) in holders.into_iter().enumerate() {
        if at % 2 == 1 {
            continue;
        }
        let lease = holder.plan.lease.clone();
        let hold = holder.stop(Ending::Silence).await?;
        ensure!(hold.outcome == Outcome::Stopped(Ending::Silence), "{lease} was not kept: {hold:?}");
    }
    let end = history.witness(&cluster.api(), "load", start).await?;
    watcher.reached(end).await?;
    watcher.stop().await?;
    history.replicas(&cluster.settled().await?);
    history.check()?;
    cluster.passed()
}
