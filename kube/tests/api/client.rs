//! Requests to the API, and tables of what they are answered with.

use bytes::Bytes;
use http::{HeaderMap, Request};
use http_body_util::{BodyExt as _, Full};
use serde_json::Value;
use tenure_kube::{Api, Settings};
use tower::ServiceExt as _;

use crate::table::Table;

/// The path of the leases in the namespace `default`.
pub(crate) const LEASES: &str = "/apis/coordination.k8s.io/v1/namespaces/default/leases";

/// A client of an API of its own.
#[derive(Clone)]
pub(crate) struct Client {
    pub(crate) table: Table,
    api: Api<Table>,
}

/// The answer to a request.
#[derive(Debug)]
pub(crate) struct Answer {
    pub(crate) code: u16,
    pub(crate) headers: HeaderMap,
    pub(crate) body: Bytes,
}

impl Answer {
    /// Returns the body as JSON.
    pub(crate) fn json(&self) -> Value {
        serde_json::from_slice(&self.body).unwrap_or_else(|error| panic!("{error}: {self:?}"))
    }

    pub(crate) fn text(&self) -> &str {
        std::str::from_utf8(&self.body).expect("the body is text")
    }

    pub(crate) fn header(&self, name: &str) -> &str {
        self.headers.get(name).map_or("", |value| str::from_utf8(value.as_bytes()).expect("headers are text"))
    }
}

impl Client {
    pub(crate) fn new() -> Self {
        Self::with(Settings::default())
    }

    pub(crate) fn with(settings: Settings) -> Self {
        let table = Table::new();
        Self { api: Api::new(table.clone(), settings), table }
    }

    /// Sends a request. `request` is a line such as `GET /version`, and then a line for each header. A path that begins
    /// with `leases` is one of the namespace `default`.
    pub(crate) async fn send(&self, request: &str, body: impl Into<Bytes>) -> Answer {
        let answer = self.open(request, body).await;
        let (head, body) = answer.into_parts();
        let body = body.collect().await.expect("the body is complete").to_bytes();
        Answer { code: head.status.as_u16(), headers: head.headers, body }
    }

    /// Sends a request and returns its answer with the body as it comes.
    pub(crate) async fn open(&self, request: &str, body: impl Into<Bytes>) -> http::Response<tenure_kube::Body> {
        let mut lines = request.lines().map(str::trim);
        let (method, path) =
            lines.next().and_then(|line| line.split_once(' ')).expect("a request has a method and a path");
        let path = path.strip_prefix("leases").map_or_else(|| path.to_owned(), |rest| format!("{LEASES}{rest}"));
        let mut request = Request::builder().method(method).uri(path);
        for (name, value) in lines.filter_map(|line| line.split_once(": ")) {
            request = request.header(name, value);
        }
        let request = request.body(Full::new(body.into())).expect("the request is valid");
        match self.api.clone().oneshot(request).await {
            Ok(answer) => answer,
            Err(never) => match never {},
        }
    }

    /// Sends a request whose answer must have this code, and returns its JSON.
    pub(crate) async fn expect(&self, code: u16, request: &str, body: &str) -> Value {
        let answer = self.send(request, body.to_owned()).await;
        assert_eq!(answer.code, code, "{request}\n{body}\n{}", answer.text());
        answer.json()
    }

    /// Checks a table of requests in their order. Each line has the request, its body, the code of the answer, and some
    /// fields that the answer has; `null` stands for a field that it does not have.
    pub(crate) async fn check(&self, table: &[(&str, &str, u16, Value)]) {
        for (request, body, code, expected) in table {
            let answer = self.expect(*code, request, body).await;
            assert_has(&answer, expected, &format!("{request}\n{body}\n{answer:#}"));
        }
    }
}

/// Checks that a value has all fields of another one.
#[track_caller]
pub(crate) fn assert_has(value: &Value, expected: &Value, context: &str) {
    match (value, expected) {
        (Value::Object(fields), Value::Object(expected)) => {
            for (name, expected) in expected {
                let context = format!(".{name} of {context}");
                assert_has(fields.get(name).unwrap_or(&Value::Null), expected, &context);
            }
        }
        _ => assert_eq!(value, expected, "{context}"),
    }
}
