//! Clients that go on when they can: through frozen replicas, full ports, outages and restarts. The suite in sdk-tests
//! has the scenes of late answers, which all SDKs share.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use anyhow::{Context as _, ensure};
use futures::future::try_join_all;
use tenure_client::{
    Acquired, Client, Step,
    clock::{Clock, Readings, SystemClock},
};
use tenure_tests::{
    Cluster,
    proxy::Proxy,
    wait::{eventually, soon},
};

use crate::leases::client;

const SECOND: Duration = Duration::from_secs(1);
const HOUR: Duration = Duration::from_secs(3_600);

#[tokio::test]
async fn panic_hands_nothing_over_while_other_threads_may_work() -> anyhow::Result<()> {
    let cluster = Cluster::one("sdk-panic-keeps").await?;
    let client = client(&cluster);
    let lease = client.lease("import").duration(HOUR).acquire().await?;
    ensure!(tokio::spawn(async move { assert!(!lease.is_held(), "the work panics") }).await.is_err());
    client.settled().await;
    ensure!(matches!(client.lease("import").try_acquire().await?, Acquired::Denied(_)));
    cluster.passed()
}

#[tokio::test]
async fn waiter_leaves_a_frozen_replica_long_before_the_connection_is_given_up() -> anyhow::Result<()> {
    let cluster = Cluster::one("sdk-frozen-waiter").await?;
    let target = cluster.replicas[0].client.addr();
    let proxies = [Proxy::start(&target).await?, Proxy::start(&target).await?];
    let held = client(&cluster).lease("lock").duration(HOUR).acquire().await?;
    let waiter = Client::builder().endpoints(proxies.iter().map(|proxy| &proxy.addr)).build()?;
    let mut attempt = waiter.lease("lock").wait_forever().begin()?;
    ensure!(matches!(soon(attempt.next()).await??, Step::Queued { .. }));
    proxies.iter().find(|proxy| proxy.addr == waiter.endpoint()).context("it uses one")?.cut(true);
    // The pings of HTTP/2 would need 20 s.
    let moved = tokio::time::timeout(15 * SECOND, attempt.next()).await.context("it waits at the frozen one")??;
    ensure!(matches!(moved, Step::Queued { position: 1, .. }), "{moved:?}");
    held.release().await?;
    cluster.passed()
}

#[tokio::test]
async fn client_with_many_leases_leaves_a_replica_that_slows_down_gradually() -> anyhow::Result<()> {
    let cluster = Cluster::one("sdk-slowing").await?;
    let target = cluster.replicas[0].client.addr();
    let proxies = [Proxy::start(&target).await?, Proxy::start(&target).await?];
    let client = Client::builder().endpoints(proxies.iter().map(|proxy| &proxy.addr)).build()?;
    let step = SECOND / 4;
    let mut leases = Vec::new();
    for number in 0..8 {
        leases.push(client.lease(format!("lease-{number}")).duration(6 * SECOND).acquire().await?);
        tokio::time::sleep(step).await;
    }
    // Some answer arrives in every step, but in the end each is later than half of the 3.7 s that its hold has left.
    let slow = proxies.iter().find(|proxy| proxy.addr == client.endpoint()).context("it uses one")?;
    for steps in 1..=10 {
        slow.delay_answers(step * steps);
        tokio::time::sleep(2 * step).await;
    }
    eventually(async || {
        ensure!(client.endpoint() != slow.addr, "it has not hedged");
        Ok(())
    })
    .await?;
    cluster.passed()
}

/// The clocks of this machine, which a test can set forward.
#[derive(Debug, Default)]
struct FastClock(AtomicU64);

impl Clock for FastClock {
    fn readings(&self) -> Readings {
        SystemClock.readings().plus(Duration::from_secs(self.0.load(Ordering::Relaxed)))
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clients_spread_over_the_survivors_and_return_after_a_long_restart() -> anyhow::Result<()> {
    let mut cluster = Cluster::failovers("sdk-home").await?;
    let addresses: Vec<String> = cluster.replicas.iter().map(|replica| replica.client.addr()).collect();
    let clock = Arc::new(FastClock::default());
    let build = |seed| Client::builder().endpoints(&addresses).seed(seed).clock(clock.clone()).build();
    let clients = (0..60).map(build).collect::<Result<Vec<_>, _>>()?;
    let counts = async || {
        try_join_all(clients.iter().map(|client| client.list().into_future())).await?;
        let count = |address: &String| clients.iter().filter(|client| client.endpoint() == *address).count();
        anyhow::Ok(addresses.iter().map(count).collect::<Vec<_>>())
    };
    let is_spread = |counts: &[usize], least| counts.iter().all(|count| *count >= least);
    let before = counts().await?;
    ensure!(is_spread(&before, 10), "{before:?}");

    cluster.replica(1)?.kill()?;
    let without = eventually(async || counts().await).await?;
    ensure!(without[0] == 0 && is_spread(&without[1..], 18), "from {before:?} to {without:?}");
    // The clients look for their home in vain, and must not give up on it.
    clock.0.fetch_add(60, Ordering::Relaxed);
    counts().await?;

    cluster.replica(1)?.spawn()?;
    cluster.replica(1)?.ready().await?;
    eventually(async || {
        clock.0.fetch_add(60, Ordering::Relaxed);
        let after = counts().await?;
        ensure!(is_spread(&after, 10), "from {before:?} to {after:?}");
        Ok(())
    })
    .await?;
    cluster.passed()
}
