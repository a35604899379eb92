//! A rolling restart of every replica under heartbeats, elections and calls. None of them may fail.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use anyhow::{Context as _, bail, ensure};
use tenure_client::{Acquired, Client, Heartbeat, HeartbeatStatus, LeaderWatch, RunError};
use tenure_tests::{
    Cluster, clock, v1,
    wait::{HANG_TIMEOUT, soon},
};
use tenure_users::{Leading, lead};
use tokio::task::{JoinHandle, JoinSet};

const NODES: usize = 200;
const ELECTIONS: usize = 20;
/// A tenth of the kubelet's duration, rounded up.
const HEARTBEAT: Duration = Duration::from_secs(5);
const LEASE: Duration = Duration::from_secs(6);

fn client(endpoints: &[String]) -> anyhow::Result<Client> {
    Ok(Client::builder().endpoints(endpoints).build()?)
}

/// Makes calls of every kind that may be repeated, until it is stopped. Returns their number, or the first error.
async fn calls(client: Client, at: usize, stop: Arc<AtomicBool>, made: Arc<AtomicU64>) -> anyhow::Result<()> {
    let name = format!("called-{at}");
    while !stop.load(Ordering::Relaxed) {
        let Acquired::Held(lease) =
            client.lease(&name).namespace("calls").duration(LEASE).try_acquire().await.context("acquire")?
        else {
            bail!("{name} is nobody else's");
        };
        let seen = client.get(&name).namespace("calls").await.context("get")?;
        ensure!(seen.token == lease.token(), "a read that does not know of the grant: {seen:?}");
        client
            .raw()
            .list_all(v1::ListRequest { namespace: "calls".into(), page_size: 2, ..Default::default() })
            .await
            .context("list")?;
        client
            .raw()
            .put(v1::PutRequest { namespace: "calls".into(), name: format!("put-{at}"), ..Default::default() })
            .await
            .context("put")?;
        let answer = client
            .raw()
            .renew(vec![v1::RenewItem { token: lease.token(), ..Default::default() }])
            .await
            .context("renew")?;
        ensure!(matches!(answer.results[0].result, Some(v1::renew_result::Result::Renewed(_))), "{answer:?}");
        client.history(&name).namespace("calls").await.context("history")?;
        client.cluster().status().await.context("cluster status")?;
        lease.release().await.context("release")?;
        made.fetch_add(8, Ordering::Relaxed);
    }
    Ok(())
}

/// Checks that only the first elected leader ever shows.
async fn watched(mut observation: LeaderWatch, token: u64) -> anyhow::Result<()> {
    loop {
        let leader = observation.next().await.context("observe")?;
        ensure!(leader.as_ref().is_some_and(|leader| leader.token == token), "changed hands: {leader:?} after {token}");
    }
}

struct Election {
    leadership: Leading,
    waiting: JoinHandle<Result<Leading, RunError>>,
    watching: JoinHandle<anyhow::Result<()>>,
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rolling_restart_loses_no_lease_changes_no_hands_and_fails_no_call() -> anyhow::Result<()> {
    let mut cluster = Cluster::failovers("sdk-roll").await?;
    let endpoints: Vec<String> = cluster.replicas.iter().map(|replica| replica.client.addr()).collect();
    let mut beating = JoinSet::new();
    for at in 0..NODES {
        // Each node has connections of its own, as in a real fleet.
        let mut heartbeat = client(&endpoints)?
            .heartbeat(format!("node-{at}"))
            .duration(HEARTBEAT)
            .renew_every(HEARTBEAT / 4)
            .start()?;
        beating.spawn(async move {
            while !matches!(heartbeat.status(), HeartbeatStatus::Beating { .. }) {
                heartbeat.changed().await;
            }
            heartbeat
        });
    }
    let mut nodes = tokio::time::timeout(2 * HANG_TIMEOUT, beating.join_all()).await.context("not all beat")?;
    let mut elections = Vec::new();
    for at in 0..ELECTIONS {
        let candidate = || -> anyhow::Result<_> {
            Ok(client(&endpoints)?.election(format!("election-{at}")).namespace("elections").duration(LEASE).build()?)
        };
        let (first, second) = (candidate()?, candidate()?);
        let leadership = soon(lead(first)).await??;
        let mut observation = second.observe().await?;
        let leader = observation.next().await?;
        ensure!(leader.is_some_and(|leader| leader.token == leadership.token()));
        let watching = tokio::spawn(watched(observation, leadership.token()));
        let waiting = tokio::spawn(lead(second));
        elections.push(Election { leadership, waiting, watching });
    }
    let (stop, made) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicU64::new(0)));
    let callers: Vec<_> = (0..4)
        .map(|at| Ok(tokio::spawn(calls(client(&endpoints)?, at, Arc::clone(&stop), Arc::clone(&made)))))
        .collect::<anyhow::Result<_>>()?;
    let before: Vec<u64> = nodes.iter().map(token).collect();
    let start = cluster.api().status().await?.header.context("a header")?.revision;

    let begun = clock::now();
    for id in 1..=3 {
        let status = cluster.replica(id)?.terminate().await?;
        ensure!(status.success(), "replica {id}: {status}");
        cluster.start_all().await?;
    }
    // A node that is not renewed would be missed by now.
    tokio::time::sleep(HEARTBEAT + LEASE).await;
    println!("three replicas restarted in {:?}", clock::since(begun).saturating_sub(HEARTBEAT + LEASE));

    stop.store(true, Ordering::Relaxed);
    for caller in callers {
        soon(caller).await??.context("a call that may be sent again failed")?;
    }
    println!("{} calls", made.load(Ordering::Relaxed));
    for (node, before) in nodes.iter_mut().zip(before) {
        ensure!(token(node) == before, "a heartbeat was interrupted: {:?}", node.status());
    }
    for (at, election) in elections.iter().enumerate() {
        let lost = election.leadership.lease().lost_reason();
        ensure!(election.leadership.is_leader() && lost.is_none(), "election {at} was lost: {lost:?}");
        ensure!(
            !election.waiting.is_finished() && !election.watching.is_finished(),
            "election {at} changed hands, or its observer failed"
        );
    }
    // Only the leases that the callers released may have ended.
    let mut ended = client(&endpoints)?.watch().all_namespaces(true).after_revision(start).await?;
    let last = cluster.api().status().await?.header.context("a header")?.revision;
    while ended.revision() < last {
        for event in soon(ended.next()).await?? {
            let lease = &event.lease;
            let expected = ["calls", "tenure-system"].contains(&lease.namespace.as_str());
            ensure!(expected, "{}/{} changed: {event:?}", lease.namespace, lease.name);
        }
    }
    // The waiting candidates have kept their places.
    for election in elections {
        election.watching.abort();
        let token = election.leadership.token();
        election.leadership.resign().await?;
        let next = soon(election.waiting).await???;
        ensure!(next.is_leader() && next.token() > token);
    }
    cluster.passed()
}

fn token(node: &Heartbeat) -> u64 {
    match node.status() {
        HeartbeatStatus::Beating { token } => token,
        _ => 0,
    }
}
