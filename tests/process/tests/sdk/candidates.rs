//! What a candidate does about its own health, about `release_all`, and about work that does not stop.

use std::{
    future::pending,
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering::Relaxed},
    },
    time::Duration,
};

use anyhow::{Context as _, ensure};
use tenure_client::{Client, ElectionState, EndReason, Error, LeaderElection, RunError, Term};
use tenure_tests::wait::{eventually, soon};
use tokio::sync::{Notify, mpsc};

use crate::test_server::server;

const MOMENT: Duration = Duration::from_millis(20);
const SECOND: Duration = Duration::from_secs(1);

async fn reaches(election: &LeaderElection, state: ElectionState) -> anyhow::Result<()> {
    eventually(async || (election.status().state == state).then_some(()).with_context(|| format!("not {state:?}")))
        .await
}

async fn end_reason(client: &Client, name: &str) -> anyhow::Result<EndReason> {
    eventually(async || client.history(name).await?.holds[0].end_reason.context("still held")).await
}

#[tokio::test]
async fn leader_steps_down_only_after_consecutive_failures() -> anyhow::Result<()> {
    let server = server()?;
    // Each check waits for its result, so the test decides about every one.
    let (asked, mut checks) = mpsc::unbounded_channel();
    let check = move || {
        let (result, answered) = tokio::sync::oneshot::channel::<bool>();
        asked.send(result).unwrap();
        async move { if answered.await? { Ok(()) } else { Err("sick".into()) } }
    };
    let builder = server.client().election("main").health_check(check).health_check_interval(MOMENT);
    let stopped = Arc::new(Notify::new());
    let on_stopped = Arc::clone(&stopped);
    let builder = builder.health_check_timeout(600 * SECOND).health_check_failures(2);
    let election = builder.on_stopped(move || on_stopped.notify_one()).build()?;
    let running = election.run_until(stopped.notified(), |term: Term| async move {
        term.cancelled().await;
        Ok(())
    });
    let answer = async {
        let mut next = checks.recv().await.context("no check")?;
        for (passes, state) in [
            (false, ElectionState::Unhealthy),
            (true, ElectionState::Leading),
            (false, ElectionState::Leading),
            (true, ElectionState::Leading),
            (false, ElectionState::Leading),
        ] {
            next.send(passes).unwrap();
            next = checks.recv().await.context("no check")?;
            reaches(&election, state).await?;
        }
        next.send(false).unwrap();
        anyhow::Ok(())
    };
    let (ended, answered) = soon(async { tokio::join!(running, answer) }).await?;
    answered?;
    ended?;
    ensure!(election.status().terms == 1);
    ensure!(end_reason(&server.client(), "main").await? == EndReason::Released);
    Ok(())
}

#[tokio::test]
async fn check_that_hangs_or_panics_has_failed() -> anyhow::Result<()> {
    let server = server()?;
    let calls = Arc::new(AtomicU32::new(0));
    let counter = Arc::clone(&calls);
    let check = move || {
        let call = counter.fetch_add(1, Relaxed);
        async move {
            match call {
                0 => pending().await,
                1 => panic!("of the check"),
                _ => Ok(()),
            }
        }
    };
    let builder = server.client().election("main").health_check(check).health_check_interval(MOMENT);
    ensure!(matches!(builder.clone().health_check_failures(0).build(), Err(Error::Misuse(_))));
    let election = builder.health_check_timeout(SECOND).build()?;
    soon(election.run_until(pending(), |_| async { Ok(()) })).await??;
    ensure!(calls.load(Relaxed) >= 3, "it has led without a check that passed");
    Ok(())
}

#[tokio::test]
async fn release_all_waits_for_the_work_and_never_releases_beside_it() -> anyhow::Result<()> {
    let server = server()?;
    for (name, expected) in [("returns", EndReason::Released), ("panics", EndReason::Expired)] {
        let client = server.client();
        let election = client.election(name).duration(6 * SECOND).build()?;
        let finish = Arc::new(Notify::new());
        let work = |term: Term| {
            let finish = Arc::clone(&finish);
            async move {
                term.cancelled().await;
                finish.notified().await;
                assert!(name != "panics");
                Ok(())
            }
        };
        let close = async {
            reaches(&election, ElectionState::Leading).await.unwrap();
            let rival = async {
                reaches(&election, ElectionState::Stopping).await.unwrap();
                tokio::time::sleep(10 * MOMENT).await;
                assert!(election.leader().await.unwrap().is_some(), "it was released beside the work");
                finish.notify_one();
            };
            tokio::join!(client.release_all(), rival).0.unwrap();
        };
        let ended = soon(election.run_until(close, work)).await?;
        ensure!(ended.is_ok() == (name == "returns"), "{ended:?}");
        let first =
            eventually(async || client.history(name).await?.holds.pop().and_then(|it| it.end_reason).context("held"));
        ensure!(first.await? == expected, "after work that {name}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn work_that_ignores_a_shutdown_fails_the_liveness_check_at_once() -> anyhow::Result<()> {
    let server = server()?;
    let client = server.client();
    let election = client.election("main").duration(6 * SECOND).renew_deadline(3 * SECOND).build()?;
    let (finish, finished) = std::sync::mpsc::channel::<()>();
    let mut finished = Some(finished);
    let work = |_| {
        let finished = finished.take().unwrap();
        async move { Ok(tokio::task::block_in_place(|| finished.recv())?) }
    };
    let shutdown = async { reaches(&election, ElectionState::Leading).await.unwrap() };
    let ended = soon(election.run_until(shutdown, work)).await?;
    ensure!(matches!(ended, Err(RunError::StillRunning)), "{ended:?}");
    ensure!(election.check_health(Duration::ZERO).is_err() && election.check_health(600 * SECOND).is_ok());
    ensure!(end_reason(&client, "main").await? == EndReason::Expired);
    drop(finish);
    eventually(async || Ok(election.check_health(Duration::ZERO)?)).await
}
