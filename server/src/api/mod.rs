//! The faces of a replica: gRPC, Kubernetes, the console, health, metrics and the port for other replicas. They check
//! and translate calls, and decide nothing about leases.

pub(crate) mod access;
pub(crate) mod console;
pub(crate) mod grpc;
pub(crate) mod http;
pub(crate) mod kube;
pub(crate) mod metrics;
pub(crate) mod peer_port;
