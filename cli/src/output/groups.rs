//! Sums up a group of workers and their shards.

use std::collections::BTreeMap;

use serde::Serialize;
use tenure_client::v1;

use crate::{
    base::{command, text::counted},
    output::table::{Cell, Paint},
};

pub(crate) const WORKER: &[&str] = &["WORKER", "SHARDS", "YIELDING"];
pub(crate) const GROUP: &[&str] = &["NAME", "SHARDS", "WORKERS", "WITHOUT-HOLDER", "FAILING", "LEFT-OUT"];
/// The number of workers that one sentence names.
const MAX_NAMED: usize = 10;

/// Tells whether a lease is a group, and not one of its shards.
pub(crate) fn is_group(lease: &v1::Lease) -> bool {
    lease.shards > 0 && lease.number.is_none()
}

/// Returns the state of a group, also of one whose workers are all gone. A stored group may have none yet.
pub(crate) fn state(lease: &v1::Lease) -> Option<v1::Group> {
    let (shards, workers, without_holder) = (lease.shards, lease.waiters, lease.shards.saturating_sub(lease.subleases));
    lease.group.or_else(|| is_group(lease).then(|| v1::Group { shards, workers, without_holder, ..Default::default() }))
}

/// Formats the columns [`GROUP`]; `None` for a lease that is no group.
pub(crate) fn row(lease: &v1::Lease) -> Option<Vec<Cell>> {
    let v1::Group { shards, workers, without_holder, failing, left_out } = state(lease)?;
    let plain = [lease.name.clone(), shards.to_string(), workers.to_string()].map(Cell::from);
    let bad = |count: u32| Cell(count.to_string(), if count > 0 { Paint::Red } else { Paint::Plain });
    Some([plain, [without_holder, failing, left_out].map(bad)].concat())
}

/// The shards of a group, by their holders.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Group {
    shards: u32,
    without_holder: u32,
    failing: u32,
    left_out: u32,
    /// All holders of shards, and the workers among the first hundred that have none, ordered by name. Lists
    /// leave them out.
    #[serde(skip_serializing_if = "Option::is_none")]
    workers: Option<Vec<Worker>>,
}

#[derive(Clone, Debug, Serialize)]
struct Worker {
    holder: String,
    shards: u32,
    yielding: u32,
}

impl From<v1::Group> for Group {
    fn from(v1::Group { shards, without_holder, failing, left_out, .. }: v1::Group) -> Self {
        Self { shards, without_holder, failing, left_out, workers: None }
    }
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
        Some(Self { workers: Some(workers.collect()), ..state(lease)?.into() })
    }

    /// Returns the sentences about the group. Those about its workers are left out beside their table.
    pub(crate) fn remarks(&self, lease: &v1::Lease, queue: &[v1::Waiter], has_table: bool) -> Vec<String> {
        let (shards, workers) = (counted(self.shards, "shard"), counted(lease.waiters, "worker"));
        let free = match self.without_holder {
            0 => "Every shard has a holder".to_owned(),
            1 => "1 shard has no holder".to_owned(),
            count => format!("{count} shards have no holder"),
        };
        let mut remarks = vec![format!("{}/{} has {shards} and {workers}. {free}.", lease.namespace, lease.name)];
        if self.failing > 0 {
            let history = command::tenure(&["history", &lease.name], &[("-n", &lease.namespace)]);
            remarks.push(format!(
                "The work on {} is failing; `{history}` shows the failures.",
                counted(self.failing, "shard")
            ));
        }
        let left_out = queue.iter().filter(|worker| worker.left_out).take(MAX_NAMED);
        remarks.extend(
            left_out.map(|worker| format!("{} is excluded for now, because its shards have failed.", worker.holder)),
        );
        let workers = self.workers.as_deref().unwrap_or_default();
        if !has_table && !workers.is_empty() {
            let named = workers.iter().take(MAX_NAMED).map(|one| format!("{} has {}", one.holder, one.shards));
            let more = (workers.len() > MAX_NAMED).then(|| format!("and {} more", workers.len() - MAX_NAMED));
            remarks.push(format!("Shards by worker: {}.", named.chain(more).collect::<Vec<_>>().join(", ")));
        }
        remarks
    }

    pub(crate) fn rows(&self) -> Vec<Vec<Cell>> {
        let row = |Worker { holder, shards, yielding }: &Worker| {
            vec![holder.as_str().into(), shards.to_string().into(), yielding.to_string().into()]
        };
        self.workers.iter().flatten().map(row).collect()
    }
}
