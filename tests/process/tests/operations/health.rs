//! Wall clocks that are wrong and disks that are nearly full, under replicas that go on serving.

use std::fs;

use anyhow::ensure;
use tenure_tests::{
    Cluster, Settings, api, clock,
    disk::Mount,
    faketime::{Faketime, Jumps},
    skip, v1,
    wait::eventually,
};

use crate::operator::{granted, healthy, logged, metric, tenure, unhealthy};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replica_with_a_late_wall_clock_is_reported_and_takes_the_runs_that_the_majority_takes() -> anyhow::Result<()> {
    let mut cluster = Cluster::prepare("late-clock", Settings::failovers())?;
    let time = Faketime::new(cluster.dir(), "late")?;
    cluster.replica(2)?.env = time.env(Jumps::Wall);
    cluster.start_all().await?;
    healthy(&cluster).await?;
    let late = &cluster.replicas[1];
    time.jump(-600)?;
    late.api.run("job", "me", clock::wall_seconds()).await?;
    unhealthy(&cluster, 2, "wall clock that is 600 s behind").await?;
    ensure!(metric(late, "tenure_wall_clock_offset_seconds").await? < -590.0);

    time.jump(600)?;
    unhealthy(&cluster, 2, "wall clock that is 600 s ahead").await?;
    let early = cluster.api().acquire(api::due("job", "me", clock::wall_seconds() + 600)).await;
    ensure!(early.is_err_and(|status| status.message().contains("due_time")), "one early clock counts for others");
    time.jump(0)?;
    healthy(&cluster).await?;
    cluster.passed()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn snapshot_that_does_not_fit_leaves_room_for_the_log_is_reported_and_is_tried_again() -> anyhow::Result<()> {
    let dir = tempfile::tempdir()?;
    let disk = match Mount::tmpfs(dir.path(), "disk", 48) {
        Ok(disk) => disk,
        Err(error) => {
            skip("snapshot_that_does_not_fit_leaves_room_for_the_log_is_reported_and_is_tried_again", &error);
            return Ok(());
        }
    };
    let (data_dirs, top) = (vec![disk.path.join("data")], "history = false");
    let settings = Settings { data_dirs, top, snapshot_log_bytes: "8MiB", ..Settings::one() };
    let cluster = Cluster::start("no-room", settings).await?;
    healthy(&cluster).await?;
    let (replica, ballast) = (&cluster.replicas[0], disk.path.join("ballast"));
    fs::write(&ballast, vec![1; 42 << 20])?;
    unhealthy(&cluster, 1, "MiB free on its disk").await?;
    ensure!(metric(replica, "tenure_disk_free_bytes").await? < metric(replica, "tenure_disk_needed_bytes").await?);
    // The first snapshot is due after a little more than 3 MiB of log, and is at least as large.
    for n in 0..230 {
        let annotations = [("a".to_owned(), format!("{n:05}").repeat(3_000))].into();
        cluster.api().lease.put(v1::PutRequest { name: format!("big-{n}"), annotations, ..Default::default() }).await?;
    }
    logged(replica, "cannot write a snapshot").await?;
    granted(replica, "meanwhile", "me").await?;
    fs::remove_file(ballast)?;
    logged(replica, "snapshot written").await?;
    healthy(&cluster).await?;
    cluster.passed()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn wall_clocks_of_learners_make_no_majority() -> anyhow::Result<()> {
    let mut cluster = Cluster::start("early-learner", Settings::one()).await?;
    let time = Faketime::new(cluster.dir(), "early")?;
    let learner = cluster.add_replica(2)?;
    learner.env = time.env(Jumps::Wall);
    learner.spawn()?;
    let add = format!("cluster add-member 2 {} --learner-only", learner.peer_addr());
    let add = format!("{add} --endpoints {}", cluster.replicas[0].client.addr());
    eventually(async || tenure(&cluster, &add, 0).await).await?;
    time.jump(600)?;
    unhealthy(&cluster, 2, "wall clock that is 600 s ahead").await?;
    ensure!(metric(&cluster.replicas[0], "tenure_is_voter").await? == 1.0);
    ensure!(metric(&cluster.replicas[1], "tenure_is_voter").await? == 0.0);
    cluster.passed()
}
