//! Reads and writes Kubernetes Secrets from inside a pod, as the pod's service account.

use std::{collections::BTreeMap, env, fs, time::Duration};

use anyhow::{Context as _, ensure};
use base64::{Engine as _, prelude::BASE64_STANDARD};
use reqwest::{
    Certificate, StatusCode,
    blocking::{Client, RequestBuilder},
    header::CONTENT_TYPE,
};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

const SERVICE_ACCOUNT: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

/// A Secret whose values are text.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Secret {
    /// The complete metadata, so that an update preserves what others have added, and fails after a concurrent change.
    metadata: Value,
    #[serde(default)]
    data: BTreeMap<String, String>,
}

impl Secret {
    pub(crate) fn new(name: &str) -> Self {
        Self { metadata: json!({ "name": name }), data: BTreeMap::new() }
    }

    pub(crate) fn name(&self) -> &str {
        self.metadata["name"].as_str().unwrap_or_default()
    }

    pub(crate) fn annotation(&self, key: &str) -> Option<&str> {
        self.metadata["annotations"][key].as_str()
    }

    pub(crate) fn annotate(&mut self, key: &str, value: &str) {
        self.metadata["annotations"][key] = value.into();
    }

    pub(crate) fn get(&self, key: &str) -> Option<String> {
        String::from_utf8(BASE64_STANDARD.decode(self.data.get(key)?).ok()?).ok()
    }

    pub(crate) fn set(&mut self, key: &str, text: &str) {
        self.data.insert(key.to_owned(), BASE64_STANDARD.encode(text));
    }
}

/// A client for the Secrets in the pod's namespace.
pub(crate) struct SecretsApi {
    client: Client,
    url: String,
    token: String,
}

impl SecretsApi {
    pub(crate) fn in_pod() -> anyhow::Result<Self> {
        let advice = "run this command in a pod that mounts its service account token";
        let variable = |name| env::var(name).with_context(|| format!("{name} is not set; {advice}"));
        let file = |name| {
            let path = format!("{SERVICE_ACCOUNT}/{name}");
            fs::read_to_string(&path).with_context(|| format!("cannot read {path}; {advice}"))
        };
        let host = variable("KUBERNETES_SERVICE_HOST")?;
        let host = if host.contains(':') { format!("[{host}]") } else { host };
        let port = variable("KUBERNETES_SERVICE_PORT")?;
        let trusted = Certificate::from_pem_bundle(file("ca.crt")?.as_bytes())?;
        Ok(Self {
            client: Client::builder().tls_certs_only(trusted).no_proxy().timeout(REQUEST_TIMEOUT).build()?,
            url: format!("https://{host}:{port}/api/v1/namespaces/{}/secrets", file("namespace")?.trim()),
            token: file("token")?.trim().to_owned(),
        })
    }

    pub(crate) fn read(&self, name: &str) -> anyhow::Result<Option<Secret>> {
        let request = self.client.get(format!("{}/{name}", self.url));
        self.send(request).with_context(|| format!("cannot read the Secret {name}"))
    }

    /// Creates a new Secret, or updates one that was read. Fails if another writer was faster.
    pub(crate) fn write(&self, secret: &Secret) -> anyhow::Result<()> {
        let request = match secret.metadata.get("resourceVersion") {
            Some(_) => self.client.put(format!("{}/{}", self.url, secret.name())),
            None => self.client.post(&self.url),
        };
        let request = request.header(CONTENT_TYPE, "application/json").body(serde_json::to_vec(secret)?);
        let written = self.send(request).and_then(|written| written.context("it was deleted meanwhile"));
        written.map(drop).with_context(|| format!("cannot write the Secret {}", secret.name()))
    }

    fn send(&self, request: RequestBuilder) -> anyhow::Result<Option<Secret>> {
        let response = request.bearer_auth(&self.token).send()?;
        let status = response.status();
        if status == StatusCode::NOT_FOUND {
            return Ok(None);
        }
        let body: Value = serde_json::from_reader(response).unwrap_or_default();
        ensure!(status.is_success(), "Kubernetes responded with {status}: {}", body["message"]);
        Ok(Some(serde_json::from_value(body)?))
    }
}
