//! The errors of the API, as Kubernetes writes them: a `Status` object with a reason that clients act upon.

use serde_json::{Map, Value, json};

/// A refused request. It becomes a `Status` object and an HTTP status.
#[derive(Clone, Debug, PartialEq)]
pub struct Failure {
    /// The HTTP status.
    pub code: u16,
    /// The reason, which clients act upon. `None`: Kubernetes gives none for this error.
    pub reason: Option<Reason>,
    /// The message for people.
    pub message: String,
    /// The object or the fields that the error is about, as `details` of the `Status`. `None` leaves `details` out.
    pub details: Option<Map<String, Value>>,
    /// The seconds after which the client should send the request again, also sent as `Retry-After`.
    pub retry_after_seconds: Option<u32>,
}

/// The reasons of `metav1.StatusReason` that this API gives.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[expect(missing_docs, reason = "the names are those of Kubernetes, which documents them")]
pub enum Reason {
    Unauthorized,
    Forbidden,
    NotFound,
    AlreadyExists,
    Conflict,
    Gone,
    Expired,
    Invalid,
    Timeout,
    TooManyRequests,
    BadRequest,
    MethodNotAllowed,
    NotAcceptable,
    RequestEntityTooLarge,
    UnsupportedMediaType,
    ServiceUnavailable,
    InternalError,
}

/// One field that is wrong, in `details.causes`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cause {
    /// The kind of mistake, for example `FieldValueInvalid`.
    pub reason: &'static str,
    /// The description of the mistake, without the name of the field.
    pub message: String,
    /// The path of the field, for example `spec.leaseDurationSeconds`.
    pub field: String,
}

impl Failure {
    /// Creates a failure without details.
    #[must_use]
    pub fn new(code: u16, reason: Reason, message: impl Into<String>) -> Self {
        Self { code, reason: Some(reason), message: message.into(), details: None, retry_after_seconds: None }
    }

    /// Creates the failure for an object with wrong fields. `name` may be empty.
    #[must_use]
    pub fn invalid(kind: &str, group: &str, name: &str, causes: &[Cause]) -> Self {
        let messages: Vec<String> = causes.iter().map(|cause| format!("{}: {}", cause.field, cause.message)).collect();
        let messages = if let [one] = &messages[..] { one.clone() } else { format!("[{}]", messages.join(", ")) };
        let causes: Vec<Value> = causes
            .iter()
            .map(|cause| json!({ "reason": cause.reason, "message": cause.message, "field": cause.field }))
            .collect();
        let failure = Self::new(422, Reason::Invalid, format!("{kind}.{group} \"{name}\" is invalid: {messages}"));
        let failure = if name.is_empty() { failure } else { failure.with("name", name) };
        failure.with("group", group).with("kind", kind).with("causes", causes)
    }

    /// Adds one entry to the details.
    #[must_use]
    pub fn with(mut self, key: &str, value: impl Into<Value>) -> Self {
        self.details.get_or_insert_default().insert(key.to_owned(), value.into());
        self
    }

    /// Returns the `Status` object.
    #[must_use]
    pub fn status(&self) -> Value {
        let mut status = json!({
            "kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Failure", "message": self.message,
        });
        if let Some(reason) = self.reason {
            status["reason"] = format!("{reason:?}").into();
        }
        let mut details = self.details.clone();
        if let Some(seconds) = self.retry_after_seconds {
            details.get_or_insert_default().insert("retryAfterSeconds".to_owned(), seconds.into());
        }
        if let Some(details) = details {
            status["details"] = details.into();
        }
        status["code"] = self.code.into();
        status
    }
}
