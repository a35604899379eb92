//! The callbacks of an election: their order, and callbacks that panic or hang.

use std::{
    future::{Ready, pending, poll_fn, ready},
    sync::{Arc, Mutex, mpsc},
    task::Poll,
    time::Duration,
};

use anyhow::{Context as _, ensure};
use tenure_client::{EndReason, RunError, Term, WorkResult};
use tenure_tests::wait::{eventually, soon};
use tenure_users::lead;
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};
use tokio_util::sync::CancellationToken;

use crate::test_server::server;

const SECOND: Duration = Duration::from_secs(1);

async fn next<T>(events: &mut UnboundedReceiver<T>) -> anyhow::Result<T> {
    soon(events.recv()).await?.context("no further event")
}

#[tokio::test]
async fn callbacks_follow_each_term_and_each_leader_although_they_panic() -> anyhow::Result<()> {
    let server = server()?;
    let client = server.client();
    let other = lead(client.election("main").holder("other").data("there").build()?).await?;
    let ((event, mut events), (announce, mut leaders)) = (unbounded_channel(), unbounded_channel());
    let stopped = event.clone();
    let on_stopped = move || {
        std::thread::sleep(SECOND / 10);
        stopped.send("stopped").unwrap();
        panic!("of on_stopped");
    };
    let builder = client.election("main").holder("me").retry_period(SECOND / 10).on_stopped(on_stopped);
    let builder = builder.on_new_leader(move |leader| {
        announce.send(leader.clone()).unwrap();
        panic!("of on_new_leader");
    });
    let election = builder.build()?;
    let work = |term: Term| {
        let event = event.clone();
        async move {
            term.proclaim(b"new data makes no new leader").await?;
            event.send("started")?;
            term.cancelled().await;
            Ok(event.send("ended")?)
        }
    };
    let shutdown = CancellationToken::new();
    let disturb = async {
        let _shuts_down = shutdown.clone().drop_guard();
        let first = next(&mut leaders).await?;
        ensure!(first.holder == "other" && first.data == b"there" && first.token == other.token(), "{first:?}");
        other.resign().await?;
        let second = next(&mut leaders).await?;
        ensure!(second.holder == "me" && next(&mut events).await? == "started", "{second:?}");
        server.revoke("main").await?;
        for expected in ["ended", "stopped", "started"] {
            ensure!(next(&mut events).await? == expected);
        }
        let third = next(&mut leaders).await?;
        ensure!(third.holder == "me" && third.token > second.token, "{third:?}");
        Ok(())
    };
    let (ended, disturbed) =
        soon(async { tokio::join!(election.run_until(shutdown.cancelled(), work), disturb) }).await?;
    disturbed?;
    ended?;
    ensure!([events.try_recv()?, events.try_recv()?] == ["ended", "stopped"] && events.is_empty());
    ensure!(client.history("main").await?.holds[0].end_reason == Some(EndReason::Released));

    // The observer ends with the call, and so drops the last copy of its callback.
    drop(election);
    ensure!(soon(leaders.recv()).await?.is_none());
    Ok(())
}

#[tokio::test]
async fn on_stopped_follows_a_panic_of_the_work_but_no_mere_campaign() -> anyhow::Result<()> {
    let server = server()?;
    let (stopped, stops) = unbounded_channel();
    let builder = server.client().election("main").duration(600 * SECOND);
    let election = builder.on_stopped(move || stopped.send(()).unwrap()).build()?;
    let work = |_| -> Ready<WorkResult> { panic!("at the start") };
    let ended = soon(election.run_until(pending(), work)).await?;
    ensure!(matches!(&ended, Err(RunError::Panicked(words)) if words == "at the start"), "{ended:?}");
    ensure!(stops.len() == 1);

    // The lease of that term is left to expire, so this call only waits.
    soon(election.run_until(tokio::time::sleep(SECOND / 2), work)).await??;
    ensure!(stops.len() == 1);
    Ok(())
}

#[tokio::test]
async fn candidate_that_has_reported_leading_runs_its_work_and_on_stopped() -> anyhow::Result<()> {
    let server = server()?;
    let (event, mut events) = unbounded_channel();
    let stopped = event.clone();
    let election = server.client().election("main").on_stopped(move || stopped.send("stopped").unwrap()).build()?;
    // The call polls its shutdown between the grant and the work, so this one comes at the earliest possible moment.
    let shutdown = poll_fn(|_| if election.is_leader() { Poll::Ready(()) } else { Poll::Pending });
    let work = |_| {
        event.send("started").unwrap();
        ready(Ok(()))
    };
    soon(election.run_until(shutdown, work)).await??;
    ensure!(election.status().terms == 1);
    ensure!(events.len() == 2, "the term had no work, or no on_stopped");
    ensure!([events.try_recv()?, events.try_recv()?] == ["started", "stopped"]);
    Ok(())
}

#[tokio::test]
async fn callbacks_that_hang_delay_neither_the_work_nor_the_shutdown_for_long() -> anyhow::Result<()> {
    let server = server()?;
    let (_finish, finished) = mpsc::channel::<()>();
    let finished = Arc::new(Mutex::new(finished));
    let (called, mut calls) = unbounded_channel();
    let hang = move |name: &'static str| {
        called.send(name).unwrap();
        finished.lock().unwrap().recv().ok();
    };
    let hang_too = hang.clone();
    let builder = server.client().election("main").renew_deadline(14 * SECOND);
    let election = builder.on_stopped(move || hang("stopped")).on_new_leader(move |_| hang_too("leader")).build()?;
    let work = |term: Term| async move {
        term.cancelled().await;
        Ok(())
    };
    let shutdown = async {
        assert_eq!(next(&mut calls).await.unwrap(), "leader");
        eventually(async || election.is_leader().then_some(()).context("it does not lead")).await.unwrap();
    };
    soon(election.run_until(shutdown, work)).await??;
    ensure!(next(&mut calls).await? == "stopped" && election.leader().await?.is_none());
    Ok(())
}
