//! `tenure exec` with processes that outlive their command, its lease, or `tenure exec` itself.
//!
//! Root without CAP_KILL may not signal another user, just as an ordinary user may not signal what runs below `sudo`.

use std::{fs, process::Command as Blocking, time::Duration};

use anyhow::{Context as _, anyhow, ensure};
use rustix::process::{Pid, Signal, kill_process};
use tenure_tests::{
    Cluster, Tool, binaries, skip,
    v1::{self, lease::State},
    wait::{Fatal, eventually, eventually_within},
};
use tokio::process::Command;

use crate::exec::{at_a_terminal, becomes};

const WITHOUT_CAP_KILL: &str = "setpriv --bounding-set=-kill --inh-caps=-kill";
use crate::exec::{gone, has_ended};

/// The words after which /proc shows only the processes of the same user.
const HIDING_PROC: &str = "unshare --mount sh -c 'mount -t proc -o hidepid=2,gid=12345 proc /proc && exec \"$@\"' sh \
                           setpriv --bounding-set=-kill,-sys_ptrace --inh-caps=-kill,-sys_ptrace";
/// Work of another user, which prints its process id.
const FOREIGN_WORK: &str =
    "setpriv --reuid=65534 --regid=65534 --clear-groups sh -c 'echo work $$; exec sleep 100 >/dev/null 2>&1'";
const DURATION: &str = "--duration 4s";

/// Starts one replica. `None`: this user cannot run the work as another one.
async fn cluster_for_root(test: &str) -> anyhow::Result<Option<Cluster>> {
    let may = Blocking::new("sh").args(["-c", &format!("{HIDING_PROC} setpriv --reuid=65534 true")]).output()?;
    if !may.status.success() {
        skip(test, &anyhow!("it needs root: {}", String::from_utf8_lossy(&may.stderr)));
        return Ok(None);
    }
    Cluster::one(test).await.map(Some)
}

/// A process that the command has started. Dropping it kills the process.
struct Work(Pid);

impl Work {
    async fn of(tool: &Tool) -> anyhow::Result<Self> {
        let pid = tool.line("work", |line| line.rsplit_once("work ")?.1.trim().parse().ok()).await?;
        Pid::from_raw(pid).map(Self).context("a process has an id")
    }

    fn named(&self) -> String {
        format!("process {} (", self.0.as_raw_nonzero())
    }

    fn state(&self) -> Option<char> {
        let stat = fs::read_to_string(format!("/proc/{}/stat", self.0.as_raw_nonzero())).ok()?;
        stat.rsplit_once(") ")?.1.chars().next().filter(|state| *state != 'Z')
    }

    async fn reaches(&self, state: char) -> anyhow::Result<()> {
        eventually(async || {
            ensure!(self.state() == Some(state));
            Ok(())
        })
        .await
    }
}

impl Drop for Work {
    fn drop(&mut self) {
        if self.state().is_some() {
            kill_process(self.0, Signal::KILL).ok();
        }
    }
}

/// Starts `WRAPPER tenure exec ARGS -- sh -c SCRIPT`, and waits until the work has begun.
async fn exec(cluster: &Cluster, wrapper: &str, args: &str, script: &str) -> anyhow::Result<(Tool, Work)> {
    start(cluster, wrapper, &format!("exec {args}"), script).await
}

async fn start(cluster: &Cluster, wrapper: &str, args: &str, script: &str) -> anyhow::Result<(Tool, Work)> {
    let mut command = Command::new("sh");
    command.args(["-c", &format!("exec {wrapper} \"$0\" {args} -- sh -c \"$1\"")]);
    command.arg(binaries::tenure()?).arg(script).env("TENURE_ENDPOINTS", cluster.endpoints());
    let tool = Tool::spawn(command)?;
    let work = Work::of(&tool).await?;
    Ok((tool, work))
}

async fn lease(cluster: &Cluster, name: &str) -> anyhow::Result<v1::Lease> {
    let request = v1::GetRequest { namespace: "default".into(), name: name.into(), ..Default::default() };
    Ok(cluster.api().lease.get(request).await?.into_inner().lease.unwrap_or_default())
}

async fn expired(cluster: &Cluster, name: &str) -> anyhow::Result<()> {
    eventually(async || {
        let lease = lease(cluster, name).await?;
        ensure!(lease.state() == State::Expired, "{lease:?}");
        Ok(())
    })
    .await
}

/// Waits for two renewals of a lease, and fails if it is not held meanwhile.
async fn is_renewed(cluster: &Cluster, name: &str) -> anyhow::Result<()> {
    let (mut before, mut renewals) = (i64::MAX, 0);
    eventually(async || {
        let now = lease(cluster, name).await.context(Fatal)?;
        if now.state() != State::Held {
            return Err(anyhow!("{name} is not held while its work goes on: {now:?}").context(Fatal));
        }
        let left = now.expires_in.map_or(0, |left| left.seconds * 1_000 + i64::from(left.nanos) / 1_000_000);
        renewals += u32::from(left.saturating_sub(before) > 200);
        before = left;
        ensure!(renewals >= 2, "{name} was renewed {renewals} times");
        Ok(())
    })
    .await
}

/// Returns a name, a wrapper and a script for each way in which work may be out of reach.
fn work_out_of_reach() -> [(&'static str, &'static str, String); 4] {
    [
        ("direct", WITHOUT_CAP_KILL, format!("exec {FOREIGN_WORK}")),
        ("deeper", WITHOUT_CAP_KILL, format!("{FOREIGN_WORK}; true")),
        ("session", WITHOUT_CAP_KILL, format!("setsid {FOREIGN_WORK} & wait")),
        ("hidden", HIDING_PROC, format!("setsid {FOREIGN_WORK} & wait")),
    ]
}

#[tokio::test]
#[ignore = "needs root: .ci/run tools"]
async fn work_that_outlives_its_lease_is_named_and_not_said_to_be_killed() -> anyhow::Result<()> {
    let Some(cluster) = cluster_for_root("exec-survivor-lost").await? else { return Ok(()) };
    let cases = work_out_of_reach().map(async |(name, wrapper, script)| {
        let (tool, work) = exec(&cluster, wrapper, &format!("{name} {DURATION}"), &script).await?;
        Tool::start(&cluster, &["revoke", name])?.ended().await?.exited(0)?;
        tool.says(&work.named()).await?;
        becomes(&cluster, name, "past its deadline", |lease| lease.state() != State::Held).await?;
        // The command ends with its work, or leaves when it is told to.
        let (_work, last_words) = if name == "deeper" {
            tool.signal(Signal::TERM)?;
            (Some(work), "part of it is still running")
        } else {
            drop(work);
            (None, "has only now exited")
        };
        let ended = tool.ended().await?.exited(122)?;
        ensure!(ended.err.contains(last_words) && !ended.err.contains("was killed"), "{ended:?}");
        Ok(())
    });
    futures::future::try_join_all(cases).await?;
    cluster.passed()
}

#[tokio::test]
#[ignore = "needs root: .ci/run tools"]
async fn lease_is_held_until_work_that_refuses_term_and_kill_has_ended() -> anyhow::Result<()> {
    let Some(cluster) = cluster_for_root("exec-survivor-term").await? else { return Ok(()) };
    let cases = work_out_of_reach().map(async |(name, wrapper, script)| {
        let (tool, work) = exec(&cluster, wrapper, &format!("{name} {DURATION} --kill-after 1s"), &script).await?;
        tool.signal(Signal::TERM)?;
        tool.says(&work.named()).await?;
        is_renewed(&cluster, name).await?;
        drop(work);
        tool.ended().await?.exited(if name == "direct" { 137 } else { 143 })?;
        ensure!(lease(&cluster, name).await?.state() == State::Free, "{name} was not released");
        Ok(())
    });
    futures::future::try_join_all(cases).await?;
    cluster.passed()
}

#[tokio::test]
#[ignore = "needs root: .ci/run tools"]
async fn lease_that_was_given_up_is_renewed_for_work_that_cannot_be_stopped() -> anyhow::Result<()> {
    let Some(mut cluster) = cluster_for_root("exec-survivor-outage").await? else { return Ok(()) };
    let args = "job --duration 6s --stop-before 3500ms";
    let (tool, work) = exec(&cluster, WITHOUT_CAP_KILL, args, &format!("{FOREIGN_WORK}; true")).await?;
    cluster.kill_all()?;
    tool.says(&work.named()).await?;
    cluster.start_all().await?;
    is_renewed(&cluster, "job").await?;
    drop(work);
    tool.ended().await?.exited(122)?;
    cluster.passed()
}

#[tokio::test]
#[ignore = "needs root: .ci/run tools"]
async fn killed_exec_leaves_a_guard_that_names_surviving_work_and_renews_its_lease() -> anyhow::Result<()> {
    let Some(cluster) = cluster_for_root("exec-survivor-guard").await? else { return Ok(()) };
    let cases = work_out_of_reach().into_iter().take(2).map(async |(name, wrapper, script)| {
        let (tool, work) = exec(&cluster, wrapper, &format!("{name} {DURATION}"), &script).await?;
        guard_of(&tool, None).await?;
        tool.signal(Signal::KILL)?;
        tool.says(&work.named()).await?;
        is_renewed(&cluster, name).await?;
        drop(work);
        expired(&cluster, name).await
    });
    futures::future::try_join_all(cases).await?;
    cluster.passed()
}

/// Waits until `tenure exec` has another guard than `but`, and returns it.
pub(crate) async fn guard_of(tool: &Tool, but: Option<Pid>) -> anyhow::Result<Pid> {
    eventually(async || {
        let children = fs::read_to_string(format!("/proc/{0}/task/{0}/children", tool.pid().as_raw_nonzero()))?;
        let is_guard = |pid: &&str| {
            fs::read(format!("/proc/{pid}/cmdline")).is_ok_and(|words| words.starts_with(b"tenure-watchdog"))
        };
        let guard = children.split_whitespace().find(is_guard).and_then(|pid| Pid::from_raw(pid.parse().ok()?));
        guard.filter(|guard| Some(*guard) != but).with_context(|| format!("no new guard among {children}"))
    })
    .await
}

#[tokio::test]
async fn work_ends_when_exec_or_its_command_is_killed() -> anyhow::Result<()> {
    let cluster = Cluster::one("exec-deaths").await?;
    let work = "sh -c 'echo work $$; exec sleep 100'";
    for (number, script) in [format!("{work}; true"), format!("(setsid {work} &); sleep 100")].iter().enumerate() {
        let (tool, work) = exec(&cluster, "", &format!("exec-{number}"), script).await?;
        // A guard that dies is replaced.
        let first = guard_of(&tool, None).await?;
        kill_process(first, Signal::KILL)?;
        guard_of(&tool, Some(first)).await?;
        tool.signal(Signal::KILL)?;
        gone(work.0).await?;

        let name = format!("command-{number}");
        let (tool, work) = exec(&cluster, "", &name, &format!("echo command $$; {script}")).await?;
        let command = tool.line("command", |line| Pid::from_raw(line.strip_prefix("command ")?.parse().ok()?)).await?;
        kill_process(command, Signal::KILL)?;
        tool.ended().await?.exited(137)?;
        ensure!(work.state().is_none(), "the work goes on without a lease: {script}");
        ensure!(lease(&cluster, &name).await?.state() == State::Free);
    }
    cluster.passed()
}

#[tokio::test]
#[ignore = "measures time: .ci/run timed"]
async fn timed_work_of_a_stopped_holder_ends_with_its_lease_and_not_before() -> anyhow::Result<()> {
    let cluster = Cluster::one("exec-stopped").await?;
    // This work has neither the process group nor the variables of its command, and is an orphan.
    let script = "(env -i setsid sh -c 'echo work $$; exec sleep 100' &); sleep 100";
    let holders = [("exec a", "a"), ("shards b --count 1", "b:0"), ("cron c '@every 1s'", "c")];
    let cases = holders.map(async |(args, name)| {
        let (tool, work) = start(&cluster, "", &format!("{args} --duration 8s --stop-before 2500ms"), script).await?;
        // Four renewals outlast the first deadline.
        is_renewed(&cluster, name).await?;
        is_renewed(&cluster, name).await?;
        ensure!(work.state().is_some(), "the work of {args} has ended under its lease");
        tool.signal(Signal::STOP)?;
        expired(&cluster, name).await?;
        // A process that is killed needs the processor once more, for which it may wait on a busy machine.
        let ended = eventually_within(Duration::from_secs(2), async || has_ended(work.0)).await;
        ended.with_context(|| format!("the work of {args} has outlived its lease"))?;
        tool.says("its watchdog kills the work").await?;
        tool.signal(Signal::CONT)?;
        tool.says(&format!("default/{name} is lost")).await
    });
    futures::future::try_join_all(cases).await?;
    cluster.passed()
}

#[tokio::test]
async fn loss_that_only_the_release_reveals_is_no_success() -> anyhow::Result<()> {
    let cluster = Cluster::one("exec-unseen-loss").await?;
    for flags in ["", "--min-hold 10m", "--min-hold 2h"] {
        let (mut tool, _work) =
            exec(&cluster, "", &format!("job --duration 1h {flags}"), "echo work $$; read go").await?;
        crate::sharing::tenure(&cluster, "revoke job --holder-is-dead", 0).await?;
        tool.type_in("\n").await?;
        let ended = tool.ended().await?.exited(122)?;
        ensure!(ended.err.contains("exited with code 0, but default/job is lost"), "{flags}: {ended:?}");
    }
    cluster.passed()
}

#[tokio::test]
async fn work_that_a_command_leaves_behind_is_stopped_unless_a_flag_keeps_or_awaits_it() -> anyhow::Result<()> {
    let cluster = Cluster::one("exec-background").await?;
    let script = "sleep 100 >/dev/null 2>&1 & echo work $!; exit 7";
    let (tool, work) = exec(&cluster, "", "job", script).await?;
    let ended = tool.ended().await?.exited(7)?;
    ensure!(ended.err.contains(&work.named()) && work.state().is_none(), "{ended:?}");

    let daemon = "setsid sleep 100 >/dev/null 2>&1 & echo work $!";
    for (args, is_kept) in [("exec job", false), ("exec job --keep-daemons", true), ("cron c '@every 1s'", false)] {
        let (tool, work) = start(&cluster, "", args, daemon).await?;
        if args.starts_with("cron") {
            tool.says("is completed").await?;
            tool.signal(Signal::TERM)?;
        }
        tool.ended().await?.exited(0)?;
        ensure!(work.state().is_some() == is_kept, "{args}");
    }

    let (tool, work) = exec(&cluster, "", &format!("job {DURATION} --wait-for-all"), script).await?;
    tool.says(&work.named()).await?;
    is_renewed(&cluster, "job").await?;
    drop(work);
    tool.ended().await?.exited(7)?;
    ensure!(lease(&cluster, "job").await?.state() == State::Free);
    cluster.passed()
}

#[tokio::test]
#[ignore = "needs root: .ci/run tools"]
async fn work_of_another_user_that_a_command_leaves_behind_holds_the_lease() -> anyhow::Result<()> {
    let Some(cluster) = cluster_for_root("exec-survivor-left").await? else { return Ok(()) };
    let script = format!("{FOREIGN_WORK} & read go; exit 7");
    let (mut tool, work) = exec(&cluster, WITHOUT_CAP_KILL, &format!("job {DURATION}"), &script).await?;
    tool.type_in("\n").await?;
    tool.says(&work.named()).await?;
    is_renewed(&cluster, "job").await?;
    drop(work);
    tool.ended().await?.exited(7)?;
    ensure!(lease(&cluster, "job").await?.state() == State::Free);
    cluster.passed()
}

#[tokio::test]
#[ignore = "needs root: .ci/run tools"]
async fn ctrl_z_stops_the_renewals_only_together_with_all_of_the_work() -> anyhow::Result<()> {
    let Some(cluster) = cluster_for_root("exec-survivor-stop").await? else { return Ok(()) };
    let mut shell = at_a_terminal(&cluster, "bash --norc --noprofile -i")?;
    shell.type_in("tenure exec own -- sh -c \"setsid sh -c 'echo work \\$\\$; exec sleep 100' & wait\"\n").await?;
    let work = Work::of(&shell).await?;
    shell.type_in("\u{1a}").await?;
    shell.line("Stopped", |line| line.contains("Stopped").then_some(())).await?;
    work.reaches('T').await?;
    shell.type_in("fg; exit\n").await?;
    work.reaches('S').await?;
    drop(work);
    shell.ended().await?;

    let mut shell = at_a_terminal(&cluster, "bash --norc --noprofile -i")?;
    shell.type_in(&format!("{WITHOUT_CAP_KILL} tenure exec other {DURATION} -- {FOREIGN_WORK}; exit\n")).await?;
    let work = Work::of(&shell).await?;
    shell.type_in("\u{1a}").await?;
    shell.line("the work", |line| line.contains(&work.named()).then_some(())).await?;
    is_renewed(&cluster, "other").await?;
    drop(work);
    shell.ended().await?;
    cluster.passed()
}

#[tokio::test]
#[ignore = "needs root: .ci/run tools"]
async fn shard_is_held_until_work_that_cannot_be_stopped_has_ended() -> anyhow::Result<()> {
    let Some(cluster) = cluster_for_root("shards-survivor").await? else { return Ok(()) };
    let cases = work_out_of_reach().map(async |(name, wrapper, script)| {
        let args = format!("shards {name} --count 1 --duration 6s --drain 100ms");
        let (tool, work) = start(&cluster, wrapper, &args, &script).await?;
        // The guard of a worker that is killed renews the shard.
        tool.signal(if name == "direct" { Signal::KILL } else { Signal::TERM })?;
        tool.says(&work.named()).await?;
        is_renewed(&cluster, &format!("{name}:0")).await?;
        drop(work);
        if name != "direct" {
            tool.ended().await?.exited(0)?;
            ensure!(lease(&cluster, name).await?.state() == State::Free);
        }
        Ok(())
    });
    futures::future::try_join_all(cases).await?;
    cluster.passed()
}
