//! The patches that clients send, applied to a lease as Kubernetes applies them.
//!
//! Everything here is a pure function on JSON. What comes back is not yet checked: the caller reads it as a lease,
//! which finds unknown fields and wrong types, and then passes it to [`crate::ownership::update`].

mod operations;
pub(crate) mod shape;
mod strategic;

use serde_json::Value;
use tenure_lease::quoted;

use crate::{Failure, Reason, schema::LEASE};

/// The kinds of patches, each of which has a media type of its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PatchKind {
    /// A list of operations by RFC 6902, `application/json-patch+json`.
    Json,
    /// A partial object by RFC 7386, `application/merge-patch+json`.
    Merge,
    /// A partial object with directives of Kubernetes, `application/strategic-merge-patch+json`.
    Strategic,
    /// A configuration for server-side apply, `application/apply-patch+yaml`. It goes to [`crate::ownership::apply`],
    /// not to [`apply`], because it needs the name of its manager, and may create the lease.
    Apply {
        /// Takes fields over from other managers instead of failing with a conflict.
        force: bool,
    },
}

/// Returns `present` as `patch` changes it. The caller normalizes the result.
///
/// # Errors
/// Returns the error of Kubernetes for a patch that is malformed or cannot be applied.
pub fn apply(kind: PatchKind, present: &Value, patch: &Value) -> Result<Value, Failure> {
    match kind {
        PatchKind::Json => operations::apply(present, patch),
        PatchKind::Merge if patch.is_object() => {
            let mut patched = present.clone();
            json_patch::merge(&mut patched, patch);
            Ok(patched)
        }
        PatchKind::Merge => Err(malformed("a merge patch must be an object")),
        PatchKind::Strategic => strategic::apply(&LEASE, present, patch),
        PatchKind::Apply { .. } => {
            Err(Failure::new(500, Reason::InternalError, "server-side apply was handled as a different patch type"))
        }
    }
}

/// Returns the error for a patch whose result cannot be read as a lease, for which reading gave `failure`.
///
/// `patched` is what [`apply`] or [`crate::ownership::apply`] made of `patch`.
#[must_use]
pub fn undecodable(kind: PatchKind, patch: &Value, patched: &Value, failure: &Failure) -> Failure {
    let message = failure.message.as_str();
    let reason = message.split_once("cannot be handled as a Lease: ").map_or(message, |(_, reason)| reason);
    let value = match kind {
        PatchKind::Json | PatchKind::Merge => patched,
        PatchKind::Strategic => patch,
        PatchKind::Apply { .. } => {
            let lease = crate::ownership::described(patch);
            return Failure {
                reason: None,
                ..Failure::new(
                    500,
                    Reason::InternalError,
                    format!("failed to convert new object ({lease}) to proper version: {reason}"),
                )
            };
        }
    };
    let problem = format!("Invalid value: {}: {reason}", quoted(&value.to_string()));
    let cause = serde_json::json!([{ "reason": "FieldValueInvalid", "message": problem, "field": "patch" }]);
    Failure::new(422, Reason::Invalid, format!(" \"\" is invalid: patch: {problem}")).with("causes", cause)
}

/// Returns the error for a patch that is not what its media type says.
fn malformed(problem: &str) -> Failure {
    Failure::new(400, Reason::BadRequest, format!("error decoding patch: {problem}"))
}

#[cfg(test)]
mod tests;
