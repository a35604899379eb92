//! The flags of `tenure exec`.

use std::{ffi::OsString, time::Duration};

use crate::{
    base::{
        fail::exec_code,
        text::{parse_duration, parse_pair, parse_retention},
    },
    commands::terms::{RankArgs, ShareArgs},
    supervise::rules::{LeftoverArgs, Rules},
};

#[derive(clap::Args, Debug)]
pub(crate) struct ExecArgs {
    /// Lease names; the command runs only while all are held, and the options apply to each
    #[arg(required = true, value_name = "NAME")]
    pub(crate) names: Vec<String>,
    /// Holder name [default: host name, process id and a random part]
    #[arg(long)]
    pub(crate) holder: Option<String>,
    /// Lease duration (TTL): how long other clients wait if this process dies
    #[arg(long, value_parser = parse_duration, default_value = "15s")]
    pub(crate) duration: Duration,
    /// Maximum time to wait in the queue if another client holds the lease [default: for ever]
    #[arg(long, value_parser = parse_duration, value_name = "DURATION")]
    pub(crate) wait: Option<Duration>,
    /// Exit immediately if another client holds the lease
    #[arg(long, conflicts_with = "wait")]
    pub(crate) no_wait: bool,
    /// Hold the lease for at least this long, even if the command exits sooner (for cron jobs on several machines)
    #[arg(long, value_parser = parse_duration, value_name = "DURATION")]
    pub(crate) min_hold: Option<Duration>,
    /// Stop the command (SIGTERM, then SIGKILL) this long before the lease would expire
    /// [default: a third of --duration]
    #[arg(long, value_parser = parse_duration, value_name = "DURATION")]
    pub(crate) stop_before: Option<Duration>,
    /// Kill the command and its descendants this long after SIGINT, SIGTERM, SIGHUP, SIGQUIT or a yield request
    /// [default: never]
    #[arg(long, value_parser = parse_duration, value_name = "DURATION")]
    pub(crate) kill_after: Option<Duration>,
    #[command(flatten)]
    leftovers: LeftoverArgs,
    /// Take over from a holder with the same name, which invalidates its token and stops its command
    #[arg(long, requires = "holder")]
    pub(crate) reclaim: bool,
    /// Print only errors, and no messages about waiting or other holders
    #[arg(short, long)]
    pub(crate) quiet: bool,
    /// Exit code to use if another client holds the lease
    #[arg(long, default_value_t = exec_code::NOT_ACQUIRED, value_name = "CODE")]
    pub(crate) conflict_exit_code: u8,
    /// Data to publish while holding the lease, such as an address (up to 4 KiB)
    #[arg(long, value_name = "TEXT")]
    pub(crate) data: Option<String>,
    /// Label to set if this command creates the lease (repeatable)
    #[arg(long = "label", value_parser = parse_pair, value_name = "KEY=VALUE")]
    pub(crate) labels: Vec<(String, String)>,
    /// How long to retain the lease while it is unused; applies only if this command creates it [default: 1h]
    #[arg(long, value_parser = parse_retention, value_name = "DURATION")]
    pub(crate) retention: Option<Duration>,
    #[command(flatten)]
    pub(crate) share: ShareArgs,
    #[command(flatten)]
    pub(crate) rank: RankArgs,
    /// Command to run, with its arguments
    #[arg(required = true, last = true, value_name = "CMD")]
    pub(crate) command: Vec<OsString>,
}

impl ExecArgs {
    pub(crate) fn rules(&self) -> Rules {
        let Self { duration, stop_before, quiet, kill_after, leftovers, .. } = *self;
        Rules { kill_after, leftovers: leftovers.into(), ..Rules::new(duration, stop_before, quiet) }
    }
}
