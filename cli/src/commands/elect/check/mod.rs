//! Runs the command of `--check`, each time under a [supervisor] that cleans up its processes.

pub(crate) mod supervisor;

use std::{
    io,
    os::unix::process::ExitStatusExt as _,
    process::{ExitStatus, Stdio},
    sync::{Arc, Once},
    time::Duration,
};

use clap::builder::BoolishValueParser;
use tokio::{
    io::AsyncReadExt as _,
    process::Command,
    sync::{OwnedSemaphorePermit, Semaphore, oneshot},
    time::timeout,
};

use crate::base::{
    note::note,
    text::{parse_duration, short},
};

const MIN_DEFAULT_TIMEOUT: Duration = Duration::from_secs(1);
const MAX_SHOWN_BYTES: u64 = 400;
/// The time for the error output of a command that has ended. What it has started may still keep the pipe open.
const OUTPUT_TIMEOUT: Duration = Duration::from_millis(100);
/// The number of runs that may have processes at once. Some cannot be killed, such as those below `sudo`.
const MAX_RUNS: u32 = 4;
/// The time that `tenure elect` waits at its end for the processes of its checks.
const EXIT_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(clap::Args, Debug)]
pub(super) struct CheckArgs {
    /// Campaign and lead only while this shell command succeeds, such as 'pg_isready -q'
    #[arg(long, value_name = "COMMAND", value_parser = parse_command, conflicts_with = "observe")]
    check: Option<String>,
    /// Number of consecutive failed checks after which the leader steps down
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = parse_failures, requires = "check")]
    check_failures: u32,
    /// Delay between checks
    #[arg(long, value_name = "DURATION", default_value = "1s", value_parser = parse_time, requires = "check")]
    check_interval: Duration,
    /// Stop a check after this time, and count it as failed [default: a third of --duration, at least 1s]
    #[arg(long, value_name = "DURATION", value_parser = parse_time, requires = "check")]
    check_timeout: Option<Duration>,
    /// Keep every process that leaves the check's process group, even if the check fails or times out
    // It does not require --check, because the variable may be set for all candidates on a host.
    #[arg(long, env = "TENURE_CHECK_KEEP_DAEMONS", hide_env_values = true, value_parser = BoolishValueParser::new())]
    check_keep_daemons: bool,
}

fn parse_command(text: &str) -> Result<String, &'static str> {
    if text.trim().is_empty() { Err("an empty command would always succeed") } else { Ok(text.to_owned()) }
}

fn parse_failures(text: &str) -> Result<u32, &'static str> {
    text.parse()
        .ok()
        .filter(|count| *count > 0)
        .ok_or("use a number of at least 1; with 1, the leader steps down at the first failure")
}

fn parse_time(text: &str) -> Result<Duration, String> {
    let time = parse_duration(text)?;
    if time.is_zero() { Err("it must be longer than 0, such as 2s".into()) } else { Ok(time) }
}

/// The command of `--check`, and its limits.
#[derive(Clone)]
pub(super) struct Check {
    command: String,
    pub(super) failures: u32,
    pub(super) interval: Duration,
    timeout: Duration,
    keeps_daemons: bool,
    /// Each run has a permit until its last process has ended.
    runs: Arc<Semaphore>,
}

impl Check {
    /// Returns the check of a lease with this duration, if there is one.
    pub(super) fn of(args: &CheckArgs, duration: Duration) -> Option<Self> {
        Some(Self {
            command: args.check.clone()?,
            failures: args.check_failures,
            interval: args.check_interval,
            timeout: args.check_timeout.unwrap_or_else(|| MIN_DEFAULT_TIMEOUT.max(duration / 3)),
            keeps_daemons: args.check_keep_daemons,
            runs: Arc::new(Semaphore::new(MAX_RUNS as usize)),
        })
    }

    /// Runs the command once, and returns the reason why it has failed, if it has. Dropping this ends the command.
    pub(super) async fn run(&self) -> Option<String> {
        let permit = timeout(EXIT_TIMEOUT, Arc::clone(&self.runs).acquire_owned()).await;
        let Ok(Ok(permit)) = permit else {
            return Some(format!(
                "the check is delayed, because {MAX_RUNS} earlier runs have processes that cannot be killed"
            ));
        };
        match timeout(self.timeout, run(&self.command, self.keeps_daemons, permit)).await {
            Ok(Ok(failure)) => failure,
            Ok(Err(error)) => Some(format!("the check cannot be run: {error}")),
            Err(_) => Some(format!("the check did not finish within {}", short(self.timeout))),
        }
    }

    /// Waits until no run has a process left.
    pub(super) async fn wait_for_processes(&self) {
        if timeout(EXIT_TIMEOUT, self.runs.acquire_many(MAX_RUNS)).await.is_err() {
            note("warning: the check left processes that this user cannot kill");
        }
    }
}

fn warn_of_stopped_daemon() {
    static WARNING: Once = Once::new();
    WARNING.call_once(|| {
        note("warning: stopping a daemon that the check started; add --check-keep-daemons to keep it running");
    });
}

async fn run(command: &str, keeps_daemons: bool, permit: OwnedSemaphorePermit) -> io::Result<Option<String>> {
    let mut supervisor = Command::new(supervisor::program());
    let word = if keeps_daemons { supervisor::WORD_KEEP_DAEMONS } else { supervisor::WORD };
    supervisor.args([word, command]).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    // A signal to the process group of `tenure elect` must leave the supervisor to clean up.
    let mut child = supervisor.process_group(0).spawn()?;
    // The supervisor ends the command when this pipe closes.
    let _lifeline = child.stdin.take();
    let mut stdout = child.stdout.take().ok_or(io::ErrorKind::BrokenPipe)?;
    let mut stderr = child.stderr.take().ok_or(io::ErrorKind::BrokenPipe)?;
    let (report, mut status) = oneshot::channel();
    tokio::spawn(async move {
        if let Ok(status) = stdout.read_i32().await {
            let _ = report.send(status);
        }
        if stdout.read_u8().await.is_ok() {
            warn_of_stopped_daemon();
        }
        let _ = child.wait().await;
        drop(permit);
    });
    let mut said = Vec::new();
    let status = {
        let mut read = std::pin::pin!(async {
            (&mut stderr).take(MAX_SHOWN_BYTES).read_to_end(&mut said).await?;
            tokio::io::copy(&mut stderr, &mut tokio::io::sink()).await
        });
        tokio::select! {
            _ = &mut read => status.await,
            status = &mut status => {
                let _ = timeout(OUTPUT_TIMEOUT, read).await;
                status
            }
        }
    };
    let said = String::from_utf8_lossy(&said);
    let failure = match status.map(ExitStatus::from_raw) {
        Ok(status) if status.success() => return Ok(None),
        Ok(status) => format!("the check failed ({status}) {said}"),
        Err(_) => format!("the check ended without a result {said}"),
    };
    Ok(Some(failure.trim_end().to_owned()))
}
