//! The client, and the builders of its calls.

pub(crate) mod access;
pub(crate) mod client;
pub(crate) mod cluster;
mod environment;
pub(crate) mod lease_builder;
pub(crate) mod release_all;
pub(crate) mod requests;
pub(crate) mod revoke;
pub(crate) mod yielding;
