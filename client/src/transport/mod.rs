//! Connections to the replicas, and the failover between them.

pub(crate) mod channel;
pub(crate) mod endpoints;
pub(crate) mod home;
pub(crate) mod link;
mod pacing;
pub(crate) mod parking;
pub(crate) mod patience;
pub(crate) mod retry;
pub(crate) mod search_timer;
pub(crate) mod shared;
pub(crate) mod silence;
pub(crate) mod standby;
pub(crate) mod tls;
pub(crate) mod token;
pub(crate) mod watchdog;
