//! Every due time of a job gets an outcome that the views show, and an operator's commands do what they say.

use std::fs;

use anyhow::{Context as _, ensure};
use rustix::process::Signal;
use serde_json::Value;
use tenure_tests::{Cluster, Tool, clock, v1};

use crate::{
    cron::{DAY, daily, runner, runs, stop, times},
    exec::becomes,
    jobs::{SELDOM, has_runners},
    sharing::{status, tenure},
};

async fn account(cluster: &Cluster) -> anyhow::Result<Value> {
    Ok(status(cluster, "job").await?["job"]["account"].take())
}

/// Stores a job as a runner has left it whose next run was due at this second.
async fn leave_job(cluster: &Cluster, schedule: &str, due: i64) -> anyhow::Result<()> {
    let mut request = v1::UpdateJobRequest {
        name: "job".into(),
        action: v1::update_job_request::Action::Attend.into(),
        runner: "earlier".into(),
        schedules: vec![schedule.into()],
        time_zone: "UTC".into(),
        next: Some(v1::NextRun {
            due_time: Some(prost_types::Timestamp { seconds: due, nanos: 0 }),
            ..Default::default()
        }),
        ..Default::default()
    };
    cluster.api().lease.clone().update_job(request.clone()).await?;
    (request.schedules, request.next) = (Vec::new(), None);
    request.set_action(v1::update_job_request::Action::Leave);
    cluster.api().lease.clone().update_job(request).await?;
    Ok(())
}

#[tokio::test]
async fn missed_night_shows_everywhere_and_can_be_acknowledged_and_repeated_with_its_date() -> anyhow::Result<()> {
    let (cluster, (schedule, due)) = (Cluster::one("cli-due-missed").await?, daily());
    leave_job(&cluster, &schedule, due).await?;
    let runner = runner(&cluster, &schedule, "job -q", "", None)?;
    runner.says("was missed, as no runner asked in time").await?;
    for line in ["jobs", "get job", "history job"] {
        let shown = tenure(&cluster, line, 0).await?;
        ensure!(shown.out.contains("missed") || shown.err.contains("missed"), "{shown:?}");
    }
    ensure!(status(&cluster, "job").await?["job"]["state"] == "OVERDUE");
    tenure(&cluster, "jobs ack job", 0).await?;
    let job = status(&cluster, "job").await?["job"].take();
    ensure!(job["state"] == "IDLE", "{job}");

    let night = job["account"]["leftOut"][0]["first"].as_str().context("it has a record")?;
    tenure(&cluster, &format!("jobs run job --due {night}"), 0).await?;
    let coming = job["nextDue"].as_str().context("it has a next run")?;
    ensure!(tenure(&cluster, &format!("jobs run job --due {coming}"), 2).await?.err.contains("in the future"));
    ensure!(tenure(&cluster, "jobs run job --due yesterday", 2).await?.err.contains("such as"));
    ensure!(stop(runner).await? == [due]);
    cluster.passed()
}

#[tokio::test]
async fn year_without_runners_is_one_record() -> anyhow::Result<()> {
    let (cluster, since) = (Cluster::one("cli-due-year").await?, clock::wall_seconds() - 365 * DAY);
    leave_job(&cluster, "* * * * * *", since).await?;
    let runner = runner(&cluster, "* * * * * *", "job", "", None)?;
    let first = runs(&runner, 1).await?[0];
    let account = account(&cluster).await?;
    ensure!(account["missed"] == first - since && account["leftOut"][1].is_null(), "{first}: {account}");
    stop(runner).await?;
    cluster.passed()
}

#[tokio::test]
async fn backlog_is_skipped_and_a_request_taken_back_while_a_run_hangs() -> anyhow::Result<()> {
    let (cluster, (schedule, due)) = (Cluster::one("cli-due-skip").await?, daily());
    leave_job(&cluster, &schedule, due - 3 * DAY).await?;
    let runner = runner(&cluster, &schedule, "job --catch-up all --duration 6s", "exec sleep 120", None)?;
    runs(&runner, 1).await?;
    let during = status(&cluster, "job").await?;
    ensure!(during["runs"]["nextDue"].as_str() > during["dueTime"].as_str(), "{during}");
    ensure!(during["job"]["nextDue"] == during["dueTime"], "{during}");

    let waited = Tool::start(&cluster, &["jobs", "run", "job", "--wait", "100ms"])?.ended().await?;
    let advice = waited.err.split('`').nth(1).and_then(|advice| advice.strip_prefix("tenure ")).context("no advice")?;
    ensure!(tenure(&cluster, advice, 0).await?.out.contains("has its request cancelled"));
    ensure!(tenure(&cluster, "jobs skip job", 0).await?.out.contains("the 3 runs from"));
    ensure!(tenure(&cluster, "jobs skip job", 0).await?.out.contains("has no pending run to skip"));
    ensure!(cluster.api().get("default", "job").await?.yield_in.is_none(), "the run goes on");

    tenure(&cluster, &format!("jobs cancel job --due {}", during["dueTime"].as_str().context("it runs")?), 0).await?;
    let next = |lease: &v1::Lease| Some(lease.job.as_ref()?.next?.due_time?.seconds);
    becomes(&cluster, "job", "due tomorrow", |lease| next(lease) == Some(due + DAY)).await?;
    ensure!(stop(runner).await? == [due - 3 * DAY]);
    cluster.passed()
}

#[tokio::test]
async fn run_that_kills_its_runners_is_given_up_after_its_attempts() -> anyhow::Result<()> {
    let (cluster, (schedule, due)) = (Cluster::one("cli-due-attempts").await?, daily());
    leave_job(&cluster, &schedule, due).await?;
    let start = || runner(&cluster, &schedule, "job --catch-up all --max-attempts 2", "exec sleep 120", None);
    for _ in 0..2 {
        let doomed = start()?;
        runs(&doomed, 1).await?;
        doomed.signal(Signal::KILL)?;
        tenure(&cluster, "revoke job --holder-is-dead", 0).await?;
    }
    let last = start()?;
    last.says("is given up").await?;
    ensure!(account(&cluster).await?["givenUp"] == 1 && status(&cluster, "job").await?["job"]["state"] == "FAILING");
    ensure!(stop(last).await?.is_empty());
    cluster.passed()
}

#[tokio::test]
async fn paused_job_stays_paused_through_a_deletion() -> anyhow::Result<()> {
    let cluster = Cluster::one("cli-due-delete").await?;
    let runner = runner(&cluster, SELDOM, "job", "", None)?;
    has_runners(&cluster, "job", 1).await?;
    tenure(&cluster, "jobs pause job", 0).await?;
    tenure(&cluster, "delete job", 0).await?;
    ensure!(has_runners(&cluster, "job", 1).await?.job.context("it has a record")?.periods[0].paused);
    runner.says("the job is paused").await?;
    ensure!(tenure(&cluster, "delete job --force", 0).await?.err.contains("register it anew"));
    ensure!(has_runners(&cluster, "job", 1).await?.job.context("it has a record")?.periods[0].paused);
    stop(runner).await?;
    cluster.passed()
}

#[tokio::test]
async fn runner_outlasts_a_group_of_its_name() -> anyhow::Result<()> {
    let cluster = Cluster::one("cli-due-group").await?;
    let runner = runner(&cluster, SELDOM, "job", "", None)?;
    has_runners(&cluster, "job", 1).await?;
    let worker = Tool::start(&cluster, &["shards", "job", "--count", "1", "--", "sleep", "120"])?;
    worker.says("has joined").await?;
    tenure(&cluster, "jobs run job --no-wait", 0).await?;
    runner.says("still trying").await?;
    worker.signal(Signal::TERM)?;
    runs(&runner, 1).await?;
    stop(runner).await?;
    cluster.passed()
}

#[tokio::test]
async fn command_gets_term_before_kill_after_and_is_repeated_if_it_stops_halfway() -> anyhow::Result<()> {
    let (cluster, (schedule, due)) = (Cluster::one("cli-due-halfway").await?, daily());
    leave_job(&cluster, &schedule, due).await?;
    let line = "job --catch-up all --drain 100ms --kill-after 1m -q";
    let script = "[ -e again ] && exit; trap 'echo saved; exit 0' TERM; echo ready; sleep 120 & wait";
    let first = runner(&cluster, &schedule, line, script, None)?;
    first.line("its start", |line| (line == "ready").then_some(())).await?;
    first.signal(Signal::TERM)?;
    let ended = first.ended().await?.exited(0)?;
    ensure!(ended.out.contains("saved"), "{ended:?}");
    fs::write(cluster.dir().join("again"), "")?;
    let second = runner(&cluster, &schedule, "job", script, None)?;
    second.says("is completed").await?;
    ensure!(times(&ended.out) == [due] && stop(second).await? == [due]);
    cluster.passed()
}

#[tokio::test]
async fn kill_after_begins_when_the_drain_time_ends() -> anyhow::Result<()> {
    let cluster = Cluster::one("cli-due-drain").await?;
    let finishes = "echo ready; sleep 3; echo finished";
    let hangs = "trap 'echo term' TERM; echo ready; while :; do sleep 1; done";
    let saves = "trap 'sleep 3; echo saved; exit' TERM; echo ready; sleep 600 & wait";
    let cases = [
        ("finishes --overlap replace --drain 10m --kill-after 100ms", finishes, "finished"),
        ("hangs --drain 2s --kill-after 2s", hangs, "term"),
        ("saves --drain 6s --kill-after 6100ms", saves, "saved"),
    ];
    let cases = cases.map(async |(line, script, expected)| {
        let schedule = format!("{} * * * * *", (clock::wall_seconds() + 5) % 60);
        let runner = runner(&cluster, &schedule, line, script, None)?;
        runner.line("its start", |line| (line == "ready").then_some(())).await?;
        runner.signal(Signal::TERM)?;
        let ended = runner.ended().await?.exited(0)?;
        ensure!(ended.out.contains(expected), "{line}: {ended:?}");
        Ok(())
    });
    futures::future::try_join_all(cases).await?;
    cluster.passed()
}

#[tokio::test]
async fn retry_is_announced_only_if_start_within_allows_it() -> anyhow::Result<()> {
    let cluster = Cluster::one("cli-due-late-retry").await?;
    for (line, is_retried) in [("late --start-within 2s", false), ("early --start-within 1h", true)] {
        let runner = runner(&cluster, "* * * * * *", &format!("{line} --retries 3"), "exit 7", None)?;
        runner.says("exit code 7").await?;
        runner.signal(Signal::TERM)?;
        let log = runner.ended().await?.err;
        ensure!(log.contains("will be retried") == is_retried, "{log}");
        ensure!(log.contains("no time for a retry") != is_retried, "{log}");
    }
    cluster.passed()
}
