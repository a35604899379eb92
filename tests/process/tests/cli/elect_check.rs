//! Which processes of `tenure elect --check` outlive the check.

use std::{fs, path::Path};

use anyhow::{Context as _, ensure};
use rustix::process::{Pid, Signal, kill_process};
use tenure_tests::{Cluster, Tool};

#[tokio::test]
async fn daemon_outlives_a_check_only_on_request() -> anyhow::Result<()> {
    let cluster = Cluster::one("cli-check-daemons").await?;
    let file = cluster.dir().join("daemon.pid");
    let keep = Some("--check-keep-daemons");
    for (launcher, code, flag, survives) in [
        ("setsid 2>/dev/null", 0, None, false),
        ("setsid 2>/dev/null", 1, None, false),
        ("setsid", 0, None, false),
        ("env 2>/dev/null", 0, None, false),
        ("setsid", 0, keep, true),
        ("setsid", 1, keep, true),
        ("env", 0, keep, false),
    ] {
        let check = format!(
            "{launcher} sh -c 'echo $$; exec sleep 120' > '{0}' & until [ -s '{0}' ]; do sleep 0.1; done; exit {code}",
            file.display()
        );
        let mut words = vec!["elect", "db", "--check", &check, "--check-interval=1h", "--check-timeout=1h"];
        words.extend(flag);
        let candidate = Tool::start(&cluster, &words)?;
        if code == 0 {
            candidate.line("ELECTED", |line| line.contains("ELECTED").then_some(())).await?;
        } else {
            candidate.says("the check failed").await?;
        }
        // The candidate waits for the cleanup before it exits.
        candidate.signal(Signal::TERM)?;
        let output = candidate.ended().await?.exited(0)?;
        let pid: i32 = fs::read_to_string(&file)?.trim().parse()?;
        fs::remove_file(&file)?;
        let is_running = Path::new(&format!("/proc/{pid}/cwd")).exists();
        if is_running {
            kill_process(Pid::from_raw(pid).context("a process id")?, Signal::KILL)?;
        }
        ensure!(is_running == survives && !output.err.contains("left processes"), "{words:?}: {output:?}");
        let warns = launcher.starts_with("setsid") && code == 0 && !survives;
        ensure!(output.err.contains("--check-keep-daemons") == warns, "{words:?}: {output:?}");
    }
    cluster.passed()
}

#[tokio::test]
async fn stopped_daemons_cause_one_warning() -> anyhow::Result<()> {
    let cluster = Cluster::one("cli-check-warning").await?;
    // Three checks start a daemon and succeed, and the fourth fails.
    let check = format!(
        "setsid -w sh -c 'sleep 120 &'; echo >> '{0}'; [ $(wc -l < '{0}') -le 3 ]",
        cluster.dir().join("checks").display()
    );
    let candidate = Tool::start(&cluster, &["elect", "db", "--check", &check, "--check-timeout=1h"])?;
    candidate.says("the check failed").await?;
    candidate.signal(Signal::TERM)?;
    let output = candidate.ended().await?.exited(0)?;
    ensure!(output.err.matches("--check-keep-daemons").count() == 1, "{output:?}");
    cluster.passed()
}
