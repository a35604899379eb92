//! The calls and streams of the API, with their generated messages.

pub(crate) mod acquire;
pub(crate) mod bid;
pub(crate) mod client;
pub(crate) mod discovery;
pub(crate) mod hedging;
pub(crate) mod renew;
mod status;
pub(crate) mod watch;
