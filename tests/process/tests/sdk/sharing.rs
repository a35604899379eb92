//! Semaphores, readers and several leases at once, against a real replica.

use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use futures::future::try_join_all;
use tenure_client::{Acquired, Client, Error, EventKind, LeaseAttempt, LeaseBuilder, LeaseInfo, LeaseState, Step};
use tenure_tests::{
    Cluster,
    wait::{eventually, soon},
};

use crate::leases::client;

pub(crate) const MINUTE: Duration = Duration::from_secs(60);

/// Returns an attempt that has its place in the queue.
pub(crate) async fn queued(lease: LeaseBuilder) -> anyhow::Result<LeaseAttempt> {
    let mut attempt = lease.wait_forever().begin()?;
    match soon(attempt.next()).await?? {
        Step::Queued { .. } => Ok(attempt),
        step => bail!("not queued: {step:?}"),
    }
}

pub(crate) async fn granted(attempt: &mut LeaseAttempt) -> anyhow::Result<tenure_client::Lease> {
    loop {
        if let Step::Held(lease) = soon(attempt.next()).await?? {
            return Ok(lease);
        }
    }
}

/// Waits until a lease is as wanted.
pub(crate) async fn until(
    client: &Client,
    name: &str,
    wanted: impl Fn(&LeaseInfo) -> bool,
) -> anyhow::Result<LeaseInfo> {
    eventually(async || {
        let lease = client.get(name).include_queue(true).await?;
        ensure!(wanted(&lease), "{lease:?}");
        Ok(lease)
    })
    .await
}

#[tokio::test]
async fn semaphore_admits_weights_up_to_its_limit_and_numbers_its_holders() -> anyhow::Result<()> {
    let cluster = Cluster::one("sdk-semaphore").await?;
    let client = client(&cluster);
    let mut watch = client.watch().subleases_of("gpus").await?;
    let gpus = |weight| client.lease("gpus").limit(13).weight(weight).duration(MINUTE);
    let heavy = gpus(2).holder("heavy").priority(4).acquire().await?;
    ensure!((heavy.name(), heavy.number()) == ("gpus", Some(0)));
    let light = try_join_all((0..11).map(|_| gpus(1).acquire())).await?;
    let Acquired::Denied(full) = gpus(1).try_acquire().await? else { bail!("the limit is exceeded") };
    ensure!(full.holder == "tenure.dev/shared" && full.subleases == 12, "{full:?}");

    let listed = client.list().subleases_of("gpus").await?.leases;
    ensure!(listed.iter().map(|lease| lease.number).eq((0..12).map(Some)), "{listed:?}");
    let share = listed[0].share.context("a sublease has a share")?;
    ensure!((share.limit, share.weight, listed[0].priority, listed[0].token) == (Some(13), 2, 4, heavy.token()));
    ensure!(client.list().await?.leases.len() == 1, "a plain list leaves subleases out");
    let first = loop {
        if let Some(event) = soon(watch.next()).await??.into_iter().find(|it| it.kind == EventKind::Acquired) {
            break event.lease;
        }
    };
    ensure!(first.name == "gpus:0" && first.holder == "heavy", "{first:?}");

    heavy.set_data(b"step 2".as_slice()).await?;
    ensure!(client.get("gpus:0").await?.data == b"step 2");
    let mut waiter = queued(gpus(2).priority(-1)).await?;
    let queue = client.get("gpus").include_queue(true).await?.queue;
    ensure!(queue[0].priority == -1 && queue[0].share == Some(share), "{queue:?}");
    heavy.release().await?;
    let next = granted(&mut waiter).await?;
    ensure!(next.number() == Some(0) && light.iter().all(|lease| lease.token() < next.token()));
    client.release_all().await?;
    ensure!(client.get("gpus").await?.state == LeaseState::Free);
    cluster.passed()
}

#[tokio::test]
async fn writer_waits_for_the_readers_before_it_and_later_readers_wait_for_it() -> anyhow::Result<()> {
    let cluster = Cluster::one("sdk-readers").await?;
    let client = client(&cluster);
    let schema = || client.lease("schema").duration(MINUTE);
    let readers = try_join_all([schema().shared().acquire(), schema().shared().acquire()]).await?;
    let mut writer = queued(schema()).await?;
    let mut late = queued(schema().shared()).await?;
    try_join_all(readers.iter().map(|reader| reader.release())).await?;
    let writer = granted(&mut writer).await?;
    ensure!(writer.number().is_none() && client.get("schema").await?.waiters == 1);
    writer.release().await?;
    let late = granted(&mut late).await?;
    ensure!(late.number() == Some(0) && late.token() > writer.token());
    cluster.passed()
}

#[tokio::test]
async fn wrong_options_are_named_and_nothing_is_sent() -> anyhow::Result<()> {
    let cluster = Cluster::one("sdk-wrong-options").await?;
    let client = client(&cluster);
    let (lease, long) = (|| client.lease("a"), Duration::from_secs(25 * 3600));
    let names = |error: Option<Error>, option: &str| {
        let is_named = matches!(&error, Some(Error::Misuse(failure)) if failure.message.starts_with(option));
        ensure!(is_named, "{option}: {error:?}");
        Ok(())
    };
    for (wrong, option) in [
        (lease().limit(0), "limit"),
        (lease().limit(2).shared(), "shared"),
        (lease().weight(1), "weight"),
        (lease().shared().weight(1), "weight"),
        (lease().limit(2).weight(0), "weight"),
        (lease().limit(2).weight(3), "weight"),
        (lease().limit(2).reclaim(true), "reclaim"),
        (lease().shared().reclaim(true), "reclaim"),
        (lease().drain(long), "drain"),
        (lease().preempt_after(long), "preempt_after"),
    ] {
        names(wrong.clone().acquire().await.err(), option)?;
        names(Client::acquire_all([client.lease("0"), wrong]).await.err(), option)?;
    }
    names(client.election("a").drain(long).build().err(), "drain")?;
    names(client.request_yield("a").drain(long).await.err(), "drain")?;
    names(client.request_yield("a").successor("").await.err(), "successor")?;
    names(Client::acquire_all([]).await.err(), "leases")?;
    let twice = [lease(), client.lease("b"), lease().namespace("").shared()];
    names(Client::acquire_all(twice).await.err(), "name default/a occurs twice")?;
    ensure!(client.list().await?.leases.is_empty());
    cluster.passed()
}

#[tokio::test]
async fn sets_in_opposite_orders_do_not_deadlock() -> anyhow::Result<()> {
    let cluster = Cluster::one("sdk-sets").await?;
    let client = client(&cluster);
    let work = async |names: [&str; 3]| {
        for _ in 0..10 {
            let leases = Client::acquire_all(names.map(|name| client.lease(name).duration(MINUTE))).await?;
            ensure!(leases.iter().map(|lease| lease.name()).eq(names) && leases.iter().all(|lease| lease.is_held()));
            try_join_all(leases.iter().map(|lease| lease.release())).await?;
        }
        Ok(())
    };
    soon(try_join_all([work(["a", "b", "c"]), work(["c", "b", "a"]), work(["b", "c", "a"])])).await??;
    cluster.passed()
}

#[tokio::test]
async fn set_that_fails_or_is_dropped_leaves_no_hold_and_no_waiter() -> anyhow::Result<()> {
    let cluster = Cluster::one("sdk-set-fails").await?;
    let client = client(&cluster);
    let lease = |name: &str| client.lease(name).duration(MINUTE);
    let _in_the_way = lease("b").holder("other").acquire().await?;
    let nothing_is_left = async || {
        ensure!(client.get("a").await?.state == LeaseState::Free && client.get("b").await?.waiters == 0);
        Ok(())
    };
    let limited = [lease("b").wait_for(MINUTE * 60), lease("a").wait_for(Duration::from_millis(200))];
    let error = soon(Client::acquire_all(limited)).await?.err().context("b is granted twice")?;
    ensure!(matches!(error, Error::Refused(_)) && error.to_string().contains("other holds default/b"), "{error}");
    nothing_is_left().await?;

    let error = Client::acquire_all([lease("a"), lease("z is no name")]).await.err().context("it is granted")?;
    ensure!(matches!(error, Error::Misuse(_)), "{error}");
    nothing_is_left().await?;

    tokio::select! {
        leases = Client::acquire_all([lease("b"), lease("a")]) => bail!("b is granted twice: {leases:?}"),
        waited = until(&client, "b", |lease| lease.waiters == 1) => waited?,
    };
    soon(client.settled()).await?;
    nothing_is_left().await?;
    cluster.passed()
}

#[tokio::test]
async fn set_begins_again_when_a_part_is_revoked_or_asked_to_yield() -> anyhow::Result<()> {
    let cluster = Cluster::one("sdk-set-again").await?;
    let client = client(&cluster);
    let lease = |name: &str| client.lease(name).duration(MINUTE).renew_every(Duration::from_millis(50));
    let in_the_way = lease("b").acquire().await?;
    let set = tokio::spawn(Client::acquire_all([lease("b"), lease("a").request_id("once")]));
    let held_after = async |token| until(&client, "a", |it| it.state == LeaseState::Held && it.token > token).await;
    held_after(0).await?;
    let revoked = client.revoke("a").await?.context("a is held")?;
    held_after(revoked).await?;
    let yielded = client.request_yield("a").drain(MINUTE * 60).await?.context("a is held")?;
    let last = held_after(yielded).await?;
    in_the_way.release().await?;
    let leases = soon(set).await???;
    ensure!(leases[1].token() == last.token && leases[0].token() > last.token && leases[1].yield_in().is_none());
    cluster.passed()
}
