//! What `tenured` logs at startup and at a graceful shutdown.

use anyhow::{Context as _, ensure};
use rustix::process::Signal;
use tenure_tests::{Cluster, Tool, binaries};
use tokio::process::Command;

#[tokio::test]
async fn startup_log_has_the_listen_addresses() -> anyhow::Result<()> {
    let mut cluster = Cluster::one("cli-listen-log").await?;
    let replica = cluster.replica(1)?;
    let log = replica.log_with("recovered").await?;
    let line = log.lines().find(|line| line.contains("listening")).context("no line has the addresses")?;
    ensure!([&replica.client.addr(), "peer", "http", "kube"].iter().all(|word| line.contains(word)), "{line}");
    cluster.passed()
}

#[tokio::test]
async fn graceful_shutdown_of_dev_logs_no_warning() -> anyhow::Result<()> {
    for signal in [Signal::INT, Signal::TERM] {
        let mut command = Command::new("sh");
        command.args(["-c", r#"exec "$0" dev --temporary --base-port 0 2>&1"#]);
        command.arg(binaries::tenured()?).env_remove("RUST_LOG");
        let dev = Tool::spawn(command)?;
        dev.line("the banner", |line| line.contains("Ctrl-C").then_some(())).await?;
        dev.signal(signal)?;
        let output = dev.ended().await?.exited(0)?.out;
        let log = output.split_once("Ctrl-C").context("the banner")?.1;
        ensure!(log.contains("stopped") && !log.contains("WARN") && !log.contains("ERROR"), "{log}");
    }
    Ok(())
}
