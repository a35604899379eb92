//! Backups, and the clusters that are restored from them.

use std::{fs, sync::Arc};

use anyhow::{Context as _, ensure};
use rustix::process::Signal;
use tenure_tests::{
    Cluster, History, Settings, api,
    clock::Rng,
    faketime::{Faketime, Jumps},
    v1,
    wait::eventually,
    workload::{Ending, Holder, Plan},
};

use crate::operator::{cluster_id, configure, granted, metric, says, tenure, tenured};

/// Kills the cluster, deletes its data, and starts it again from a backup that these replicas get.
pub(crate) async fn restore(cluster: &mut Cluster, file_and_flags: &str, to: &[u64]) -> anyhow::Result<()> {
    cluster.kill_all()?;
    cluster.replicas.iter().try_for_each(|replica| replica.wipe())?;
    for id in to {
        let restored = tenured(cluster, &format!("restore {file_and_flags} --config node-{id}.toml"), 0).await?;
        ensure!(!restored.err.contains("warning"), "{restored:?}");
    }
    cluster.start_all().await
}

/// Lets a lease change hands after a backup, restores the backup while the second holder relies on the lease, and has a
/// third one ask for it. Returns the number of overlaps that the checker finds.
async fn overlaps_across_a_restore(flags: &str, duration_ms: u64) -> anyhow::Result<u64> {
    let (mut cluster, history) = (Cluster::failovers("restore-belief").await?, Arc::new(History::of("restore")));
    let apis = cluster.apis();
    let hold = async |name: &str| {
        let plan = Plan { wait_ms: Some(60_000), ..Plan::new("default", "job", name, duration_ms, &apis, 0) };
        let mut holder = Holder::spawn(plan, Arc::clone(&history));
        holder.granted().await.map(|token| (holder, token))
    };
    let (first, in_backup) = hold("first").await?;
    tenure(&cluster, "cluster backup file", 0).await?;
    first.stop(Ending::Release).await?;
    hold("second").await?.0.stop(Ending::Silence).await?;
    restore(&mut cluster, &format!("file{flags}"), &[2]).await?;
    // A late copy of the first holder's release must not free the lease.
    apis[0].release("default", "job", in_backup).await?;
    hold("third").await?.0.stop(Ending::Release).await?;

    // A restore forgets changes on purpose, so only the promises about holders and tokens reach across it.
    let report = history.verdict(false)?;
    let violated = |id| report.lines.iter().filter(|line| line.id == id).map(|line| line.findings.violated).sum();
    ensure!(report.checked_of("P1") >= 3 && report.checked_of("P2") >= 3 && violated("P2") == 0, "{report}");
    cluster.passed().map(|()| violated("P1"))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_two_holders_overlap_across_a_restore_unless_the_quarantine_is_off() -> anyhow::Result<()> {
    ensure!(overlaps_across_a_restore("", 6_000).await? == 0);
    ensure!(overlaps_across_a_restore(" --no-quarantine", 600_000).await? > 0, "the checker must notice an overlap");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_restore_of_one_backup_has_larger_tokens_a_new_id_and_tells_every_old_watch() -> anyhow::Result<()> {
    let mut cluster = Cluster::failovers("restore-twice").await?;
    let mut tokens = vec![cluster.api().grant(api::acquire("default", "held", "old", 600_000)).await?.token];
    tenure(&cluster, "cluster backup file", 0).await?;
    tokens.push(cluster.api().grant(api::acquire("default", "later", "old", 600_000)).await?.token);
    let mut ids = vec![cluster_id(&cluster.replicas[0]).await?];
    says(&tenured(&cluster, "restore file --data-dir data-1 --quarantine full", 1).await?, "in use")?;
    cluster.kill_all()?;
    says(&tenured(&cluster, "restore file --data-dir data-1 --quarantine full", 1).await?, "is not empty")?;

    for to in [&[3][..], &[1, 2, 3]] {
        restore(&mut cluster, "file --quarantine full", to).await?;
        for (api, seen) in
            cluster.apis().into_iter().flat_map(|api| tokens.iter().map(move |seen| (api.clone(), *seen)))
        {
            let request = v1::WatchRequest { after_revision: seen, ..Default::default() };
            let first = async { api.lease.clone().watch(request).await?.into_inner().message().await }.await;
            ensure!(first.as_ref().is_err_and(|error| error.code() == tonic::Code::OutOfRange), "{first:?}");
        }
        let held = cluster.api().get("default", "held").await?;
        ensure!(held.holder == "tenure.dev/quarantine", "{held:?}");
        says(&tenure(&cluster, "history held", 0).await?, "REVOKED")?;
        tenure(&cluster, "revoke later --holder-is-dead", 0).await?;
        let new = cluster.api().grant(api::acquire("default", "later", "new", 600_000)).await?;
        tokens.extend([held.token, new.token]);
        // A restart begins with the new cluster's state, and not with the backup again.
        cluster.kill_all()?;
        cluster.start_all().await?;
        ensure!(cluster.api().get("default", "later").await?.token == new.token);
        let statuses = cluster.settled().await?;
        ensure!(statuses.iter().all(|status| status.state_hash == statuses[0].state_hash && status.members.len() == 3));
        let id = cluster_id(&cluster.replicas[0]).await?;
        ensure!(!ids.contains(&id) && tokens.is_sorted_by(|one, next| one < next), "{id} after {ids:?}, {tokens:?}");
        ids.push(id);
    }
    cluster.passed()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn newer_backup_restored_after_an_older_one_has_larger_tokens_despite_a_wrong_clock() -> anyhow::Result<()> {
    let mut cluster = Cluster::prepare("restore-ahead", Settings::one())?;
    let clock = Faketime::new(cluster.dir(), "ahead")?;
    clock.jump(86_400)?;
    cluster.replicas[0].env = clock.env(Jumps::Wall);
    cluster.start_all().await?;
    granted(&cluster.replicas[0], "first", "me").await?;
    // The backups are an hour apart, and the clock is correct for the newer one and for both restores.
    clock.jump(-3_600)?;
    tenure(&cluster, "cluster backup older", 0).await?;
    clock.jump(0)?;
    tenure(&cluster, "cluster backup newer", 0).await?;

    let members = [(1, cluster.replicas[0].peer_addr())];
    cluster.configure(&cluster.replicas[0], &members, false)?;
    let mut tokens = Vec::new();
    for file in ["older", "newer"] {
        cluster.kill_all()?;
        cluster.replicas[0].wipe()?;
        let restored = tenured(&cluster, &format!("restore {file} --config node-1.toml --quarantine 0"), 0).await?;
        ensure!(restored.err.contains("warning: the token counter"), "{restored:?}");
        cluster.replicas[0].spawn()?;
        says(&tenure(&cluster, "cluster init", 0).await?, "bootstrapped with the leases of cluster")?;
        tokens.push(granted(&cluster.replicas[0], "db", "me").await?.token);
        cluster.api().get("default", "first").await?;
    }
    ensure!(tokens[0] < tokens[1], "{tokens:?}");
    cluster.passed()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stale_backup_needs_no_majority_and_every_damaged_copy_of_it_is_refused() -> anyhow::Result<()> {
    let mut cluster =
        Cluster::start("damaged-backup", Settings { top: "server_identity = false", ..Settings::failovers() }).await?;
    cluster.api().grant(api::acquire("default", "held", "me", 600_000)).await?;
    cluster.settled().await?;
    [1, 2].into_iter().try_for_each(|id| cluster.replica(id)?.kill())?;
    says(&tenure(&cluster, "cluster backup file --timeout 1s", 3).await?, "--stale")?;
    says(&tenured(&cluster, "check --backup file", 2).await?, "No such file")?;
    tenure(&cluster, "cluster backup file --stale", 0).await?;
    says(&tenured(&cluster, "check --backup file", 0).await?, "1 leases, 1 held")?;

    let (sound, mut rng) = (fs::read(cluster.dir().join("file"))?, Rng::seeded("damaged-backup"));
    for round in 0..240 {
        let (mut bytes, at) = (sound.clone(), usize::try_from(rng.below(sound.len() as u64))?);
        match round {
            0..200 => bytes[at] ^= 1 << rng.below(8),
            200..220 => bytes.truncate(at),
            _ => bytes.extend_from_slice(&sound[at..]),
        }
        fs::write(cluster.dir().join("damaged"), bytes)?;
        for line in ["check --backup damaged", "restore damaged --data-dir untouched"] {
            says(&tenured(&cluster, line, 1).await?, "is damaged")?;
        }
    }
    ensure!(!cluster.dir().join("untouched").exists());
    cluster.passed()
}

/// Returns the number of scheduled backups that the replicas have logged.
fn written(cluster: &Cluster) -> usize {
    let logs = cluster.replicas.iter().filter_map(|replica| replica.log_text().ok());
    logs.map(|log| log.matches("backup written").count()).sum()
}

async fn more_backups(cluster: &Cluster, count: usize) -> anyhow::Result<()> {
    let wanted = written(cluster) + count;
    eventually(async || (written(cluster) >= wanted).then_some(()).context("too few backups")).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn schedule_outlives_a_failure_and_a_raft_leader_and_deletes_only_its_own_old_backups() -> anyhow::Result<()> {
    let mut cluster = Cluster::failovers("schedule").await?;
    let dir = cluster.dir().join("backups");
    fs::write(&dir, "a file is in the way")?;
    configure(&cluster, &format!("[backup]\nevery = '1s'\nkeep = 2\nto = {dir:?}\n"))?;
    cluster.replicas.iter().try_for_each(|replica| replica.signal(Signal::HUP))?;
    let of_raft_leader = async |cluster: &Cluster, name| {
        let value = metric(&cluster.replicas[usize::try_from(cluster.raft_leader().await?)? - 1], name).await?;
        (value > 0.0).then_some(()).context(name)
    };
    eventually(async || of_raft_leader(&cluster, "tenure_backup_failures_total").await).await?;

    fs::remove_file(&dir)?;
    more_backups(&cluster, 1).await?;
    let foreign = "tenure-20200101T000000Z-of-another-cluster.backup";
    fs::write(dir.join(foreign), "")?;
    let raft_leader = cluster.raft_leader().await?;
    cluster.replica(raft_leader)?.terminate().await?;
    more_backups(&cluster, 3).await?;
    eventually(async || {
        of_raft_leader(&cluster, "tenure_backup_last_success_timestamp_seconds").await?;
        let mut names: Vec<_> = fs::read_dir(&dir)?.flatten().map(|file| file.file_name()).collect();
        names.sort();
        ensure!(names.len() == 3 && names[0] == foreign, "{names:?}");
        says(&tenured(&cluster, "check --backup backups", 0).await?, &format!("{} is sound", names[2].display()))
    })
    .await?;
    cluster.passed()
}
