//! The command `sharing`: the goals of semaphores, readers and writers, sets of leases and switchovers, in one table.

mod contention;
mod crowd;
mod sets;
mod switchover;

use std::time::Duration;

use anyhow::ensure;
use hdrhistogram::Histogram;
use serde_json::json;

use crate::{
    cluster::Cluster,
    load::Plan,
    report::{Goal, columns, with_unit},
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

/// A figure with its goal.
#[derive(Debug)]
struct Row {
    what: String,
    value: f64,
    unit: &'static str,
    goal: Goal,
}

impl Row {
    fn new(what: impl Into<String>, value: f64, unit: &'static str, goal: Goal) -> Self {
        Self { what: what.into(), value, unit, goal }
    }
}

fn ms(time: Duration) -> f64 {
    time.as_secs_f64() * 1e3
}

/// Returns a quantile of times in nanoseconds as milliseconds. Fails if nothing was measured.
fn quantile_ms(times: &Histogram<u64>, quantile: f64) -> anyhow::Result<f64> {
    ensure!(!times.is_empty(), "nothing was granted during a measurement");
    Ok(times.value_at_quantile(quantile) as f64 / 1e6)
}

impl Sharing {
    pub(crate) async fn run(&self, cluster: &Cluster, plan: Plan, json: bool) -> anyhow::Result<()> {
        within("--set-seconds", self.set_seconds, 3_600)?;
        ensure!(plan.rate.is_none(), "this command sends as fast as it can, so leave out --rate");
        let size = self.size(plan);
        let endpoints: Vec<String> = cluster.endpoints().into_iter().map(|address| address.at).collect();
        let mut rows = contention::writer_behind_readers(cluster, size).await?;
        rows.extend(contention::semaphore_beside_exclusive(cluster, size).await?);
        rows.push(sets::longest_wait(&endpoints, size).await?);
        rows.extend(switchover::all(&endpoints, size).await?);
        // This comes last, because its grants run out after it.
        rows.push(crowd::waiting_readers(cluster, size.waiting_readers).await?);
        self.print(&rows, json);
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

    fn print(&self, rows: &[Row], json: bool) {
        let mut table = vec![["what", "figure", "goal", "verdict"].map(str::to_owned)];
        for Row { what, value, unit, goal } in rows {
            let verdict = if self.quick { "not judged".to_owned() } else { goal.verdict(Some(*value), None) };
            if json {
                let goal = goal.text(unit);
                println!("{}", json!({ "what": what, "value": value, "unit": unit, "goal": goal, "verdict": verdict }));
            } else {
                table.push([what.clone(), with_unit(*value, unit), goal.text(unit), verdict]);
            }
        }
        if !json {
            print!("{}", columns(&table));
        }
    }
}
