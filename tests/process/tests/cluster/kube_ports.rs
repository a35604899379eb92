//! The ports for Kubernetes clients of several replicas: which of them stay open without a majority, and writes of one
//! lease at all of them.

use std::{fs, io::ErrorKind};

use anyhow::{Context as _, anyhow, ensure};
use futures::future::try_join_all;
use serde_json::{Value, json};
use tenure_tests::{
    Cluster, Settings,
    kube::{KubeApi, leases},
    wait::{Fatal, eventually, soon},
};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
};

async fn opened(address: &str) -> anyhow::Result<TcpStream> {
    eventually(async || TcpStream::connect(address).await.context("the failover port does not open")).await
}

#[tokio::test]
async fn failover_port_is_closed_without_a_majority_and_the_other_port_is_not() -> anyhow::Result<()> {
    let (mut cluster, port) =
        (Cluster::prepare("failover-port", Settings::failovers())?, tenure_launch::ports::find()?);
    let (config, failover) = (cluster.replica(1)?.config.clone(), port.addr());
    fs::write(
        &config,
        fs::read_to_string(&config)?.replace("[listen]\n", &format!("[listen]\nfailover = \"{failover}\"\n")),
    )?;
    cluster.start_all().await?;
    let (first, path) = (KubeApi::new(&cluster.replica(1)?.kube.addr()), format!("{}/job", leases("default")));
    let lease = json!({ "metadata": { "name": "job" } });
    ensure!(first.send("PUT", &path, &lease).await?.0 == 201);
    ensure!(first.send("GET", &path, &Value::Null).await?.0 == 200);

    let mut watch = opened(&failover).await?;
    watch
        .write_all(format!("GET {}?watch=1 HTTP/1.1\r\nhost: localhost\r\n\r\n", leases("default")).as_bytes())
        .await?;
    let mut status = [0; 12];
    watch.read_exact(&mut status).await?;
    ensure!(&status == b"HTTP/1.1 200", "{}", String::from_utf8_lossy(&status));
    for id in [2, 3] {
        cluster.replica(id)?.kill()?;
    }
    drop(soon(watch.read_to_end(&mut Vec::new())).await.context("the connection stays open")?);
    let again = TcpStream::connect(&failover).await.map(drop).map_err(|error| error.kind());
    ensure!(again == Err(ErrorKind::ConnectionRefused), "{again:?}");
    ensure!(first.send("GET", &format!("{path}?resourceVersion=0"), &Value::Null).await?.0 == 200, "a stale read");
    ensure!(tenure_launch::page(&cluster.replica(1)?.kube.addr(), "/healthz").await?.0 == 200);

    for id in [2, 3] {
        cluster.replica(id)?.spawn()?;
    }
    opened(&failover).await?;
    cluster.passed()
}

/// Sends a request that must succeed. It is repeated if its outcome is unknown, as after a change of raft leader.
async fn until_known(api: &KubeApi, method: &str, path: &str, body: &Value) -> anyhow::Result<Value> {
    eventually(async || match api.send(method, path, body).await.context(Fatal)? {
        (code, answer) if code == 200 => Ok(answer),
        (code, answer) if code.is_server_error() => Err(anyhow!("{method} {body}: {answer}")),
        (_, answer) => Err(anyhow!("{method} {body}: {answer}").context(Fatal)),
    })
    .await
}

#[tokio::test]
async fn patches_without_a_version_at_all_replicas_never_conflict() -> anyhow::Result<()> {
    const WRITERS: usize = 9;
    const PATCHES: usize = 30;
    let cluster = Cluster::calm("patches").await?;
    let apis: Vec<_> = cluster.replicas.iter().map(|replica| KubeApi::new(&replica.kube.addr())).collect();
    let path = format!("{}/job", leases("default"));
    ensure!(apis[0].send("PUT", &path, &json!({ "metadata": { "name": "job" } })).await?.0 == 201);
    let write = async |(writer, api): (usize, &KubeApi)| {
        for n in 1..=PATCHES {
            let patch = json!({ "metadata": { "labels": { format!("writer-{writer}"): n.to_string() } } });
            until_known(api, "PATCH", &path, &patch).await?;
        }
        anyhow::Ok(())
    };
    try_join_all(apis.iter().cycle().take(WRITERS).enumerate().map(write)).await?;
    let lease = until_known(&apis[0], "GET", &path, &Value::Null).await?;
    let last: Value = (0..WRITERS).map(|writer| (format!("writer-{writer}"), PATCHES.to_string())).collect();
    ensure!(lease["metadata"]["labels"] == last, "{lease}");
    cluster.passed()
}
