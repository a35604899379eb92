//! A job tells how its runs went, and its runners follow its record.

use std::fs;

use anyhow::{Context as _, ensure};
use rustix::process::Signal;
use tenure_tests::{Cluster, Tool, clock, v1};

use crate::{
    commands::run,
    cron::{DAY, daily, runner, runs, stop, times},
    exec::becomes,
    guides::install,
    shards::{in_folder, lines},
    sharing::{status, tenure},
};

/// A schedule that is not due during a test.
pub(crate) const SELDOM: &str = "0 0 29 2 *";

pub(crate) async fn has_runners(cluster: &Cluster, name: &str, count: usize) -> anyhow::Result<v1::Lease> {
    becomes(cluster, name, "attended", |lease| lease.job.as_ref().is_some_and(|job| job.runners.len() == count)).await
}

#[tokio::test]
async fn failed_run_is_retried_over_all_runners_and_every_view_tells() -> anyhow::Result<()> {
    let cluster = Cluster::one("cli-jobs-retries").await?;
    let start = || {
        runner(
            &cluster,
            SELDOM,
            "job --run-timeout 2h --retries 1 --jitter 10m --label team=a",
            "[ -e mended ] || exit 42",
            None,
        )
    };
    let runners = [start()?, start()?];
    has_runners(&cluster, "job", 2).await?;
    let watch = Tool::start(&cluster, &["watch", "job"])?;
    lines(&watch, "TIME", 1).await?;
    tenure(&cluster, "jobs run job", 42).await?;
    let holds = cluster.api().history("job").await?;
    ensure!((holds[0].attempt, holds[0].done, holds[1].done) == (2, true, false), "{holds:?}");
    watch.line("the result", |row| row.ends_with("exit 42").then_some(())).await?;
    for line in ["jobs -l team=a", "history job", "get job"] {
        let shown = tenure(&cluster, line, 0).await?;
        ensure!(shown.out.contains("exit 42") || shown.err.contains("exit 42"), "{shown:?}");
    }
    tenure(&cluster, "exec job -- true", 0).await?;
    ensure!(status(&cluster, "job").await?["job"]["state"] == "FAILING");
    fs::write(cluster.dir().join("mended"), "")?;
    tenure(&cluster, "jobs run job", 0).await?;
    ensure!(status(&cluster, "job").await?["job"]["state"] == "IDLE");
    for runner in runners {
        stop(runner).await?;
    }
    ensure!(tenure(&cluster, "jobs run job", 1).await?.err.contains("has no runner"));

    run(&cluster, &["exec", "node", "-n", "nodes", "--", "sh", "-c", "kill -9 $$"]).await?.exited(137)?;
    ensure!(tenure(&cluster, "history node -n nodes", 0).await?.out.contains("exit 137: ended by SIGKILL"));
    ensure!(tenure(&cluster, "get node", 1).await?.err.contains("in the namespace nodes"));
    cluster.passed()
}

#[tokio::test]
async fn run_that_hangs_is_timed_out_or_cancelled() -> anyhow::Result<()> {
    let cluster = Cluster::one("cli-jobs-hang").await?;
    let limited = runner(&cluster, SELDOM, "limited --run-timeout 1s --drain 100ms", "trap '' TERM; sleep 120", None)?;
    let free = runner(&cluster, SELDOM, "free --timeout 1s --duration 6s", "exec sleep 120", None)?;
    has_runners(&cluster, "limited", 1).await?;
    has_runners(&cluster, "free", 1).await?;
    let waiting = Tool::start(&cluster, &["jobs", "run", "free"])?;
    runs(&free, 1).await?;
    ensure!(tenure(&cluster, "jobs run limited", 124).await?.out.contains("timed out after 1s"));
    tenure(&cluster, "jobs cancel free", 0).await?;
    ensure!(waiting.ended().await?.exited(1)?.out.contains("cancelled"));
    free.says("--run-timeout limits a run").await?;
    stop(free).await?;
    stop(limited).await?;
    cluster.passed()
}

#[tokio::test]
async fn long_timeout_is_rejected_where_it_looks_like_a_run_limit() -> anyhow::Result<()> {
    let cluster = Cluster::one("cli-jobs-timeout").await?;
    let rejected = tenure(&cluster, "cron job @yearly --timeout 2h -- true", 2).await?;
    ensure!(rejected.err.contains("use --run-timeout 2h"), "{rejected:?}");
    for line in ["--timeout 2h cron job @yearly --next 1", "cron job @yearly --timeout 2h --run-timeout 1h --next 1"] {
        ensure!(tenure(&cluster, line, 0).await?.err.is_empty(), "{line}");
    }
    cluster.passed()
}

#[tokio::test]
async fn command_that_does_not_start_completes_nothing() -> anyhow::Result<()> {
    let cluster = Cluster::one("cli-jobs-start").await?;
    install(&cluster, "work", "true")?;
    let mut command = in_folder(&cluster)?;
    command.args(["cron", "job", SELDOM, "--", "./work"]);
    let broken = Tool::spawn(command)?;
    has_runners(&cluster, "job", 1).await?;
    // Only the kernel finds out that this interpreter cannot be executed.
    fs::write(cluster.dir().join("work"), "#!/etc/passwd\n")?;
    ensure!(tenure(&cluster, "jobs run job", 126).await?.err.contains("could not start: Permission denied"));
    fs::write(cluster.dir().join("work"), "#!/bin/sh\r\n")?;
    broken.says("ends in a carriage return").await?;
    runner(&cluster, SELDOM, "job", "", None)?.says("the requested run is completed").await?;
    stop(broken).await?;
    cluster.passed()
}

#[tokio::test]
async fn restart_makes_the_run_that_has_begun_and_a_drain_lets_it_finish() -> anyhow::Result<()> {
    let (cluster, (schedule, due)) = (Cluster::one("cli-jobs-restart").await?, daily());
    cluster.api().run("job", "earlier", due - DAY).await?;
    let first = runner(&cluster, &schedule, "job --catch-up last", "exec sleep 120", None)?;
    runs(&first, 1).await?;
    stop(first).await?;
    let mut second = runner(&cluster, &schedule, "job --overlap skip --drain 5m", "read line", None)?;
    ensure!(runs(&second, 1).await? == [due]);
    second.signal(Signal::TERM)?;
    second.says("has 5m to finish").await?;
    second.type_in("go\n").await?;
    ensure!(second.ended().await?.exited(0)?.err.contains("is completed"));
    cluster.passed()
}

#[tokio::test]
async fn runner_follows_a_deletion_a_new_schedule_and_a_pause_and_outlasts_what_it_cannot_read() -> anyhow::Result<()> {
    let cluster = Cluster::one("cli-jobs-follow").await?;
    let old = runner(&cluster, SELDOM, "job --catch-up all", "", None)?;
    has_runners(&cluster, "job", 1).await?;
    tenure(&cluster, "delete job", 0).await?;
    has_runners(&cluster, "job", 1).await?;
    tenure(&cluster, "jobs pause job", 0).await?;
    let new = runner(&cluster, "@every 1s", "job --catch-up all", "", None)?;
    old.says("to '@every 1s' in UTC").await?;
    let changed = clock::wall_seconds();
    becomes(&cluster, "job", "paused over a due time", |_| clock::wall_seconds() > changed).await?;
    ensure!(stop(new).await?.is_empty() && times(&old.printed()).is_empty());
    tenure(&cluster, "jobs resume job", 0).await?;
    let period = cluster.api().get("default", "job").await?.job.context("no record")?.periods.remove(0);
    ensure!(runs(&old, 1).await?[0] == period.since.context("no time")?.seconds + 1);
    ensure!(tenure(&cluster, "history job", 0).await?.err.contains("the schedule was changed"));

    let request = v1::UpdateJobRequest {
        name: "job".into(),
        action: v1::update_job_request::Action::Attend.into(),
        runner: "later".into(),
        schedules: vec!["@sunrise".into()],
        if_period_revision: period.revision,
        ..Default::default()
    };
    cluster.api().lease.clone().update_job(request).await?;
    old.says("cannot read").await?;
    stop(old).await?;
    cluster.passed()
}
