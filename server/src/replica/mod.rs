//! The lease table of one replica, and the ways to it: writes, reads, watches, waiting and history.

pub(crate) mod applied;
pub(crate) mod endings;
pub(crate) mod history;
pub(crate) mod read;
pub(crate) mod server_identity;
pub(crate) mod waiting;
pub(crate) mod watch;
pub(crate) mod why;
pub(crate) mod write;
