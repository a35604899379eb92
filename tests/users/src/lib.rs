//! Programs that use the SDK in every way that it offers, all at once, and record what they see.
//!
//! Simulation and chaos run the same users, so that both record the same thing in the same words. The [`Environment`]
//! is all that differs: clocks, the record, and the end of the run. [`from_wire`] is the only place that turns the
//! answers of a cluster into records of a history.
//!
//! Process tests have a second user that does without the SDK (`tests/process/src/workload.rs`): the SDK must not be the only
//! witness of its own correctness.

mod competing;
mod dying;
mod earlier_life;
mod environment;
pub mod from_wire;
mod holding;
mod leading;
mod operations;
mod requesting;
mod runs;
mod shards;
mod sharing;
mod terms;
mod user;
mod watching;
mod yielding;

pub use dying::{Mortal, Stage, Wanted};
pub use environment::Environment;
pub use holding::{ELECTION, LOST};
pub use leading::{Leading, lead};
pub use operations::{AcquireCall, MAY_STILL_ARRIVE};
pub use terms::{GROUP, JOB, NarrowMargin};
pub use user::{Habits, User};
