//! Leaders whose work blocks the runtime.

use std::{future::pending, thread, time::Duration};

use anyhow::{Context as _, ensure};
use tenure_client::{ElectionState, HeartbeatStatus, LostReason, Term, WorkResult};
use tenure_tests::wait::{eventually, soon};
use tenure_users::lead;

use crate::test_server::server;

const LEASE: Duration = Duration::from_secs(5);

#[test]
fn leader_with_one_blocked_worker_keeps_its_lease() -> anyhow::Result<()> {
    let server = server()?;
    let run = |last_await: &'static str| {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
        let client = server.client();
        let election = client.election(last_await).duration(LEASE).build()?;
        let work = |term: Term| {
            let client = client.clone();
            async move {
                match last_await {
                    "sleep" => tokio::time::sleep(Duration::from_millis(330)).await,
                    "proclaim" => term.proclaim(b"busy").await?,
                    "get" => drop(client.get(last_await).await?),
                    "release" => client.lease("released").acquire().await?.release().await?,
                    "drop" => drop(client.lease("dropped").acquire().await?),
                    _ => {}
                }
                thread::sleep(LEASE);
                assert!(term.is_leader(), "after {last_await}: {:?}", term.lease().lost_reason());
                WorkResult::Ok(())
            }
        };
        anyhow::Ok(runtime.block_on(election.run_until(pending(), work))?)
    };
    thread::scope(|scope| {
        let cases = ["campaign", "sleep", "proclaim", "get", "release", "drop"];
        let leaders = cases.map(|last_await| scope.spawn(move || run(last_await)));
        leaders.into_iter().try_for_each(|leader| leader.join().expect("it does not panic"))
    })
}

#[tokio::test]
async fn blocked_runtime_delays_no_loss_signal_and_fails_the_health_check() -> anyhow::Result<()> {
    let server = server()?;
    let mut heartbeat = server.client().heartbeat("node").duration(LEASE / 2).start()?;
    ensure!(matches!(soon(heartbeat.changed()).await?, HeartbeatStatus::Beating { .. }));
    let election = server.client().election("main").duration(LEASE).build()?;
    let leadership = soon(lead(election.clone())).await??;

    // This runtime stands still from here on, so only the timer thread can wake the waiting thread.
    let stop = leadership.lease().cancellation();
    let (stopped, signal) = std::sync::mpsc::channel();
    thread::spawn(move || {
        futures::executor::block_on(async {
            stop.cancelled().await;
            stopped.send(())
        })
    });
    signal.recv_timeout(leadership.lease().remaining()).context("the signal did not fire before the deadline")?;
    ensure!(matches!(leadership.lease().lost_reason(), Some(LostReason::NotRenewed(_))));
    ensure!(election.status().state == ElectionState::Stopping && !election.is_leader());
    ensure!(matches!(heartbeat.status(), HeartbeatStatus::Lost(_)));

    thread::sleep(leadership.lease().remaining() + Duration::from_millis(50));
    election.check_health(Duration::from_secs(600))?;
    ensure!(election.check_health(Duration::ZERO).unwrap_err().token == leadership.token());
    drop(leadership);
    eventually(async || Ok(election.check_health(Duration::ZERO)?)).await
}
