//! The flags and times by which `exec`, `shards` and `cron` stop a command before its lease ends.

use std::time::Duration;

use tenure_client::{Client, LeaseBuilder};

use crate::base::{
    fail::Failed,
    text::{parse_duration, parse_pair},
};

/// The part of `--stop-before` (one fifth) that is left when KILL is sent, so that KILL takes effect before somebody
/// else can hold the lease.
const KILL_SHARE: u32 = 5;
const MAX_KILL_TIME: Duration = Duration::from_millis(500);

/// The name under which a watchdog runs.
pub(crate) const WATCHDOG_NAME: &str = "tenure-watchdog";

/// The rules that the flags give for the end of a command.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Rules {
    pub(crate) duration: Duration,
    pub(crate) stop_before: Duration,
    pub(crate) kill_after: Option<Duration>,
    /// The longest time for which the command runs, and the time between TERM and KILL after that.
    pub(crate) timeout: Option<(Duration, Duration)>,
    /// The time for which TERM is kept from the command, so that it can finish.
    pub(crate) finish_within: Option<Duration>,
    pub(crate) leftovers: Leftovers,
    pub(crate) quiet: bool,
}

/// What becomes of the processes that a command leaves when it ends by itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Leftovers {
    Stop,
    WaitFor,
    Keep,
}

// The flags that `exec` and `cron` share. A doc comment would become the help of the commands.
#[derive(clap::Args, Clone, Copy, Debug)]
pub(crate) struct LeftoverArgs {
    /// Wait for the command's background processes to exit, instead of stopping them
    #[arg(long)]
    wait_for_all: bool,
    /// Let the command's background processes keep running without the lease, instead of stopping them
    #[arg(long, conflicts_with = "wait_for_all")]
    keep_daemons: bool,
}

impl From<LeftoverArgs> for Leftovers {
    fn from(args: LeftoverArgs) -> Self {
        match args {
            LeftoverArgs { wait_for_all: true, .. } => Self::WaitFor,
            LeftoverArgs { keep_daemons: true, .. } => Self::Keep,
            LeftoverArgs { .. } => Self::Stop,
        }
    }
}

impl Rules {
    pub(crate) fn new(duration: Duration, stop_before: Option<Duration>, quiet: bool) -> Self {
        let stop_before = stop_before.unwrap_or(duration / 3);
        Self {
            duration,
            stop_before,
            kill_after: None,
            timeout: None,
            finish_within: None,
            leftovers: Leftovers::Stop,
            quiet,
        }
    }

    pub(crate) fn check(self) -> Result<(), Failed> {
        if self.stop_before > self.duration.saturating_mul(9) / 10 {
            return Err(Failed::Usage(
                "--stop-before leaves the command no time within --duration: shorten it, or increase --duration".into(),
            ));
        }
        Ok(())
    }

    /// Returns how long before the deadline KILL is sent.
    pub(crate) fn kill_before(self) -> Duration {
        (self.stop_before / KILL_SHARE).min(MAX_KILL_TIME)
    }
}

// The flags that `shards` and `cron` share. A doc comment would become the help of the commands.
#[derive(clap::Args, Debug)]
pub(crate) struct HoldArgs {
    /// Unique holder name for this process [default: host name, process id and a random part]
    #[arg(long)]
    holder: Option<String>,
    /// Lease duration (TTL): how long other clients wait if this process dies
    #[arg(long, value_parser = parse_duration, default_value = "15s")]
    duration: Duration,
    /// Stop the command (SIGTERM, then SIGKILL) this long before the lease would expire
    /// [default: a third of --duration]
    #[arg(long, value_parser = parse_duration, value_name = "DURATION")]
    stop_before: Option<Duration>,
    /// Label to set if this command creates the lease (repeatable)
    #[arg(long = "label", value_parser = parse_pair, value_name = "KEY=VALUE")]
    pub(crate) labels: Vec<(String, String)>,
    /// Print failures only
    #[arg(short, long)]
    pub(crate) quiet: bool,
}

impl HoldArgs {
    pub(crate) fn rules(&self) -> Rules {
        Rules::new(self.duration, self.stop_before, self.quiet)
    }

    /// Returns the holder name, which is a new one each time unless a flag has set it.
    pub(crate) fn holder(&self, client: &Client) -> String {
        self.holder.clone().unwrap_or_else(|| client.unique_holder())
    }

    /// Returns the request for the lease. Its clones have the same holder name.
    pub(crate) fn lease(&self, client: &Client, namespace: &str, name: &str) -> LeaseBuilder {
        client
            .lease(name)
            .namespace(namespace)
            .holder(self.holder(client))
            .duration(self.duration)
            .stop_before(self.rules().stop_before)
            .labels(self.labels.iter().cloned())
    }
}
