//! A client that sends faster than its replica works is slowed down, and keeps its connection.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use bytes::Bytes;
use h2::client::{ResponseFuture, SendRequest};
use prost::Message;
use rustix::process::Signal;
use tenure_tests::{Cluster, api, v1, wait::soon};
use tokio::net::TcpStream;

async fn connect(cluster: &Cluster) -> anyhow::Result<SendRequest<Bytes>> {
    let socket = TcpStream::connect(cluster.replicas[0].client.addr()).await?;
    let mut builder = h2::client::Builder::new();
    builder.data_frame_budget(usize::MAX / 2).max_concurrent_reset_streams(100_000);
    // A resumed replica responds to calls before it reads their resets. The client may have forgotten those by then.
    builder.max_local_error_reset_streams(None);
    let (sender, connection) = builder.handshake(socket).await?;
    tokio::spawn(connection);
    Ok(sender)
}

async fn open(sender: &SendRequest<Bytes>, method: &str) -> anyhow::Result<(ResponseFuture, h2::SendStream<Bytes>)> {
    let request = http::Request::post(format!("http://tenure/tenure.v1.LeaseService/{method}"));
    let request = request.header("content-type", "application/grpc").body(())?;
    Ok(sender.clone().ready().await?.send_request(request, false)?)
}

fn framed(message: &impl Message) -> Bytes {
    [&[0][..], &(message.encoded_len() as u32).to_be_bytes(), &message.encode_to_vec()].concat().into()
}

/// Sends each renewal in a frame of its own without waiting, and expects all to succeed.
async fn renew(sender: &SendRequest<Bytes>, token: u64, count: usize) -> anyhow::Result<()> {
    let (response, mut requests) = open(sender, "Renew").await?;
    let message = framed(&v1::RenewRequest { items: vec![api::renewal(token)] });
    for sent in 1..=count {
        requests.send_data(message.clone(), sent == count)?;
    }
    let (mut body, mut received) = (soon(response).await??.into_body(), Vec::new());
    while let Some(data) = soon(body.data()).await?.transpose()? {
        body.flow_control().release_capacity(data.len())?;
        received.extend(data);
    }
    let (mut rest, mut renewed) = (&received[..], 0);
    while let Some(([_, length @ ..], after)) = rest.split_first_chunk::<5>() {
        let message;
        (message, rest) = after.split_at(u32::from_be_bytes(*length) as usize);
        let result = v1::RenewResponse::decode(message)?.results.pop().context("no result")?.result;
        renewed += usize::from(matches!(result, Some(v1::renew_result::Result::Renewed(_))));
    }
    ensure!(renewed == count, "{renewed} of {count} were renewed: {:?}", body.trailers().await);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pipelined_renewals_beyond_the_window_all_succeed() -> anyhow::Result<()> {
    let cluster = Cluster::one("pipelined").await?;
    let lease = cluster.api().grant(api::acquire("default", "a", "me", 600_000)).await?;
    // Their 1.1 MB exceed the window of a stream.
    renew(&connect(&cluster).await?, lease.token, 70_000).await?;
    cluster.passed()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn calls_that_time_out_during_a_pause_leave_the_connection_open() -> anyhow::Result<()> {
    let cluster = Cluster::one("timed-out").await?;
    let lease = cluster.api().grant(api::acquire("default", "a", "me", 600_000)).await?;
    let sender = connect(&cluster).await?;
    renew(&sender, lease.token, 1).await?;
    cluster.replicas[0].signal(Signal::STOP)?;
    let get = framed(&v1::GetRequest { name: "a".into(), ..Default::default() });
    for _ in 0..20 {
        let mut calls = Vec::new();
        for _ in 0..900 {
            let (response, mut request) = soon(open(&sender, "Get")).await??;
            request.send_data(get.clone(), true)?;
            calls.push(response);
        }
        // The calls are written meanwhile, and dropping them sends their resets.
        let timed_out = tokio::time::timeout(Duration::from_millis(100), futures::future::join_all(calls)).await;
        ensure!(timed_out.is_err(), "a stopped replica has responded");
    }
    cluster.replicas[0].signal(Signal::CONT)?;
    renew(&sender, lease.token, 1).await?;
    cluster.passed()
}
