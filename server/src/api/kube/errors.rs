//! The errors of a replica, as the Kubernetes API answers them. Their texts and times are those of the gRPC API.

use std::time::Duration;

use tenure_kube::{BodyError, store::StoreError};
use tonic::{Code, Status};
use tonic_types::StatusExt as _;

use crate::{
    api::grpc::status,
    replica::{read::ReadError, write::SubmitError},
};

/// The time after which to send a request again if the status names none.
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// Returns the error of a replica that cannot show what is asked for.
pub(super) fn read(error: &ReadError) -> StoreError {
    match error {
        ReadError::Ahead { asked, reached } => StoreError::Ahead { asked: *asked, reached: *reached },
        ReadError::NoLeader(_) => unavailable(error.to_string(), RETRY_AFTER),
        ReadError::Behind(_) | ReadError::Removed => refusal(&status::read(error)),
    }
}

/// Returns the error of a command that has no outcome.
pub(super) fn submit(error: &SubmitError) -> StoreError {
    refusal(&status::submit(error))
}

/// Returns a status as an error of this API.
pub(super) fn refusal(status: &Status) -> StoreError {
    let message = status.message().to_owned();
    let retry_after = status.get_details_retry_info().and_then(|info| info.retry_delay).unwrap_or(RETRY_AFTER);
    match status.code() {
        Code::Unauthenticated => StoreError::Unauthenticated(message),
        Code::ResourceExhausted => StoreError::Overloaded { message, retry_after },
        Code::InvalidArgument => StoreError::Invalid(message),
        Code::DeadlineExceeded | Code::Internal => StoreError::Unknown(message),
        _ => unavailable(message, retry_after),
    }
}

/// Returns the error of a request whose body did not arrive. It may be sent again if the port had no room for it.
pub(super) fn of_body(status: Status) -> BodyError {
    if status.code() == Code::ResourceExhausted { refusal(&status).into() } else { status.message().into() }
}

fn unavailable(message: String, retry_after: Duration) -> StoreError {
    StoreError::Unavailable { message, retry_after }
}
