//! The commands and the waits that all tests here share.

use std::{fs, path::Path};

use anyhow::{Context as _, ensure};
use tenure_tests::{Cluster, Tool, api, binaries, replica::Replica, tool::Output, v1, wait::eventually};
use tokio::process::Command;

/// Runs a program in a folder. `line` has its arguments, separated by spaces.
pub(crate) async fn run(program: impl AsRef<Path>, dir: &Path, line: &str) -> anyhow::Result<Output> {
    let mut command = Command::new(program.as_ref());
    command.current_dir(dir).args(line.split(' '));
    Tool::spawn(command)?.ended().await
}

/// Runs `tenure` in the folder of the cluster, and expects an exit code.
pub(crate) async fn tenure(cluster: &Cluster, line: &str, code: i32) -> anyhow::Result<Output> {
    let endpoints =
        if line.contains("--endpoints") { String::new() } else { format!(" --endpoints {}", cluster.endpoints()) };
    run(binaries::tenure()?, cluster.dir(), &format!("{line}{endpoints}")).await?.exited(code)
}

/// Runs `tenured` in the folder of the cluster, and expects an exit code.
pub(crate) async fn tenured(cluster: &Cluster, line: &str, code: i32) -> anyhow::Result<Output> {
    run(binaries::tenured()?, cluster.dir(), line).await?.exited(code)
}

/// Fails unless a program has printed these words.
pub(crate) fn says(output: &Output, words: &str) -> anyhow::Result<()> {
    ensure!(output.out.contains(words) || output.err.contains(words), "{words:?} is not in {output:?}");
    Ok(())
}

/// Waits until a replica has logged these words.
pub(crate) async fn logged(replica: &Replica, words: &str) -> anyhow::Result<()> {
    replica.log_with(words).await.map(drop)
}

/// Returns how often all replicas together have logged these words.
pub(crate) fn times_logged(cluster: &Cluster, words: &str) -> anyhow::Result<usize> {
    cluster.replicas.iter().map(|replica| Ok(replica.log_text()?.matches(words).count())).sum()
}

/// Writes until the raft leader tries to send a snapshot to a stopped replica. No number of writes ensures that,
/// because the raft leader keeps the entries that it is trying to send.
pub(crate) async fn write_until_snapshot_is_needed(cluster: &mut Cluster, id: u64) -> anyhow::Result<()> {
    let (other, words) = (cluster.replica(id % 3 + 1)?.api.clone(), format!("sending a snapshot peer={id}"));
    let before = times_logged(cluster, &words)?;
    // A put that changes nothing fills the log, and not the snapshots.
    let annotations = [("text".to_owned(), "x".repeat(1_000))].into();
    let put = v1::PutRequest { name: "filler".into(), annotations, ..Default::default() };
    eventually(async || {
        for _ in 0..200 {
            other.lease.clone().put(put.clone()).await?;
        }
        ensure!(
            times_logged(cluster, &words)? > before,
            "the raft leader still has the entries that replica {id} lacks"
        );
        Ok(())
    })
    .await
}

/// Adds a section to the configuration of every replica.
pub(crate) fn configure(cluster: &Cluster, section: &str) -> anyhow::Result<()> {
    let append = |replica: &Replica| fs::write(&replica.config, fs::read_to_string(&replica.config)? + section);
    Ok(cluster.replicas.iter().try_for_each(append)?)
}

/// Returns the value of a metric without labels.
pub(crate) async fn metric(replica: &Replica, name: &str) -> anyhow::Result<f64> {
    let (_, page) = tenure_tests::page(&replica.http.addr(), "/metrics").await?;
    Ok(page.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')).context("no such metric")?.parse()?)
}

pub(crate) async fn cluster_id(replica: &Replica) -> anyhow::Result<String> {
    Ok(replica.api.status().await?.header.context("an answer has a header")?.cluster_id)
}

/// Waits until a replica grants a lease for an hour.
pub(crate) async fn granted(replica: &Replica, name: &str, holder: &str) -> anyhow::Result<v1::Lease> {
    let request = v1::AcquireRequest { reclaim: true, ..api::acquire("default", name, holder, 3_600_000) };
    eventually(async || replica.api.grant(request.clone()).await).await
}

/// Waits until `tenure cluster health` passes.
pub(crate) async fn healthy(cluster: &Cluster) -> anyhow::Result<()> {
    eventually(async || tenure(cluster, "cluster health", 0).await.map(drop)).await
}

/// Waits until the command line, the console and the metrics all say that this member is not healthy.
pub(crate) async fn unhealthy(cluster: &Cluster, id: u64, words: &str) -> anyhow::Result<()> {
    eventually(async || {
        let table = tenure(cluster, "cluster health", 1).await?.out;
        ensure!(table.lines().any(|row| row.starts_with(&format!("{id} ")) && row.contains(words)), "{table}");
        let raft_leader = &cluster.replicas[usize::try_from(cluster.raft_leader().await? - 1)?];
        ensure!(metric(raft_leader, &format!("tenure_member_healthy{{node=\"{id}\"}}")).await? == 0.0);
        ensure!(metric(raft_leader, "tenure_failure_tolerance").await? < 1.0);
        let (_, page) = tenure_tests::page(&raft_leader.http.addr(), "/ui/cluster").await?;
        ensure!(page.contains(words), "{page}");
        Ok(())
    })
    .await
}

/// Starts a prepared cluster, and waits until it is healthy and replica 1 leads it.
pub(crate) async fn start_led_by_first(cluster: &mut Cluster) -> anyhow::Result<()> {
    cluster.start_all().await?;
    eventually(async || tenure(cluster, "cluster transfer-leader 1", 0).await).await?;
    healthy(cluster).await
}
