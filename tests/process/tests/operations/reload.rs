//! Changes of a replica that runs: its configuration and its log level.

use std::fs;

use anyhow::ensure;
use rustix::process::Signal;
use tenure_tests::{Cluster, api, replica::Replica, wait::eventually};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use crate::operator::{logged, says, tenure, tenured};

/// The line that a replica logs at the level debug for a request that is no HTTP.
const DEBUG_LINE: &str = "invalid HTTP version parsed";

/// Sends a request that is no HTTP. A line about it comes before those of all later calls.
async fn cause_debug_line(replica: &Replica) -> anyhow::Result<()> {
    let mut connection = tokio::net::TcpStream::connect(replica.http.addr()).await?;
    connection.write_all(b"GET no path at all HTTP/1.1\r\n\r\n").await?;
    connection.read_to_end(&mut Vec::new()).await?;
    // The thread that logs the line also answers this request, after it.
    tenure_tests::page(&replica.http.addr(), "/healthz").await.map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn log_level_changes_on_all_replicas_and_goes_back_by_itself() -> anyhow::Result<()> {
    let cluster = Cluster::calm("log-level").await?;
    cause_debug_line(&cluster.replicas[1]).await?;
    let set =
        async |time| says(&tenure(&cluster, &format!("cluster log-level debug --for {time}"), 0).await?, "[1, 2, 3]");
    eventually(async || set("10m").await).await?;
    for replica in &cluster.replicas {
        cause_debug_line(replica).await?;
        logged(replica, DEBUG_LINE).await?;
    }
    eventually(async || set("100ms").await).await?;
    for replica in &cluster.replicas {
        logged(replica, "restored the configured log level").await?;
        cause_debug_line(replica).await?;
    }
    eventually(async || set("7s").await).await?;
    for replica in &cluster.replicas {
        let lines = replica.log_with("duration=7s").await?.matches(DEBUG_LINE).count();
        ensure!(lines == 1, "replica {} has logged {lines} of the requests", replica.id);
    }
    says(&tenure(&cluster, "cluster log-level debug --for 25h", 2).await?, "at most 24h")?;
    cluster.passed()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn wrong_configuration_changes_nothing_and_a_right_one_says_what_needs_a_restart() -> anyhow::Result<()> {
    let cluster = Cluster::one("reload").await?;
    let replica = &cluster.replicas[0];
    let (original, check) = (fs::read_to_string(&replica.config)?, "check-config --config node-1.toml");
    for (line, error) in [
        ("security = { cluster = 'prod', cert = 'absent.pem', key = 'absent.pem', ca = 'absent.pem' }", "absent.pem"),
        ("backup = { to = 'ftp://host' }", "`backup.to`"),
        ("backup = { to = 'dir', keep = 0 }", "`backup.keep`"),
        ("autopilot = { enabled = true, min_voters = 2 }", "`autopilot.min_voters`"),
        ("tracing = { endpoint = 'collector:4318' }", "`tracing.endpoint`"),
        ("raft = { profile = 'wan', round_trip = '80ms' }", "set only one"),
        ("raft = { profile = 'wan', election_max = '500ms' }", "election_min (600ms)"),
        ("raft = { round_trip = '100ms', election_max = '250ms' }", "election_min (300ms)"),
        ("log_level = 'debgu'", "line 1, `log_level`"),
    ] {
        fs::write(&replica.config, format!("{line}\n{original}"))?;
        says(&tenured(&cluster, check, 1).await?, error)?;
    }
    replica.signal(Signal::HUP)?;
    logged(replica, "keeping the previous configuration").await?;
    replica.api.grant(api::acquire("default", "still-served", "me", 1_000)).await?;

    fs::write(&replica.config, format!("log_level = 'debug'\nraft.profile = 'wan'\n{original}"))?;
    tenured(&cluster, check, 0).await?;
    replica.signal(Signal::HUP)?;
    logged(replica, "take effect at the next start: raft\n").await?;
    cause_debug_line(replica).await?;
    logged(replica, DEBUG_LINE).await?;
    cluster.passed()
}
