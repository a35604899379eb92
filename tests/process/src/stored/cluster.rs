//! The data directories of a whole cluster that each release has left behind, and their migration by this build.
//!
//! The replicas must replay different parts of the log, so a rule that differs from the release's makes their tables
//! differ:
//!
//! | Replica | Snapshot              | End of the log                         |
//! |---------|-----------------------|----------------------------------------|
//! | 1       | None                  | An acquire that was never committed    |
//! | 2       | After the first part  | The last committed entry               |
//! | 3       | After the second part | Before the last committed entry        |

use std::{fs, path::PathBuf, process::Command, time::Duration};

use anyhow::{Context as _, ensure};

use super::{
    PARTS, Recorded, Revisions, ask, folder, tar,
    write::{fill_until_snapshot, put, request, store_part},
};
use crate::{
    Api, Cluster, Settings, api,
    installed::run,
    releases::{self, Release},
    v1,
    wait::eventually,
};

/// The lease that the uncommitted entry acquires.
const TAIL: &str = "tail";

/// The fate of the entries that were not committed. It depends on which replicas start first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Tail {
    /// Replicas 1 and 3 start first, so replica 1 is elected.
    Committed,
    /// Replicas 2 and 3 start first, so replica 2 is elected.
    Discarded,
}

/// Returns the archive of the three data directories, and the file with what the release answered about them.
fn files(release: &Release) -> (PathBuf, PathBuf) {
    (folder(release).join("cluster.tar.gz"), folder(release).join("cluster.json"))
}

fn prepare() -> anyhow::Result<Cluster> {
    Cluster::prepare("stored-cluster", Settings { top: "server_identity = false", ..Settings::calm() })
}

/// Has a release write the data of a cluster, unless that is recorded already.
pub(super) async fn write(release: &Release) -> anyhow::Result<()> {
    let (archive, file) = files(release);
    if archive.exists() {
        return Ok(());
    }
    let mut cluster = prepare()?;
    cluster.replicas.iter_mut().try_for_each(|replica| releases::install(replica, Some(release)))?;
    cluster.start_all().await?;
    let api = cluster.api();
    lead_at_first_replica(&cluster).await?;
    let first = put(&api, "default", "first").await?.revision - 1;
    let mut streams = Vec::new();
    for (part, id) in (0..PARTS.len()).zip(2..) {
        store_part(cluster.replica(1)?, release, part, &mut streams).await?;
        take_snapshot(&mut cluster, id).await?;
    }
    let snapshots = Vec::from_iter(cluster.settled().await?.iter().map(|status| status.snapshot_index));
    ensure!(snapshots[0] == 0 && snapshots[1] > 0 && snapshots[2] > snapshots[1], "snapshots at {snapshots:?}");

    lead_at_first_replica(&cluster).await?;
    cluster.replica(3)?.kill()?;
    let last = api.grant(request("default", "last", "holder")).await?.revision;
    // Answers tell the times in the data from later ones by their seconds.
    tokio::time::sleep(Duration::from_secs(2)).await;
    let revisions = Revisions { first, last };
    let answers = ask::read_leases(&api, revisions).await?;

    cluster.replica(2)?.kill()?;
    let uncommitted = tokio::time::timeout(Duration::from_millis(400), api.grant(request("default", TAIL, "late")));
    ensure!(uncommitted.await.is_err(), "the Raft leader has answered without a quorum");
    cluster.replica(1)?.kill()?;
    let directories = ["data-1", "data-2", "data-3"];
    run(tar(cluster.dir()).args(["--owner=0", "--group=0", "--numeric-owner", "-czf"]).arg(archive).args(directories))?;
    Recorded { revisions, answers }.write(&file)?;
    cluster.passed()
}

async fn lead_at_first_replica(cluster: &Cluster) -> anyhow::Result<()> {
    eventually(async || {
        cluster.api().cluster.transfer_leader(v1::TransferLeaderRequest { node_id: 1 }).await?;
        ensure!(cluster.raft_leader().await? == 1);
        Ok(())
    })
    .await
}

/// Makes one follower take a snapshot of everything so far, and none after it.
async fn take_snapshot(cluster: &mut Cluster, id: u64) -> anyhow::Result<()> {
    let (writer, follower) = (cluster.api(), cluster.replica(id)?);
    let config = fs::read_to_string(&follower.config)?;
    for (config, fills) in [(config.replace("64MiB", "64KiB"), true), (config, false)] {
        ensure!(follower.terminate().await?.success());
        fs::write(&follower.config, config)?;
        follower.spawn()?;
        follower.ready().await?;
        if fills {
            fill_until_snapshot(&writer, &follower.api).await?;
        }
    }
    Ok(())
}

/// Unpacks the cluster of a release for this build, and starts no replica.
pub fn unpack(release: &Release) -> anyhow::Result<Cluster> {
    let cluster = prepare()?;
    run(tar(cluster.dir()).args(["--no-same-owner", "-xzf"]).arg(files(release).0))?;
    Ok(cluster)
}

/// Starts the cluster of a release with this build. Returns it, and a line for each answer of a replica that differs
/// from the release's.
pub async fn migrate(release: &Release, tail: Tail) -> anyhow::Result<(Cluster, Vec<String>)> {
    let (mut cluster, recorded) = (unpack(release)?, Recorded::read(&files(release).1)?);
    for replica in &cluster.replicas {
        run(Command::new(crate::binaries::tenured()?).args(["check", "--data-dir"]).arg(&replica.data_dir))?;
    }
    let winner = if tail == Tail::Committed { 1 } else { 2 };
    for id in [winner, 3] {
        cluster.replica(id)?.spawn()?;
    }
    cluster.replica(winner)?.ready().await?;
    let (api, mut found) = (cluster.replica(winner)?.api.clone(), Vec::new());
    remove_tail(&api, tail).await?;
    // The waiters in the data keep their places for only 10 s, so the replica that starts late is not asked.
    found.extend(recorded.differences(&ask::read_leases(&api, recorded.revisions).await?));
    cluster.start_all().await?;
    Ok((cluster, found))
}

/// Checks that the uncommitted acquire has had the expected fate, and deletes its lease.
async fn remove_tail(api: &Api, tail: Tail) -> anyhow::Result<()> {
    let lease = api.get("default", TAIL).await;
    if tail == Tail::Discarded {
        ensure!(lease.as_ref().is_err_and(|status| status.code() == tonic::Code::NotFound), "{lease:?}");
        return Ok(());
    }
    let token = lease.context("the last entry of the Raft leader is lost")?.token;
    api.renew(vec![api::renewal(token)]).await?;
    api.release("default", TAIL, token).await?;
    api.lease.clone().delete(v1::DeleteRequest { name: TAIL.into(), ..Default::default() }).await?;
    Ok(())
}
