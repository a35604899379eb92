//! Measures the resources that a cluster uses between two points in time.

use std::time::Duration;

use anyhow::Context as _;

use super::{Cluster, Target, http::Metrics};
use crate::{
    clock::{self, Moment},
    usage::{self, Switches},
};

/// The counters of a cluster at one point in time.
#[derive(Debug)]
pub(crate) struct Counters {
    at: Moment,
    generator: Duration,
    members: Vec<Duration>,
    written: u64,
    switches: Switches,
    syncs: Option<f64>,
    entries: Option<f64>,
}

/// The resources that all members together used between two points in time.
#[derive(Clone, Debug)]
pub(crate) struct Usage {
    pub(crate) time: Duration,
    /// The CPU time of each member.
    pub(crate) members: Vec<Duration>,
    /// The CPU time of this process.
    pub(crate) generator: Duration,
    /// The bytes written to disk.
    pub(crate) written: u64,
    /// The times that a thread slept and was woken.
    pub(crate) wakeups: u64,
    /// The times that a thread had to give up its core.
    pub(crate) preemptions: u64,
    /// The fsyncs of the log. `None` if the members do not count them.
    pub(crate) syncs: Option<f64>,
    /// The log entries that were committed, counted once and not for each member.
    pub(crate) entries: Option<f64>,
}

impl Usage {
    pub(crate) fn cpu(&self) -> Duration {
        self.members.iter().sum()
    }
}

/// Returns the fsyncs of all members together, and the entries of the longest log.
async fn counted(cluster: &Cluster) -> anyhow::Result<(Option<f64>, Option<f64>)> {
    let (syncs, entries) = match cluster.target {
        Target::Tenure => ("tenure_log_syncs_total", "tenure_log_last_index"),
        Target::Etcd => ("etcd_disk_wal_fsync_duration_seconds_count", "etcd_server_proposals_committed_total"),
    };
    let (mut sum, mut max) = (None, None);
    for member in &cluster.members {
        let metrics = Metrics::read(&member.http).await?;
        sum = metrics.get(syncs).map(|n| n + sum.unwrap_or(0.0)).or(sum);
        max = metrics.get(entries).map(|n| n.max(max.unwrap_or(0.0))).or(max);
    }
    Ok((sum, max))
}

impl Cluster {
    /// Reads the counters. Returns `None` if this program did not start the cluster.
    pub(crate) async fn counters(&self) -> anyhow::Result<Option<Counters>> {
        if !self.is_ours() {
            return Ok(None);
        }
        let (syncs, entries) = counted(self).await?;
        let mut counters = self.processes()?;
        (counters.syncs, counters.entries) = (syncs, entries);
        Ok(Some(counters))
    }

    fn processes(&self) -> anyhow::Result<Counters> {
        let pids = self.pids();
        let members = pids.iter().map(|pid| usage::cpu(*pid)).collect::<anyhow::Result<_>>()?;
        let written = pids.iter().map(|pid| usage::written(*pid)).sum::<anyhow::Result<u64>>()?;
        Ok(Counters {
            at: clock::now(),
            generator: usage::cpu(std::process::id())?,
            members,
            written,
            switches: Switches::of(&pids)?,
            syncs: None,
            entries: None,
        })
    }

    /// Returns the resources that were used since `before`, if there are counters.
    pub(crate) async fn used_since(&self, before: Option<Counters>) -> anyhow::Result<Option<Usage>> {
        let Some(before) = before else { return Ok(None) };
        let now = self.processes()?;
        let (syncs, entries) = counted(self).await?;
        let since = |now: Option<f64>, before: Option<f64>| Some(now? - before?);
        let [wakeups, preemptions] = now.switches.since(&before.switches);
        Ok(Some(Usage {
            wakeups,
            preemptions,
            time: before.at.until(now.at),
            members: now.members.iter().zip(&before.members).map(|(now, before)| now.saturating_sub(*before)).collect(),
            generator: now.generator.saturating_sub(before.generator),
            written: now.written.saturating_sub(before.written),
            syncs: since(syncs, before.syncs),
            entries: since(entries, before.entries),
        }))
    }

    /// Returns the bytes that each member has in RAM.
    pub(crate) fn rss(&self) -> anyhow::Result<Vec<u64>> {
        self.pids().into_iter().map(usage::rss).collect()
    }

    /// Returns the standby connections of all members, or `None` if they do not count any.
    pub(crate) async fn standbys(&self) -> anyhow::Result<Option<f64>> {
        let mut counts = Vec::new();
        for member in self.members.iter().filter(|_| self.target == Target::Tenure) {
            counts.extend(Metrics::read(&member.http).await?.get("tenure_connections_standby"));
        }
        Ok((!counts.is_empty()).then(|| counts.iter().sum()))
    }

    /// Returns the log index of the newest snapshot of each member. Works for Tenure only.
    pub(crate) async fn snapshots(&self) -> anyhow::Result<Vec<u64>> {
        let mut indexes = Vec::new();
        for member in &self.members {
            indexes.push(
                Metrics::read(&member.http).await?.get("tenure_snapshot_index").context("tenure_snapshot_index")?
                    as u64,
            );
        }
        Ok(indexes)
    }
}
