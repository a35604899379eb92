//! The kinds of failure.

use std::fmt;

/// The kind of a failure, as gRPC names them.
///
/// To decide what to do next, look at the variant of [`Error`](crate::Error) and at its reason first: they say more.
#[non_exhaustive]
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Code {
    /// The call was cancelled.
    Cancelled,
    /// The kind of failure is not known.
    Unknown,
    /// The request breaks a rule.
    InvalidArgument,
    /// There was no answer in time.
    DeadlineExceeded,
    /// There is no such lease or member.
    NotFound,
    /// The lease exists already.
    AlreadyExists,
    /// The caller may not do this.
    PermissionDenied,
    /// A limit is reached.
    ResourceExhausted,
    /// The state of the lease or of the cluster forbids the call.
    FailedPrecondition,
    /// Another change came first.
    Aborted,
    /// The revision is not remembered any more.
    OutOfRange,
    /// The server does not know the call.
    Unimplemented,
    /// The server or the transport failed in a way that should not happen.
    Internal,
    /// No connection could be made, or the replica cannot serve the call now.
    Unavailable,
    /// Data is damaged.
    DataLoss,
    /// The caller is not known to the server.
    Unauthenticated,
}

impl fmt::Display for Code {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Cancelled => "CANCELLED",
            Self::Unknown => "UNKNOWN",
            Self::InvalidArgument => "INVALID_ARGUMENT",
            Self::DeadlineExceeded => "DEADLINE_EXCEEDED",
            Self::NotFound => "NOT_FOUND",
            Self::AlreadyExists => "ALREADY_EXISTS",
            Self::PermissionDenied => "PERMISSION_DENIED",
            Self::ResourceExhausted => "RESOURCE_EXHAUSTED",
            Self::FailedPrecondition => "FAILED_PRECONDITION",
            Self::Aborted => "ABORTED",
            Self::OutOfRange => "OUT_OF_RANGE",
            Self::Unimplemented => "UNIMPLEMENTED",
            Self::Internal => "INTERNAL",
            Self::Unavailable => "UNAVAILABLE",
            Self::DataLoss => "DATA_LOSS",
            Self::Unauthenticated => "UNAUTHENTICATED",
        })
    }
}
