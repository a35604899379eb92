//! Priority, and holders that are asked to step down, against a real replica.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use tenure_client::{Client, EndReason, Error, HeartbeatStatus, LeaseBuilder, LostReason, Term};

use crate::{
    leases::client,
    sharing::{MINUTE, granted, queued, until},
};
use tenure_tests::{Cluster, wait::soon};
use tenure_users::lead;

const OFTEN: Duration = Duration::from_millis(50);

/// Returns a request for `db` whose holder hears of a yield soon, and does not run out during a test.
fn db(client: &Client, holder: &str) -> LeaseBuilder {
    client.lease("db").holder(holder).duration(10 * MINUTE).renew_every(OFTEN)
}

#[tokio::test]
async fn holder_that_has_agreed_yields_to_a_higher_priority() -> anyhow::Result<()> {
    let cluster = Cluster::one("sdk-priority").await?;
    let client = client(&cluster);
    let low = db(&client, "low").priority(-1).drain(MINUTE).acquire().await?;
    let _patient = queued(db(&client, "patient")).await?;
    ensure!(low.yield_in().is_none());
    let mut high = queued(db(&client, "high").priority(10).preempt_after(Duration::ZERO)).await?;
    soon(low.yield_requested()).await?;
    ensure!(low.is_held() && low.yield_in().is_some_and(|left| !left.is_zero() && left <= MINUTE));
    let info = client.get("db").await?;
    ensure!(info.priority == -1 && info.yield_in.is_some(), "{info:?}");
    low.release().await?;
    ensure!(granted(&mut high).await?.token() == client.get("db").await?.token);
    cluster.passed()
}

#[tokio::test]
async fn preempted_lease_is_lost_and_lasts_until_the_program_releases_it() -> anyhow::Result<()> {
    let cluster = Cluster::one("sdk-preempted").await?;
    let client = client(&cluster);
    let first = db(&client, "first").acquire().await?;
    let _passed_over = queued(db(&client, "second").priority(5)).await?;
    let mut successor = queued(db(&client, "third")).await?;
    let error = client.request_yield("db").successor("nobody").await.err().context("nobody waits")?;
    ensure!(error.reason() == Some("NO_SUCH_WAITER") && client.get("db").await?.yield_in.is_none(), "{error}");

    ensure!(client.request_yield("db").drain(Duration::ZERO).successor("third").await? == Some(first.token()));
    let reason = soon(first.lost()).await?;
    ensure!(matches!(reason, LostReason::Ended { reason: EndReason::Preempted }), "{reason}");
    ensure!(!first.is_held() && first.remaining() > MINUTE, "the work has the time until the deadline to stop");
    soon(client.settled()).await?;
    let info = client.get("db").include_queue(true).await?;
    ensure!(info.holder == "first" && info.queue[0].holder == "third" && info.queue[0].successor, "{info:?}");
    first.release().await?;
    ensure!(first.remaining().is_zero());
    let third = granted(&mut successor).await?;
    ensure!(client.request_yield("db").token(first.token()).await?.is_none(), "a repeat hits no later hold");
    ensure!(client.get("db").await?.yield_in.is_none() && third.is_held());
    cluster.passed()
}

#[tokio::test]
async fn release_names_its_successor_and_is_made_without_it() -> anyhow::Result<()> {
    let cluster = Cluster::one("sdk-successor").await?;
    let client = client(&cluster);
    let first = db(&client, "first").acquire().await?;
    let (mut second, mut third) = (queued(db(&client, "second")).await?, queued(db(&client, "third")).await?);
    ensure!(matches!(first.release_to("").await, Err(Error::Misuse(_))) && first.is_held());
    first.release_to("third").await?;
    granted(&mut third).await?.release_to("nobody").await?;
    granted(&mut second).await?.release().await?;
    ensure!(client.request_yield("db").await?.is_none(), "nobody holds it");
    cluster.passed()
}

#[tokio::test]
async fn preempted_leader_stops_its_work_and_then_resigns() -> anyhow::Result<()> {
    let cluster = Cluster::one("sdk-election-yields").await?;
    let client = client(&cluster);
    let candidate = |holder: &str| client.election("db").holder(holder).duration(10 * MINUTE).retry_period(OFTEN);
    for drain in [MINUTE, Duration::ZERO] {
        let low = candidate("low").drain(drain).build()?;
        let (tell, mut ends) = tokio::sync::mpsc::unbounded_channel();
        let work = |term: Term| {
            let (tell, reader) = (tell.clone(), client.clone());
            async move {
                term.cancelled().await;
                let holder = reader.get("db").await?.holder;
                Ok(tell.send((holder, term.lease().lost_reason(), term.lease().yield_in()))?)
            }
        };
        let mut end = None;
        let shutdown = async { end = ends.recv().await };
        let high = async {
            until(&client, "db", |lease| lease.holder == "low").await?;
            anyhow::Ok(lead(candidate("high").priority(1).preempt_after(Duration::ZERO).build()?).await?)
        };
        let (ended, high) = soon(async { tokio::join!(low.run_until(shutdown, work), high) }).await?;
        ended?;
        let (holder, lost, yield_in) = end.context("the work has not ended")?;
        match lost {
            // Even without a drain time, a renewal in the same instant as the yield succeeds, and tells of it.
            None => ensure!(yield_in.is_some()),
            Some(LostReason::Ended { reason: EndReason::Preempted }) => ensure!(drain.is_zero()),
            Some(other) => anyhow::bail!("{other:?}"),
        }
        ensure!(holder == "low");
        high?.resign().await?;
    }
    cluster.passed()
}

#[tokio::test]
async fn heartbeat_comes_back_after_a_preemption() -> anyhow::Result<()> {
    let cluster = Cluster::one("sdk-heartbeat-yields").await?;
    let client = client(&cluster);
    let mut heartbeat = client.heartbeat("node").namespace("default").duration(Duration::from_secs(2)).start()?;
    until(&client, "node", |lease| lease.holder == "node").await?;
    let asked = client.request_yield("node").drain(Duration::ZERO).await?.context("it is held")?;
    while !matches!(soon(heartbeat.changed()).await?, HeartbeatStatus::Beating { token } if token > asked) {}
    let holds = client.history("node").await?.holds;
    ensure!(holds.iter().any(|it| it.token == asked && it.end_reason == Some(EndReason::Preempted)), "{holds:?}");
    cluster.passed()
}
