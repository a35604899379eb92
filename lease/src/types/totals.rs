//! The numbers that a table reports about itself.

/// The sizes of a table, for status and metrics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Totals {
    /// The number of leases.
    pub leases: u64,
    /// The number of leases that are held.
    pub held: u64,
    /// The number of waiters, detached ones included.
    pub waiters: u64,
    /// The number of ended requests that are remembered. Numbered ones that were forgotten early count once for a client.
    pub ended: u64,
}

/// The numbers of things that have happened since a table was made or restored. They are no replicated state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// The number of holds that were asked to yield.
    pub yields: u64,
    /// The number of those that a waiter of higher priority has asked.
    pub preemptions: u64,
    /// The number of times that waiters may have fallen back in a queue.
    pub reorderings: u64,
    /// The number of shards that were granted to another worker than their last one.
    pub moves: u64,
    /// The number of runs that were completed.
    pub completions: u64,
    /// The number of runs that have failed.
    pub run_failures: u64,
    /// The number of holds of shards that have failed.
    pub shard_failures: u64,
    /// The number of due times that were missed.
    pub missed: u64,
    /// The number of due times that had begun and were given up.
    pub given_up: u64,
    /// The number of due times that were skipped.
    pub skipped: u64,
}

/// The things that a [`crate::Quota`] limits, as one principal or one namespace has them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    /// The number of leases.
    pub leases: u64,
    /// The bytes of the leases.
    pub bytes: u64,
    /// The number of places in queues.
    pub waiters: u64,
}
