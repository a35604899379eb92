//! No secret gets into a log, an error, a metric, a trace, the audit log or the console.

use std::{
    fs,
    sync::{Arc, Mutex},
};

use anyhow::{Context as _, ensure};
use rustix::process::Signal;
use tenure_tests::{Cluster, wait::eventually};
use tokio::{
    io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader},
    net::TcpListener,
};
use tokio_util::task::AbortOnDropHandle;

use crate::{
    defaults::{by, with_users},
    openssl::shell,
    operator::{configure, logged, says, tenured},
};

const STORE_KEY: &str = "store/secret+access/key";
const SESSION_TOKEN: &str = "store/session+token/of/a/role";
const SIGNATURE: &str = "c2lnbmF0dXJlLW9mLWFuLWlzc3Vlcg";
const WRONG_TOKEN: &str = "tnr_mistyped0123456789";

/// Plays the collector of traces, whose requests it keeps, and a store that quotes each request in its rejection.
async fn serve(listener: TcpListener, traces: Arc<Mutex<String>>) -> anyhow::Result<()> {
    loop {
        let (mut connection, mut head) = (BufReader::new(listener.accept().await?.0), String::new());
        while !head.ends_with("\r\n\r\n") && connection.read_line(&mut head).await? > 0 {}
        let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")).unwrap_or("0");
        let mut body = vec![0; length.parse()?];
        connection.read_exact(&mut body).await?;
        let (status, text) = if head.starts_with("POST /v1/traces") {
            traces.lock().expect("no panic").push_str(&String::from_utf8_lossy(&body));
            (200, String::new())
        } else {
            ensure!(head.contains(SESSION_TOKEN), "{head}");
            let error = "<Code>SignatureDoesNotMatch</Code><Message>Check your key.</Message>";
            (403, format!("<Error>{error}<CanonicalRequest>{head}</CanonicalRequest></Error>"))
        };
        let response =
            format!("HTTP/1.1 {status} -\r\ncontent-length: {}\r\nconnection: close\r\n\r\n{text}", text.len());
        connection.write_all(response.as_bytes()).await?;
    }
}

/// Sends a token to every API and page. Returns all responses.
async fn present(cluster: &Cluster, token: &str) -> anyhow::Result<String> {
    let replica = &cluster.replicas[0];
    let (http, kube, grpc) = (replica.http.addr(), replica.kube.addr(), replica.client.addr());
    let tenure = tenure_tests::binaries::tenure()?;
    let script = format!(
        r#"echo {token} > presented
        get() {{ curl -si --http1.1 --noproxy '*' --cacert ca.pem -H 'authorization: Bearer {token}' \
            -H 'traceparent: 00-03030303030303030303030303030303-0707070707070707-01' "$@"; }}
        get https://{kube}/v1/namespaces/default/leases/a/acquire --json '{{"holder": "h"}}'
        get https://{kube}/apis/coordination.k8s.io/v1/namespaces/default/leases
        for page in metrics ui ui/cluster ui/leases/default/a; do get http://{http}/$page; done
        for command in whoami 'acquire b' 'cluster backup copy' 'history a'; do
            {tenure:?} $command --endpoints {grpc} --timeout 2s --ca ca.pem --token-file presented 2>&1 || true
        done"#
    );
    shell(cluster.dir(), &script).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_output_has_a_token_a_key_or_the_credentials_of_a_store() -> anyhow::Result<()> {
    let more = "client.tokens = 'DIR/tokens.toml'\naudit = { file = 'DIR/audit.json', level = 'all' }\n";
    let (mut cluster, listener) = (with_users("secrets", 1, more).await?, TcpListener::bind("127.0.0.1:0").await?);
    let (url, traces) = (format!("http://{}", listener.local_addr()?), Arc::new(Mutex::new(String::new())));
    let _serving = AbortOnDropHandle::new(tokio::spawn(serve(listener, Arc::clone(&traces))));
    configure(&cluster, &format!("[tracing]\nendpoint = '{url}'\n[backup]\nevery = '1s'\nto = 's3://bucket/prod'\n"))?;
    let variables = [
        ("AWS_ENDPOINT", &*url),
        ("AWS_ALLOW_HTTP", "true"),
        ("AWS_ACCESS_KEY_ID", "test-id"),
        ("AWS_SECRET_ACCESS_KEY", STORE_KEY),
        ("AWS_SESSION_TOKEN", SESSION_TOKEN),
        ("OTEL_BSP_SCHEDULE_DELAY", "50"),
        ("NO_PROXY", "127.0.0.1"),
    ];
    cluster.replicas[0].env = variables.map(|(name, value)| (name.into(), value.into())).into();
    let mut seen = tenured(&cluster, "token ci --out ci.token", 0).await?.out;
    fs::write(cluster.dir().join("tokens.toml"), &seen)?;
    ensure!(shell(cluster.dir(), "stat -c %a ci.token").await? == "600");
    let token = shell(cluster.dir(), "cat ci.token").await?;
    let key = fs::read_to_string(cluster.dir().join("member-1.key"))?;
    cluster.replicas[0].spawn()?;
    by(&cluster, "admin", "cluster log-level trace", 0).await?;

    let jwt = format!("eyJhbGciOiJFUzI1NiJ9.eyJpc3MiOiJpIn0.{SIGNATURE}");
    for presented in [&*token, WRONG_TOKEN, &jwt] {
        seen += &present(&cluster, presented).await?;
    }
    ensure!(seen.contains("user:ci") && seen.contains("unknown token") && seen.contains("<html"), "{seen}");
    // People paste secrets into the wrong file.
    fs::write(cluster.dir().join("tokens.toml"), format!("[[token]]\nuser = 'ci'\nsha256 = '{token}'"))?;
    fs::write(cluster.dir().join("ca.crl"), &key)?;
    cluster.replicas[0].signal(Signal::HUP)?;
    logged(&cluster.replicas[0], "a scheduled backup has failed").await?;
    seen += &eventually(async || {
        let health = by(&cluster, "admin", "cluster health", 1).await?;
        ["tokens.toml", "ca.crl", "SignatureDoesNotMatch"].iter().try_for_each(|words| says(&health, words))?;
        Ok(health.out)
    })
    .await?;
    seen += &present(&cluster, &token).await?;
    seen += &tenured(&cluster, "check-config --config node-1.toml", 1).await?.err;
    seen += &eventually(async || {
        Some(traces.lock().expect("no panic").clone()).filter(|it| !it.is_empty()).context("no trace")
    })
    .await?;
    ensure!(cluster.replicas[0].terminate().await?.success());
    seen += &(cluster.replicas[0].log_text()? + &fs::read_to_string(cluster.dir().join("audit.json"))?);

    let lines_of_key = key.lines().filter(|line| !line.starts_with('-'));
    for secret in [&token[4..], &WRONG_TOKEN[4..], SIGNATURE, STORE_KEY, SESSION_TOKEN].into_iter().chain(lines_of_key)
    {
        let leak = seen.lines().find(|line| line.contains(secret));
        ensure!(leak.is_none(), "{secret} is in {leak:?}");
    }
    cluster.passed()
}
