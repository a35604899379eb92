//! The errors about leases and about the options of requests, in the words of Kubernetes. Clients act on the reason and
//! the code, and some on the words.

use std::time::Duration;

use serde_json::json;
use tenure_lease::{Outcome, QuotaKind, QuotaScope, Refusal, quoted};

use crate::{Cause, Failure, Reason, store::StoreError};

/// The group of leases, as Kubernetes names it.
pub(crate) const GROUP: &str = "coordination.k8s.io";

/// The time after which a client should try again if the server names none. client-go counts whole seconds.
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// The kinds of options that requests have, which errors name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Options {
    Create,
    Update,
    Patch,
    Delete,
    List,
}

impl Options {
    /// Returns the name of the kind, for example `PatchOptions`.
    pub(crate) const fn kind(self) -> &'static str {
        match self {
            Self::Create => "CreateOptions",
            Self::Update => "UpdateOptions",
            Self::Patch => "PatchOptions",
            Self::Delete => "DeleteOptions",
            Self::List => "ListOptions",
        }
    }

    /// Returns the error for options that are wrong.
    pub(crate) fn invalid(self, causes: &[Cause]) -> Failure {
        Failure::invalid(self.kind(), "meta.k8s.io", "", causes)
    }
}

/// Tells whether a write is only tried, by the values of its `dryRun`.
pub(crate) fn dry_run(options: Options, values: &[&str]) -> Result<bool, Failure> {
    if values.iter().all(|value| *value == "All") {
        return Ok(!values.is_empty());
    }
    Err(options.invalid(&[Cause {
        reason: "FieldValueNotSupported",
        message: format!("Unsupported value: {values:?}: supported values: \"All\""),
        field: "dryRun".to_owned(),
    }]))
}

/// Parses a resource version. Kubernetes answers some requests with 400 and others with 500 if it is no number, and
/// gives no reason with the latter.
pub(crate) fn parse_version(text: &str, code: u16) -> Result<u64, Failure> {
    let message = format!("resourceVersion: Invalid value: {}: must be a number", quoted(text));
    text.parse().map_err(|_| if code == 400 { bad_request(message) } else { internal(&message) })
}

/// Returns the error for a resource that does not exist, or that this server does not offer.
pub(crate) fn unknown_resource() -> Failure {
    let failure = Failure::new(404, Reason::NotFound, "the server could not find the requested resource");
    Failure { details: Some(serde_json::Map::new()), ..failure }
}

/// Returns the error for a method that a resource does not have.
pub(crate) fn method_not_allowed() -> Failure {
    let message = "the server does not allow this method on the requested resource";
    Failure { details: Some(serde_json::Map::new()), ..Failure::new(405, Reason::MethodNotAllowed, message) }
}

/// Returns the error for a request that is wrong as a whole.
pub(crate) fn bad_request(message: impl Into<String>) -> Failure {
    Failure::new(400, Reason::BadRequest, message)
}

/// Returns the error for a mistake of the client that Kubernetes answers like a mistake of its own, without a reason.
pub(crate) fn internal(message: &str) -> Failure {
    Failure { reason: None, ..Failure::new(500, Reason::InternalError, message) }
}

/// Returns the error for an answer that would be too large in the form that the client wants.
pub(crate) fn too_large(message: &str) -> Failure {
    Failure::new(500, Reason::InternalError, message)
}

/// Returns the error for a revision that is not remembered any more.
pub(crate) fn expired(message: impl Into<String>) -> Failure {
    Failure::new(410, Reason::Expired, message)
}

/// Returns the error for a lease that does not exist.
pub(crate) fn not_found(name: &str) -> Failure {
    about(Failure::new(404, Reason::NotFound, format!("leases.{GROUP} \"{name}\" not found")), name)
}

/// Returns the error for a namespace that does not exist.
pub(crate) fn namespace_not_found(name: &str) -> Failure {
    Failure::new(404, Reason::NotFound, format!("namespaces \"{name}\" not found"))
        .with("name", name)
        .with("kind", "namespaces")
}

/// Returns the error for a lease that exists and should be created.
pub(crate) fn already_exists(name: &str) -> Failure {
    about(Failure::new(409, Reason::AlreadyExists, format!("leases.{GROUP} \"{name}\" already exists")), name)
}

/// Returns the error for a write that does not fit the state of its lease.
pub(crate) fn conflict(name: &str, why: &str) -> Failure {
    let message = format!("Operation cannot be fulfilled on leases.{GROUP} \"{name}\": {why}");
    about(Failure::new(409, Reason::Conflict, message), name)
}

/// Returns the error for a write of an object that has changed since its client has read it.
pub(crate) fn modified(name: &str) -> Failure {
    conflict(name, "the object has been modified; please apply your changes to the latest version and try again")
}

/// Returns the error for an update that does not say which version its client has read.
pub(crate) fn version_missing(name: &str) -> Failure {
    let (field, problem) = ("metadata.resourceVersion", "Invalid value: 0: must be specified for an update");
    let message = format!("leases.{GROUP} \"{name}\" is invalid: {field}: {problem}");
    let causes = json!([{ "reason": "FieldValueInvalid", "message": problem, "field": field }]);
    about(Failure::new(422, Reason::Invalid, message), name).with("causes", causes)
}

/// Returns the error for an outcome that no command of this API has.
pub(crate) fn unexpected(outcome: &Outcome) -> Failure {
    Failure::new(500, Reason::InternalError, format!("the lease table returned an unexpected outcome: {outcome:?}"))
}

/// Returns the whole seconds after which this time has passed.
pub(crate) const fn seconds(left_ms: u64) -> u64 {
    left_ms / 1000 + 1
}

/// Returns the error for a write that would take a lease from its holder.
pub(crate) fn held_by_another(name: &str, holder: &str, left_ms: u64) -> Failure {
    let (holder, seconds) = (quoted(holder), seconds(left_ms));
    let why =
        format!("the lease is held by {holder}, and expires in {seconds} s unless it is renewed; try again after that");
    conflict(name, &why)
}

/// Returns the error for a lease that the caller may not use in this way.
pub(crate) fn forbidden(name: &str, why: &str) -> Failure {
    let of_lease = if name.is_empty() { String::new() } else { format!(" \"{name}\"") };
    let message = format!("leases.{GROUP}{of_lease} is forbidden: {why}");
    let failure = Failure::new(403, Reason::Forbidden, message);
    if name.is_empty() { failure.with("group", GROUP).with("kind", "leases") } else { about(failure, name) }
}

/// Returns the same error without what it says about leases that the caller may not see. `right` would show them.
pub(crate) fn without_details(failure: Failure, right: &str) -> Failure {
    let message = format!("the request failed for a lease; only a user with permission to {right} it can see why");
    Failure { message, details: None, ..failure }
}

fn about(failure: Failure, name: &str) -> Failure {
    failure.with("name", name).with("group", GROUP).with("kind", "leases")
}

/// Returns the error for a command that the lease table refused.
pub(crate) fn refused(refusal: &Refusal, name: &str) -> Failure {
    match refusal {
        Refusal::HeldByAnother { holder, left_ms, .. } => held_by_another(name, holder, *left_ms),
        Refusal::WaitedFor { waiters } => conflict(
            name,
            &format!("the lease is free, but {waiters} clients in its queue come first; try again later"),
        ),
        Refusal::InUse { .. } => {
            forbidden(name, "it has a holder or waiters, and you may only delete leases that have neither")
        }
        Refusal::NotFound => not_found(name),
        Refusal::AlreadyExists => already_exists(name),
        Refusal::Changed { .. } | Refusal::RevisionMismatch { .. } => modified(name),
        Refusal::NamespaceFull { limit } => {
            forbidden(name, &format!("exceeded quota: the namespace has reached its limit of {limit} leases"))
        }
        Refusal::QuotaExceeded { scope, kind, limit } => {
            let owner = match scope {
                QuotaScope::Principal => "you",
                QuotaScope::Namespace => "the namespace",
            };
            let things = match kind {
                QuotaKind::Leases => "leases",
                QuotaKind::Bytes => "bytes of leases",
                QuotaKind::Waiters => "waiters",
            };
            forbidden(name, &format!("exceeded quota: {owner} may have {limit} {things}"))
        }
        Refusal::TooManyEnded { retry_ms } => {
            let message = "more grants ended recently in this namespace than the server can track";
            retried(429, Reason::TooManyRequests, message, Duration::from_millis(*retry_ms))
        }
        Refusal::Inert | Refusal::NotBootstrapped | Refusal::RequestMismatch | Refusal::QueueFull { .. } => {
            retried(503, Reason::ServiceUnavailable, "the server is not ready", RETRY_AFTER)
        }
    }
}

/// Returns the error of a write that so many others keep from its lease that it has to be sent again.
pub(crate) fn contended(name: &str) -> Failure {
    let message = format!("too many concurrent writes to the lease {}; nothing was changed", quoted(name));
    retried(429, Reason::TooManyRequests, message, RETRY_AFTER)
}

/// Turns a failure into one after which client-go waits for this long, and sends the request again.
pub(crate) fn too_early(failure: Failure, left_ms: u64) -> Failure {
    retried(429, Reason::TooManyRequests, failure.message, Duration::from_millis(left_ms))
}

fn retried(code: u16, reason: Reason, message: impl Into<String>, after: Duration) -> Failure {
    let seconds = u32::try_from(after.as_millis().div_ceil(1000)).unwrap_or(u32::MAX).max(1);
    Failure { retry_after_seconds: Some(seconds), ..Failure::new(code, reason, message) }
}

impl From<StoreError> for Failure {
    fn from(error: StoreError) -> Self {
        match error {
            // Kubernetes says no more, so that nobody learns anything by trying.
            StoreError::Unauthenticated(_) => Self::new(401, Reason::Unauthorized, "Unauthorized"),
            StoreError::Unavailable { message, retry_after } => {
                retried(503, Reason::ServiceUnavailable, message, retry_after)
            }
            StoreError::Overloaded { message, retry_after } => {
                retried(429, Reason::TooManyRequests, message, retry_after)
            }
            // Without a time to retry after, because client-go would send the request again, which may create a second
            // lease.
            StoreError::Unknown(message) => Self::new(504, Reason::Timeout, format!("Timeout: {message}")),
            StoreError::Invalid(message) => Self::new(422, Reason::Invalid, message),
            StoreError::Ahead { asked, reached } => {
                let message = format!("Timeout: Too large resource version: {asked}, current: {reached}");
                let cause = json!([{
                    "reason": "ResourceVersionTooLarge", "message": "Too large resource version",
                }]);
                retried(504, Reason::Timeout, message, RETRY_AFTER).with("causes", cause)
            }
            StoreError::Expired { floor } => {
                expired(format!("too old resource version: the oldest available version is {floor}"))
            }
            StoreError::InvalidPageToken(message) => bad_request(format!("invalid continue token: {message}")),
        }
    }
}
