//! Requests that come back on a new stream, whatever their earlier streams do.

use anyhow::ensure;
use tenure_tests::{Cluster, Waiter, api::whole, v1};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn waiter_that_comes_back_is_attached_and_granted() -> anyhow::Result<()> {
    let cluster = Cluster::calm("returning").await?;
    let apis = cluster.followers_first().await?;
    for round in 0..12 {
        let (name, here, elsewhere) = (format!("job-{round}"), &apis[round % 3], &apis[(round + 1) % 3]);
        let request = || v1::AcquireRequest { request_id: "r".into(), ..whole(&name, "first") };
        let token = here.grant(whole(&name, "holder")).await?.token;
        let old = Waiter::join(here, request()).await?;
        let _second = Waiter::join(here, whole(&name, "second")).await?;
        let new = if round < 3 {
            drop(old);
            drop(Waiter::join(elsewhere, request()).await?);
            Waiter::join(here, request()).await?
        } else {
            // The old stream ends while the new request is on its way into the log.
            let end = async {
                tokio::time::sleep(std::time::Duration::ZERO).await;
                drop(old);
            };
            tokio::join!(Waiter::join(here, request()), end).0?
        };
        // A detach that is under way gets into the log with this renewal at the latest.
        here.renewed(token).await?;
        let lease = here.release("default", &name, token).await?.lease;
        ensure!(lease.as_ref().is_some_and(|lease| lease.holder == "first"), "round {round}: {lease:?}");
        new.granted().await?;
    }
    cluster.passed()
}
