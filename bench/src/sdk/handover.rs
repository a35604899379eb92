//! Measures how long it takes until the next candidate leads, after the elected leader resigns or stops without
//! resigning.
//!
//! Each candidate has its own client and so its own connection, as separate processes would.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use hdrhistogram::Histogram;
use tenure_client::Client;
use tenure_users::{Leading, lead};
use tokio::{
    sync::{mpsc, oneshot},
    task::{JoinHandle, JoinSet},
};

use crate::{
    clock::{self, Moment},
    cluster::Target,
    load::{histogram, nanos},
    report::Figure,
};

const ELECTION_TIMEOUT: Duration = Duration::from_secs(30);
const NAMESPACE: &str = "tenure-bench";

/// A new elected leader: its leadership, the time of its election, and a sender that makes the candidate campaign
/// again.
type Elected = (Leading, Moment, oneshot::Sender<()>);

/// A set of candidates that lead one after the other until it is dropped.
struct Candidates {
    tasks: Vec<JoinHandle<anyhow::Result<()>>>,
    elected: mpsc::UnboundedReceiver<Elected>,
}

impl Candidates {
    fn start(endpoints: &[String], name: &str, lease: Duration, count: usize) -> anyhow::Result<Self> {
        let (tx, elected) = mpsc::unbounded_channel();
        let mut tasks = Vec::new();
        for _ in 0..count {
            let client = Client::builder().endpoints(endpoints).build()?;
            let election = client.election(name).namespace(NAMESPACE).duration(lease).build()?;
            let tx = tx.clone();
            tasks.push(tokio::spawn(async move {
                loop {
                    let leadership = lead(election.clone()).await?;
                    let since = clock::now();
                    let (over, done) = oneshot::channel();
                    if tx.send((leadership, since, over)).is_err() || done.await.is_err() {
                        return anyhow::Ok(());
                    }
                }
            }));
        }
        Ok(Self { tasks, elected })
    }

    async fn next(&mut self) -> anyhow::Result<Elected> {
        let elected = tokio::time::timeout(ELECTION_TIMEOUT, self.elected.recv())
            .await
            .with_context(|| format!("nobody was elected within {ELECTION_TIMEOUT:?}"))?;
        elected.context("the candidates stopped")
    }
}

impl Drop for Candidates {
    fn drop(&mut self) {
        self.tasks.iter().for_each(JoinHandle::abort);
    }
}

/// Measures the time from the shutdown of a leader until the next candidate leads, including its claim of the lease.
pub(crate) async fn handovers(endpoints: &[String], waiters: usize, rounds: usize) -> anyhow::Result<Figure> {
    let mut candidates =
        Candidates::start(endpoints, &format!("handover-{waiters}"), Duration::from_secs(15), waiters + 1)?;
    let (mut latency, mut leading) = (histogram()?, candidates.next().await?);
    // Gives all candidates the time to join the queue.
    tokio::time::sleep(Duration::from_millis(500)).await;
    for _ in 0..rounds {
        let (leadership, _, over) = leading;
        let begun = clock::now();
        let resigning = tokio::spawn(leadership.resign());
        leading = candidates.next().await?;
        latency.record(nanos(begun.until(leading.1))?)?;
        resigning.await??;
        ensure!(leading.0.is_leader(), "a candidate was elected but does not lead");
        over.send(()).ok();
        // Gives the former leader the time to join the queue again.
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    Ok(Figure::of_times(format!("resign to the next one leading, {waiters} waiting"), Target::Tenure, latency))
}

/// Measures the time from the end of the lease of an elected leader that stopped without resigning until the next
/// candidate leads. The lease ends one duration after the last renewal.
pub(crate) async fn takeovers(
    endpoints: &[String],
    lease: Duration,
    elections: usize,
    rounds: usize,
) -> anyhow::Result<Figure> {
    let mut tasks = JoinSet::new();
    for at in 0..elections {
        let mut candidates = Candidates::start(endpoints, &format!("takeover-{at}"), lease, 3)?;
        tasks.spawn(async move {
            let (mut late, mut leading) = (histogram()?, candidates.next().await?);
            for round in 0..rounds {
                let (leadership, _, over) = leading;
                // The leader stops after a renewal was answered and before the next one is sent. A renewal in flight
                // would move the end of the lease unnoticed.
                let share = f64::from(u32::try_from((round * 7 + at * 3) % 16)?) / 32.0;
                let before = leadership.lease().deadline();
                while leadership.lease().deadline() == before {
                    ensure!(
                        leadership.is_leader(),
                        "the leader lost its lease: {:?}",
                        leadership.lease().lost_reason()
                    );
                    tokio::time::sleep(Duration::from_millis(1)).await;
                }
                tokio::time::sleep((lease * 2 / 15).mul_f64(share)).await;
                let deadline = leadership.lease().deadline();
                let (now, read) = (clock::readings(), clock::now());
                // Dropping the leadership does not release the lease.
                drop(leadership);
                over.send(()).ok();
                leading = candidates.next().await?;
                // The deadline of the holder is 0.2 % and 1 ms earlier than the end that was granted.
                let end = now.until(deadline) + lease * 2 / 1000 + Duration::from_millis(1);
                late.record(nanos(read.until(leading.1).saturating_sub(end))?)?;
            }
            anyhow::Ok(late)
        });
    }
    let mut latency: Histogram<u64> = histogram()?;
    while let Some(one) = tasks.join_next().await {
        latency.add(one??)?;
    }
    let what = format!("end of a silent leader's lease ({lease:?}) to the next one leading, {elections} elections");
    Ok(Figure::of_times(what, Target::Tenure, latency))
}
