//! Kills the raft leader or transfers its leadership, and measures how long no write is acknowledged.
//!
//! One client at each of the other members writes all the time. If a write has no answer within [`WRITE_TIMEOUT`], the
//! client sends the next one. The result is the longest time without an acknowledgement to any client.

use std::{cell::RefCell, rc::Rc, time::Duration};

use anyhow::{bail, ensure};
use tenure_text::errln;
use tokio::task::JoinSet;

use super::LONG;
use crate::{
    clock::{self, Moment},
    cluster::{Cluster, Target},
    connect, etcd,
    load::{Op, histogram, nanos},
    report::Figure,
    tenure,
};

const WRITE_TIMEOUT: Duration = Duration::from_millis(100);
const WRITE_INTERVAL: Duration = Duration::from_millis(1);
/// The time of undisturbed writes before and after the fault.
const STEADY_TIME: Duration = Duration::from_millis(500);
/// The number of writes of each client that show that the fault is over. It is more than can have been in flight.
const WRITES_AFTER: usize = 20;
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(60);

/// The fault of the raft leader.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Fault {
    Kill,
    Transfer,
}

/// The times at which the writes of a client were acknowledged.
type Acknowledged = Rc<RefCell<Vec<Moment>>>;

pub(super) async fn run(what: String, cluster: &mut Cluster, times: usize, fault: Fault) -> anyhow::Result<Figure> {
    ensure!(cluster.is_ours(), "this command stops members of the cluster, so it needs --start");
    let (mut gaps, mut timeline) = (histogram()?, Vec::new());
    for turn in 0..times {
        let (gap, around) = once(cluster, fault).await?;
        gaps.record(nanos(gap)?)?;
        errln!("  {} of {times}: {:.0} ms without a write", turn + 1, gap.as_secs_f64() * 1000.0);
        if turn == 0 {
            timeline = around;
        }
    }
    let mut figure = Figure::of_times(what, cluster.target, gaps);
    figure.lists.push(("timeline_s", timeline));
    Ok(figure)
}

async fn once(cluster: &mut Cluster, fault: Fault) -> anyhow::Result<(Duration, Vec<f64>)> {
    let (leader, patience) = (cluster.raft_leader().await?, WRITE_TIMEOUT + 3 * cluster.round_trip);
    let (mut clients, mut acknowledged): (JoinSet<anyhow::Result<()>>, Vec<Acknowledged>) =
        (JoinSet::new(), Vec::new());
    for (at, address) in cluster.endpoints().iter().enumerate().filter(|(at, _)| *at != leader) {
        let (mine, channel) = (Acknowledged::default(), connect::channel(address).await?);
        acknowledged.push(Rc::clone(&mine));
        match cluster.target {
            Target::Tenure => {
                let mut client = tenure::Client::new(channel);
                let token = tenure::acquire(&mut client, &format!("writes-{at}"), LONG).await?;
                clients.spawn_local(write(tenure::renew::Unary { client, token }, patience, mine));
            }
            Target::Etcd => {
                let client = etcd::pb::kv_client::KvClient::new(channel);
                clients.spawn_local(write(
                    etcd::renew::Put { client, key: format!("tenure-bench/writes-{at}").into() },
                    patience,
                    mine,
                ));
            }
        }
    }
    let begun = clock::now();
    wait(&mut clients, STEADY_TIME + 5 * cluster.round_trip).await?;
    let struck = clock::now();
    match fault {
        Fault::Kill => cluster.kill(leader)?,
        Fault::Transfer => cluster.transfer().await?,
    }
    let since = |all: &Acknowledged| all.borrow().iter().filter(|at| struck < **at).count();
    while !acknowledged.iter().all(|all| since(all) >= WRITES_AFTER) {
        ensure!(
            struck.passed() < RECOVERY_TIMEOUT,
            "no writes for {RECOVERY_TIMEOUT:?} after the Raft leader was gone"
        );
        wait(&mut clients, Duration::from_millis(10)).await?;
    }
    wait(&mut clients, STEADY_TIME).await?;
    clients.shutdown().await;
    if fault == Fault::Kill {
        cluster.restart(leader)?;
        cluster.ready().await?;
    }
    let mut all: Vec<Duration> = acknowledged
        .iter()
        .flat_map(|all| all.borrow().iter().map(|at| begun.until(*at)).collect::<Vec<_>>())
        .collect();
    all.sort_unstable();
    let struck = begun.until(struck);
    // Leaves out gaps that ended before the fault.
    let gap = all.windows(2).filter(|pair| pair[1] > struck).map(|pair| pair[1] - pair[0]).max();
    let timeline = all.iter().map(|at| at.as_secs_f64() - struck.as_secs_f64()).collect();
    match gap {
        Some(gap) => Ok((gap, timeline)),
        None => bail!("no writes"),
    }
}

async fn write<O: Op>(mut op: O, patience: Duration, acknowledged: Acknowledged) -> anyhow::Result<()> {
    loop {
        match tokio::time::timeout(patience, op.once()).await {
            Ok(Ok(_)) => acknowledged.borrow_mut().push(clock::now()),
            // Refusals and broken connections are expected. Any other error is a wrong answer.
            Ok(Err(error)) if !error.is::<tonic::Status>() => return Err(error),
            _ => {}
        }
        tokio::time::sleep(WRITE_INTERVAL).await;
    }
}

/// Waits for this time, and fails if a client gets a wrong answer.
async fn wait(clients: &mut JoinSet<anyhow::Result<()>>, time: Duration) -> anyhow::Result<()> {
    tokio::select! {
        () = tokio::time::sleep(time) => Ok(()),
        Some(ended) = clients.join_next() => ended?,
    }
}
