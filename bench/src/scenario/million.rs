//! Keeps very many leases. Measures the memory of a lease, the CPU of a renewal, the latency of renewals while
//! snapshots and backups are taken and members are killed, and a restart.
//!
//! A lost lease is an error.

use std::{rc::Rc, time::Duration};

use anyhow::{Context as _, ensure};
use tenure_proto::v1::{BackupRequest, cluster_service_client::ClusterServiceClient};
use tenure_text::errln;
use tokio::task::JoinSet;

use super::{node_leases::request, restart};
use crate::{
    clock,
    cluster::{Cluster, MEMBERS},
    connect,
    load::{self, Plan, Running},
    report::Figure,
    tenure::{
        self, acquire_all,
        agent::{self, Round},
        renew::{Cycle, Renewals},
    },
};

/// The number of leases in the smallest table. The CPU of a renewal there is compared with that in the full table.
const FEW: usize = 1_000;
const COST_BATCH: usize = 50;
const COST_STREAMS: usize = 16;
/// The number of leases in each message of an agent.
const BATCH: usize = 1_000;
/// The number of messages with which an agent renews all of its leases.
const BATCHES: usize = 10;
const PROBE_RATE: f64 = 600.0;
/// The number of probe streams at each member. A single one could still be busy when its next renewal is due, and would
/// measure its own delay instead of a stall.
const PROBES: usize = 8;
/// The additional time that the steady part may take until every member has taken a snapshot.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(180);
/// The time between the end of a member and its restart.
const DOWNTIME: Duration = Duration::from_secs(3);

/// The size of this scenario.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Size {
    pub(crate) leases: usize,
    /// The time between two renewals of a lease.
    pub(crate) every: Duration,
    /// The shortest time of the steady part.
    pub(crate) steady: Duration,
    /// True if the steady part continues until every member has taken a snapshot.
    pub(crate) until_snapshots: bool,
}

pub(super) async fn run(what: String, cluster: &mut Cluster, size: Size, plan: Plan) -> anyhow::Result<Figure> {
    ensure!(cluster.is_ours(), "this command measures and kills members of the cluster, so it needs --start");
    let endpoints = cluster.endpoints();
    let Grown { tokens, steps, acquired } = grow(cluster, size.leases, plan).await?;
    let (first, last) = (steps.first().context("no step was measured")?, steps.last().context("no step was measured")?);
    let more = last.leases.saturating_sub(first.leases).max(1) as f64;
    let rss =
        first.rss.iter().zip(&last.rss).map(|(few, many)| many.saturating_sub(*few) as f64 / more).fold(0.0, f64::max);
    errln!("  memory: {rss:.0} bytes a lease");

    let (round, mut agents) = (Round::new(size.every)?, JoinSet::new());
    let held: Vec<Vec<Vec<u64>>> =
        tokens.chunks(BATCH * BATCHES).map(|held| held.chunks(BATCH).map(<[u64]>::to_vec).collect()).collect();
    let count = held.len();
    for (at, batches) in held.into_iter().enumerate() {
        agents.spawn_local(agent::keep(endpoints.clone(), at, batches, at as f64 / count as f64, Rc::clone(&round)));
    }
    let steady = steady(cluster, size, &round, &mut agents).await?;
    let backups_p99_ms = backups(cluster, size, &round).await?;
    let faults = faults(cluster, size, &round, &mut agents).await?;
    round.end();
    while let Some(ended) = agents.join_next().await {
        ended??;
    }
    let restart = restart::all(cluster, &tokens).await?;

    // The latency of this result is that of the messages in the steady part, from the time at which each was due.
    let mut figure = Figure::of_times(what, cluster.target, steady.latency);
    let ms = |nanos: u64| nanos as f64 / 1e6;
    figure.values.extend([
        ("rss_bytes_per_lease", rss),
        ("acquired_per_second", acquired),
        ("cost_ratio", last.cost / first.cost),
        ("renewed_per_second", steady.renewed_per_second),
        ("stall_ms", steady.stall_ms),
        ("snapshots", steady.snapshots as f64),
        ("elections", steady.elections as f64),
        ("retried", steady.retried as f64),
        ("seconds", steady.time.as_secs_f64()),
        ("backups_p99_ms", backups_p99_ms),
        ("faults_p99_ms", ms(faults.latency.value_at_quantile(0.99))),
        ("faults_max_ms", ms(faults.latency.max())),
        ("faults_retried", faults.retried as f64),
        ("restart_s", restart.all_ready.as_secs_f64()),
        ("restart_first_s", restart.first.as_secs_f64()),
    ]);
    figure.lists.push(("rss_bytes", last.rss.iter().map(|bytes| *bytes as f64).collect()));
    figure.lists.push(("table_leases", steps.iter().map(|step| step.leases as f64).collect()));
    figure.lists.push(("table_cost_us", steps.iter().map(|step| step.cost).collect()));
    Ok(figure)
}

/// The cost of a table of a certain size.
struct Step {
    leases: usize,
    /// The bytes that each member has in RAM.
    rss: Vec<u64>,
    /// The CPU time of all members for one renewal, in µs.
    cost: f64,
}

struct Grown {
    tokens: Vec<u64>,
    steps: Vec<Step>,
    /// The number of leases that were acquired per second.
    acquired: f64,
}

/// Creates the leases in steps, with ten times as many in each, and measures the cost after each step.
async fn grow(cluster: &Cluster, leases: usize, plan: Plan) -> anyhow::Result<Grown> {
    let (mut tokens, mut steps, mut time) = (Vec::with_capacity(leases), Vec::new(), Duration::ZERO);
    let mut next = FEW.min(leases);
    loop {
        let begun = tokens.len();
        let storm = acquire_all(&cluster.endpoints(), next - begun, move |n| request(begun + n)).await?;
        tokens.extend(storm.tokens);
        time += storm.time;
        let (before, cost) = (cluster.rss()?, cost(cluster, &tokens, plan).await?);
        // The first renewals fill caches that do not belong to the leases. The memory of the first step is read after
        // them and that of the others before, so the caches are no part of the difference.
        let rss = if steps.is_empty() { cluster.rss()? } else { before };
        errln!("  {next} leases; {cost:.2} µs of CPU a renewal");
        steps.push(Step { leases: next, rss, cost });
        if next == leases {
            let acquired = leases as f64 / time.as_secs_f64();
            return Ok(Grown { tokens, steps, acquired });
        }
        next = (next * 10).min(leases);
    }
}

/// Measures the CPU time of all members for one renewal, in µs. Leases that are neighbours in a message are far apart
/// in the table, so that the processor cache does not help.
async fn cost(cluster: &Cluster, tokens: &[u64], plan: Plan) -> anyhow::Result<f64> {
    let (channels, mut ops) = (connect::channels(&cluster.endpoints(), COST_STREAMS).await?, Vec::new());
    let (per_stream, batch) = (tokens.len().div_ceil(COST_STREAMS), COST_BATCH.min(tokens.len() / COST_STREAMS).max(1));
    for (channel, mine) in channels.into_iter().zip(tokens.chunks(per_stream)) {
        let messages = mine.len() / batch;
        let nth = |n: usize| (0..batch).map(|at| mine[at * messages + n]).collect::<Vec<_>>();
        ops.push(Cycle::open(channel, (0..messages).map(nth).collect()).await?);
    }
    let loaded = load::run(ops, plan, cluster).await?;
    let usage = loaded.usage.context("resource usage is only known for a cluster that this program started")?;
    Ok(usage.cpu().as_secs_f64() * 1e6 / (loaded.latency.len() * batch as u64) as f64)
}

struct Steady {
    latency: hdrhistogram::Histogram<u64>,
    renewed_per_second: f64,
    stall_ms: f64,
    snapshots: usize,
    elections: u64,
    /// The number of messages without an answer within a second.
    retried: u64,
    time: Duration,
}

type Agents = JoinSet<anyhow::Result<()>>;

/// Measures renewals while nothing else happens but snapshots. Small renewals at every member detect stalls.
async fn steady(cluster: &Cluster, size: Size, round: &Round, agents: &mut Agents) -> anyhow::Result<Steady> {
    // Waits until every lease has been renewed once.
    on_for(agents, size.every).await?;
    let mut probes = Vec::new();
    let channels = connect::channels(&cluster.endpoints(), MEMBERS).await?;
    for at in 0..MEMBERS * PROBES {
        let channel = channels[at % MEMBERS].clone();
        let token =
            tenure::acquire(&mut tenure::Client::new(channel.clone()), &format!("probe-{at}"), super::LONG).await?;
        probes.push(Renewals::open(channel, &[token]).await?);
    }
    let mut probes = Running::start(probes, Some(PROBE_RATE))?;
    let (mut indexes, mut snapshots) = (cluster.snapshots().await?, vec![0_usize; MEMBERS]);
    let term = cluster.term().await?.context("the Raft term is unknown")?;
    round.lap()?;
    let begun = probes.begin();
    while begun.passed() < size.steady
        || (size.until_snapshots && snapshots.contains(&0) && begun.passed() < size.steady + SNAPSHOT_TIMEOUT)
    {
        probes.on_until(on_for(agents, Duration::from_secs(1))).await??;
        for (at, index) in cluster.snapshots().await?.into_iter().enumerate() {
            if std::mem::replace(&mut indexes[at], index) != index {
                snapshots[at] += 1;
                errln!("  {:.0} s: a snapshot", begun.passed().as_secs_f64());
            }
        }
    }
    let (lap, time, probed) = (round.lap()?, begun.passed(), probes.take()?);
    probes.end().await?;
    let renewed_per_second = lap.renewed as f64 / time.as_secs_f64();
    let (p99, stall_ms) = (lap.latency.value_at_quantile(0.99) as f64 / 1e6, probed.max() as f64 / 1e6);
    errln!(
        "  {renewed_per_second:.0} renewals a second for {:.0} s: p99 {p99:.1} ms; longest wait of a small one {stall_ms:.1} ms",
        time.as_secs_f64()
    );
    let elections = cluster.term().await?.context("the Raft term is unknown")? - term;
    Ok(Steady {
        latency: lap.latency,
        renewed_per_second,
        stall_ms,
        snapshots: snapshots.iter().sum(),
        elections,
        retried: lap.retried,
        time,
    })
}

/// Takes a backup from each member in turn. Returns the p99 of the renewals meanwhile, in milliseconds.
async fn backups(cluster: &Cluster, size: Size, round: &Round) -> anyhow::Result<f64> {
    round.lap()?;
    let (begun, mut bytes) = (clock::now(), 0);
    for channel in connect::channels(&cluster.endpoints(), MEMBERS).await? {
        let mut pieces = ClusterServiceClient::new(channel).backup(BackupRequest::default()).await?.into_inner();
        while let Some(piece) = pieces.message().await? {
            bytes += piece.data.len();
            ensure!(piece.summary.is_none_or(|summary| summary.held >= size.leases as u64), "a backup lacks leases");
        }
    }
    let (lap, seconds) = (round.lap()?, begun.passed().as_secs_f64());
    let (p99, rate) = (lap.latency.value_at_quantile(0.99) as f64 / 1e6, lap.renewed as f64 / seconds);
    let megabytes = bytes / MEMBERS / 1_000_000;
    errln!(
        "  {MEMBERS} backups of {megabytes} MB in {seconds:.1} s beside {rate:.0} renewals a second: p99 {p99:.1} ms"
    );
    Ok(p99)
}

/// Kills and restarts a follower, and then the raft leader.
async fn faults(cluster: &mut Cluster, size: Size, round: &Round, agents: &mut Agents) -> anyhow::Result<agent::Lap> {
    for of_leader in [false, true] {
        let leader = cluster.raft_leader().await?;
        let dies = if of_leader { leader } else { (leader + 1) % MEMBERS };
        errln!("  kill -9 of {}", if of_leader { "the Raft leader" } else { "a follower" });
        cluster.kill(dies)?;
        on_for(agents, DOWNTIME).await?;
        cluster.restart(dies)?;
        let begun = clock::now();
        cluster.ready().await?;
        errln!("  back after {:.1} s", begun.passed().as_secs_f64());
        // Waits until every lease has been renewed again.
        on_for(agents, size.every).await?;
    }
    round.lap()
}

async fn on_for(agents: &mut Agents, time: Duration) -> anyhow::Result<()> {
    tokio::select! {
        () = tokio::time::sleep(time) => Ok(()),
        Some(ended) = agents.join_next() => {
            ended??;
            anyhow::bail!("an agent ended too early")
        }
    }
}
