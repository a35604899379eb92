//! `tenure guard` with real processes: its guide, its socket file and its limits. `sdk-tests/guard.py` tests the
//! proof of death with every SDK.

use std::{
    fs,
    os::unix::fs::{MetadataExt as _, PermissionsExt as _},
};

use anyhow::{Context as _, ensure};
use prost_types::Timestamp;
use rustix::process::Signal;
use serde_json::{Value, json};
use tenure_tests::{Cluster, Tool, binaries, v1::ending::Cause, wait::HANG_TIMEOUT};
use tokio::{
    io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader},
    net::UnixStream,
    process::Command,
    time::timeout,
};

const SOCKET: &str = "run/guard.sock";

/// Runs a script in the cluster's directory, where the relative path of the socket is short enough.
fn shell(cluster: &Cluster, script: &str) -> anyhow::Result<Tool> {
    let mut command = Command::new("sh");
    command.args(["-c", script]).current_dir(cluster.dir());
    command.env("PATH", format!("{}:{}", binaries::bin_dir()?.display(), std::env::var("PATH")?));
    command.env("TENURE_ENDPOINTS", cluster.endpoints()).env("TENURE_GUARD", SOCKET);
    Tool::spawn(command)
}

fn tenure(cluster: &Cluster, arguments: &str) -> anyhow::Result<Tool> {
    shell(cluster, &format!("exec tenure {arguments}"))
}

async fn printed(tool: &Tool, word: &str) -> anyhow::Result<()> {
    tool.line(word, |line| line.contains(word).then_some(())).await
}

/// Kills a guarded leader whose lease would outlast the test. Returns the cause that the history shows.
async fn crash_leader(cluster: &Cluster, name: &str) -> anyhow::Result<Cause> {
    let leader = tenure(cluster, &format!("elect {name} --holder a --duration 1h"))?;
    printed(&leader, "ELECTED").await?;
    leader.says("guarded by").await?;
    let standby = tenure(cluster, &format!("elect {name} --holder b"))?;
    printed(&standby, "LED").await?;
    leader.signal(Signal::KILL)?;
    printed(&standby, "ELECTED").await?;
    let holds = cluster.api().history(name).await?;
    let ended = holds.iter().find(|hold| hold.holder == "a").context("no period of a")?;
    Ok(ended.ending.as_ref().map_or(Cause::Unspecified, |ending| ending.cause()))
}

/// A connection of the test's own process.
struct Peer(BufReader<UnixStream>);

impl Peer {
    async fn connect(cluster: &Cluster, process: &str) -> anyhow::Result<Self> {
        let directory = fs::File::open(cluster.dir())?;
        let path = format!("/proc/self/fd/{}/{SOCKET}", std::os::fd::AsRawFd::as_raw_fd(&directory));
        let file = fs::metadata(&path)?;
        let boot = fs::read_to_string("/proc/sys/kernel/random/boot_id")?;
        let socket = format!("{}:{}", file.dev(), file.ino());
        let mut peer = Self(BufReader::new(UnixStream::connect(path).await?));
        peer.send(json!({"v": 1, "process": process, "boot": boot.trim(), "socket": socket})).await?;
        Ok(peer)
    }

    async fn send(&mut self, message: Value) -> anyhow::Result<()> {
        Ok(self.0.write_all(format!("{message}\n").as_bytes()).await?)
    }

    async fn status(&mut self) -> anyhow::Result<Value> {
        let mut line = String::new();
        timeout(HANG_TIMEOUT, self.0.read_line(&mut line)).await??;
        Ok(serde_json::from_str(&line)?)
    }
}

#[tokio::test]
async fn commands_of_the_guide_replace_a_killed_leader() -> anyhow::Result<()> {
    let cluster = Cluster::one("guard-guide").await?;
    let page = fs::read_to_string(binaries::repository().join("docs/guard.md"))?;
    let script = page.split("```sh\n").nth(1).and_then(|rest| rest.split_once("```")).context("no commands")?.0;
    // Each pause becomes a wait for its purpose, because the machine may be busy.
    let conditions = ["grep -q ELECTED out && grep -q 'guarded by' out", "grep -q LED out", "grep -q 'ELECTED *b' out"];
    let mut conditions = conditions.iter();
    let mut lines = vec!["exec 3>&1 >out 2>&1".to_owned()];
    for line in script.replace("$PWD/", "").lines() {
        lines.push(match line {
            _ if line.starts_with("sleep") => {
                let condition = conditions.next().context("the guide has more pauses")?;
                format!("for _ in $(seq 300); do {condition} && break; sleep 0.1; done")
            }
            _ if line.ends_with('&') => format!("{line} others=\"$others $!\""),
            _ => line.to_owned(),
        });
    }
    lines.push("kill $others; wait; cat out >&3".to_owned());
    let output = shell(&cluster, &lines.join("\n"))?.ended_within(4 * HANG_TIMEOUT).await?.exited(0)?;
    ensure!(output.out.contains("because its process died"), "{}", output.out);
    ensure!(output.out.contains("a process died: ended default/main of a"), "{}", output.out);
    cluster.passed()
}

#[tokio::test]
async fn killed_node_is_gone_at_once_and_counted() -> anyhow::Result<()> {
    let mut cluster = Cluster::one("guard-node").await?;
    let guard = tenure(&cluster, "guard")?;
    guard.says("connected to the cluster").await?;
    let nodes = tenure(&cluster, "nodes -w -o json")?;
    let node = tenure(&cluster, "heartbeat web --duration 1h")?;
    node.says("guarded by").await?;
    printed(&nodes, "\"Ready\"").await?;
    // A watch can see a grant before its holder does, and a replica releases a grant that it cannot deliver.
    printed(&node, "READY").await?;
    node.signal(Signal::KILL)?;
    let gone = |line: &str| serde_json::from_str::<Value>(line).ok().filter(|node| node["state"] == "Unknown");
    let watched = nodes.line("a node that is gone", gone).await?;
    let listed: Value = serde_json::from_str(&tenure(&cluster, "nodes -o json")?.ended().await?.exited(0)?.out)?;
    let why: Value = serde_json::from_str(&tenure(&cluster, "why nodes/web -o json")?.ended().await?.exited(0)?.out)?;
    let time = |value: &Value| anyhow::Ok(value.as_str().context("no time")?.parse::<Timestamp>()?.seconds);
    for since in [&watched["since"], &listed["nodes"][0]["since"]] {
        // `since` is rounded to the second.
        ensure!(time(since)?.abs_diff(time(&why["hold"]["endTime"])?) <= 1, "{since} in {why}");
    }
    let history = tenure(&cluster, "history nodes/web")?.ended().await?.exited(0)?.out;
    ensure!(history.contains("EXPIRED") && history.contains("the process died"), "{history}");
    let (_, metrics) = tenure_tests::page(&cluster.replica(1)?.http.addr(), "/metrics").await?;
    ensure!(metrics.contains("tenure_lease_ends_total{kind=\"node\",cause=\"died\"} 1"), "{metrics}");
    cluster.passed()
}

#[tokio::test]
async fn only_a_stale_socket_is_replaced() -> anyhow::Result<()> {
    let cluster = Cluster::one("guard-socket").await?;
    let path = cluster.dir().join(SOCKET);
    let first = tenure(&cluster, "guard")?;
    first.says("listening on").await?;
    ensure!(fs::metadata(&path)?.permissions().mode() & 0o777 == 0o600);
    fs::write(cluster.dir().join("data"), "precious")?;
    for (script, error) in [
        ("exec tenure guard".to_owned(), "another process is listening"),
        ("exec tenure guard --socket data".to_owned(), "is not a socket"),
        (format!("exec tenure guard --socket {}", "x".repeat(200)), "at most 107 bytes"),
        ("TENURE_GUARD= exec tenure guard".to_owned(), "--socket"),
        ("unset TENURE_GUARD; exec tenure guard".to_owned(), "set TENURE_GUARD"),
    ] {
        let output = shell(&cluster, &script)?.ended().await?.exited(2)?;
        ensure!(output.err.contains(error), "{script}: {output:?}");
    }
    ensure!(fs::read_to_string(cluster.dir().join("data"))? == "precious");

    first.signal(Signal::KILL)?;
    first.ended().await?;
    let second = tenure(&cluster, "guard")?;
    second.says("listening on").await?;
    ensure!(crash_leader(&cluster, "main").await? == Cause::Died);
    second.signal(Signal::TERM)?;
    second.ended().await?.exited(0)?;
    ensure!(!path.exists(), "the socket outlives its guard");
    cluster.passed()
}

#[tokio::test]
async fn process_beyond_a_limit_is_told_so() -> anyhow::Result<()> {
    let cluster = Cluster::one("guard-limits").await?;
    let guard = shell(&cluster, "ulimit -n 68; exec tenure guard")?;
    guard.says("listening on").await?;
    let mut first = Peer::connect(&cluster, "first").await?;
    let mut second = Peer::connect(&cluster, "second").await?;
    ensure!(first.status().await?["guarded"] == true && second.status().await?["guarded"] == true);
    let rejected = Peer::connect(&cluster, "third").await?.status().await?;
    ensure!(rejected["guarded"] == false && rejected.to_string().contains("limit of 2 connections"), "{rejected}");

    for number in 0..=10_000 {
        let id = number.to_string();
        first.send(json!({"add": id, "namespace": "default", "name": "a", "holder": "h", "kind": "lease"})).await?;
    }
    let full = first.status().await?;
    ensure!(full["guarded"] == false && full.to_string().contains("more than 10000 open requests"), "{full}");

    // A closed connection without requests makes room.
    drop(second);
    tenure_tests::wait::eventually(async || {
        ensure!(Peer::connect(&cluster, "fourth").await?.status().await?["guarded"] == true);
        Ok(())
    })
    .await?;
    cluster.passed()
}

#[tokio::test]
async fn guard_outlasts_an_outage_and_then_ends_the_lease() -> anyhow::Result<()> {
    let mut cluster = Cluster::one("guard-outage").await?;
    let guard = tenure(&cluster, "guard --timeout 1s")?;
    guard.says("connected to the cluster").await?;
    let leader = tenure(&cluster, "elect main --duration 1h")?;
    printed(&leader, "ELECTED").await?;
    leader.says("guarded by").await?;
    cluster.kill_all()?;
    leader.signal(Signal::KILL)?;
    let late = tenure(&cluster, "guard --timeout 2s --socket late.sock")?;
    late.says("cannot use the cluster").await?;
    cluster.start_all().await?;
    guard.says("a process died: ended default/main").await?;
    ensure!(cluster.api().get("default", "main").await?.holder.is_empty());
    late.says("connected to the cluster").await?;
    cluster.passed()
}
