//! Sums up a group of workers and their shards.

use std::collections::BTreeMap;

use serde::Serialize;
use tenure_client::v1;

use crate::{base::text::counted, output::table::Cell};

pub(crate) const WORKER: &[&str] = &["WORKER", "SHARDS", "YIELDING"];
/// The number of workers that one sentence names.
const MAX_NAMED: usize = 10;

/// Tells whether a lease is a group, and not one of its shards.
pub(crate) fn is_group(lease: &v1::Lease) -> bool {
    lease.shards > 0 && lease.number.is_none()
}

/// The shards of a group, by their holders.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Group {
    without_holder: u32,
    /// All holders of shards, and the workers among the first hundred that have none, ordered by name.
    workers: Vec<Worker>,
}

#[derive(Clone, Debug, Serialize)]
struct Worker {
    holder: String,
    shards: u32,
    yielding: u32,
}

impl Group {
    /// Returns `None` unless the lease is a group. `held` has its shards that are held, and `queue` its workers.
    pub(crate) fn of(lease: &v1::Lease, held: &[v1::Lease], queue: &[v1::Waiter]) -> Option<Self> {
        // If the shards could not be listed, nobody must seem to have none.
        let queue = if held.is_empty() && lease.subleases > 0 { &[] } else { queue };
        let mut counts: BTreeMap<&str, (u32, u32)> = queue.iter().map(|place| (&*place.holder, (0, 0))).collect();
        for shard in held {
            let (shards, yielding) = counts.entry(&shard.holder).or_default();
            *shards += 1;
            *yielding += u32::from(shard.yield_in.is_some());
        }
        let workers =
            counts.into_iter().map(|(holder, (shards, yielding))| Worker { holder: holder.into(), shards, yielding });
        is_group(lease)
            .then(|| Self { without_holder: lease.shards.saturating_sub(lease.subleases), workers: workers.collect() })
    }

    /// Returns the sentences about the group. Those about its workers are left out beside their table.
    pub(crate) fn remarks(&self, lease: &v1::Lease, has_table: bool) -> Vec<String> {
        let (shards, workers) = (counted(lease.shards, "shard"), counted(lease.waiters, "worker"));
        let free = match self.without_holder {
            0 => "Every shard has a holder".to_owned(),
            1 => "1 shard has no holder".to_owned(),
            count => format!("{count} shards have no holder"),
        };
        let mut remarks = vec![format!("{}/{} has {shards} and {workers}. {free}.", lease.namespace, lease.name)];
        if !has_table && !self.workers.is_empty() {
            let named = self.workers.iter().take(MAX_NAMED).map(|one| format!("{} has {}", one.holder, one.shards));
            let more = (self.workers.len() > MAX_NAMED).then(|| format!("and {} more", self.workers.len() - MAX_NAMED));
            remarks.push(format!("Shards by worker: {}.", named.chain(more).collect::<Vec<_>>().join(", ")));
        }
        remarks
    }

    pub(crate) fn rows(&self) -> Vec<Vec<Cell>> {
        let row = |Worker { holder, shards, yielding }: &Worker| {
            vec![holder.as_str().into(), shards.to_string().into(), yielding.to_string().into()]
        };
        self.workers.iter().map(row).collect()
    }
}
