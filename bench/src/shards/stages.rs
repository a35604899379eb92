//! The life of one group on a new cluster: its start, a join, a death, a restart and a change of raft leader.
//!
//! Each time ends when the SDK of a worker returns the shard, and so includes its claim.

use std::time::Duration;

use anyhow::Context as _;
use tenure_client::Client;
use tenure_text::errln;
use tokio::task::JoinSet;

use super::{
    ledger::{Changes, Ledger},
    worker::{Group, Worker},
};
use crate::{
    clock::{self, Moment},
    cluster::{Binaries, Cluster, MEMBERS, Target},
    connect,
    load::{Running, histogram, nanos},
    report::{Goal, Row, ms, quantile_ms},
    tenure::{self, renew::Renewals},
    usage,
};

/// The time by which a join delays yields.
const JOIN_DELAY: Duration = Duration::from_secs(2);
/// The time that a dead worker may cost beyond the duration: that for a claim which it never makes, and 100 ms.
const AFTER_EXPIRY: Duration = Duration::from_millis(2_100);
/// The number of other clients that renew a lease each, and their renewals in a second.
const PROBES: usize = 8 * MEMBERS;
const PROBE_RATE: f64 = 200.0;
const NONE: Goal = Goal::AtMost(0.0);

/// The size of a group.
#[derive(Clone, Copy, Debug)]
pub(super) struct Size {
    pub(super) shards: usize,
    pub(super) workers: usize,
    pub(super) duration: Duration,
    /// Set if a stage that should move nothing lasts until a move would have shown.
    pub(super) is_patient: bool,
}

/// The cost of the start of a group.
#[derive(Clone, Copy, Debug)]
pub(super) struct Cost {
    pub(super) time: Duration,
    /// The CPU time of all replicas.
    pub(super) cpu: Duration,
    /// The largest growth of a replica's RAM, in bytes, from before the joins until every shard was renewed.
    pub(super) memory: u64,
}

struct Stages {
    size: Size,
    cluster: Cluster,
    group: Group,
    workers: Vec<Worker>,
    losses: usize,
    rows: Vec<Row>,
}

pub(super) async fn all(binaries: &Binaries, size: Size) -> anyhow::Result<(Vec<Row>, Cost)> {
    let cluster = Cluster::start(Target::Tenure, binaries).await?;
    let group = Group {
        endpoints: cluster.endpoints().into_iter().map(|address| address.at).collect(),
        shards: size.shards.try_into()?,
        duration: size.duration,
        ledger: Ledger::new(size.shards, size.workers + 1),
    };
    let mut clients = Vec::new();
    for _ in 0..size.workers {
        clients.push(group.connect().await?);
    }
    let mut probes = probes(&cluster).await?;
    let mut stages = Stages { size, cluster, group, workers: Vec::new(), losses: 0, rows: Vec::new() };
    probes.begin();
    let cost = probes.on_until(stages.start(clients)).await??;
    let of_start = probes.take()?;
    probes.begin();
    probes.on_until(stages.join_and_die()).await??;
    probes.on_until(stages.restart()).await??;
    let later = probes.finish().await?;
    stages.kill_raft_leader().await?;
    stages.row("shards that living workers have lost", stages.losses as f64, "", NONE);
    stages.row("other renewals during the start, p99", quantile_ms(&of_start, 0.99)?, "ms", Goal::AtMost(250.0));
    stages.row("other renewals in join, death and restart, p99", quantile_ms(&later, 0.99)?, "ms", Goal::AtMost(250.0));
    for worker in stages.workers {
        worker.stop().await?;
    }
    Ok((stages.rows, cost))
}

async fn probes(cluster: &Cluster) -> anyhow::Result<Running> {
    let (channels, mut probes) = (connect::channels(&cluster.endpoints(), MEMBERS).await?, Vec::new());
    for at in 0..PROBES {
        let (channel, name) = (channels[at % MEMBERS].clone(), format!("probe-{at}"));
        let token = tenure::acquire(&mut tenure::Client::new(channel.clone()), &name, Duration::from_secs(600)).await?;
        probes.push(Renewals::open(channel, &[token]).await?);
    }
    Running::start(probes, Some(PROBE_RATE))
}

impl Stages {
    fn row(&mut self, what: &str, value: f64, unit: &'static str, goal: Goal) {
        self.rows.push(Row::new(format!("{} shards: {what}", self.size.shards), value, unit, goal));
    }

    /// Waits until so many workers have even parts, and returns what has happened in this stage.
    async fn at_rest(&mut self, workers: usize) -> anyhow::Result<Changes> {
        self.group.ledger.at_rest(workers).await?;
        let changes = self.group.ledger.changes();
        self.losses += changes.losses;
        Ok(changes)
    }

    /// Returns the number of moves within this time.
    async fn moves_within(&mut self, time: Duration) -> anyhow::Result<usize> {
        if self.size.is_patient {
            tokio::time::sleep(time).await;
        }
        Ok(self.at_rest(self.size.workers).await?.moves)
    }

    /// Returns the time after a join within which each worker has heard of its yields.
    fn yield_time(&self) -> Duration {
        JOIN_DELAY + self.size.duration / 3 + Duration::from_millis(500)
    }

    async fn start(&mut self, clients: Vec<Client>) -> anyhow::Result<Cost> {
        let (pids, Size { shards, workers, .. }) = (self.cluster.pids(), self.size);
        errln!("{workers} workers join a group of {shards} shards");
        let (rss, cpu, begun) = (self.cluster.rss()?, usage::cpu_of_all(&pids)?, clock::now());
        let joins = clients.into_iter().enumerate().map(|(who, client)| self.group.clone().join(client, who, false));
        self.workers = joins.collect::<JoinSet<_>>().join_all().await.into_iter().collect::<Result<_, _>>()?;
        let joined = begun.passed();
        let changes = self.at_rest(workers).await?;
        let (time, cpu) = (took(begun, &changes)?, usage::cpu_of_all(&pids)?.saturating_sub(cpu));
        let moves = changes.moves + self.moves_within(self.yield_time()).await?;
        let growth = self.cluster.rss()?.into_iter().zip(rss).map(|(now, before)| now.saturating_sub(before));
        let memory = growth.max().unwrap_or(0);
        self.row(&format!("time in which {workers} workers join"), ms(joined), "ms", Goal::None);
        self.row("first join until all are held", time.as_secs_f64(), "s", Goal::AtMost(10.0));
        self.row("moves at the start", moves as f64, "", NONE);
        self.row(
            "growth of a replica's memory, with the workers",
            memory as f64 / f64::from(1 << 20),
            "MiB",
            Goal::None,
        );
        Ok(Cost { time, cpu, memory })
    }

    /// Lets one more worker join. It dies as soon as it has its part, when that has almost its whole duration left.
    async fn join_and_die(&mut self) -> anyhow::Result<()> {
        let Size { shards, workers, duration, .. } = self.size;
        let begun = clock::now();
        let mortal = self.group.clone().join_mortal(workers).await?;
        let join = self.at_rest(workers + 1).await?;
        mortal.die();
        let died = clock::now();
        let death = self.at_rest(workers).await?;
        let mut gaps = histogram()?;
        for gap in &join.gaps {
            gaps.record(nanos(*gap)?)?;
        }
        let part = Goal::AtMost((shards / (workers + 1)) as f64);
        self.row("moves for one join", join.moves as f64, "", part);
        self.row("that join until the last move", took(begun, &join)?.as_secs_f64(), "s", Goal::AtMost(8.0));
        self.row("time without a holder in a move, p99", quantile_ms(&gaps, 0.99)?, "ms", Goal::AtMost(50.0));
        self.row("moves for a silent death", death.moves as f64, "", part);
        let what = format!("that death until all are held, duration {duration:?}");
        self.row(&what, took(died, &death)?.as_secs_f64(), "s", Goal::AtMost((duration + AFTER_EXPIRY).as_secs_f64()));
        Ok(())
    }

    async fn restart(&mut self) -> anyhow::Result<()> {
        let worker = self.workers.pop().context("no worker is left")?;
        let who = worker.who;
        worker.stop().await?;
        let client = self.group.connect().await?;
        self.workers.push(self.group.clone().join(client, who, true).await?);
        let moves = self.moves_within(self.yield_time()).await?;
        self.row("moves for a restart with reclaim", moves as f64, "", NONE);
        Ok(())
    }

    async fn kill_raft_leader(&mut self) -> anyhow::Result<()> {
        let leader = self.cluster.raft_leader().await?;
        self.cluster.kill(leader)?;
        self.cluster.raft_leader().await?;
        let moves = self.moves_within(self.size.duration).await?;
        self.row("moves for kill -9 of the raft leader", moves as f64, "", NONE);
        Ok(())
    }
}

/// Returns the time from the start of a stage until its last grant.
fn took(begun: Moment, changes: &Changes) -> anyhow::Result<Duration> {
    Ok(begun.until(changes.last_grant.context("no shard was granted")?))
}
