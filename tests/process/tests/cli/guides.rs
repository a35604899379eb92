//! Every command of docs/shards.md and docs/cron.md does what the page says.

use std::{fs, os::unix::fs::PermissionsExt as _};

use anyhow::{Context as _, ensure};
use rustix::process::Signal;
use tenure_tests::{Cluster, Tool, binaries, clock, tool::Output, wait::HANG_TIMEOUT};
use tokio::process::Command;

use crate::{
    shards::{all_gone, column, lines},
    sharing::status,
};

/// Returns the commands of a guide, without their prompts and their output.
fn commands<const N: usize>(page: &str) -> anyhow::Result<[String; N]> {
    let text = fs::read_to_string(binaries::repository().join("docs").join(page))?;
    let blocks = text.split("```console\n").skip(1).filter_map(|rest| Some(rest.split_once("```")?.0));
    let lines: Vec<_> = blocks.flat_map(str::lines).filter_map(|it| it.strip_prefix("$ ")).map(str::to_owned).collect();
    lines.try_into().map_err(|lines| anyhow::anyhow!("this test knows {N} commands of {page}, not {lines:?}"))
}

pub(crate) fn install(cluster: &Cluster, name: &str, script: &str) -> anyhow::Result<()> {
    let path = cluster.dir().join(name);
    fs::write(&path, format!("#!/bin/sh\n{script}\n"))?;
    Ok(fs::set_permissions(path, fs::Permissions::from_mode(0o755))?)
}

/// Starts a line in a shell that allows few descriptors.
fn start(cluster: &Cluster, line: &str) -> anyhow::Result<Tool> {
    let mut command = Command::new("sh");
    command.args(["-c", &format!("ulimit -n 64; exec {line}")]).current_dir(cluster.dir());
    command.env("PATH", format!("{}:{}", binaries::bin_dir()?.display(), std::env::var("PATH")?));
    command.env("TENURE_ENDPOINTS", cluster.endpoints());
    Tool::spawn(command)
}

async fn run(cluster: &Cluster, line: &str) -> anyhow::Result<Output> {
    start(cluster, line)?.ended().await?.exited(0).with_context(|| line.to_owned())
}

#[tokio::test]
async fn worker_of_the_guide_runs_1024_commands_with_few_descriptors_threads_and_helpers() -> anyhow::Result<()> {
    let cluster = Cluster::one("cli-guide-shards").await?;
    let [mail, groups, get, list, history, ask, orders] = commands("shards.md")?;
    install(&cluster, "consume", "echo start $TENURE_NUMBER $$; exec sleep 600")?;
    let (worker, keeper) = (start(&cluster, &mail)?, start(&cluster, &orders)?);
    let started = lines(&worker, "start", 1024).await?;
    ensure!(column(&started, 0).len() == 1024, "a shard was started twice");
    let process = format!("/proc/{0}/task/{0}", worker.pid().as_raw_nonzero());
    let children = fs::read_to_string(format!("{process}/children"))?.split_whitespace().count();
    let threads = fs::read_dir(format!("{process}/.."))?.count();
    ensure!(children <= 1024 + 1 && threads <= 8, "{children} children and {threads} threads");

    ensure!(run(&cluster, &get).await?.err.contains("has 1024 shards and 1 worker. Every shard has a holder."));
    ensure!(
        run(&cluster, &groups)
            .await?
            .out
            .lines()
            .any(|row| row.split_whitespace().eq(["mail", "1024", "1", "0", "0", "0"]))
    );
    ensure!(run(&cluster, &history).await?.err.lines().filter(|row| row.contains(" HELD ")).count() == 100);
    ensure!(run(&cluster, &list).await?.out.lines().count() == 1 + 1024);
    ensure!(run(&cluster, &ask).await?.out.contains("is asked to yield"));
    lines(&keeper, "start", 16).await?;
    for tool in [worker, keeper] {
        tool.signal(Signal::TERM)?;
        tool.ended_within(2 * HANG_TIMEOUT).await?.exited(0)?;
    }
    all_gone(column(&started, 1)).await?;
    ensure!(status(&cluster, "mail").await?["state"] == "FREE" && status(&cluster, "orders").await?["subleases"] == 16);
    cluster.passed()
}

#[tokio::test]
async fn runner_of_the_guide_makes_up_the_last_report() -> anyhow::Result<()> {
    let cluster = Cluster::one("cli-guide-cron").await?;
    let [cron, jobs, history, get, pause, now, resume, cancel, skip, ack, delete, next] = commands("cron.md")?;
    install(&cluster, "report", "echo report $TENURE_DUE_TIME")?;
    cluster.api().run("report", "earlier", clock::wall_seconds() - 3 * 24 * 3600).await?;
    let runner = start(&cluster, &cron)?;
    let due = &lines(&runner, "report", 1).await?[0][0];
    runner.says("is completed").await?;
    let table = run(&cluster, &history).await?.out;
    ensure!(table.lines().any(|row| row.contains(&format!("{due}   yes")) && row.ends_with("ok")), "{table}");
    let shown = run(&cluster, &get).await?.err;
    ensure!(
        shown.contains("has completed its runs up to") && shown.contains("'30 2 * * *' in Europe/Berlin"),
        "{shown}"
    );
    ensure!(run(&cluster, &next).await?.out.lines().filter(|row| row.contains(" 02:30:00 ")).count() == 5);
    for (line, said) in [
        (pause, "is paused"),
        (jobs, "PAUSED"),
        (now, "the result ok"),
        (resume, "is resumed"),
        (cancel, "no run to cancel"),
        (skip, "no pending run to skip"),
        (ack, "no missed run to acknowledge"),
    ] {
        ensure!(run(&cluster, &line).await?.out.contains(said), "{line}");
    }
    runner.signal(Signal::TERM)?;
    runner.ended().await?.exited(0)?;
    run(&cluster, &delete).await?;
    cluster.passed()
}
