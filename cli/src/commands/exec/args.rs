//! The flags of `tenure exec`.

use std::{ffi::OsString, time::Duration};

use crate::{
    base::{
        fail::exec_code,
        text::{parse_duration, parse_pair, parse_retention},
    },
    commands::terms::{RankArgs, ShareArgs},
    supervise::rules::Rules,
};

#[derive(clap::Args, Debug)]
pub(crate) struct ExecArgs {
    /// Lease names; the command runs with all of them or not at all, and the options count for each
    #[arg(required = true, value_name = "NAME")]
    pub(crate) names: Vec<String>,
    /// Name to hold the lease under [default: host name, process id and a random part]
    #[arg(long)]
    pub(crate) holder: Option<String>,
    /// Time until others can have the lease if this process dies
    #[arg(long, value_parser = parse_duration, default_value = "15s")]
    pub(crate) duration: Duration,
    /// Wait in the queue for up to this long if somebody else holds the lease [default: for ever]
    #[arg(long, value_parser = parse_duration, value_name = "DURATION")]
    pub(crate) wait: Option<Duration>,
    /// Exit at once if somebody else holds the lease
    #[arg(long, conflicts_with = "wait")]
    pub(crate) no_wait: bool,
    /// Hold the lease for at least this long, even if the command ends sooner (for cron jobs on many machines)
    #[arg(long, value_parser = parse_duration, value_name = "DURATION")]
    pub(crate) min_hold: Option<Duration>,
    /// Stop the command (TERM, then KILL) this long before the lease would expire [default: a third of --duration]
    #[arg(long, value_parser = parse_duration, value_name = "DURATION")]
    pub(crate) stop_before: Option<Duration>,
    /// Kill the command and all that it started if it still runs this long after INT, TERM, HUP, QUIT or a yield
    /// [default: never]
    #[arg(long, value_parser = parse_duration, value_name = "DURATION")]
    pub(crate) kill_after: Option<Duration>,
    /// Hold the lease until the processes that the command leaves in the background have ended, too
    #[arg(long)]
    pub(crate) wait_for_all: bool,
    /// Take the lease over from a holder of the same name; its token becomes invalid, and its command is stopped
    #[arg(long, requires = "holder")]
    pub(crate) reclaim: bool,
    /// Print errors only: nothing about waiting, nor about another holder
    #[arg(short, long)]
    pub(crate) quiet: bool,
    /// Exit code if somebody else holds the lease
    #[arg(long, default_value_t = exec_code::NOT_ACQUIRED, value_name = "CODE")]
    pub(crate) conflict_exit_code: u8,
    /// Text that others can read while the lease is held, such as an address (up to 4 KiB)
    #[arg(long, value_name = "TEXT")]
    pub(crate) data: Option<String>,
    /// Label for a lease that this command creates; repeat it for several
    #[arg(long = "label", value_parser = parse_pair, value_name = "KEY=VALUE")]
    pub(crate) labels: Vec<(String, String)>,
    /// Time until an unused lease is deleted, if this command creates it [default: 1h]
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
        let Self { duration, stop_before, quiet, kill_after, wait_for_all, .. } = *self;
        Rules { kill_after, wait_for_all, ..Rules::new(duration, stop_before, quiet) }
    }
}
