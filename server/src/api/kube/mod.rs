//! The port for Kubernetes clients: kubectl, client-go and others use the leases of this replica through it.
//!
//! The crate `tenure-kube` knows the API. This module gives it what a replica has (`replica.rs`), which is the same as the
//! gRPC API uses: one table, one list of rights, one limit for each caller.

mod browsers;
mod commands;
mod errors;
mod failover;
mod listing;
mod port;
mod replica;
#[cfg(test)]
mod tests;
mod unsent;
mod watching;

pub(crate) use browsers::BrowserGuard;
pub(crate) use failover::failover_port;
pub(crate) use port::{rules, serve};
