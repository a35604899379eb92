//! Signals, and the processes that `tenure exec` starts.

#[cfg(target_os = "linux")]
pub(crate) mod child;
pub(crate) mod leave;
#[cfg(target_os = "linux")]
pub(crate) mod program;
pub(crate) mod signals;
#[cfg(target_os = "linux")]
pub(crate) mod tree;
