//! Ports that are full, or would be after one failure.

use std::{fs, time::Duration};

use anyhow::{Context as _, ensure};
use rustix::process::Signal;
use tenure_tests::{
    Cluster, Settings,
    wait::{eventually, soon},
};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
};

use crate::operator::tenure;

/// The smallest value of `limits.connections`.
const ROOM: usize = 16;

async fn small_cluster(test: &str, settings: Settings) -> anyhow::Result<Cluster> {
    let mut cluster = Cluster::prepare(test, settings)?;
    for replica in &cluster.replicas {
        let limits = format!("[limits]\nconnections = {ROOM}\nconnections_per_source = {ROOM}\n");
        fs::write(&replica.config, fs::read_to_string(&replica.config)?.replace("[limits]\n", &limits))?;
    }
    cluster.start_all().await?;
    Ok(cluster)
}

/// Acquires a lease over the JSON API, and reads the answer to its end.
async fn acquire(connection: &mut TcpStream, name: &str) -> anyhow::Result<()> {
    let body = r#"{"holder": "me", "duration": "60s"}"#;
    let head = format!("POST /v1/namespaces/default/leases/{name}/acquire HTTP/1.1\r\nHost: 127.0.0.1\r\n");
    let request = format!("{head}Content-Type: application/json\r\nContent-Length: {}\r\n\r\n{body}", body.len());
    connection.write_all(request.as_bytes()).await?;
    let mut answer = Vec::new();
    while !answer.ends_with(b"\r\n0\r\n\r\n") {
        ensure!(soon(connection.read_buf(&mut answer)).await?? > 0, "the connection is closed");
    }
    ensure!(answer.starts_with(b"HTTP/1.1 200"), "{}", String::from_utf8_lossy(&answer));
    Ok(())
}

async fn holders(address: &str, count: usize, prefix: &str) -> anyhow::Result<Vec<TcpStream>> {
    let mut connections = Vec::new();
    for number in 0..count {
        let mut connection = TcpStream::connect(address).await?;
        acquire(&mut connection, &format!("{prefix}-{number}")).await?;
        connections.push(connection);
    }
    Ok(connections)
}

#[tokio::test]
async fn full_port_refuses_newcomers_and_keeps_the_connections_of_holders() -> anyhow::Result<()> {
    let cluster = small_cluster("full-port", Settings::one()).await?;
    let address = cluster.replicas[0].kube.addr();
    let mut holders = holders(&address, ROOM, "first").await?;
    // From then on the holders are no newcomers any more.
    tokio::time::sleep(Duration::from_millis(1_200)).await;
    let error = acquire(&mut TcpStream::connect(&address).await?, "late").await.err().context("it found room")?;
    ensure!(error.is::<std::io::Error>() || error.to_string().contains("closed"), "{error}");
    for (number, holder) in holders.iter_mut().enumerate() {
        acquire(holder, &format!("second-{number}")).await?;
    }
    cluster.passed()
}

#[tokio::test]
async fn kernel_queues_a_burst_of_connections_for_a_busy_replica() -> anyhow::Result<()> {
    let cluster = Cluster::one("backlog").await?;
    let replica = &cluster.replicas[0];
    replica.signal(Signal::STOP)?;
    for port in [&replica.client, &replica.kube] {
        for number in 0..500 {
            let connecting = soon(TcpStream::connect(port.addr()));
            connecting.await.with_context(|| format!("only {number} connections are queued"))??;
        }
    }
    replica.signal(Signal::CONT)?;
    cluster.passed()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn health_warns_while_the_survivors_of_one_failure_would_have_no_room() -> anyhow::Result<()> {
    let cluster = small_cluster("no-room-for-failover", Settings::calm()).await?;
    let warns = async |expected: bool| {
        eventually(async || {
            let text = tenure(&cluster, "cluster health", 0).await?.out;
            let has_warning = text.contains("have 33 connections, but after the failure of one replica");
            ensure!(has_warning == expected && text.contains("Warning") == expected, "{text}");
            Ok(())
        })
        .await
    };
    let mut connections = Vec::new();
    for replica in &cluster.replicas {
        connections.extend(holders(&replica.kube.addr(), 11, &format!("at-{}", replica.id)).await?);
    }
    warns(true).await?;
    eventually(async || {
        let (_, page) = tenure_tests::page(&cluster.replicas[0].http.addr(), "/ui/cluster").await?;
        ensure!(page.contains("have 33 connections"), "{page}");
        Ok(())
    })
    .await?;
    connections.pop();
    warns(false).await?;
    cluster.passed()
}
