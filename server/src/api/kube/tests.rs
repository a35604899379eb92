//! Kubernetes clients of a real replica, over real sockets, beside clients of the gRPC API.

use std::sync::Arc;

use bytes::Bytes;
use http::{Request, StatusCode};
use http_body_util::{BodyExt as _, Full};
use hyper::{body::Incoming, client::conn::http1};
use hyper_util::rt::TokioIo;
use rustls::pki_types::ServerName;
use serde_json::{Value, json};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::TcpStream,
};
use tokio_rustls::TlsConnector;

use crate::api::{
    access::tests::{Credentials, Secured},
    grpc::tests::{Replica, within},
};

const LEASES: &str = "/apis/coordination.k8s.io/v1/namespaces/default/leases";

/// A connection of HTTP/1.1.
struct Client(http1::SendRequest<Full<Bytes>>);

impl Client {
    async fn new(io: impl AsyncRead + AsyncWrite + Send + Unpin + 'static) -> Self {
        let (sender, connection) = http1::handshake(TokioIo::new(io)).await.expect("a connection");
        tokio::spawn(connection);
        Self(sender)
    }

    async fn plain(address: &str) -> Self {
        Self::new(TcpStream::connect(address).await.expect("it listens")).await
    }

    async fn secured(replica: &Secured, credentials: Credentials<'_>) -> Self {
        let mut config = replica.client_config(credentials);
        config.alpn_protocols = vec![b"http/1.1".to_vec()];
        let stream = TcpStream::connect(&replica.addresses.kube).await.expect("it listens");
        let name = ServerName::try_from("localhost").expect("a name");
        let stream = TlsConnector::from(Arc::new(config)).connect(name, stream).await.expect("a handshake");
        Self::new(stream).await
    }

    /// Sends a request. `to` is a method and the path behind that of the leases; `kind` is the type of the body.
    async fn open(&mut self, to: &str, kind: &str, token: &str, body: &Value) -> http::Response<Incoming> {
        let (method, path) = to.split_once(' ').expect("a method and a path");
        let body = if body.is_null() { Bytes::new() } else { body.to_string().into() };
        let mut request = Request::builder().method(method).uri(format!("{LEASES}{path}"));
        request = request.header("host", "localhost").header("content-type", kind);
        if !token.is_empty() {
            request = request.header("authorization", format!("Bearer {token}"));
        }
        self.0.ready().await.expect("the connection is open");
        self.0.send_request(request.body(Full::new(body)).expect("a request")).await.expect("an answer")
    }

    async fn send(&mut self, to: &str, kind: &str, token: &str, body: &Value) -> (StatusCode, Value) {
        let answer = self.open(to, kind, token, body).await;
        let (status, body) = (answer.status(), answer.into_body().collect().await.expect("a body").to_bytes());
        (status, serde_json::from_slice(&body).unwrap_or_else(|error| panic!("{error}: {body:?}")))
    }

    async fn json(&mut self, to: &str, body: &Value) -> (StatusCode, Value) {
        self.send(to, "application/json", "", body).await
    }
}

fn lease(holder: &str, renewed: u32) -> Value {
    json!({
        "apiVersion": "coordination.k8s.io/v1",
        "kind": "Lease",
        "metadata": { "name": "db" },
        "spec": {
            "holderIdentity": holder,
            "leaseDurationSeconds": 60,
            "renewTime": format!("2023-12-02T10:00:{renewed:02}.000000Z"),
        },
    })
}

/// Reads events of a watch until one has this type and this holder.
async fn until(watch: &mut Incoming, read: &mut Vec<u8>, kind: &str, holder: &str) {
    loop {
        while let Some(end) = read.iter().position(|byte| *byte == b'\n') {
            let line: Vec<u8> = read.drain(..=end).collect();
            let event: Value = serde_json::from_slice(&line).expect("an event");
            if event["type"] == kind && event["object"]["spec"]["holderIdentity"] == holder {
                return;
            }
        }
        let frame = watch.frame().await.expect("the watch goes on").expect("no error");
        read.extend_from_slice(&frame.into_data().expect("data"));
    }
}

#[tokio::test]
async fn both_apis_show_the_same_lease_and_neither_takes_it_from_its_holder() {
    within(async {
        let mut replica = Replica::start().await;
        let mut client = Client::plain(&replica.kube).await;
        let (code, created) = client.json("POST ", &lease("a", 0)).await;
        assert_eq!(code, StatusCode::CREATED, "{created}");
        let held = replica.get("db").await;
        assert_eq!(held.holder, "a");
        assert_eq!(created["metadata"]["annotations"]["tenure.dev/token"], held.token.to_string());

        let mut watch = Client::plain(&replica.kube).await;
        let from = created["metadata"]["resourceVersion"].as_str().expect("a version");
        let opened = watch.open(&format!("GET ?watch=1&resourceVersion={from}"), "", "", &Value::Null).await;
        let (mut watch, mut read) = (opened.into_body(), Vec::new());

        let mut renewed = lease("a", 10);
        renewed["metadata"]["resourceVersion"] = from.into();
        let (code, renewed) = client.json("PUT /db", &renewed).await;
        assert_eq!(code, StatusCode::OK, "{renewed}");
        assert_eq!(replica.get("db").await.token, held.token, "a renewal keeps the token");
        until(&mut watch, &mut read, "MODIFIED", "a").await;
        // No replica remembers renewals, and yet a watch that begins before one shows it.
        let late = Client::plain(&replica.kube)
            .await
            .open(&format!("GET ?watch=1&resourceVersion={from}"), "", "", &Value::Null)
            .await;
        until(&mut late.into_body(), &mut Vec::new(), "MODIFIED", "a").await;

        let take = json!({ "spec": { "holderIdentity": "b" } });
        let (code, refused) = client.send("PATCH /db", "application/merge-patch+json", "", &take).await;
        assert_eq!((code, &refused["reason"]), (StatusCode::CONFLICT, &json!("Conflict")), "{refused}");
        let release = json!({ "spec": { "holderIdentity": "" } });
        let (code, released) = client.send("PATCH /db", "application/merge-patch+json", "", &release).await;
        assert_eq!(code, StatusCode::OK, "{released}");

        let token = replica.hold("db", "c").await.token;
        assert!(token > held.token);
        until(&mut watch, &mut read, "MODIFIED", "c").await;
        let (_, shown) = client.json("GET /db", &Value::Null).await;
        assert_eq!(shown["spec"]["holderIdentity"], "c", "{shown}");
        let (_, list) = client.json("GET ?limit=1", &Value::Null).await;
        assert_eq!(list["items"][0]["metadata"]["name"], "db", "{list}");

        let (code, deleted) = client.json("DELETE /db", &Value::Null).await;
        assert_eq!(code, StatusCode::OK, "{deleted}");
        until(&mut watch, &mut read, "DELETED", "c").await;
        let (code, _) = client.json("GET /db", &Value::Null).await;
        assert_eq!(code, StatusCode::NOT_FOUND);
        replica.stop().await;
    })
    .await;
}

#[tokio::test]
async fn list_in_pages_shows_one_revision() {
    within(async {
        let replica = Replica::start().await;
        let mut client = Client::plain(&replica.kube).await;
        for name in ["c", "a", "d", "b"] {
            let mut lease = lease("x", 0);
            lease["metadata"]["name"] = name.into();
            assert_eq!(client.json("POST ", &lease).await.0, StatusCode::CREATED);
        }
        let (mut names, mut rest) = (Vec::new(), String::new());
        loop {
            let (_, page) = client.json(&format!("GET ?limit=1&continue={rest}"), &Value::Null).await;
            let items = page["items"].as_array().expect("items");
            names.extend(items.iter().map(|item| item["metadata"]["name"].as_str().expect("a name").to_owned()));
            // A lease that is deleted meanwhile stays in the list.
            let last = client.json("DELETE /d", &Value::Null).await.0;
            assert_eq!(last, if names.len() == 1 { StatusCode::OK } else { StatusCode::NOT_FOUND });
            match page["metadata"]["continue"].as_str() {
                Some(next) => rest = next.to_owned(),
                None => break,
            }
        }
        assert_eq!(names, ["a", "b", "c", "d"]);
        replica.stop().await;
    })
    .await;
}

#[tokio::test]
async fn caller_needs_credentials_and_a_role() {
    within(async {
        let replica = Secured::start().await;
        let connect = |credentials| Client::secured(&replica, credentials);
        let mut nobody = connect(Credentials::Nothing).await;
        assert_eq!(nobody.json("GET ", &Value::Null).await.0, StatusCode::UNAUTHORIZED);
        // This path needs no credentials on the port for clients.
        let (code, _) = nobody.json("GET /../../../../../../grpc.health.v1.Health/x", &Value::Null).await;
        assert_ne!(code, StatusCode::OK);
        let mut admin = connect(Credentials::Certificate("user/admin")).await;
        assert_eq!(admin.json("POST ", &lease("a", 0)).await.0, StatusCode::CREATED);
        let mut alice = connect(Credentials::Certificate("user/alice")).await;
        let (code, refused) = alice.json("PUT /db", &lease("alice", 0)).await;
        assert_eq!(code, StatusCode::FORBIDDEN, "{refused}");
        let message = refused["message"].as_str().expect("a message");
        assert!(message.contains("user:alice") && message.contains("default"), "{message}");
        let (code, _) = nobody.send("GET /db", "", "tnr_ci", &Value::Null).await;
        assert_eq!(code, StatusCode::FORBIDDEN, "the token is known, and has no right");
        replica.stop().await;
    })
    .await;
}

#[tokio::test]
async fn quotas_limit_watches_and_edits_but_no_renewals() {
    within(async {
        let replica = Secured::start().await;
        let connect = || Client::secured(&replica, Credentials::Certificate("user/limited"));
        let mut client = connect().await;
        assert_eq!(client.json("POST ", &lease("a", 0)).await.0, StatusCode::CREATED);
        let watch = connect().await.open("GET ?watch=1", "", "", &Value::Null).await;
        let (_, refused) = client.json("GET ?watch=1", &Value::Null).await;
        assert!(refused["code"] == 429 && refused.to_string().contains("may have 1 watches"), "{refused}");
        let mut patch =
            async |patch: Value| client.send("PATCH /db", "application/merge-patch+json", "", &patch).await.0;
        let mut edits = Vec::new();
        for second in 1..30 {
            assert_eq!(patch(lease("a", second)).await, StatusCode::OK);
            edits.push(patch(json!({ "metadata": { "labels": { "n": second.to_string() } } })).await);
        }
        assert!(edits.contains(&StatusCode::TOO_MANY_REQUESTS), "{edits:?}");
        drop(watch);
        replica.stop().await;
    })
    .await;
}
