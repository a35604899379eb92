//! Elections whose candidates are killed, stopped and cut off. No two of them may ever believe that they lead, and a
//! new one must be elected soon.

use std::{assert_matches, path::PathBuf, time::Duration};

use anyhow::ensure;
use rustix::process::Signal;
use tenure_client::{Client, EndReason, LeaderElection, LostReason, Term};
use tenure_tests::{
    Cluster,
    candidate::{Candidate, judge},
    clock,
    clock::Rng,
    wait::soon,
};
use tenure_users::lead;
use tokio_util::sync::CancellationToken;

const LEASE: Duration = Duration::from_secs(1);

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

#[tokio::test]
async fn observers_see_each_elected_leader_with_its_data() -> anyhow::Result<()> {
    let cluster = Cluster::one("sdk-observe").await?;
    let election = election(&cluster, "seen")?;
    let mut observed = election.observe().await?;
    ensure!(observed.next().await?.is_none());
    for _ in 0..3 {
        let leadership = lead(election.clone()).await?;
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
    let leadership = lead(election.clone()).await?;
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
    let term = leadership.clone();
    leadership.resign().await?;
    ensure!(term.proclaim(b"too late").await.is_err());
    cluster.passed()
}

#[tokio::test]
async fn work_that_ends_because_of_a_loss_is_followed_by_a_campaign() -> anyhow::Result<()> {
    let cluster = Cluster::one("sdk-loss-first").await?;
    let client = Client::builder().endpoints(endpoints(&cluster)).build()?;
    let election = client.election("vote").retry_period(LEASE / 10).build()?;
    let (started, ended) = (CancellationToken::new(), CancellationToken::new());
    let work = |term: Term| {
        let is_first = !started.is_cancelled();
        started.cancel();
        let ended = ended.clone();
        async move {
            if is_first {
                term.cancelled().await;
                ended.cancel();
                assert_matches!(term.lease().lost_reason(), Some(LostReason::Ended { reason: EndReason::Revoked }));
            }
            Ok(())
        }
    };
    let mut run = std::pin::pin!(election.run_until(std::future::pending(), work));
    ensure!(started.run_until_cancelled(&mut run).await.is_none());
    // The election is not polled meanwhile, so it finds the loss and the end of the work at once.
    client.revoke("vote").await?;
    soon(ended.cancelled()).await?;
    soon(run).await??;
    ensure!(election.status().terms == 2);
    cluster.passed()
}
