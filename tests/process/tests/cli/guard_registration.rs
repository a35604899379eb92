//! Which commands register with `tenure guard`, against a mock guard and a real replica.

use anyhow::ensure;
use rustix::process::Signal;
use tenure_tests::{Cluster, Tool, binaries, mock_guard::MockGuard};
use tokio::process::Command;

const IGNORED: &str = "TENURE_GUARD is ignored";
const AS_PID_1: &[&str] = &["unshare", "--user", "--map-root-user", "--pid", "--fork", "--mount-proc", "--kill-child"];

/// Starts `tenure WORDS` with the variable set, through the program and arguments in `wrapper`.
fn start(cluster: &Cluster, guard: &MockGuard, wrapper: &[&str], words: &str) -> anyhow::Result<Tool> {
    let mut command = Command::new("env");
    command.args(wrapper).arg(binaries::tenure()?).args(words.split(' '));
    command.env("TENURE_ENDPOINTS", cluster.endpoints()).env("TENURE_GUARD", guard.path());
    Tool::spawn(command)
}

async fn prints(tool: &Tool, word: &str) -> anyhow::Result<()> {
    tool.line(word, |line| line.contains(word).then_some(())).await
}

/// Stops a command, and returns its stderr.
async fn stop(tool: Tool) -> anyhow::Result<String> {
    tool.signal(Signal::TERM)?;
    Ok(tool.ended().await?.err)
}

#[tokio::test]
async fn elect_and_heartbeat_register_and_report_the_guard() -> anyhow::Result<()> {
    let cluster = Cluster::one("cli-guard").await?;
    for (words, state, events) in [
        ("elect main", "ELECTED", ["add lease default/main", "drop main"]),
        ("heartbeat node", "READY", ["add heartbeat nodes/node", "drop node"]),
    ] {
        let guard = MockGuard::absent()?;
        let tool = start(&cluster, &guard, &[], words)?;
        prints(&tool, state).await?;
        tool.says(&format!("the guard at {} is not available", guard.path().display())).await?;
        guard.listen()?;
        tool.says("guarded by").await?;
        guard.say(r#"{"guarded":false,"reason":"no\nproof"}"#)?;
        tool.says(r"has rejected this process (no\nproof): leases of this process expire as usual").await?;
        let notes = stop(tool).await?;
        ensure!(notes.matches("guard.sock").count() == 3 && !notes.contains(IGNORED), "{notes}");
        guard.sees(&events).await?;
    }
    cluster.passed()
}

#[tokio::test]
async fn excluded_commands_say_why_once_and_never_connect() -> anyhow::Result<()> {
    let cluster = Cluster::one("cli-guard-excluded").await?;
    let guard = MockGuard::start()?;
    for (words, output, reason) in [
        ("elect main --listen 127.0.0.1:0", "ELECTED", "--listen"),
        ("heartbeat node --no-release", "READY", "--no-release"),
        ("exec job -- echo working", "working", "PID 1"),
        ("exec held --min-hold 1s -- echo working", "working", "--min-hold"),
        ("shards mail --count 1 -- echo working", "working", "PID 1"),
        ("shards post --count 1 --holder me --reclaim -- echo working", "working", "--reclaim"),
        ("cron report @every\t1s -- echo working", "working", "PID 1"),
        ("acquire lock --holder me", "", "tenure acquire"),
    ] {
        let tool = start(&cluster, &guard, &[], words)?;
        prints(&tool, output).await?;
        let notes = stop(tool).await?;
        let ignored: Vec<_> = notes.lines().filter(|line| line.contains(IGNORED)).collect();
        ensure!(matches!(ignored[..], [line] if line.contains(reason)), "{words}: {notes}");
    }
    for words in ["list", "exec quiet --quiet -- true"] {
        let ended = start(&cluster, &guard, &[], words)?.ended().await?.exited(0)?;
        ensure!(!ended.err.contains(IGNORED), "{words}: {ended:?}");
    }
    ensure!(guard.connections() == 0);
    cluster.passed()
}

#[tokio::test]
async fn nothing_is_said_or_sent_without_the_variable() -> anyhow::Result<()> {
    let cluster = Cluster::one("cli-guard-unset").await?;
    let guard = MockGuard::start()?;
    for wrapper in ["--unset=TENURE_GUARD", "TENURE_GUARD="] {
        for (words, output) in [("elect main", "ELECTED"), ("exec job -- echo working", "working")] {
            let tool = start(&cluster, &guard, &[wrapper], words)?;
            prints(&tool, output).await?;
            let notes = stop(tool).await?;
            ensure!(!notes.to_lowercase().contains("guard"), "{words}: {notes}");
        }
    }
    ensure!(guard.connections() == 0);
    cluster.passed()
}

#[tokio::test]
#[ignore = "needs namespaces: .ci/run tools"]
async fn supervising_commands_register_as_pid_1() -> anyhow::Result<()> {
    let cluster = Cluster::one("cli-guard-init").await?;
    for (words, event) in [
        ("exec job -- cat", "add lease default/job"),
        ("shards mail --count 2 -- sleep 100", "add worker default/mail"),
        ("cron report @every\t1s -- sleep 100", "add run default/report"),
    ] {
        let guard = MockGuard::start()?;
        let tool = start(&cluster, &guard, AS_PID_1, words)?;
        tool.says("guarded by").await?;
        guard.sees(&[event]).await?;
    }
    let guard = MockGuard::start()?;
    for words in
        ["exec held --min-hold 1s -- echo working", "shards post --count 1 --holder me --reclaim -- echo working"]
    {
        let tool = start(&cluster, &guard, AS_PID_1, words)?;
        prints(&tool, "working").await?;
        tool.says(IGNORED).await?;
    }
    ensure!(guard.connections() == 0);
    cluster.passed()
}

#[tokio::test]
#[ignore = "needs namespaces: .ci/run tools"]
async fn leader_with_an_address_does_not_register() -> anyhow::Result<()> {
    // The candidate and its replica share a network namespace, which has the device and ends with them.
    let script = r#"PATH=$PATH:/usr/sbin
        ip link set lo up && ip link add eth0 type veth peer name eth1 || exit
        ip address add 10.0.0.1/24 dev eth0 && ip link set eth0 up && ip link set eth1 up || exit
        "$0" dev --temporary --replicas 1 >&2 &
        exec "$1" elect main --address 10.0.0.100/24 --dev eth0"#;
    let guard = MockGuard::start()?;
    let data = tempfile::tempdir()?;
    let mut command = Command::new(AS_PID_1[0]);
    command.args(&AS_PID_1[1..]).args(["--net", "sh", "-c", script]);
    command.arg(binaries::tenured()?).arg(binaries::tenure()?).env("TMPDIR", data.path());
    command.env_remove("TENURE_ENDPOINTS").env("TENURE_GUARD", guard.path());
    let tool = Tool::spawn(command)?;
    prints(&tool, "ELECTED").await?;
    tool.says("TENURE_GUARD is ignored: the kernel keeps --address").await?;
    ensure!(guard.connections() == 0);
    Ok(())
}
