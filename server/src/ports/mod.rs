//! Sockets, and what guards them: limits, certificates, and the reasons for a refusal.

pub(crate) mod admission;
pub(crate) mod certificate_owner;
pub mod net;
pub(crate) mod reasons;
pub(crate) mod tls;
