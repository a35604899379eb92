//! The errors of calls to other replicas.

use tonic::{Code, Status};

/// The reason for which another replica did not answer a call.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum PeerError {
    /// The call was refused before it did anything, because it was not meant for that replica or did not come from a
    /// member (`check.rs`).
    #[error("{0}")]
    Refused(String),
    /// No answer arrived. The other replica may have done what the call asked for.
    #[error("{0}")]
    NoAnswer(String),
}

impl From<Status> for PeerError {
    fn from(status: Status) -> Self {
        let message = status.message().to_owned();
        match status.code() {
            Code::FailedPrecondition | Code::InvalidArgument => Self::Refused(message),
            _ => Self::NoAnswer(message),
        }
    }
}
