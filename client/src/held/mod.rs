//! Gets leases and shards, and keeps them.

pub(crate) mod attempt;
pub(crate) mod cancellation;
pub(crate) mod given_up;
pub(crate) mod hold;
pub(crate) mod keepalive;
pub(crate) mod lease;
pub(crate) mod report;
pub(crate) mod shard_place;
pub(crate) mod shard_worker;
pub(crate) mod stall;
