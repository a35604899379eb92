//! Elections whose candidates are killed, stopped and cut off. No two of them may ever believe that they lead, and a
//! new one must be elected soon.

use std::{
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use anyhow::ensure;
use rustix::process::Signal;
use tenure_client::{Cancellation, Client, EndReason, LeaderElection, RunError, RunOutcome};
use tenure_tests::{
    Cluster,
    candidate::{Candidate, judge},
    clock,
    clock::Rng,
    wait::{eventually, soon},
};
use tokio_util::sync::CancellationToken;

use crate::leases::client;

const LEASE: Duration = Duration::from_secs(1);
const PATIENT_LEASE: Duration = Duration::from_secs(5);

fn endpoints(cluster: &Cluster) -> Vec<String> {
    cluster.replicas.iter().map(|replica| replica.client.addr()).collect()
}

fn election(cluster: &Cluster, name: &str) -> anyhow::Result<LeaderElection> {
    let client = Client::builder().endpoints(endpoints(cluster)).build()?;
    Ok(client.election(name).data(name).duration(LEASE).build()?)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_two_candidates_believe_at_once_while_they_and_the_replicas_die() -> anyhow::Result<()> {
    let mut rng = Rng::seeded("sdk-election");
    let mut cluster = Cluster::failovers("sdk-election").await?;
    let addresses = endpoints(&cluster).join(",");
    let files: Vec<PathBuf> = (0..8).map(|at| cluster.dir().join(format!("believed-{at}"))).collect();
    let start = |at: usize| Candidate::start(env!("CARGO_BIN_EXE_candidate"), &addresses, "main", LEASE, &files[at]);
    let mut candidates = vec![start(0)?, start(1)?, start(2)?];
    let rounds = if std::env::var_os("TENURE_TEST_LONG").is_some() { 50 } else { 6 };
    let mut takeovers = Vec::new();
    let mut since = clock::now();
    for round in 0..rounds {
        // The present elected leader is the next one to suffer.
        let leading = soon_leads(&candidates, since).await?;
        tokio::time::sleep(Duration::from_millis(300 + rng.below(400))).await;
        let struck = clock::now();
        match round % 3 {
            0 => {
                candidates[leading].kill()?;
                let file = &files[leading];
                let next = Candidate::start(env!("CARGO_BIN_EXE_candidate"), &addresses, "main", LEASE, file)?;
                let others = [(leading + 1) % 3, (leading + 2) % 3];
                let took = others_lead(&candidates, others, struck).await?;
                takeovers.push(Duration::from_nanos(took - struck));
                candidates[leading] = next;
            }
            1 => {
                candidates[leading].signal(Signal::STOP)?;
                let others = [(leading + 1) % 3, (leading + 2) % 3];
                others_lead(&candidates, others, struck).await?;
                // The candidate goes on long after its lease.
                candidates[leading].signal(Signal::CONT)?;
            }
            _ => {
                let id = 1 + rng.below(3);
                cluster.replica(id)?.kill()?;
                tokio::time::sleep(Duration::from_millis(1_500)).await;
                cluster.start_all().await?;
            }
        }
        since = clock::now();
    }
    soon_leads(&candidates, since).await?;
    drop(candidates);
    let beliefs = judge(&files)?;
    println!("{} leaderships; from kill -9 to the next: {takeovers:?}", beliefs.len());
    ensure!(beliefs.len() > 2);
    cluster.passed()
}

async fn soon_leads(candidates: &[Candidate], since: u64) -> anyhow::Result<usize> {
    let leading = candidates
        .iter()
        .enumerate()
        .map(|(at, candidate)| Box::pin(async move { candidate.leads_after(since).await.map(|_| at) }));
    Ok(soon(futures::future::select_ok(leading)).await??.0)
}

async fn others_lead(candidates: &[Candidate], others: [usize; 2], since: u64) -> anyhow::Result<u64> {
    let leading = others.map(|at| Box::pin(candidates[at].leads_after(since)));
    Ok(soon(futures::future::select_ok(leading)).await??.0)
}

/// Returns an election whose lease a busy machine does not lose.
fn patient_election(cluster: &Cluster, name: &str) -> anyhow::Result<LeaderElection> {
    Ok(client(cluster).election(name).duration(PATIENT_LEASE).build()?)
}

/// Fails unless the last hold of an election has been released.
async fn is_released(cluster: &Cluster, name: &str) -> anyhow::Result<()> {
    let holds = client(cluster).history(name).await?.holds;
    ensure!(holds.first().is_some_and(|hold| hold.end_reason == Some(EndReason::Released)), "{holds:?}");
    Ok(())
}

#[tokio::test]
async fn run_calls_back_in_order_and_releases_on_cancel() -> anyhow::Result<()> {
    let cluster = Cluster::one("sdk-run").await?;
    let election = patient_election(&cluster, "run")?;
    let (seen, mut said) = tokio::sync::mpsc::unbounded_channel::<String>();
    let cancel = CancellationToken::new();
    let (started, stopped, leads) = (seen.clone(), seen.clone(), seen);
    let running = {
        let (election, cancel) = (election.clone(), cancel.clone());
        tokio::spawn(async move {
            let work = move |stop: Cancellation, token: u64| async move {
                started.send(format!("started {}", token > 0)).ok();
                stop.cancelled().await;
                started.send("ended".into()).ok();
            };
            election
                .run(
                    cancel.cancelled_owned(),
                    work,
                    move || drop(stopped.send("stopped".into())),
                    move |leader| drop(leads.send(format!("leader {}", leader.holder))),
                )
                .await
        })
    };
    let mut first = [said.recv().await.unwrap_or_default(), said.recv().await.unwrap_or_default()];
    first.sort();
    ensure!(first == [format!("leader {}", election.holder()), "started true".into()], "{first:?}");
    cancel.cancel();
    ensure!(said.recv().await.as_deref() == Some("ended") && said.recv().await.as_deref() == Some("stopped"));
    ensure!(matches!(running.await??, RunOutcome::Cancelled));
    is_released(&cluster, "run").await?;
    cluster.passed()
}

#[tokio::test]
async fn callback_that_panics_or_never_ends_keeps_nobody_waiting() -> anyhow::Result<()> {
    let cluster = Cluster::one("sdk-panic").await?;
    let election = patient_election(&cluster, "panic")?;
    let stopped = Arc::new(AtomicU64::new(0));
    let count = || {
        stopped.fetch_add(1, Ordering::Relaxed);
    };
    let error =
        election.run(std::future::pending(), |_, _| async { panic!("of the work") }, count, |_| ()).await.unwrap_err();
    ensure!(matches!(&error, RunError::Panicked(words) if words == "of the work"), "{error}");
    // The work never ends and ignores the cancellation, so it is aborted.
    let cancel = CancellationToken::new();
    let (begun, cancelled) = (clock::now(), cancel.clone());
    let finished = election
        .run(
            cancel.cancelled_owned(),
            move |_, _| async move {
                cancelled.cancel();
                std::future::pending().await
            },
            count,
            |_| (),
        )
        .await?;
    ensure!(matches!(finished, RunOutcome::Cancelled) && clock::since(begun) < 2 * PATIENT_LEASE);
    ensure!(stopped.load(Ordering::Relaxed) == 2);
    is_released(&cluster, "panic").await?;
    cluster.passed()
}

#[tokio::test]
async fn panic_of_on_new_leader_stops_the_work_only_if_it_has_started() -> anyhow::Result<()> {
    let cluster = Cluster::one("sdk-news").await?;
    let client = client(&cluster);
    let election = |name: &str| client.election(name).duration(Duration::from_secs(600));
    let stopped = AtomicU64::new(0);
    let count = || {
        stopped.fetch_add(1, Ordering::Relaxed);
    };
    let run = async |name: &str| {
        let work = |stop: Cancellation, _| async move { stop.cancelled().await };
        let outcome = election(name).build()?.run(std::future::pending(), work, count, |_| panic!("of the news")).await;
        ensure!(matches!(&outcome, Err(RunError::Panicked(words)) if words == "of the news"), "{outcome:?}");
        Ok(())
    };

    let other = election("taken").campaign().await?;
    soon(run("taken")).await??;
    ensure!(stopped.load(Ordering::Relaxed) == 0, "on_stopped was called for a candidate that never led");

    // The grant and its event race to the candidate, which takes the grant first if it finds both. So it is polled once
    // to send its request, and again only when a later write on the same connection has been answered.
    let mut running = std::pin::pin!(run("free"));
    ensure!(futures::poll!(&mut running).is_pending());
    eventually(async || Ok(client.get("free").await?)).await?;
    other.resign().await?;
    soon(running).await??;
    ensure!(stopped.load(Ordering::Relaxed) == 1, "on_stopped was called {stopped:?} times");
    is_released(&cluster, "free").await?;
    cluster.passed()
}

#[tokio::test]
async fn observers_see_each_elected_leader_with_its_data() -> anyhow::Result<()> {
    let cluster = Cluster::one("sdk-observe").await?;
    let election = election(&cluster, "seen")?;
    let mut observed = election.observe().await?;
    ensure!(observed.next().await?.is_none());
    for _ in 0..3 {
        let leadership = election.campaign().await?;
        let leader = soon(observed.next()).await??;
        ensure!(
            leader.as_ref().is_some_and(|leader| leader.token == leadership.token() && leader.data == b"seen"),
            "{leader:?}"
        );
        leadership.resign().await?;
        ensure!(soon(observed.next()).await??.is_none());
    }
    cluster.passed()
}

#[tokio::test]
async fn observers_see_proclaimed_data_under_the_same_token() -> anyhow::Result<()> {
    let cluster = Cluster::one("sdk-proclaim").await?;
    let client = Client::builder().endpoints(endpoints(&cluster)).build()?;
    let election = client.election("main").data("here").build()?;
    let leadership = election.campaign().await?;
    ensure!(client.list().selector("tenure.dev/kind=election").await?.leases.len() == 1);
    let mut observed = election.observe().await?;
    for data in ["here", "moved", ""] {
        leadership.proclaim(data.as_bytes()).await?;
        let seen = soon(observed.next()).await??.map(|seen| (seen.token, seen.data));
        ensure!(seen == Some((leadership.token(), data.into())), "{seen:?}");
    }
    // A replica that was frozen delivers an attempt of the second call.
    let mut late = tenure_tests::api::renewal(leadership.token());
    (late.holder_data, late.data_sequence) = (Some("moved".into()), 2);
    cluster.api().renew(vec![late]).await?;
    ensure!(client.get("main").await?.data.is_empty());
    ensure!(leadership.proclaim(&[0; 5_000]).await.is_err());
    ensure!(leadership.is_leader(), "{:?}", leadership.lease().lost_reason());
    leadership.resign().await?;
    ensure!(leadership.proclaim(b"too late").await.is_err());
    cluster.passed()
}

#[tokio::test]
async fn work_that_ends_because_of_a_loss_has_the_loss_as_its_outcome() -> anyhow::Result<()> {
    let cluster = Cluster::one("sdk-loss-first").await?;
    let client = Client::builder().endpoints(endpoints(&cluster)).build()?;
    let election = client.election("vote").retry_period(LEASE / 10).build()?;
    let (started, ended) = (CancellationToken::new(), CancellationToken::new());
    let work = |stop: Cancellation, _| {
        started.cancel();
        let ended = ended.clone();
        async move {
            stop.cancelled().await;
            ended.cancel();
        }
    };
    let mut run = std::pin::pin!(election.run(std::future::pending(), work, || {}, |_| {}));
    ensure!(started.run_until_cancelled(&mut run).await.is_none());
    // The election is not polled meanwhile, so it finds the loss and the end of the work at once.
    client.revoke("vote").await?;
    soon(ended.cancelled()).await?;
    let outcome = run.await?;
    ensure!(matches!(outcome, RunOutcome::Lost(_)), "{outcome:?}");
    cluster.passed()
}
