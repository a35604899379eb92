//! Clients of the Kubernetes API: plain requests, and elections with the libraries of other projects.

mod election;

use anyhow::{Context as _, ensure};
use bytes::Bytes;
use http::{Request, Response, StatusCode};
use http_body_util::{BodyExt as _, Full};
use serde_json::Value;
use tonic::{body::Body, transport::Channel};
use tower::ServiceExt as _;

pub use self::election::{Election, Library, python};

/// The media type of JSON.
pub const JSON: &str = "application/json";
/// The media type of merge patches.
pub const MERGE_PATCH: &str = "application/merge-patch+json";

/// Returns the path of the leases of a namespace.
#[must_use]
pub fn leases(namespace: &str) -> String {
    format!("/apis/coordination.k8s.io/v1/namespaces/{namespace}/leases")
}

/// An HTTP/2 connection to the Kubernetes API of one replica. Cheap to clone.
#[derive(Clone, Debug)]
pub struct KubeApi(pub Channel);

impl KubeApi {
    /// Creates a client without TLS, which does not connect yet.
    #[must_use]
    pub fn new(addr: &str) -> Self {
        Self(crate::Api::new(addr).channel)
    }

    async fn open(&self, method: &str, path: &str, body: Bytes) -> anyhow::Result<Response<Body>> {
        let content_type = if method == "PATCH" { MERGE_PATCH } else { JSON };
        let request = Request::builder().method(method).uri(path).header("content-type", content_type);
        Ok(self.0.clone().oneshot(request.body(Body::new(Full::new(body)))?).await?)
    }

    /// Sends an object or a merge patch, and returns the status and the body of the answer.
    pub async fn send(&self, method: &str, path: &str, body: &Value) -> anyhow::Result<(StatusCode, Value)> {
        let answer = self.open(method, path, body.to_string().into()).await?;
        Ok((answer.status(), serde_json::from_slice(&answer.into_body().collect().await?.to_bytes())?))
    }

    /// Returns the leases that a watch after one revision shows until it has reached another, each with its revision.
    pub async fn watch(&self, namespace: &str, after: u64, upto: u64) -> anyhow::Result<Vec<(u64, Value)>> {
        let path = format!("{}?watch=1&resourceVersion={after}&timeoutSeconds=30", leases(namespace));
        let answer = self.open("GET", &path, Bytes::new()).await?;
        ensure!(answer.status().is_success(), "{path}: {}", answer.status());
        let (mut body, mut read, mut shown) = (answer.into_body(), Vec::new(), Vec::new());
        loop {
            let frame = body.frame().await.with_context(|| format!("{path} ended before revision {upto}"))??;
            read.extend(frame.into_data().unwrap_or_default());
            while let Some(end) = read.iter().position(|byte| *byte == b'\n') {
                let lease = serde_json::from_slice::<Value>(read.drain(..=end).as_slice())?["object"].take();
                let version = lease["metadata"]["resourceVersion"].as_str().with_context(|| lease.to_string())?;
                let revision = version.parse()?;
                shown.push((revision, lease));
                if revision == upto {
                    return Ok(shown);
                }
            }
        }
    }
}
