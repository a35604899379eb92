//! Records of the requests that a guard ends after the death of their process.

use serde::{Deserialize, Serialize};

/// The identity of an acquire request.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct RequestName {
    /// The requested lease, which is never a sublease.
    pub lease: String,
    /// The holder name in the request.
    pub holder: String,
    /// The request id.
    pub request_id: String,
}
