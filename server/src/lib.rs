//! `tenured`: one replica of Tenure. [`run()`] gets everything environmental from outside, and [`Embedded`] runs a
//! replica inside another program.
//!
//! The path of a write: `service` checks it, `write` brings it to the raft leader and into an entry, `consensus`
//! replicates the entry, and `applied` applies it to the [`tenure_lease::LeaseTable`] and informs `watch`, `waiting`
//! and `history`.

mod access;
mod admission;
mod applied;
mod backoff;
mod backup;
mod backup_file;
mod batcher;
#[cfg(tenure_bugs)]
mod bugs;
mod certificate_owner;
pub mod check;
pub mod clock;
pub mod config;
mod consensus;
pub mod descriptors;
pub mod disk;
mod embedded;
mod failpoint;
#[cfg(feature = "fuzzing")]
#[doc(hidden)]
pub mod fuzzing;
mod history;
mod http;
mod identity;
mod kube;
mod log;
pub mod log_level;
mod log_throttle;
pub mod machine;
mod members;
mod metrics;
pub mod net;
mod peer;
mod peer_port;
mod read;
mod readiness;
mod reasons;
pub mod recovery;
mod remedy;
mod run;
mod server_identity;
mod service;
mod telemetry;
mod tls;
mod waiting;
mod watch;
mod wire;
mod write;

pub use access::{TOKEN_PREFIX, explain_policy};
pub use applied::ApplyObserver;
pub use embedded::Embedded;
pub use run::{Environment, Supervision, check_security_files, run};
