//! Runs `tenure guard`, and measures what it costs and how fast it frees many leases.

use std::{path::PathBuf, process::Stdio, time::Duration};

use anyhow::{Context as _, ensure};
use tempfile::TempDir;
use tenure_client::{Client, v1};
use tokio::{
    io::{AsyncBufReadExt as _, BufReader},
    process::{Child, Command},
    time::timeout,
};

use super::process::{Launcher, USER};
use crate::{
    clock,
    cluster::Cluster,
    report::{Spread, ms},
    tenure::NAMESPACE,
    usage,
};

const PATIENCE: Duration = Duration::from_secs(60);
const MANY_LEASES: usize = 500;
const MANY_LEASES_ROUNDS: usize = 5;
/// Acquires and releases are timed in blocks, alternately with and without the guard.
const PAIRS_PER_BLOCK: usize = 100;
const BLOCKS: usize = 21;

pub(super) struct Guard {
    child: Child,
    folder: TempDir,
}

impl Guard {
    /// Starts the `tenure` beside the cluster's `tenured`, and waits until it is connected.
    pub(super) async fn start(cluster: &Cluster) -> anyhow::Result<Self> {
        let program = cluster.tenured()?.with_file_name("tenure");
        ensure!(program.exists(), "{} does not exist: build it with `--bin tenure`", program.display());
        let certificates = cluster.certificates.as_ref().context("this measurement needs a new cluster with TLS")?;
        let [cert, key] = certificates.identity(USER);
        let endpoints = Vec::from_iter(cluster.endpoints().into_iter().map(|address| address.at));
        let folder = tempfile::tempdir()?;
        let mut command = Command::new(program);
        command.env_clear().env("TENURE_ENDPOINTS", endpoints.join(",")).env("TENURE_CA", certificates.authority());
        command.env("TENURE_CERT", cert).env("TENURE_KEY", key).env("TENURE_GUARD", folder.path().join("socket"));
        let mut child = command.arg("guard").stderr(Stdio::piped()).kill_on_drop(true).spawn()?;
        let mut lines = BufReader::new(child.stderr.take().context("the child process has no pipe")?).lines();
        let mut log = String::new();
        while !log.contains("connected to") {
            let line = timeout(PATIENCE, lines.next_line()).await.ok().transpose()?.flatten();
            log += &line.with_context(|| format!("the guard has not connected: {log}"))?;
        }
        tokio::spawn(async move { while matches!(lines.next_line().await, Ok(Some(_))) {} });
        Ok(Self { child, folder })
    }

    pub(super) fn socket(&self) -> PathBuf {
        self.folder.path().join("socket")
    }

    /// Returns the further figures. The memory is read last, when the guard is idle again.
    pub(super) async fn measure(&self, launcher: &Launcher) -> anyhow::Result<Vec<(&'static str, f64)>> {
        let client = launcher.client()?.guard_socket(self.socket()).build()?;
        let mut slowest = Duration::ZERO;
        for round in 0..MANY_LEASES_ROUNDS {
            let freeing = time_to_free_many(&client, launcher, format!("many-{round}"));
            slowest = slowest.max(timeout(PATIENCE, freeing).await.context("the leases did not become free")??);
        }
        let mut ratios = Vec::new();
        for block in 0..BLOCKS {
            let mut times = [0.0; 2];
            for side in [block % 2, (block + 1) % 2] {
                times[side] = time_of_pairs(&client, side == 0).await?.as_secs_f64();
            }
            ratios.push(times[0] / times[1]);
        }
        let memory = usage::rss(self.child.id().context("the guard exited")?)?;
        Ok(vec![
            ("free_500_max_ms", ms(slowest)),
            ("pair_time_percent", 100.0 * Spread::of(ratios).context("nothing was measured")?.median),
            ("guard_rss_mib", memory as f64 / f64::from(1 << 20)),
        ])
    }
}

/// Returns the time from the kill of a process with many leases until a watch has reported the end of each.
async fn time_to_free_many(client: &Client, launcher: &Launcher, name: String) -> anyhow::Result<Duration> {
    let mut holder = launcher.holder(&name, MANY_LEASES)?;
    holder.leads().await?;
    let mut watch = client.raw().watch(v1::WatchRequest { namespace: NAMESPACE.into(), ..Default::default() }).await?;
    let killed = clock::now();
    holder.kill()?;
    let mut freed = 0;
    while freed < MANY_LEASES {
        let leases = watch.next().await?.events.into_iter().filter_map(|event| event.lease);
        freed += leases.filter(|lease| lease.name.starts_with(&name) && lease.holder.is_empty()).count();
    }
    Ok(killed.passed())
}

async fn time_of_pairs(client: &Client, is_guarded: bool) -> anyhow::Result<Duration> {
    let begun = clock::now();
    for _ in 0..PAIRS_PER_BLOCK {
        client.lease("pair").namespace(NAMESPACE).guarded(is_guarded).acquire().await?.release().await?;
    }
    Ok(begun.passed())
}
