//! Errors, data, clocks and other parts that make no call.

#[doc(hidden)]
pub mod bugs;
pub(crate) mod cause;
pub mod clock;
pub(crate) mod code;
pub(crate) mod convert;
pub(crate) mod error;
pub(crate) mod info;
pub(crate) mod outage;
pub(crate) mod per_runtime;
pub(crate) mod random;
pub(crate) mod renewal_policy;
pub(crate) mod secrets;
pub(crate) mod setters;
pub(crate) mod sleeper;
pub(crate) mod timer_thread;
