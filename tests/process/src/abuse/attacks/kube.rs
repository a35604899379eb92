//! Attacks on the port for Kubernetes clients.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use bytes::Bytes;
use http::Request;
use serde_json::{Map, Value, json};
use tokio::{io::AsyncWriteExt as _, sync::mpsc, task::JoinSet};

use super::{
    AttackReport, Orders,
    encryption::encrypt_without_waiting,
    raw_connection::{From, RawConnection, Stream, Windows, connect_plainly, next, send_all},
};
use crate::kube::{JSON, MERGE_PATCH, leases};

const PROTOBUF: &str = "application/vnd.kubernetes.protobuf";
const YAML: &str = "application/yaml";
const ALL_LEASES: &str = "/apis/coordination.k8s.io/v1/leases";
const DESCRIPTION: &str = "/openapi/v3/apis/coordination.k8s.io/v1";
/// The greatest number of requests at a time that the port allows on one connection.
const STREAMS: usize = 250;
/// The pause after a request was refused because there are too many, or after a connection was ended.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// A request that is sent again and again.
#[derive(Clone, Debug)]
struct Repeated {
    method: &'static str,
    path: String,
    /// The media type of the body, or that of the answer if there is no body.
    media_type: &'static str,
    body: Bytes,
}

impl Repeated {
    fn get(path: impl Into<String>, media_type: &'static str) -> Self {
        Self { method: "GET", path: path.into(), media_type, body: Bytes::new() }
    }

    /// Returns a write of the lease `target`.
    fn write(method: &'static str, media_type: &'static str, body: impl Into<Bytes>) -> Self {
        Self { method, path: format!("{}/target?fieldManager=m", leases("attack")), media_type, body: body.into() }
    }

    async fn send(&self, connection: &RawConnection) -> anyhow::Result<http::Response<h2::RecvStream>> {
        let request = Request::builder().method(self.method).uri(format!("http://tenure{}", self.path));
        let header = if self.body.is_empty() { "accept" } else { "content-type" };
        let request = request.header(header, self.media_type).header("accept-encoding", "gzip").body(())?;
        let (answer, mut body) = connection.request(request, self.body.is_empty()).await?;
        // The replica may answer before it has read everything.
        drop(send_all(&mut body, self.body.clone(), true).await);
        Ok(answer.await?)
    }
}

async fn connect(addr: &str) -> anyhow::Result<Stream> {
    encrypt_without_waiting(connect_plainly(addr, From::OneHost).await?).await
}

/// Sends the requests in turns to the raft leader, with `in_flight` at a time on each connection. With
/// [`Windows::NONE`] each place has one request, whose answer is never read.
async fn flood(
    orders: &Orders,
    (connections, in_flight): (usize, usize),
    windows: Windows,
    requests: Vec<Repeated>,
) -> anyhow::Result<AttackReport> {
    let (requests, mut tasks) = (Arc::new(requests), JoinSet::<anyhow::Result<()>>::new());
    let (answered, mut answers) = mpsc::unbounded_channel();
    let attack = async {
        for number in 0..connections {
            let connection = RawConnection::with(connect(&orders.kube[orders.leader]).await?, windows).await?;
            for first in number..number + in_flight {
                let (connection, requests, answered) = (connection.clone(), Arc::clone(&requests), answered.clone());
                tasks.spawn(async move {
                    for request in requests.iter().cycle().skip(first) {
                        let Ok(mut answer) = request.send(&connection).await else {
                            tokio::time::sleep(RETRY_DELAY).await;
                            continue;
                        };
                        answered.send(answer.status().as_u16())?;
                        while let Ok(Some(_)) = next(answer.body_mut()).await {}
                        if answer.status() == 429 {
                            tokio::time::sleep(RETRY_DELAY).await;
                        }
                    }
                    Ok(())
                });
            }
        }
        std::future::pending::<anyhow::Result<()>>().await
    };
    orders.meanwhile(attack).await.transpose()?;
    answers.close();
    let mut codes = BTreeMap::<u16, u64>::new();
    while let Ok(code) = answers.try_recv() {
        *codes.entry(code).or_default() += 1;
    }
    let mut report = AttackReport::of(format!("answers by their status: {codes:?}"));
    if codes.is_empty() {
        report.complaints.push("no request was answered".to_owned());
    }
    Ok(report)
}

/// Asks for 100,000 watches that begin with all leases, and reads none of them.
pub(crate) async fn watches(orders: Orders) -> anyhow::Result<AttackReport> {
    let watches = ["", "&resourceVersion=0"].map(|more| Repeated::get(format!("{ALL_LEASES}?watch=1{more}"), JSON));
    flood(&orders, (400, STREAMS), Windows::NONE, watches.into()).await
}

/// Returns the requests with the largest answers.
fn large_reads() -> Vec<Repeated> {
    let mut reads = Vec::from([JSON, PROTOBUF, YAML].map(|media_type| Repeated::get(ALL_LEASES, media_type)));
    let page = format!("{ALL_LEASES}?limit=100000&pretty=1");
    let others = [&page, DESCRIPTION, "/api/v1/namespaces"];
    reads.extend(others.map(|path| Repeated::get(path, JSON)));
    reads
}

/// Asks for 10,000 large answers, and reads none of them.
pub(crate) async fn lists_unread(orders: Orders) -> anyhow::Result<AttackReport> {
    flood(&orders, (40, STREAMS), Windows::NONE, large_reads()).await
}

/// Asks for large answers and reads them, 200 at a time.
pub(crate) async fn lists(orders: Orders) -> anyhow::Result<AttackReport> {
    flood(&orders, (4, 50), Windows::USUAL, large_reads()).await
}

/// Returns the lease `target` with these annotations.
fn target(annotations: impl Into<Value>) -> String {
    let metadata = json!({ "name": "target", "annotations": annotations.into() });
    json!({ "apiVersion": "coordination.k8s.io/v1", "kind": "Lease", "metadata": metadata }).to_string()
}

fn keys(count: usize) -> Map<String, Value> {
    (0..count).map(|number| (format!("{number:x}"), "".into())).collect()
}

/// Sends bodies that are too large, or that take much time or memory to read.
pub(crate) async fn costly_bodies(orders: Orders) -> anyhow::Result<AttackReport> {
    let aliases = format!("a: &a {}\nb: [{}]", "x".repeat(100_000), "*a,".repeat(9_000));
    let copy = |number| json!({ "op": "copy", "from": "/spec", "path": format!("/spec/{number}") });
    let requests = vec![
        Repeated::write("PUT", JSON, target(keys(1))),
        Repeated::write("PUT", JSON, vec![b' '; 4 << 20]),
        Repeated::write("PUT", JSON, format!("{{\"a\":[{}0]}}", "0,".repeat(1_500_000))),
        Repeated::write("PUT", YAML, aliases),
        Repeated::write("PUT", YAML, format!("a: {}", "[".repeat(3_000_000))),
        Repeated::write("PUT", YAML, format!("[{}]", "a,".repeat(1_500_000))),
        Repeated::write("PATCH", MERGE_PATCH, target(keys(200_000))),
        Repeated::write("PATCH", MERGE_PATCH, target(json!({ "a": "x".repeat(3_000_000) }))),
        Repeated::write("PATCH", "application/apply-patch+yaml", target(keys(9_000))),
        Repeated::write("PATCH", "application/json-patch+json", (0..40).map(copy).collect::<Value>().to_string()),
    ];
    flood(&orders, (8, 2), Windows::USUAL, requests).await
}

/// Patches one large lease with 16,000 small requests at a time, each of which is computed from the whole lease.
pub(crate) async fn patches(orders: Orders) -> anyhow::Result<AttackReport> {
    let connection = RawConnection::with(connect(&orders.kube[orders.leader]).await?, Windows::USUAL).await?;
    let created = Repeated::write("PUT", JSON, target(keys(3_000))).send(&connection).await?;
    anyhow::ensure!(created.status().is_success(), "the lease was not created: {}", created.status());
    let patch = |number: u32| Repeated::write("PATCH", MERGE_PATCH, target(json!({ "n": number.to_string() })));
    flood(&orders, (64, STREAMS), Windows::USUAL, (0..7).map(patch).collect()).await
}

/// Opens 2,000 connections of HTTP/1.1 that stop in a head, in a body, or after a request, and never read. Every other
/// one closes its sending side then.
pub(crate) async fn half_closed(orders: Orders) -> anyhow::Result<AttackReport> {
    let head = |line: String| format!("{line} HTTP/1.1\r\nhost: tenure\r\n");
    let texts = [
        head(format!("GET {ALL_LEASES}")),
        head(format!("GET {ALL_LEASES}")) + "\r\n",
        head(format!("GET {ALL_LEASES}?watch=1")) + "\r\n",
        head(format!("POST {}", leases("attack"))) + "content-length: 3000000\r\n\r\n" + &" ".repeat(1 << 20),
        (head(format!("GET {DESCRIPTION}")) + "\r\n").repeat(100),
    ]
    .map(Bytes::from);
    let mut tasks = JoinSet::new();
    for (number, text) in texts.iter().cycle().take(2_000).cloned().enumerate() {
        let addr = orders.kube[orders.leader].clone();
        tasks.spawn(async move {
            let mut stream = connect(&addr).await?;
            stream.write_all(&text).await?;
            stream.flush().await?;
            if number % 2 == 0 {
                stream.shutdown().await?;
            }
            anyhow::Ok(stream)
        });
    }
    orders.end().await;
    let sent = std::iter::from_fn(|| tasks.try_join_next()).filter(|ended| matches!(ended, Ok(Ok(_)))).count();
    Ok(AttackReport::of(format!("{sent} connections sent their part")))
}

/// Returns the requests of the HTTP API with the largest answers.
fn large_json_reads() -> Vec<Repeated> {
    let paths =
        ["leases?allNamespaces=true&pageSize=10000", "watch?allNamespaces=true&sendInitial=true", "openapi.json"];
    paths.map(|path| Repeated::get(format!("/v1/{path}"), JSON)).into()
}

/// Asks the HTTP API for 10,000 large answers, and reads none of them.
pub(crate) async fn json_unread(orders: Orders) -> anyhow::Result<AttackReport> {
    flood(&orders, (40, STREAMS), Windows::NONE, large_json_reads()).await
}

/// Sends the HTTP API bodies that take much time to read, and reads large pages.
pub(crate) async fn json_costly(orders: Orders) -> anyhow::Result<AttackReport> {
    let items = |item: &str, count| format!("{{\"items\":[{}{item}]}}", format!("{item},").repeat(count));
    let bodies = [items("{}", 49_000), items("{}", 300_000), items("{\"token\":1}", 9_999), "[".repeat(2 << 20)];
    let post =
        |body: String| Repeated { method: "POST", path: "/v1/renew".into(), media_type: JSON, body: body.into() };
    let requests = bodies.map(post).into_iter().chain(large_json_reads().into_iter().take(1));
    flood(&orders, (8, 4), Windows::USUAL, requests.collect()).await
}
