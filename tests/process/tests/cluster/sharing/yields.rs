//! Priorities, yields and successors, asked for through a follower.

use anyhow::{Context as _, ensure};
use tenure_tests::{
    Api, Waiter,
    api::{self, milliseconds, refused_as, shared, whole},
    v1::{self, event::Type, hold::EndReason, release_response::Outcome, renew_result::Result as Renewal},
};
use tonic::Code;

use super::{Watch, at_follower};

fn ranked(holder: &str, priority: i64) -> v1::AcquireRequest {
    v1::AcquireRequest { priority, ..whole("db", holder) }
}

/// Returns the holder names of the waiters in order. That of the successor ends with an exclamation mark.
async fn order(api: &Api) -> anyhow::Result<Vec<String>> {
    let name = |waiter: v1::Waiter| waiter.holder + if waiter.successor { "!" } else { "" };
    Ok(api.queue("db").await?.into_iter().map(name).collect())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn waiters_fall_back_behind_a_higher_priority_and_behind_a_successor() -> anyhow::Result<()> {
    let (cluster, api) = at_follower("priority").await?;
    let held = api.grant(ranked("holder", 0)).await?;
    let mut low = Waiter::join(&api, ranked("low", -1)).await?;
    let plain = Waiter::join(&api, ranked("plain", 0)).await?;
    low.reaches(2).await?;
    let mut high = Waiter::join(&api, ranked("high", i64::MAX)).await?;
    low.reaches(3).await?;
    ensure!([&low, &plain, &high].map(|waiter| waiter.queued.position) == [1; 3]);
    let priorities: Vec<_> = api.queue("db").await?.iter().map(|waiter| waiter.priority).collect();
    ensure!(priorities == [i64::MAX, 0, -1], "{priorities:?}");

    refused_as(api.request_yield("db", 0, "nobody").await, Code::FailedPrecondition, "NO_SUCH_WAITER")?;
    ensure!(api.renewed(held.token).await?.yield_in.is_none(), "a refused yield has changed the hold");
    api.request_yield("db", 600_000, "plain").await?;
    high.reaches(2).await?;
    ensure!(order(&api).await? == ["plain!", "high", "low"]);
    // There is one successor at a time, and a release can name it too.
    let release = |token, successor: &str| {
        let request =
            v1::ReleaseRequest { name: "db".into(), token, successor: successor.into(), ..Default::default() };
        async { anyhow::Ok(api.lease.clone().release(request).await?.into_inner().outcome()) }
    };
    ensure!(release(held.token, "low").await? == Outcome::Released);
    let low = low.granted().await?;
    ensure!(low.priority == -1 && low.yield_in.is_none() && order(&api).await? == ["high", "plain"], "{low:?}");
    ensure!(release(low.token, "nobody").await? == Outcome::Released);
    ensure!(high.granted().await?.priority == i64::MAX);
    cluster.passed()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn renewals_tell_of_a_yield_and_are_refused_after_it_while_the_hold_lasts() -> anyhow::Result<()> {
    let (cluster, api) = at_follower("yield").await?;
    let other = api.grant(whole("other", "me")).await?;
    for (name, request) in [("db", whole("db", "first")), ("gpus", shared("gpus", "first", 1, 1))] {
        let held = api.grant(request.clone()).await?;
        let mut watch = Watch::open(&api, v1::WatchRequest { name: held.name.clone(), ..Default::default() }).await?;
        let waiter = Waiter::join(&api, v1::AcquireRequest { holder: "second".into(), ..request }).await?;
        // A yield that names no drain time takes the duration. The token of a sublease goes with either name.
        let by_token = v1::YieldRequest { name: name.into(), token: held.token, ..Default::default() };
        let asked = api.lease.clone().r#yield(by_token.clone()).await?.into_inner();
        ensure!(asked.yielding_token == held.token, "{asked:?}");
        let events = watch.shows(&[(Type::Updated, &held.name, "first")]).await?;
        ensure!(events[0].lease.as_ref().is_some_and(|lease| lease.yield_in == held.duration), "{events:?}");
        api.request_yield(&held.name, 3_600_000, "").await?;
        for replica in cluster.apis() {
            let answer = replica.renew([other.token, held.token, other.token].map(api::renewal).into()).await?;
            let yield_in = |result: &v1::RenewResult| match &result.result {
                Some(Renewal::Renewed(renewed)) if renewed.duration == held.duration => {
                    Some(milliseconds(renewed.yield_in))
                }
                _ => None,
            };
            let times: Vec<_> = answer.results.iter().map(yield_in).collect();
            ensure!(matches!(times[..], [Some(0), Some(500_000..=600_000), Some(0)]), "{answer:?}");
        }

        api.request_yield(&held.name, 0, "").await?;
        for replica in cluster.apis() {
            replica.preempted(held.token).await?;
        }
        let lease = api.get("default", &held.name).await?;
        ensure!(lease.holder == "first" && lease.yield_in == api::seconds(0), "{lease:?}");
        ensure!(api.release("default", name, held.token).await?.outcome() == Outcome::Released);
        let second = waiter.granted().await?;
        // A late repeat does not ask the next holder.
        ensure!(api.lease.clone().r#yield(by_token).await?.into_inner().yielding_token == 0);
        ensure!(api.renewed(second.token).await?.yield_in.is_none());
    }
    refused_as(api.request_yield("missing", 0, "").await, Code::NotFound, "LEASE_NOT_FOUND")?;
    cluster.passed()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn higher_priority_preempts_only_a_holder_that_has_named_a_drain_time() -> anyhow::Result<()> {
    let (cluster, api) = at_follower("preempt").await?;
    let old = api.grant(ranked("old", 0)).await?;
    let willing = v1::AcquireRequest { drain: api::seconds(300), ..ranked("willing", 0) };
    let willing = Waiter::join(&api, willing).await?;
    let urgent = || v1::AcquireRequest { preempt_after: api::seconds(0), ..ranked("urgent", 10) };
    let detached = Waiter::join(&api, v1::AcquireRequest { request_id: "gone".into(), ..urgent() }).await?;
    ensure!(api.renewed(old.token).await?.yield_in.is_none(), "a holder without a drain time was asked to yield");
    let (holder, request_id) = ("urgent".into(), "gone".into());
    api.lease
        .clone()
        .release(v1::ReleaseRequest { name: "db".into(), holder, request_id, ..Default::default() })
        .await?;
    drop(detached);
    api.release("default", "db", old.token).await?;
    let willing = willing.granted().await?;

    let mut watch = Watch::open(&api, v1::WatchRequest { name: "db".into(), ..Default::default() }).await?;
    let urgent = Waiter::join(&api, v1::AcquireRequest { preempt_after: api::millis(200), ..urgent() }).await?;
    let events = watch.shows(&[(Type::Updated, "db", "willing")]).await?;
    ensure!(events[0].lease.as_ref().is_some_and(|lease| lease.yield_in == api::seconds(300)), "{events:?}");
    ensure!(api.renewed(willing.token).await?.yield_in.is_some());
    api.release("default", "db", willing.token).await?;
    ensure!(urgent.granted().await?.priority == 10);
    cluster.passed()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn hold_that_ignores_a_yield_ends_at_its_deadline_as_preempted() -> anyhow::Result<()> {
    let (cluster, api) = at_follower("ignored-yield").await?;
    let held = api.grant(api::acquire("default", "db", "deaf", 4_000)).await?;
    api.request_yield("db", 0, "").await?;
    let mut watch = Watch::open(&api, v1::WatchRequest { after_revision: held.revision, ..Default::default() }).await?;
    let waiter = Waiter::join(&api, whole("db", "next")).await?;
    api.preempted(held.token).await?;
    waiter.granted().await?;

    let events = watch.shows(&[(Type::Updated, "db", "deaf"), (Type::Acquired, "db", "next")]).await?;
    ensure!(events[1].reason() == EndReason::Preempted && events[1].previous_holder == "deaf", "{events:?}");
    api.preempted(held.token).await?;
    let history = v1::HistoryRequest { name: "db".into(), ..Default::default() };
    let stored = api.lease.clone().history(history).await?.into_inner().holds;
    for holds in [stored, api.get("default", "db").await?.recent_holds] {
        let hold = holds.iter().find(|hold| hold.token == held.token).context("the hold is forgotten")?;
        ensure!(hold.end_reason() == EndReason::Preempted, "{hold:?}");
    }
    cluster.passed()
}
