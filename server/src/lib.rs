//! `tenured`: one replica of Tenure. [`Embedded`] runs a replica inside another program, from
//! [`config::Settings::load`] or [`config::Settings::parse`]. Everything else is internal, and may change in any release.
//!
//! The path of a write: `api::grpc` checks it, `replica::write` brings it to the raft leader and into an entry,
//! `cluster::consensus` replicates the entry, and `replica::applied` applies it to the [`tenure_lease::LeaseTable`].

mod api;
mod base;
mod cluster;
pub mod config;
mod ports;
#[doc(hidden)]
pub mod recovery;
mod replica;
mod run;
mod storage;

pub use run::embedded::Embedded;
#[cfg(feature = "fuzzing")]
#[doc(hidden)]
pub use run::fuzzing;
// The programs of this package and the simulation need these.
#[doc(hidden)]
pub use {
    api::access::{BUILT_IN_POLICY, TOKEN_PREFIX, explain_policy},
    base::{clock, descriptors, log_level, log_queue},
    ports::{net, tls::time_and_number_of_list},
    recovery::check,
    replica::applied::ApplyObserver,
    run::{
        lifecycle::{Environment, Supervision, check_files, run},
        machine,
    },
    storage::disk,
};
