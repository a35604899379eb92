//! Kills all members with `kill -9` and starts them again. Measures the time until the first write, and until all
//! members are ready.

use std::time::Duration;

use anyhow::ensure;
use tenure_text::errln;

use super::node_leases::request;
use crate::{
    clock,
    cluster::{Cluster, MEMBERS},
    connect,
    report::Figure,
    tenure::{acquire_all, renew::Renewals},
};

const RESTART_TIMEOUT: Duration = Duration::from_secs(300);

/// The duration of a restart, counted from the start of the processes.
#[derive(Clone, Copy, Debug)]
pub(super) struct Restart {
    /// The time until a lease that was held before has been renewed.
    pub(super) first: Duration,
    pub(super) all_ready: Duration,
}

pub(super) async fn run(what: String, cluster: &mut Cluster, leases: usize) -> anyhow::Result<Figure> {
    ensure!(cluster.is_ours(), "this command kills the members of the cluster, so it needs --start");
    let storm = acquire_all(&cluster.endpoints(), leases, request).await?;
    let restart = all(cluster, &storm.tokens).await?;
    let mut figure = Figure::new(what, cluster.target);
    figure.values.push(("restart_first_s", restart.first.as_secs_f64()));
    figure.values.push(("restart_s", restart.all_ready.as_secs_f64()));
    Ok(figure)
}

/// Restarts all members. Afterwards, every token must still hold its lease.
pub(super) async fn all(cluster: &mut Cluster, tokens: &[u64]) -> anyhow::Result<Restart> {
    for at in 0..MEMBERS {
        cluster.kill(at)?;
    }
    let begun = clock::now();
    for at in 0..MEMBERS {
        cluster.restart(at)?;
    }
    let endpoints = cluster.endpoints();
    for address in endpoints.iter().cycle() {
        ensure!(begun.passed() < RESTART_TIMEOUT, "no renewal within {RESTART_TIMEOUT:?}");
        if tokio::time::timeout(Duration::from_secs(1), renew(address, &tokens[..1]))
            .await
            .is_ok_and(|renewed| renewed.is_ok())
        {
            break;
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    let first = begun.passed();
    cluster.ready().await?;
    let all_ready = begun.passed();
    for some in tokens.chunks(10_000) {
        renew(&endpoints[0], some).await?;
    }
    errln!(
        "  restart: a renewal after {:.2} s, all ready after {:.2} s, all {} leases held",
        first.as_secs_f64(),
        all_ready.as_secs_f64(),
        tokens.len()
    );
    Ok(Restart { first, all_ready })
}

async fn renew(address: &connect::Address, tokens: &[u64]) -> anyhow::Result<()> {
    Renewals::open(connect::channel(address).await?, tokens).await.map(drop)
}
