//! The Kubernetes API for Tenure's leases: `coordination.k8s.io/v1`, as kubectl, client-go and other clients speak it.
//!
//! The crate is internal to Tenure, and any release may change its API. It knows the types of the lease table, and one
//! trait that the server implements. It knows neither Raft nor gRPC. Everything but the routes is a pure function.

pub mod discovery;
mod errors;
mod failure;
pub mod field_selector;
pub mod media;
pub mod object;
pub mod ownership;
pub mod patch;
pub mod protobuf;
mod rights;
mod routes;
mod schema;
mod selection;
mod size;
pub mod store;
pub mod table;
mod time;
pub mod validate;
mod varint;
mod view;
mod watch;
mod write;
mod yaml;

pub use failure::{Cause, Failure, Reason};
pub use routes::{Api, Body, BodyError, Settings, refusal};
pub use write::MAX_HOLD_SECONDS;
