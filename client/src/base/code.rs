//! The kinds of failure.

use std::fmt;

/// The gRPC status code of a failure.
///
/// To decide how to handle a failure, check the variant of [`Error`](crate::Error) and its reason first, because they
/// are more specific.
#[non_exhaustive]
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Code {
    /// The call was cancelled.
    Cancelled,
    /// The cause of the failure is unknown.
    Unknown,
    /// The request is invalid.
    InvalidArgument,
    /// No response arrived in time.
    DeadlineExceeded,
    /// The lease or member does not exist.
    NotFound,
    /// The lease already exists.
    AlreadyExists,
    /// The caller lacks the required permission.
    PermissionDenied,
    /// A limit has been reached.
    ResourceExhausted,
    /// The state of the lease or the cluster does not allow the request.
    FailedPrecondition,
    /// The request conflicts with a concurrent change.
    Aborted,
    /// The revision has been compacted.
    OutOfRange,
    /// The server does not support the call.
    Unimplemented,
    /// The server or the transport failed unexpectedly.
    Internal,
    /// The client cannot connect, or the replica cannot currently serve the request.
    Unavailable,
    /// Data is corrupt.
    DataLoss,
    /// The server could not authenticate the caller.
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
