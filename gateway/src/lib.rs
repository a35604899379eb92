//! The API of Tenure as HTTP and JSON.
//!
//! The crate is internal to Tenure, and any release may change its API.
//!
//! A [`Gateway`] translates each request to a call of the gRPC services in the same process, and their answer back. The
//! routes are the `google.api.http` options of the protos.
//!
//! **Invariant**: the gateway decides nothing about leases or callers. Identities, rights, limits and metrics are those
//! of the services, which also refuse a caller before its body is read.

mod answer;
mod error;
mod json;
mod openapi;
mod request;
mod routes;
#[cfg(test)]
mod tests;

use std::{
    convert::Infallible,
    sync::{Arc, LazyLock},
};

use futures::future::BoxFuture;
use http::{HeaderValue, Method, Request, Response, StatusCode, header};
use tonic::{Status, body::Body};
use tower::{ServiceExt as _, util::BoxCloneSyncService};

pub use self::{error::response as error_response, request::is_of_foreign_origin};

/// The gRPC services of `tenure.v1`. A call has the extensions of the request from which it was made.
pub type Grpc = BoxCloneSyncService<Request<Body>, Response<Body>, Infallible>;

/// A failure of the gateway itself. The server turns it into one of its errors.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// The request cannot be read as the message of its call.
    Invalid {
        /// The field, the parameter or the header that is wrong.
        field: String,
        /// The explanation for people.
        description: String,
    },
    /// No call has this method and path. The text says what there is.
    UnknownRoute(String),
    /// A browser has sent the request for a page of another origin.
    ForeignOrigin,
    /// The answer of the services cannot be written as JSON. The call may have taken effect.
    BrokenAnswer,
}

/// The function that gives the errors of the gateway their codes and reasons.
pub type Explain = fn(Refusal) -> Status;

const OPENAPI_PATH: &str = "/v1/openapi.json";
static OPENAPI: LazyLock<String> = LazyLock::new(|| format!("{:#}\n", openapi::document()));

/// The translator between HTTP and gRPC. It is cheap to clone.
#[derive(Clone, Debug)]
pub struct Gateway {
    services: Arc<Grpc>,
    explain: Explain,
}

impl Gateway {
    /// Creates a gateway to these services.
    #[must_use]
    pub fn new(services: Grpc, explain: Explain) -> Self {
        Self { services: Arc::new(services), explain }
    }

    /// Tells whether a path belongs to this API.
    #[must_use]
    pub fn serves(path: &str) -> bool {
        path == "/v1" || path.starts_with("/v1/")
    }

    /// Answers a request. Dropping the future or the body of its response cancels the call. The caller limits the time
    /// that the body of the request may take.
    pub fn answer(&self, request: Request<Body>) -> BoxFuture<'static, Response<Body>> {
        let (services, explain) = (Grpc::clone(&self.services), self.explain);
        Box::pin(async move {
            if request.uri().path() == OPENAPI_PATH && request.method() == Method::GET {
                return answer::whole(OPENAPI.as_bytes());
            }
            let Some(route) = routes::of_path(request.uri().path()).find(|route| route.verb == request.method()) else {
                return unknown_route(request.uri().path(), explain);
            };
            let format = answer::StreamFormat::accepted(request.headers());
            let answered = match request::to_call(route, request, explain) {
                Ok(call) => {
                    let Ok(response) = services.oneshot(call).await;
                    answer::translate(route, response, format, explain).await
                }
                Err(refusal) => Err(explain(refusal)),
            };
            answered.unwrap_or_else(|status| error::response(&status))
        })
    }
}

fn unknown_route(path: &str, explain: Explain) -> Response<Body> {
    let refuse = |message| error::response(&explain(Refusal::UnknownRoute(message)));
    let verbs = routes::of_path(path).map(|route| route.verb.as_str()).collect::<Vec<_>>().join(", ");
    if verbs.is_empty() {
        return refuse(format!("no method has this path; GET {OPENAPI_PATH} lists all paths"));
    }
    let mut response = refuse(format!("this path accepts only {verbs}"));
    *response.status_mut() = StatusCode::METHOD_NOT_ALLOWED;
    response.headers_mut().extend(HeaderValue::try_from(verbs).map(|verbs| (header::ALLOW, verbs)));
    response
}
