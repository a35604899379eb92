//! The bytes and messages in which the lease table's types are stored and sent: log entries ([`entry`]), outcomes
//! between replicas ([`outcome`]), the public forms ([`public`]), and the commands and outcomes of front ends that use the
//! lease table's own types ([`whole`]).
//! [`nature`] describes each command, and names its [`format`](mod@format).
//!
//! Log entries are on disk for ever: a build reads what every earlier build wrote.

pub(crate) mod entry;
pub(crate) mod format;
pub(crate) mod nature;
pub(crate) mod outcome;
pub(crate) mod public;
pub(crate) mod remarks;
#[cfg(test)]
mod tests;
pub(crate) mod whole;
pub(crate) mod work;
