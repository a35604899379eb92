//! The `shards` command: joins a group of workers, and runs one command for each shard that it is given.

#[cfg(target_os = "linux")]
mod shard;
#[cfg(target_os = "linux")]
mod worker;

use std::{ffi::OsString, time::Duration};

use clap::value_parser;

#[cfg(target_os = "linux")]
pub(crate) use self::worker::shards;
use crate::commands::{exec::rules::HoldArgs, terms::parse_time};

#[derive(clap::Args, Debug)]
pub(crate) struct ShardsArgs {
    /// Name of the group; its shards are the subleases NAME:0, NAME:1 and so on
    pub(crate) name: String,
    /// Number of shards, the same on all workers (up to 131072)
    #[arg(long, value_parser = value_parser!(u32).range(1..=131_072), allow_negative_numbers = true, value_name = "N")]
    pub(crate) count: u32,
    /// Time that a command has to end when its shard moves, or when this worker stops
    #[arg(long, value_parser = parse_time, default_value = "30s", value_name = "DURATION")]
    pub(crate) drain: Duration,
    /// Take the shards of this holder name over at the start, and keep them at TERM, so that a restart moves none
    #[arg(long, requires = "holder")]
    pub(crate) reclaim: bool,
    /// Text that others can read on each shard, such as an address (up to 4 KiB)
    #[arg(long, value_name = "TEXT")]
    pub(crate) data: Option<String>,
    #[command(flatten)]
    pub(crate) hold: HoldArgs,
    /// Command to run for each shard, with its arguments
    #[arg(required = true, last = true, value_name = "CMD")]
    pub(crate) command: Vec<OsString>,
}

#[cfg(not(target_os = "linux"))]
#[expect(clippy::unused_async, reason = "the command for Linux is async")]
pub(crate) async fn shards(
    _: &tenure_client::Client,
    _: &str,
    _: ShardsArgs,
    _: crate::process::signals::Inherited,
) -> Result<(), crate::base::fail::Failed> {
    Err(super::exec::needs_linux("shards"))
}
