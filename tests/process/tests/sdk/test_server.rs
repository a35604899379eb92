//! The server for the tests of applications: the fixture, and the flags of `tenured dev` on which it builds.

use std::path::Path;

use anyhow::{Context as _, ensure};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use tenure_client::{Client, Tls, testing::TestServer};
use tenure_tests::{Tool, binaries, wait::eventually};
use tokio::process::Command;

pub(crate) fn server() -> anyhow::Result<TestServer> {
    Ok(TestServer::start_binary(binaries::tenured()?)?)
}

/// Starts `tenured dev` on free ports as the child of a shell. Returns the shell, and what the server prints.
pub(crate) async fn dev(flags: &str) -> anyhow::Result<(Tool, Value)> {
    let mut shell = Command::new("sh");
    shell.arg("-c").arg(format!(r#""$0" dev --base-port 0 --temporary --json --exit-with-parent {flags} & wait"#));
    shell.arg(binaries::tenured()?).env("TMPDIR", binaries::scratch());
    let shell = Tool::spawn(shell)?;
    let ready = shell.line("the endpoints", |line| Some(line.parse())).await??;
    Ok((shell, ready))
}

pub(crate) fn text(value: &Value) -> &str {
    value.as_str().expect("is a string")
}

#[tokio::test]
async fn servers_are_separate_and_end_when_dropped() -> anyhow::Result<()> {
    let [first, second] = [server()?, server()?];
    let lease = first.client().lease("job").acquire().await?;
    ensure!(second.revoke("job").await.unwrap_err().reason() == Some("LEASE_NOT_FOUND"));
    ensure!(first.revoke("job").await? == lease.token());
    ensure!(first.revoke("job").await.unwrap_err().to_string().contains("no holder"));
    let mut connection = std::net::TcpStream::connect(first.endpoint())?;
    first.pause()?;
    drop(first);
    eventually(async || std::io::Write::write(&mut connection, b"x").err().context("still open")).await.map(drop)
}

#[test]
fn missing_or_wrong_binary_says_how_to_install_the_server() {
    for (binary, cause) in [("no-such-tenured", "No such file"), ("false", "exited before"), ("echo", "instead of")] {
        let error = TestServer::start_binary(binary).unwrap_err().to_string();
        assert!(error.contains(cause) && error.contains("cargo install"), "{error}");
    }
}

#[tokio::test]
async fn dev_prints_working_credentials_and_cleans_up_when_its_parent_dies() -> anyhow::Result<()> {
    let (shell, ready) = dev("--secure").await?;
    let tls = Tls::new(text(&ready["ca"])).certificate(text(&ready["cert"]), text(&ready["key"]));
    for replica in 0..3 {
        Client::builder().endpoints([text(&ready["endpoints"][replica])]).tls(tls.clone()).build()?.list().await?;
    }
    ensure!(Path::new(text(&ready["kubeconfig"])).is_file());
    shell.signal(Signal::KILL)?;
    is_removed(&ready).await
}

#[tokio::test]
async fn dev_cleans_up_at_the_hangup_that_a_paused_orphan_gets() -> anyhow::Result<()> {
    let (_shell, ready) = dev("--replicas 1").await?;
    kill_process(Pid::from_raw(ready["pid"].to_string().parse()?).context("no pid")?, Signal::HUP)?;
    is_removed(&ready).await
}

async fn is_removed(ready: &Value) -> anyhow::Result<()> {
    eventually(async || std::fs::metadata(text(&ready["dataDir"])).err().context("it still exists")).await.map(drop)
}
