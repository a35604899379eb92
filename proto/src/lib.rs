//! The messages and services of Tenure, generated from the files in `proto/`: [`v1`] is the public API, and
//! [`peer::v1`] has the messages that replicas send each other and keep on disk.
//!
//! The crate does not validate messages. Its generated code is committed, so it builds without protoc or a generator.
#![allow(missing_docs, unreachable_pub, clippy::all, reason = "generated")]

/// Formats a numbered request id, as [`v1::AcquireRequest::request_id`] describes it. Choose `client` at random once,
/// and count its requests from 1 in `number`. Choose `random` for each request, so that nobody can guess the id, and so
/// that two copies of one process do not create the same id.
#[must_use]
pub fn numbered_request_id(client: u64, number: u64, random: u128) -> String {
    format!("tenure.dev/{client:016x}/{number}/{random:032x}")
}

/// The public API.
pub mod v1 {
    include!("generated/tenure.v1.rs");
    include!("generated/methods.rs");

    /// The encoded `FileDescriptorSet` for reflection: every file of the public package, with its imports.
    pub const FILE_DESCRIPTOR_SET: &[u8] = include_bytes!("generated/tenure_v1.bin");
}

/// The messages of replicas.
pub mod peer {
    /// Version 1 of the messages.
    pub mod v1 {
        include!("generated/tenure.peer.v1.rs");

        impl From<command::Kind> for Command {
            fn from(kind: command::Kind) -> Self {
                Self { kind: Some(kind), ..Self::default() }
            }
        }
    }
}
