//! One client on several tokio runtimes, which end or stand still before it does.

use std::time::Duration;

use anyhow::ensure;
use tenure_tests::{Cluster, wait::soon};
use tokio::runtime::{Builder, Runtime};

use crate::leases::client;

fn runtime() -> std::io::Result<Runtime> {
    Builder::new_current_thread().enable_all().build()
}

fn alone(runtime: &Runtime, test: &str) -> anyhow::Result<Cluster> {
    runtime.block_on(Cluster::one(test))
}

#[test]
fn client_works_after_runtimes_that_have_ended_or_stand_still() -> anyhow::Result<()> {
    let idle = runtime()?;
    let cluster = alone(&idle, "sdk-runtimes")?;
    let client = client(&cluster);
    let job = async || client.lease("job").acquire().await?.release().await;
    runtime()?.block_on(job())?;
    idle.block_on(job())?;
    runtime()?.block_on(job())?;
    cluster.passed()
}

#[test]
fn lease_is_renewed_until_the_last_runtime_has_ended() -> anyhow::Result<()> {
    let (first, second) = (Runtime::new()?, runtime()?);
    let cluster = alone(&second, "sdk-runtimes-renew")?;
    let client = client(&cluster);
    let acquire = |name| client.lease(name).renew_every(Duration::from_millis(1)).acquire();
    let leases = [first.block_on(acquire("a"))?, second.block_on(acquire("b"))?];
    drop(first);
    for lease in &leases {
        let deadline = lease.deadline();
        second.block_on(soon(async {
            while lease.is_held() && lease.deadline() == deadline {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        }))?;
        ensure!(lease.is_held(), "{:?}", lease.lost_reason());
    }
    drop(second);
    ensure!(leases.iter().all(|lease| lease.cancellation().is_cancelled()));
    cluster.passed()
}
