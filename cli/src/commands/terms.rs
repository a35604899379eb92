//! The flags by which `acquire`, `exec` and `elect` share a lease and compete for it.
//!
//! **Invariant**: a flag that is not given sets no field.

use std::time::Duration;

use clap::value_parser;
use tenure_client::{ElectionBuilder, LeaseBuilder, v1};

use crate::base::{
    fail::Failed,
    text::{parse_duration, wire},
};

/// The longest drain time, and the longest wait before a preemption.
const MAX_TIME: Duration = Duration::from_secs(24 * 3600);

// The flags that ask for a sublease. The command must have `--reclaim`.
#[derive(clap::Args, Debug)]
pub(crate) struct ShareArgs {
    /// Use the lease as a semaphore with this many permits
    #[arg(long, value_parser = value_parser!(u32).range(1..), allow_negative_numbers = true)]
    #[arg(conflicts_with = "reclaim")]
    limit: Option<u32>,
    /// Number of permits to acquire [default: 1]
    #[arg(
        long,
        value_parser = value_parser!(u32).range(1..),
        allow_negative_numbers = true,
        requires = "limit",
        conflicts_with_all = ["shared", "reclaim"]
    )]
    weight: Option<u32>,
    /// Acquire a read lock, which allows other readers but no writer
    #[arg(long, conflicts_with_all = ["limit", "reclaim"])]
    shared: bool,
}

// The flags that order the queue and allow a preemption. A doc comment would become the help of the commands.
#[derive(clap::Args, Debug)]
pub(crate) struct RankArgs {
    /// Queue priority; higher values are served first [default: 0]
    #[arg(long, allow_negative_numbers = true)]
    priority: Option<i64>,
    /// After waiting this long, ask a lower-priority holder to yield, provided that it has set --drain [default: never]
    #[arg(long, value_parser = parse_time, value_name = "DURATION")]
    preempt_after: Option<Duration>,
    /// Allow preemption by a higher-priority waiter, with this much time to step down
    #[arg(long, value_parser = parse_time, value_name = "DURATION")]
    drain: Option<Duration>,
}

/// Parses a drain time, or the wait before a preemption.
pub(crate) fn parse_time(text: &str) -> Result<Duration, String> {
    Some(parse_duration(text)?).filter(|time| *time <= MAX_TIME).ok_or_else(|| "it must be 24h or less".to_owned())
}

/// Calls a setter of a builder if there is a value for it.
pub(crate) fn set<B, T>(builder: B, value: Option<T>, setter: impl FnOnce(B, T) -> B) -> B {
    match value {
        Some(value) => setter(builder, value),
        None => builder,
    }
}

impl ShareArgs {
    /// Checks what the parser of the command line cannot.
    pub(crate) fn check(&self) -> Result<(), Failed> {
        match self.weight.zip(self.limit) {
            Some((weight, limit)) if weight > limit => {
                Err(Failed::Usage(format!("--weight {weight} is above --limit {limit}, so it could never be granted")))
            }
            _ => Ok(()),
        }
    }

    pub(crate) fn write_to(&self, request: &mut v1::AcquireRequest) {
        let share = v1::Share { limit: self.limit.unwrap_or(0), weight: self.weight.unwrap_or(0) };
        request.share = (self.shared || self.limit.is_some()).then_some(share);
    }

    pub(crate) fn lease(&self, lease: LeaseBuilder) -> LeaseBuilder {
        let lease = set(set(lease, self.limit, LeaseBuilder::limit), self.weight, LeaseBuilder::weight);
        if self.shared { lease.shared() } else { lease }
    }
}

impl RankArgs {
    pub(crate) fn write_to(&self, request: &mut v1::AcquireRequest) {
        request.priority = self.priority.unwrap_or(0);
        request.preempt_after = self.preempt_after.map(wire);
        request.drain = self.drain.map(wire);
    }

    pub(crate) fn lease(&self, lease: LeaseBuilder) -> LeaseBuilder {
        let lease = set(lease, self.priority, LeaseBuilder::priority);
        set(set(lease, self.preempt_after, LeaseBuilder::preempt_after), self.drain, LeaseBuilder::drain)
    }

    pub(crate) fn election(&self, election: ElectionBuilder) -> ElectionBuilder {
        let election = set(election, self.priority, ElectionBuilder::priority);
        set(set(election, self.preempt_after, ElectionBuilder::preempt_after), self.drain, ElectionBuilder::drain)
    }
}
