//! Writes errors as JSON, in the form of Google's APIs (AIP-193).

use http::{HeaderValue, Response, StatusCode, header};
use serde_json::{Value, json};
use tenure_text::escape::in_json;
use tonic::{Code, Status, body::Body};
use tonic_types::StatusExt as _;

use crate::answer;

/// Returns the HTTP status and the name of a canonical code.
const fn of_code(code: Code) -> (StatusCode, &'static str) {
    match code {
        Code::InvalidArgument => (StatusCode::BAD_REQUEST, "INVALID_ARGUMENT"),
        Code::FailedPrecondition => (StatusCode::BAD_REQUEST, "FAILED_PRECONDITION"),
        Code::OutOfRange => (StatusCode::BAD_REQUEST, "OUT_OF_RANGE"),
        Code::Unauthenticated => (StatusCode::UNAUTHORIZED, "UNAUTHENTICATED"),
        Code::PermissionDenied => (StatusCode::FORBIDDEN, "PERMISSION_DENIED"),
        Code::NotFound => (StatusCode::NOT_FOUND, "NOT_FOUND"),
        Code::Unimplemented => (StatusCode::NOT_FOUND, "UNIMPLEMENTED"),
        Code::AlreadyExists => (StatusCode::CONFLICT, "ALREADY_EXISTS"),
        Code::Aborted => (StatusCode::CONFLICT, "ABORTED"),
        Code::ResourceExhausted => (StatusCode::TOO_MANY_REQUESTS, "RESOURCE_EXHAUSTED"),
        Code::Unavailable => (StatusCode::SERVICE_UNAVAILABLE, "UNAVAILABLE"),
        Code::DeadlineExceeded => (StatusCode::GATEWAY_TIMEOUT, "DEADLINE_EXCEEDED"),
        // No reason of Tenure has one of the other codes.
        _ => (StatusCode::INTERNAL_SERVER_ERROR, "INTERNAL"),
    }
}

/// Returns the document of an error.
pub(crate) fn json(status: &Status) -> Value {
    let (given, (code, name)) = (status.get_error_details(), of_code(status.code()));
    let kind = |name: &str| format!("type.googleapis.com/google.rpc.{name}");
    let info = given.error_info().map(|info| {
        json!({ "@type": kind("ErrorInfo"), "reason": info.reason, "domain": info.domain, "metadata": info.metadata })
    });
    let delay = given.retry_info().and_then(|info| info.retry_delay);
    let retry =
        delay.map(|it| json!({ "@type": kind("RetryInfo"), "retryDelay": format!("{:.3}s", it.as_secs_f64()) }));
    let fields = given.bad_request().map(|bad| {
        let all = bad.field_violations.iter().map(|it| json!({ "field": it.field, "description": it.description }));
        json!({ "@type": kind("BadRequest"), "fieldViolations": all.collect::<Value>() })
    });
    json!({ "error": {
        "code": code.as_u16(),
        "status": name,
        "reason": given.error_info().map_or("", |info| &info.reason),
        "message": status.message(),
        "details": info.into_iter().chain(retry).chain(fields).collect::<Value>(),
    }})
}

/// Returns the response for an error.
#[must_use]
pub fn response(status: &Status) -> Response<Body> {
    let mut response = answer::whole(format!("{}\n", in_json(&json(status).to_string())));
    *response.status_mut() = of_code(status.code()).0;
    if let Some(delay) = status.get_details_retry_info().and_then(|info| info.retry_delay) {
        let seconds = delay.as_secs() + u64::from(delay.subsec_nanos() > 0);
        response.headers_mut().insert(header::RETRY_AFTER, seconds.into());
    }
    if status.code() == Code::Unauthenticated {
        response.headers_mut().insert(header::WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
    }
    response
}
