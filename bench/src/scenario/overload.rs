//! Counts the heartbeats that are lost while the members share a CPU quota.
//!
//! Each node has a certificate, a client and a lease of its own. Tenure's nodes acquire a lost lease again, and etcd's
//! do not.

use std::time::Duration;

use anyhow::ensure;
use tenure_text::errln;
use tokio::time::sleep;

use super::{
    generators::{Generators, Holders, Query},
    holders,
};
use crate::{
    cluster::{Binaries, Cluster, Quota, Target},
    report::Figure,
    usage,
};

/// The share of its steady CPU at which the search for the lowest quota begins, and the factor of each step.
const FIRST_SHARE: f64 = 0.8;
const STEP: f64 = 0.9;
const MAX_STEPS: usize = 25;
/// The share of the lowest quota without a loss at which the overload is measured.
const OVERLOAD_SHARE: f64 = 0.8;

/// The fault that the members suffer.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Event {
    /// They have this multiple of their steady CPU, and all stop for a time.
    Stall { cpu: f64, time: Duration },
    /// Their quota falls until leases are lost.
    Shortage,
}

/// The settings of the measurement.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Overload {
    pub(crate) nodes: usize,
    pub(crate) lease: Duration,
    pub(crate) event: Event,
}

impl Overload {
    pub(crate) fn what(self) -> String {
        let Self { nodes, lease, event } = self;
        match event {
            Event::Stall { cpu, time } => {
                format!("{nodes} heartbeats of {lease:?} with {cpu} times their CPU, and a stall of {time:?}")
            }
            Event::Shortage => format!("{nodes} heartbeats of {lease:?} at 80 % of the lowest quota that loses none"),
        }
    }

    pub(super) fn prepare(self, binaries: &Binaries) -> anyhow::Result<Binaries> {
        holders::prepare(&binaries.secured()?, self.nodes)
    }

    pub(super) async fn run(self, what: String, cluster: &Cluster) -> anyhow::Result<Figure> {
        let Self { nodes, lease, event } = self;
        let quota = Quota::new(&cluster.pids())?;
        let all_members = cluster.target == Target::Etcd && holders::etcd_connections(nodes) > 1;
        let holders = Holders { count: nodes, lease, all_members, standby: true, paced: false, heartbeats: true };
        let mut generators = holders.start(cluster).await?;
        holders.settle(cluster).await?;
        let before = usage::cpu_of_all(&cluster.pids())?;
        sleep(lease).await;
        let steady = usage::cpu_of_all(&cluster.pids())?.saturating_sub(before).div_duration_f64(lease);
        let mut figure = Figure::new(what, cluster.target);
        figure.values.push(("steady_cpu_percent", steady * 100.0));
        let early = generators.count(Query::Lost).await?;
        ensure!(early == 0, "{early} of {nodes} leases were lost without a quota: this machine needs fewer --clients");

        match event {
            Event::Stall { cpu, time } => {
                quota.set(steady * cpu)?;
                sleep(lease / 2).await;
                cluster.freeze_all(time).await?;
            }
            Event::Shortage => {
                let lowest = self.lowest_quota(&quota, steady, &mut generators).await?;
                figure.values.push(("lowest_quota_percent", lowest * 100.0));
                quota.set(lowest * OVERLOAD_SHARE)?;
            }
        }
        sleep(2 * lease).await;
        let (lost, away) = (generators.count(Query::Lost).await?, generators.count(Query::Away).await?);
        let percent_without = |count| 100.0 - 100.0 * count as f64 / nodes as f64;
        figure.values.extend([
            ("lost", lost as f64),
            ("kept_percent", percent_without(lost)),
            ("alive_percent", percent_without(away)),
        ]);
        Ok(figure)
    }

    /// Lowers the quota after each lease duration until a lease is lost. Returns the quota before that.
    async fn lowest_quota(self, quota: &Quota, steady: f64, generators: &mut Generators) -> anyhow::Result<f64> {
        let mut cores = steady * FIRST_SHARE;
        for _ in 0..MAX_STEPS {
            quota.set(cores)?;
            sleep(self.lease).await;
            let lost = generators.count(Query::Lost).await?;
            errln!("  at {:.1} % of a core, {lost} leases are lost", cores * 100.0);
            if lost > 0 {
                return Ok(cores / STEP);
            }
            cores *= STEP;
        }
        anyhow::bail!("no quota costs a lease: use more --clients")
    }
}
