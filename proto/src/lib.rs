//! The messages and services of Tenure, generated from the files in `proto/`: [`v1`] is the public API, and
//! [`peer::v1`] has the messages that replicas send each other and keep on disk.
//!
//! The crate has generated types, and the form of numbered request ids. Their users validate and convert them.
#![allow(missing_docs, unreachable_pub, clippy::all, reason = "generated")]

mod first_release;

/// Writes a numbered request id, as [`v1::AcquireRequest::request_id`] describes it. `client` is drawn at random once,
/// and `number` counts its requests from 1. `random` is drawn for each request, so that nobody can guess the id, and so
/// that two copies of one process do not make the same.
#[must_use]
pub fn numbered_request_id(client: u64, number: u64, random: u128) -> String {
    format!("tenure.dev/{client:016x}/{number}/{random:032x}")
}

/// The public API.
pub mod v1 {
    #[doc(hidden)]
    pub use hold::EndReason;

    tonic::include_proto!("tenure.v1");
    include!(concat!(env!("OUT_DIR"), "/methods.rs"));

    /// The encoded `FileDescriptorSet` for reflection: every file of the public package, with its imports.
    pub const FILE_DESCRIPTOR_SET: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/tenure_v1.bin"));
}

/// The messages of replicas.
pub mod peer {
    /// Version 1 of the messages.
    pub mod v1 {
        tonic::include_proto!("tenure.peer.v1");

        impl From<command::Kind> for Command {
            fn from(kind: command::Kind) -> Self {
                Self { kind: Some(kind), ..Self::default() }
            }
        }
    }
}
