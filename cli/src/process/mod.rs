//! Signals, and the processes that `tenure exec` starts.

pub(crate) mod child;
pub(crate) mod leave;
pub(crate) mod signals;
pub(crate) mod tree;
