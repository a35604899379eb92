//! Runners and workers do their work, or tell that they do not, through failing, hanging and missing
//! commands, a rolling deploy, and the death of the Raft leader.

use std::fs;

use anyhow::{Context as _, ensure};
use rustix::process::Signal;
use tenure_tests::{
    Cluster, Tool, clock,
    v1::{self, job::State},
};

use crate::{exec::becomes, guides::install, jobs::has_runners, shards::in_folder, sharing::tenure};

/// Hangs once for the file `hang`, and fails while there is the file `fail`.
const RUN: &str = r#"rm hang 2>/dev/null && exec sleep 120; [ ! -e fail ] || exit 3; sleep 0.2"#;
/// Fails for shard 0 while there is the file `poison`, and otherwise writes its token down while it works.
const SHARD: &str = r#"exec 9>"lock-$TENURE_NUMBER"; flock -n 9 || touch overlap
[ -e poison ] && [ $TENURE_NUMBER = 0 ] && exit 127
touch "works-$TENURE_TOKEN"; exec sleep 120"#;

/// Starts the runner and the worker of a machine.
fn machine(cluster: &Cluster, name: &str, schedule: &str) -> anyhow::Result<[Tool; 2]> {
    let (mut runner, mut worker) = (in_folder(cluster)?, in_folder(cluster)?);
    runner.args(["cron", "job", schedule, "--catch-up=all", "--run-timeout=3s", "--", &format!("./run-{name}")]);
    worker.args(["shards", "mail", "--count=6", "--duration=9s", "--", &format!("./shard-{name}")]);
    Ok([Tool::spawn(runner)?, Tool::spawn(worker)?])
}

async fn are_worked_on(cluster: &Cluster, shards: std::ops::Range<u32>) -> anyhow::Result<()> {
    for number in shards {
        let works = |shard: &v1::Lease| {
            !shard.holder.is_empty() && cluster.dir().join(format!("works-{}", shard.token)).exists()
        };
        becomes(cluster, &format!("mail:{number}"), "worked on", works).await?;
    }
    Ok(())
}

/// Waits until the runs have reached the present, and nothing is wrong with the job.
async fn is_up_to_date(cluster: &Cluster) -> anyhow::Result<v1::Lease> {
    let now = clock::wall_seconds();
    becomes(cluster, "job", "up to date", |lease| {
        lease.done_until.is_some_and(|done| done.seconds > now)
            && lease.job.as_ref().is_some_and(|job| job.state() > State::Paused)
    })
    .await
}

#[tokio::test]
#[ignore = "takes half a minute: .ci/run tools"]
async fn no_run_is_lost_or_repeated_no_failure_is_silent_and_shards_heal() -> anyhow::Result<()> {
    let mut cluster = Cluster::failovers("cli-work-under-faults").await?;
    let (dir, mut machines) = (cluster.dir().to_owned(), Vec::new());
    for name in ["a", "b", "c"] {
        install(&cluster, &format!("run-{name}"), RUN)?;
        install(&cluster, &format!("shard-{name}"), SHARD)?;
        machines.push(machine(&cluster, name, "@every 1s")?);
    }
    has_runners(&cluster, "job", 3).await?;
    are_worked_on(&cluster, 0..6).await?;
    is_up_to_date(&cluster).await?;
    becomes(&cluster, "mail", "healthy", |lease| {
        lease.group.is_some_and(|group| (group.workers, group.failing, group.without_holder) == (3, 0, 0))
    })
    .await?;

    ["run-c", "shard-c"].iter().try_for_each(|name| fs::remove_file(dir.join(name)))?;
    ["hang", "fail", "poison"].iter().try_for_each(|name| fs::write(dir.join(name), ""))?;
    tenure(&cluster, "yield mail:0 --no-wait", 0).await?;
    becomes(&cluster, "job", "failing after a timeout", |lease| {
        lease.job.as_ref().is_some_and(|job| job.state() == State::Failing)
            && lease.recent_holds.iter().flat_map(|hold| &hold.result).any(|result| result.code == 124)
    })
    .await?;
    becomes(&cluster, "mail", "failing", |lease| lease.group.is_some_and(|group| group.failing > 0)).await?;
    are_worked_on(&cluster, 1..6).await?;
    ["fail", "poison"].iter().try_for_each(|name| fs::remove_file(dir.join(name)))?;

    let leader = cluster.raft_leader().await?;
    cluster.replica(leader)?.kill()?;
    cluster.start_all().await?;
    for (at, name) in ["a", "b"].into_iter().enumerate() {
        becomes(&cluster, "job", "running", |lease| lease.due_time.is_some()).await?;
        for old in std::mem::replace(&mut machines[at], machine(&cluster, name, "@every 2s")?) {
            old.signal(Signal::TERM)?;
            old.ended().await?.exited(0)?;
        }
    }
    machines[2][0].says("the schedule has changed").await?;
    are_worked_on(&cluster, 0..6).await?;
    let lease = is_up_to_date(&cluster).await?;
    let changed = lease.job.and_then(|job| job.periods.first()?.since).context("no period")?.seconds;
    let holds = cluster.api().history("job").await?;
    let first = holds.last().and_then(|hold| hold.due_time).context("no run")?.seconds;
    let done: Vec<_> =
        holds.iter().rev().filter(|hold| hold.done).filter_map(|hold| Some(hold.due_time?.seconds)).collect();
    let due = (first..).filter(|second| *second <= changed || second % 2 == 0);
    ensure!(due.take(done.len()).eq(done.iter().copied()) && done.last() > Some(&changed), "{changed}: {done:?}");
    let has_started = |hold: &v1::Hold| hold.result.as_ref().is_some_and(|result| result.code != 127);
    ensure!(holds.iter().filter(|hold| hold.done).all(has_started) && !dir.join("overlap").exists(), "{holds:?}");
    cluster.passed()
}
