//! Reads the clocks of this machine, for columns with times and for the timeouts of commands.
//!
//! **Invariant**: no other file of the command line reads a clock. The SDK alone decides whether a lease is held.

use jiff::Timestamp;
use tenure_client::clock::{Clock as _, Readings, SystemClock};

/// Returns the wall-clock time, which is only printed.
pub(crate) fn now() -> Timestamp {
    Timestamp::now()
}

/// Returns the readings of the clocks that measure elapsed time. Their origin is arbitrary.
pub(crate) fn readings() -> Readings {
    SystemClock.readings()
}
