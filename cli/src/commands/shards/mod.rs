//! The `shards` command: joins a group of workers, and runs one command for each shard that it is given.

#[cfg(target_os = "linux")]
mod shard;
#[cfg(target_os = "linux")]
mod worker;

use std::{ffi::OsString, time::Duration};

#[cfg(target_os = "linux")]
pub(crate) use self::worker::shards;
use crate::{commands::terms::parse_time, supervise::rules::HoldArgs};

#[derive(clap::Args, Debug)]
pub(crate) struct ShardsArgs {
    /// Group name; its shards are named NAME:0, NAME:1 and so on
    pub(crate) name: String,
    /// Number of shards, which must be the same on all workers (up to 131072)
    #[arg(long, value_parser = parse_count, allow_negative_numbers = true, value_name = "N")]
    pub(crate) count: u32,
    /// Time for a command to exit when its shard moves or this worker stops
    #[arg(long, value_parser = parse_time, default_value = "30s", value_name = "DURATION")]
    pub(crate) drain: Duration,
    /// Take over this holder name's shards at startup and keep them on SIGTERM, so that a restart moves no shards
    #[arg(long, requires = "holder")]
    pub(crate) reclaim: bool,
    /// Restart a failed command on this worker instead of releasing its shard, and exit if it cannot be started
    #[arg(long)]
    pub(crate) restart_in_place: bool,
    /// Data to publish on each shard, such as an address (up to 4 KiB)
    #[arg(long, value_name = "TEXT")]
    pub(crate) data: Option<String>,
    #[command(flatten)]
    pub(crate) hold: HoldArgs,
    /// Command to run for each shard, with its arguments
    #[arg(required = true, last = true, value_name = "CMD")]
    pub(crate) command: Vec<OsString>,
}

/// Parses a number of shards. One that is written in another way is answered with its digits.
fn parse_count(text: &str) -> Result<u32, String> {
    let rule = "it must be a whole number from 1 to 131072";
    if let Ok(count) = text.parse() {
        return Some(count).filter(|count| (1..=131_072).contains(count)).ok_or_else(|| rule.to_owned());
    }
    let thousands = text.strip_suffix(['k', 'K']).and_then(|number| number.parse::<u8>().ok()).map(u32::from);
    let grouped = text.split_once([',', '.', '_', ' ', '\'']).filter(|(_, rest)| rest.len() == 3);
    Err(match (thousands, grouped.and_then(|(first, rest)| format!("{first}{rest}").parse::<u32>().ok())) {
        (Some(count), _) => format!("{rule}: write {} or {}", count * 1000, count * 1024),
        (_, Some(count)) => format!("{rule}: write {count}"),
        _ => rule.to_owned(),
    })
}

#[cfg(not(target_os = "linux"))]
#[expect(clippy::unused_async, reason = "the command for Linux is async")]
pub(crate) async fn shards(
    _: &tenure_client::Client,
    _: &str,
    _: ShardsArgs,
    _: crate::process::signals::Inherited,
) -> Result<(), crate::base::fail::Failed> {
    Err(crate::supervise::needs_linux("shards"))
}
