//! The SDK's examples, run as programs against a real cluster.

use std::{collections::BTreeSet, path::Path, time::Duration};

use anyhow::{Context as _, ensure};
use rustix::process::Signal;
use tenure_tests::{Cluster, Tool, binaries, clock, program::Program};

use crate::test_server::{dev, text};

/// The examples. Each has a test below.
const EXAMPLES: [&str; 9] =
    ["fencing", "fencing_sqlite", "heartbeat", "lock", "nodes", "once", "scheduler", "semaphore", "shards"];

fn start(cluster: &Cluster, example: &str, args: &[&str]) -> anyhow::Result<Program> {
    Program::start(&binaries::examples()?.join(example), &cluster.endpoints(), cluster.dir(), args)
}

async fn output(mut program: Program) -> anyhow::Result<String> {
    let (status, text) = program.ended().await?;
    ensure!(status.success(), "{status}: {text}");
    Ok(text)
}

#[test]
fn every_example_is_run_here_and_short() -> anyhow::Result<()> {
    let mut found = BTreeSet::new();
    for file in std::fs::read_dir(binaries::repository().join("client/examples"))? {
        let path = file?.path();
        let lines = std::fs::read_to_string(&path)?.lines().count();
        ensure!((20..=40).contains(&lines), "{} has {lines} lines: an example has 20 to 40", path.display());
        found.insert(path.file_stem().and_then(|name| name.to_str()).context("a name")?.to_owned());
    }
    ensure!(found.iter().map(String::as_str).eq(EXAMPLES), "{found:?} are there, and {EXAMPLES:?} are tested");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn late_writes_of_the_fencing_examples_are_refused() -> anyhow::Result<()> {
    let cluster = Cluster::one("examples-fencing").await?;
    let text = output(start(&cluster, "fencing", &[])?).await?;
    ensure!(text.contains("rejected: token ") && text.trim_end().ends_with("says: by the second"), "{text}");

    let database = cluster.dir().join("report.sqlite");
    let run = || start(&cluster, "fencing_sqlite", &[database.to_str().unwrap_or_default()]);
    // The second run finds the data of the first one, because tokens always grow.
    for _ in 0..2 {
        let text = output(run()?).await?;
        let lines: Vec<&str> = text.lines().collect();
        ensure!(lines.len() == 4 && lines[0].ends_with("written true") && lines[1].ends_with("written true"), "{text}");
        ensure!(lines[2].starts_with("late, token ") && lines[2].ends_with("written false"), "{text}");
        ensure!(lines[3] == "the database says: by the second", "{text}");
    }
    ensure!(Path::new(&database).exists());
    cluster.passed()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn second_lock_example_waits_for_the_first() -> anyhow::Result<()> {
    let cluster = Cluster::one("examples-lock").await?;
    let mut first = start(&cluster, "lock", &[])?;
    let (_, holding) = first.line("holding it with token").await?;
    let mut second = start(&cluster, "lock", &[])?;
    second.line("we are number 1 in the queue").await?;
    let (done, _) = first.line("the work is done").await?;
    let (begun, holding_too) = second.line("holding it with token").await?;
    // A thread of its own reads the output of each program, so the recorded times may differ by this much.
    ensure!(
        begun + clock::nanos(Duration::from_millis(500)) > done,
        "before the first was done: {holding}, {holding_too}"
    );
    for program in [first, second] {
        let text = output(program).await?;
        ensure!(text.contains("the work is done") && !text.contains("stop:"), "{text}");
    }
    cluster.passed()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_example_shows_the_heartbeat_example_come_and_go() -> anyhow::Result<()> {
    let cluster = Cluster::one("examples-members").await?;
    let mut members = start(&cluster, "nodes", &["zone=a"])?;
    members.line("revision").await?;
    let mut heartbeat = start(&cluster, "heartbeat", &["node-1"])?;
    heartbeat.line("beating with token").await?;
    members.line("node-1 is ready").await?;
    heartbeat.signal(Signal::INT)?;
    output(heartbeat).await?;
    members.line("node-1 has left").await?;
    members.signal(Signal::INT)?;
    output(members).await?;
    cluster.passed()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn election_of_the_manual_is_the_scheduler_example_and_hands_over_at_sigterm() -> anyhow::Result<()> {
    let read = |file: &str| std::fs::read_to_string(binaries::repository().join(file));
    let source = read("client/examples/scheduler.rs")?;
    let program = source.split_once("\n\n").context("no comment")?.1;
    for page in ["README.md", "client/README.md", "docs/tutorial.md", "docs/leader-election.md"] {
        ensure!(read(page)?.contains(program), "{page} does not show client/examples/scheduler.rs");
    }
    let cluster = Cluster::one("examples-scheduler").await?;
    let mut first = start(&cluster, "scheduler", &[])?;
    first.line("working with token").await?;
    let mut second = start(&cluster, "scheduler", &[])?;
    first.signal(Signal::TERM)?;
    output(first).await?;
    second.line("working with token").await?;
    let holds = tenure_client::Client::builder()
        .endpoints(cluster.endpoints().split(','))
        .build()?
        .history("scheduler")
        .await?
        .holds;
    ensure!(holds[1].end_reason == Some(tenure_client::EndReason::Released), "{holds:?}");
    cluster.passed()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn semaphore_example_makes_room_when_it_is_asked_to() -> anyhow::Result<()> {
    let cluster = Cluster::one("examples-semaphore").await?;
    let mut first = start(&cluster, "semaphore", &[])?;
    first.line("working on GPU 0").await?;
    let mut second = start(&cluster, "semaphore", &[])?;
    second.line("working on GPU 1").await?;
    let mut third = start(&cluster, "semaphore", &[])?;
    crate::leases::client(&cluster).request_yield("gpus:0").drain(Duration::from_secs(60)).await?;
    ensure!(output(first).await?.contains("asked to yield"));
    third.line("working on GPU 0").await?;
    cluster.passed()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn shards_example_hands_its_shards_over_at_ctrl_c() -> anyhow::Result<()> {
    let cluster = Cluster::one("examples-shards").await?;
    let mut first = start(&cluster, "shards", &[])?;
    first.line("working on shard 0").await?;
    let mut second = start(&cluster, "shards", &[])?;
    first.signal(Signal::INT)?;
    output(first).await?;
    second.line("working on shard 0").await?;
    cluster.passed()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn once_example_makes_one_report_a_day() -> anyhow::Result<()> {
    let cluster = Cluster::one("examples-once").await?;
    ensure!(output(start(&cluster, "once", &[])?).await?.contains("reporting with token"));
    // A new day may begin before one of these, but not before both.
    let later = [output(start(&cluster, "once", &[])?).await?, output(start(&cluster, "once", &[])?).await?];
    ensure!(later.concat().contains("done already"), "{later:?}");
    cluster.passed()
}

#[tokio::test]
async fn no_example_is_silent_without_credentials() -> anyhow::Result<()> {
    let (_server, ready) = dev("--secure --replicas 1").await?;
    let mut running = Vec::new();
    for example in EXAMPLES {
        for (ca, complaint) in [("", "TLS"), (text(&ready["ca"]), "certificate")] {
            let mut command = tokio::process::Command::new("sh");
            command.args(["-c", r#"exec "$0" 2>&1"#]).arg(binaries::examples()?.join(example));
            command.env("TENURE_ENDPOINTS", text(&ready["endpoints"][0])).env("TENURE_CA", ca);
            running.push((example, complaint, Tool::spawn(command)?));
        }
    }
    for (example, complaint, process) in running {
        process.line(example, |line| line.contains(complaint).then_some(())).await?;
    }
    Ok(())
}
