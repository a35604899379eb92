//! The command `sharing`: the goals of semaphores, readers and writers, sets of leases and switchovers, in one table.

mod contention;
mod crowd;
mod sets;
mod switchover;

use std::time::Duration;

use anyhow::ensure;

use crate::{
    cluster::Cluster,
    load::Plan,
    report::{Row, ms, print_rows, quantile_ms},
    within,
};

/// The longest time for which a switchover may leave a lease without a holder, in milliseconds.
const MAX_GAP_MS: f64 = 20.0;
/// The time after which a measurement takes a missing grant for an error.
const GRANT_TIMEOUT: Duration = Duration::from_secs(60);

/// The command `sharing`.
#[derive(Debug, clap::Args)]
pub(crate) struct Sharing {
    /// Seconds for which clients take sets of leases. --seconds sets the length of the other loads.
    #[arg(long, default_value_t = 60)]
    set_seconds: usize,
    /// Measure everything at a size that says nothing about speed, to try the command.
    #[arg(long, conflicts_with = "set_seconds")]
    quick: bool,
}

/// The sizes of the measurements.
#[derive(Clone, Copy, Debug)]
struct Size {
    clients: usize,
    waiting_readers: usize,
    switchovers: usize,
    /// The number of holders that ignore a yield, and of successors that die.
    failures: usize,
    /// The length of the loads on one lease.
    steady: Plan,
    /// The length of the load on sets of leases.
    sets: Duration,
}

impl Sharing {
    pub(crate) async fn run(&self, cluster: &Cluster, plan: Plan, json: bool) -> anyhow::Result<()> {
        within("--set-seconds", self.set_seconds, 3_600)?;
        ensure!(plan.rate.is_none(), "this command sends as fast as it can, so omit --rate");
        let size = self.size(plan);
        let endpoints: Vec<String> = cluster.endpoints().into_iter().map(|address| address.at).collect();
        let mut rows = contention::writer_behind_readers(cluster, size).await?;
        rows.extend(contention::semaphore_beside_exclusive(cluster, size).await?);
        rows.push(sets::longest_wait(&endpoints, size).await?);
        rows.extend(switchover::all(&endpoints, size).await?);
        // This comes last, because its grants run out after it.
        rows.push(crowd::waiting_readers(cluster, size.waiting_readers).await?);
        print_rows(&rows, self.quick, json);
        Ok(())
    }

    const fn size(&self, steady: Plan) -> Size {
        if self.quick {
            let time = Duration::from_millis(200);
            let steady = Plan { warm_up: Duration::ZERO, time, ..steady };
            return Size { clients: 10, waiting_readers: 50, switchovers: 3, failures: 1, steady, sets: time };
        }
        let sets = Duration::from_secs(self.set_seconds as u64);
        Size { clients: 64, waiting_readers: 10_000, switchovers: 300, failures: 3, steady, sets }
    }
}
