//! `tenured`: one replica of Tenure. [`run()`] gets everything environmental from outside, and [`Embedded`] runs a
//! replica inside another program.
//!
//! The path of a write: `api::grpc` checks it, `replica::write` brings it to the raft leader and into an entry,
//! `cluster::consensus` replicates the entry, and `replica::applied` applies it to the [`tenure_lease::LeaseTable`].

mod api;
mod base;
mod cluster;
pub mod config;
mod ports;
pub mod recovery;
mod replica;
mod run;
mod storage;

pub use api::access::{TOKEN_PREFIX, explain_policy};
#[doc(hidden)]
pub use base::log_queue;
pub use base::{clock, descriptors, log_level};
pub use ports::net;
pub use recovery::check;
pub use replica::applied::ApplyObserver;
#[cfg(feature = "fuzzing")]
#[doc(hidden)]
pub use run::fuzzing;
pub use run::{
    embedded::Embedded,
    lifecycle::{Environment, Supervision, check_files, check_security_files, run},
    machine,
};
pub use storage::disk;
