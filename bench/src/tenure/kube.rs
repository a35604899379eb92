//! Heartbeats through the Kubernetes API, as a kubelet sends them: each is a PUT of the last answer with another
//! `renewTime`. Only the bytes of that time are replaced, so that the generator leaves the processors to the replicas.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use bytes::Bytes;
use h2::{RecvStream, client::SendRequest};
use serde_json::{Value, json};
use tonic::codegen::http::{HeaderValue, Method, Request, Uri, header};

use crate::{connect, load::Op};

/// The range of the microseconds in `renewTime`. All of these times have the same length in both formats.
const MICROS: std::ops::Range<u64> = 300_000..1_000_000;

/// The format of requests and answers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Format {
    Json,
    Protobuf,
}

impl Format {
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Json => "JSON",
            Self::Protobuf => "protobuf",
        }
    }

    const fn media_type(self) -> HeaderValue {
        HeaderValue::from_static(match self {
            Self::Json => "application/json",
            Self::Protobuf => "application/vnd.kubernetes.protobuf",
        })
    }

    /// Returns the last bytes of a lease whose `renewTime` has these microseconds.
    fn ending(self, micros: u64) -> Vec<u8> {
        match self {
            Self::Json => format!("{micros}Z\"}}}}\n").into(),
            Self::Protobuf => {
                let mut bytes = Vec::new();
                prost::encoding::encode_varint(micros * 1_000, &mut bytes);
                // The envelope ends with two empty texts.
                bytes.extend([0x1a, 0, 0x22, 0]);
                bytes
            }
        }
    }
}

/// Returns the address of the leases of nodes, followed by `rest`.
fn uri(rest: &str) -> anyhow::Result<Uri> {
    Ok(format!("https://tenure/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases{rest}").parse()?)
}

/// An HTTP/2 connection to the Kubernetes API of a replica.
#[derive(Clone, Debug)]
pub(crate) struct Connection(SendRequest<Bytes>);

impl Connection {
    /// Opens `count` connections, spread over the replicas.
    pub(crate) async fn open(addresses: &[connect::Address], count: usize) -> anyhow::Result<Vec<Self>> {
        let mut connections = Vec::new();
        for address in addresses.iter().cycle().take(count) {
            connections.push(Self(connect::http2(address).await?));
        }
        Ok(connections)
    }

    /// Sends a request, whose answer must be a success.
    async fn send(
        &self,
        method: Method,
        uri: Uri,
        body: Option<(Format, Vec<u8>)>,
        accept: Format,
    ) -> anyhow::Result<Answer> {
        let mut request = Request::get(uri).method(method).header(header::ACCEPT, accept.media_type());
        if let Some((format, _)) = &body {
            request = request.header(header::CONTENT_TYPE, format.media_type());
        }
        let request = request.header(header::USER_AGENT, HeaderValue::from_static("kubelet/v1.36.2")).body(())?;
        let (response, mut sending) = self.0.clone().ready().await?.send_request(request, body.is_none())?;
        if let Some((_, bytes)) = body {
            sending.send_data(bytes.into(), true)?;
        }
        let response = response.await?;
        let (status, answer) = (response.status(), Answer(response.into_body()));
        ensure!(status.is_success(), "{status}: {}", String::from_utf8_lossy(&answer.whole().await?));
        Ok(answer)
    }

    /// Lists or watches the leases of nodes as JSON.
    pub(crate) async fn get(&self, query: &str) -> anyhow::Result<Answer> {
        self.get_as(Format::Json, query).await
    }

    /// Lists or watches the leases of nodes.
    pub(crate) async fn get_as(&self, format: Format, query: &str) -> anyhow::Result<Answer> {
        self.send(Method::GET, uri(query)?, None, format).await
    }

    /// Reads any path, or creates an object there.
    pub(crate) async fn call(&self, path: &str, create: Option<&Value>) -> anyhow::Result<Vec<u8>> {
        let method = if create.is_some() { Method::POST } else { Method::GET };
        let body = create.map(|object| (Format::Json, object.to_string().into()));
        self.send(method, format!("https://tenure{path}").parse()?, body, Format::Json).await?.whole().await
    }
}

/// The body of an answer.
#[derive(Debug)]
pub(crate) struct Answer(RecvStream);

impl Answer {
    /// Returns the next piece, or `None` at the end.
    pub(crate) async fn next(&mut self) -> anyhow::Result<Option<Bytes>> {
        let Some(piece) = self.0.data().await.transpose()? else { return Ok(None) };
        self.0.flow_control().release_capacity(piece.len())?;
        Ok(Some(piece))
    }

    pub(crate) async fn whole(mut self) -> anyhow::Result<Vec<u8>> {
        let mut bytes = Vec::new();
        while let Some(piece) = self.next().await? {
            bytes.extend_from_slice(&piece);
        }
        Ok(bytes)
    }

    /// Waits for the end of the next event of a watch.
    pub(crate) async fn event(&mut self) -> anyhow::Result<()> {
        while !self.next().await?.context("the watch has ended")?.ends_with(b"\n") {}
        Ok(())
    }
}

/// A node with its lease.
#[derive(Debug)]
pub(crate) struct Heartbeat {
    connection: Connection,
    format: Format,
    uri: Uri,
    /// The last answer.
    lease: Vec<u8>,
    micros: u64,
    /// The watches that must show a renewal before it counts as done.
    pub(crate) watches: Vec<Answer>,
}

impl Heartbeat {
    /// Creates the lease of the node with this number.
    pub(crate) async fn create(connection: Connection, format: Format, number: usize) -> anyhow::Result<Self> {
        let (name, micros) = (format!("node-{number:07}"), MICROS.start);
        let uid = format!("6f1c2a34-0b7d-4e59-8a21-{number:012x}");
        let owner = json!({ "apiVersion": "v1", "kind": "Node", "name": name, "uid": uid });
        let time = format!("2026-01-01T00:00:00.{micros}Z");
        let spec = json!({ "holderIdentity": name, "leaseDurationSeconds": 3_600, "renewTime": time });
        let lease = json!({ "metadata": { "name": name, "ownerReferences": [owner] }, "spec": spec });
        let uri = uri(&format!("/{name}"))?;
        let answer =
            connection.send(Method::PUT, uri.clone(), Some((Format::Json, lease.to_string().into())), format).await?;
        Ok(Self { connection, format, uri, lease: answer.whole().await?, micros, watches: Vec::new() })
    }
}

impl Op for Heartbeat {
    async fn once(&mut self) -> anyhow::Result<Option<Duration>> {
        let (mut lease, before) = (std::mem::take(&mut self.lease), self.format.ending(self.micros));
        ensure!(
            lease.ends_with(&before),
            "the response has a different renewTime: {}",
            String::from_utf8_lossy(&lease)
        );
        self.micros = ((self.micros + 1) % MICROS.end).max(MICROS.start);
        lease.truncate(lease.len() - before.len());
        lease.extend(self.format.ending(self.micros));
        let answer =
            self.connection.send(Method::PUT, self.uri.clone(), Some((self.format, lease)), self.format).await?;
        self.lease = answer.whole().await?;
        for watch in &mut self.watches {
            watch.event().await?;
        }
        Ok(None)
    }
}
