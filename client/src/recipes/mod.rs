//! What is built on leases: elections, heartbeats, runs, sets and groups.

mod candidate_health;
pub(crate) mod election;
mod election_callbacks;
mod election_run;
pub(crate) mod election_status;
pub(crate) mod fencing;
pub(crate) mod heartbeat;
pub(crate) mod leader_watch;
pub(crate) mod lease_set;
pub(crate) mod nodes;
pub(crate) mod once;
pub(crate) mod safe_name;
pub(crate) mod shard_group;
pub(crate) mod supervisor;
pub(crate) mod term;
mod term_policy;
