//! A client that renews many leases sequentially, each on its own connection, does not wait for a batch at each one.

use std::time::Duration;

use anyhow::Context as _;
use futures::future::{try_join, try_join_all};
use tenure_tests::{
    api::{self, Api},
    cluster::{Cluster, Settings},
};
use tokio::time::{sleep, timeout};

/// A pause for each of 100 renewals would take 5 s.
const ROUND_LIMIT: Duration = Duration::from_secs(2);

async fn holders(cluster: &Cluster, prefix: &str, count: u32) -> anyhow::Result<Vec<(Api, u64)>> {
    let mut holders = Vec::new();
    for number in 0..count {
        let api = Api::new(&cluster.endpoints());
        let token = api.grant(api::acquire("default", &format!("{prefix}-{number}"), "me", 120_000)).await?.token;
        api.renewed(token).await?;
        holders.push((api, token));
    }
    Ok(holders)
}

/// Renews 100 leases sequentially, while so many independent holders renew at intervals of 10 ms.
async fn renew_sequentially(cluster: &Cluster, independent: u32) -> anyhow::Result<()> {
    let own = holders(cluster, "own", 100).await?;
    let others = holders(cluster, "other", independent).await?;
    sleep(Duration::from_millis(1_100)).await;
    let scattered = (0..).zip(&others).map(async |(number, (api, token))| {
        sleep(number * Duration::from_millis(10)).await;
        api.renewed(*token).await
    });
    let round = async {
        for (api, token) in &own {
            api.renewed(*token).await?;
        }
        anyhow::Ok(())
    };
    let in_time = async { timeout(ROUND_LIMIT, round).await.context("the renewals were delayed")? };
    try_join(in_time, try_join_all(scattered)).await.map(drop)
}

#[tokio::test]
#[ignore = "measures time: .ci/run timed"]
async fn timed_sequential_renewals_are_not_delayed() -> anyhow::Result<()> {
    let cluster = Cluster::one("sequential-renewals").await?;
    renew_sequentially(&cluster, 0).await?;
    cluster.passed()
}

#[tokio::test]
#[ignore = "measures time: .ci/run timed"]
async fn timed_other_holders_delay_no_renewal_if_batching_is_off() -> anyhow::Result<()> {
    let mut cluster = Cluster::prepare("unbatched-renewals", Settings::one())?;
    let path = cluster.replica(1)?.config.clone();
    std::fs::write(&path, format!("batch_renewals = false\n{}", std::fs::read_to_string(&path)?))?;
    cluster.start_all().await?;
    renew_sequentially(&cluster, 200).await?;
    cluster.passed()
}
