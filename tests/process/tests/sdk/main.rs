//! The Rust SDK against clusters of real `tenured` processes.

mod blocking;
mod callbacks;
mod calls;
mod campaign_loop;
mod candidates;
mod clock_jumps;
mod edge_cases;
mod elections;
mod examples;
mod guard_registration;
mod handovers;
mod in_doubt;
mod leases;
mod liveness;
mod names;
mod nodes;
mod once;
mod partition;
mod rolling_restart;
mod runtimes;
mod shards;
mod sharing;
mod slow_waiters;
mod test_server;
mod yielding;
