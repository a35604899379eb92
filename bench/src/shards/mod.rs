//! The command `shards`: the goals of a group of workers, at one size and at a tenth of it.

mod ledger;
mod stages;
mod worker;

use std::time::Duration;

use anyhow::ensure;

use self::stages::{Cost, Size};
use crate::{
    cluster::Binaries,
    report::{Goal, Row, print_rows},
    usage, within,
};

const MAX_SHARDS: usize = 131_072;
/// The number of workers that a group can have, without the one that joins later.
const MAX_WORKERS: usize = 9_999;
/// The factor between the two sizes.
const SCALE: usize = 10;

/// The command `shards`.
#[derive(Debug, clap::Args)]
pub(crate) struct Shards {
    /// Number of shards. A second cluster has a tenth of them, and as many workers.
    #[arg(long, default_value_t = 100_000)]
    shards: usize,
    /// Number of workers, each with a client of the SDK and a connection of its own.
    #[arg(long, default_value_t = 1_000)]
    workers: usize,
    /// Measure everything at a size that says nothing about speed, to try the command.
    #[arg(long, conflicts_with_all = ["shards", "workers"])]
    quick: bool,
}

impl Shards {
    pub(crate) async fn run(&self, binaries: &Binaries, json: bool) -> anyhow::Result<()> {
        let size = self.size()?;
        let tenth = Size { shards: size.shards / SCALE, ..size };
        usage::allow_connections(size.workers)?;
        let settings = "[limits]\nconnections_per_source = 1000000\n".to_owned();
        let binaries = Binaries { settings, ..binaries.clone() };
        let (small, large) = (stages::all(&binaries, tenth), stages::all(&binaries, size));
        let ((mut rows, small), (more, large)) =
            if self.quick { tokio::try_join!(small, large)? } else { (small.await?, large.await?) };
        rows.extend(more);
        rows.extend(growth(small, large, size.shards - tenth.shards));
        print_rows(&rows, self.quick, json);
        Ok(())
    }

    fn size(&self) -> anyhow::Result<Size> {
        if self.quick {
            return Ok(Size { shards: 60, workers: 2, duration: Duration::from_secs(2), is_patient: false });
        }
        within("--shards", self.shards, MAX_SHARDS)?;
        within("--workers", self.workers, MAX_WORKERS)?;
        let least = SCALE * (self.workers + 1);
        ensure!(
            self.shards >= least,
            "--shards must be {least} or more, so that each worker still gets a shard with a tenth as many"
        );
        Ok(Size { shards: self.shards, workers: self.workers, duration: Duration::from_secs(15), is_patient: true })
    }
}

/// Compares the two sizes. Both have the same workers, so the difference of their memory is that of the shards alone.
fn growth(small: Cost, large: Cost, more_shards: usize) -> [Row; 4] {
    let ratio = |what: &str, of: fn(&Cost) -> f64| {
        let what = format!("{SCALE} times the shards: {what}");
        Row::new(what, of(&large) / of(&small), "×", Goal::AtMost(SCALE as f64))
    };
    let bytes = large.memory.saturating_sub(small.memory) as f64 / more_shards as f64;
    [
        ratio("time until all are held", |cost| cost.time.as_secs_f64()),
        // The kernel counts CPU time in steps of 10 ms.
        ratio("CPU of the replicas until then", |cost| cost.cpu.as_secs_f64().max(0.01)),
        ratio("growth of a replica's memory", |cost| cost.memory.max(1) as f64),
        Row::new("memory of a replica for each further shard", bytes, "bytes", Goal::AtMost(600.0)),
    ]
}
