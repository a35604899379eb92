//! Waiters whose responses are slow or do not come.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use futures::future::select_all;
use tenure_client::{
    Client,
    v1::{self, acquire_response::Result as Response, hold::EndReason},
};
use tenure_tests::{
    Api, Cluster, api, page,
    proxy::Proxy,
    wait::{eventually, soon},
    waiter::Waiter,
};
use tenure_users::lead;
use tokio::time::timeout;

use crate::test_server::server;

#[tokio::test]
async fn heartbeats_come_only_on_request() -> anyhow::Result<()> {
    let server = server()?;
    let api = Api::new(server.endpoint());
    api.grant(api::whole("lock", "first")).await?;
    let wait = async |heartbeats: bool| {
        let request = v1::AcquireRequest { wait_for: api::seconds(4), heartbeats, ..api::whole("lock", "next") };
        let mut responses = api.lease.clone().acquire(request).await?.into_inner();
        let mut repeats = 0;
        while let Some(Response::Queued(queued)) = soon(responses.message()).await??.context("no denial")?.result {
            ensure!(queued.heartbeat_interval.is_some() == heartbeats);
            repeats += u32::from(queued.lease.is_none());
        }
        ensure!((repeats > 0) == heartbeats, "{repeats} heartbeats");
        Ok(())
    };
    tokio::try_join!(wait(false), wait(true)).map(drop)
}

#[tokio::test]
async fn dead_waiters_get_no_longer_claim_and_show_in_the_metrics() -> anyhow::Result<()> {
    let cluster = Cluster::one("dead-waiters").await?;
    let api = cluster.api();
    let unelected = async |count: u32| {
        let metrics = page(&cluster.replicas[0].http.addr(), "/metrics").await?.1;
        ensure!(metrics.contains(&format!("\ntenure_leases_unelected {count}\n")));
        Ok(())
    };
    let token = api.grant(api::whole("lock", "first")).await?.token;
    let mut dead = Vec::new();
    for holder in ["a", "b", "c"] {
        dead.push(Waiter::join(&api, api::whole("lock", holder)).await?);
    }
    let live = Waiter::join(&api, api::whole("lock", "live")).await?;
    unelected(0).await?;
    api.release("default", "lock", token).await?;
    eventually(async || unelected(1).await).await?;
    live.granted().await?;
    let holds = api.history("lock").await?;
    ensure!(holds.iter().filter(|hold| hold.end_reason() == EndReason::Unclaimed).count() == dead.len(), "{holds:?}");
    unelected(0).await?;
    cluster.passed()
}

#[tokio::test]
async fn responses_that_are_slower_than_a_claim_or_an_attempt_elect_a_leader() -> anyhow::Result<()> {
    let server = server()?;
    let api = Api::new(server.endpoint());
    let elect = async |name: &str, delay_ms| {
        let proxy = Proxy::start(server.endpoint()).await?;
        let token = api.grant(api::whole(name, "first")).await?.token;
        let campaign = async || {
            anyhow::Ok(lead(Client::builder().endpoints([&proxy.addr]).build()?.election(name).build()?).await?)
        };
        let slow_down = async {
            eventually(async || (api.queue(name).await?.len() == 5).then_some(()).context("too few waiters")).await?;
            proxy.delay_answers(Duration::from_millis(delay_ms));
            anyhow::Ok(api.release("default", name, token).await?)
        };
        let first = timeout(Duration::from_secs(75), select_all((0..5).map(|_| Box::pin(campaign()))));
        let (elected, released) = tokio::join!(first, slow_down);
        released?;
        anyhow::Ok(elected.with_context(|| format!("nobody leads with a delay of {delay_ms} ms"))?.0?.token() > token)
    };
    ensure!(tokio::try_join!(elect("claim", 2_300), elect("attempt", 4_000))? == (true, true));
    Ok(())
}
