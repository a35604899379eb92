//! The spans that replicas send to a collector.

use std::collections::BTreeSet;

use anyhow::{Context as _, ensure};
use opentelemetry_proto::tonic::{collector::trace::v1::ExportTraceServiceRequest, trace::v1::Span};
use prost::Message as _;
use tenure_tests::{Api, Cluster, Settings, v1, wait::eventually};
use tokio::{
    io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader},
    net::TcpListener,
    sync::mpsc,
};

use crate::operator::configure;

/// Starts a cluster that sends its spans to the returned port.
async fn traced_cluster(test: &str) -> anyhow::Result<(Cluster, TcpListener)> {
    let (mut cluster, collector) =
        (Cluster::prepare(test, Settings::failovers())?, TcpListener::bind("127.0.0.1:0").await?);
    configure(&cluster, &format!("[tracing]\nendpoint = 'http://{}'\n", collector.local_addr()?))?;
    for replica in &mut cluster.replicas {
        replica.env = vec![("OTEL_BSP_SCHEDULE_DELAY".into(), "50".into()), ("NO_PROXY".into(), "127.0.0.1".into())];
    }
    cluster.start_all().await?;
    Ok((cluster, collector))
}

/// Writes a lease, as part of the trace whose id is 16 times the byte `trace`.
async fn put(api: &Api, trace: u8, flags: &str) -> anyhow::Result<()> {
    let mut request = tonic::Request::new(v1::PutRequest { name: "traced".into(), ..Default::default() });
    let header = format!("00-{}-{}-{flags}", format!("{trace:02x}").repeat(16), "07".repeat(8));
    request.metadata_mut().insert("traceparent", header.parse()?);
    Ok(api.lease.clone().put(request).await.map(drop)?)
}

/// Receives spans by OTLP over HTTP.
async fn collect(collector: TcpListener, spans: mpsc::UnboundedSender<Span>) -> anyhow::Result<()> {
    loop {
        let (mut connection, mut head) = (BufReader::new(collector.accept().await?.0), String::new());
        while !head.ends_with("\r\n\r\n") && connection.read_line(&mut head).await? > 0 {}
        ensure!(head.starts_with("POST /v1/traces "), "{head}");
        let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")).context("no length")?;
        let mut body = vec![0; length.parse()?];
        connection.read_exact(&mut body).await?;
        connection.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\nconnection: close\r\n\r\n").await?;
        let scopes =
            ExportTraceServiceRequest::decode(&body[..])?.resource_spans.into_iter().flat_map(|of| of.scope_spans);
        scopes.flat_map(|scope| scope.spans).try_for_each(|span| spans.send(span).context("the test is over"))?;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_a_sampled_call_is_traced_and_its_trace_follows_it_to_the_raft_leader() -> anyhow::Result<()> {
    let ((cluster, collector), (tx, mut rx)) = (traced_cluster("traces").await?, mpsc::unbounded_channel());
    tokio::spawn(collect(collector, tx));
    let follower = &cluster.replicas[usize::try_from(cluster.raft_leader().await? % 3)?].api;
    eventually(async || put(follower, 1, "00").await.and(put(follower, 2, "no flags").await)).await?;
    let mut spans: Vec<Span> = Vec::new();
    eventually(async || {
        put(follower, 3, "01").await?;
        spans.extend(std::iter::from_fn(|| rx.try_recv().ok()));
        let parent = |child: &Span| spans.iter().find(|span| span.span_id == child.parent_span_id);
        let found: BTreeSet<_> = spans.iter().filter_map(|span| Some((&*parent(span)?.name, &*span.name))).collect();
        let call = "tenure.v1.LeaseService/Put";
        let steps =
            [(call, "queue"), (call, "propose"), ("propose", "sync"), ("propose", "commit"), ("propose", "apply")];
        ensure!(found == steps.into() && spans.iter().any(|span| span.parent_span_id == [7; 8]), "{found:?}");
        Ok(())
    })
    .await?;
    ensure!(spans.iter().all(|span| span.trace_id == [3; 16] && span.start_time_unix_nano <= span.end_time_unix_nano));
    cluster.passed()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn collector_that_never_answers_blocks_neither_calls_nor_the_shutdown() -> anyhow::Result<()> {
    let (mut cluster, _never_read) = traced_cluster("silent-collector").await?;
    // These calls have more spans than the exporter's queue.
    for _ in 0..1_000 {
        eventually(async || put(&cluster.api(), 3, "01").await).await?;
    }
    for replica in &mut cluster.replicas {
        ensure!(replica.terminate().await?.success());
    }
    cluster.passed()
}
