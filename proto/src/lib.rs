//! The messages and services of Tenure, generated from the files in `proto/`: [`v1`] is the public API, and
//! [`peer::v1`] has the messages that replicas send each other and keep on disk.
//!
//! The crate has generated types only. Their users validate and convert them.
#![allow(missing_docs, unreachable_pub, clippy::all, reason = "generated")]

mod first_release;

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
