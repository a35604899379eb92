//! Small parts that know nothing of leases or Raft.

pub(crate) mod backoff;
pub(crate) mod batcher;
pub mod clock;
pub mod descriptors;
pub(crate) mod failpoint;
pub mod log_level;
pub mod log_queue;
pub(crate) mod log_throttle;
pub(crate) mod memory;
pub(crate) mod overlap;
pub(crate) mod pause;
pub(crate) mod pulse;
pub(crate) mod queue_delay;
pub(crate) mod remedy;
pub(crate) mod supervisor;
pub(crate) mod telemetry;
