//! Records of jobs and groups, which a recorder writes that sees every entry. Times are milliseconds.
//!
//! Their runners give no run up that has begun, and their workers never leave. The work of a holder fails exactly if its name
//! begins with [`BROKEN`].

use serde::{Deserialize, Serialize};

/// The beginning of the names of holders whose work fails.
pub const BROKEN: &str = "broken";

/// A job after one of its changes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobSeen {
    /// The beginning of each period, the newest first, and the interval of its due times; `None` for a pause.
    pub periods: Vec<(u64, Option<u64>)>,
    /// The due time that holds the lease.
    pub running: Option<u64>,
    /// The newest due time that is completed, or 0.
    pub done_until: u64,
    /// The last due time that the job shows as left out, or 0.
    pub left_out_until: u64,
    /// The due time of the next run, if a runner has written one that is in no pause.
    pub next: Option<u64>,
    /// True if a missed due time needs attention.
    pub has_missed: bool,
    /// True if the newest result is a failure that nobody has acknowledged.
    pub has_failed: bool,
    /// True if the job is shown as failing.
    pub is_failing: bool,
    /// Some times of the wall clock, each with whether the job is shown as overdue then if nothing changes.
    pub overdue: Vec<(u64, bool)>,
}

/// A group after an entry.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupSeen {
    /// The lease clock.
    pub clock_ms: u64,
    /// The holder of each shard, if it has one.
    pub holders: Vec<Option<String>>,
    /// The numbers of the shards that the entry has released with a failure.
    pub failed: Vec<usize>,
    /// The workers that are attached.
    pub workers: Vec<String>,
    /// The numbers of shards that are shown as being without a holder, and as failing.
    pub shown: (usize, usize),
}
