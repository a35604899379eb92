//! Reads the clocks of this machine, for columns with times and for the timeouts of commands.
//!
//! **Invariant**: no other file of the command line reads a clock. The SDK alone decides whether a lease is held.

use std::time::Duration;

use jiff::Timestamp;
use tenure_client::clock::{Clock as _, Readings, SystemClock};

/// Returns the wall-clock time, which is printed, and says when a run is due.
pub(crate) fn now() -> Timestamp {
    Timestamp::now()
}

/// Returns the readings of the clocks that measure elapsed time. Their origin is arbitrary.
pub(crate) fn readings() -> Readings {
    SystemClock.readings()
}

/// Returns the time that has passed since a reading, the sleep of the machine included.
pub(crate) fn since(then: Readings) -> Duration {
    readings().elapsed_max(then)
}
