//! The `cron` command: runs a command once for each due time of a schedule, on one of the machines that run it.

#[cfg(target_os = "linux")]
mod job;
#[cfg(target_os = "linux")]
mod runner;
mod schedule;

use std::{ffi::OsString, time::Duration};

use clap::value_parser;
use jiff::Timestamp;
use serde_json::json;

#[cfg(target_os = "linux")]
pub(crate) use self::runner::cron;
use self::schedule::Schedule;
use crate::{
    base::{clock, fail::Failed, text::parse_duration},
    commands::{exec::rules::HoldArgs, terms::parse_time},
    output::print::Printer,
};

#[derive(clap::Args, Debug)]
pub(crate) struct CronArgs {
    /// Name of the job, and of its lease
    pub(crate) name: String,
    /// Five fields as in a crontab, six with the second first, a nickname such as @daily, or '@every 5s'
    pub(crate) schedule: String,
    /// Time zone of the schedule, the same on all machines [default: that of a CRON_TZ= or TZ= before it, or UTC]
    #[arg(long, value_name = "ZONE")]
    pub(crate) time_zone: Option<String>,
    /// Runs to make up, of those that were due before this process started
    #[arg(long, value_enum, default_value = "none")]
    pub(crate) catch_up: CatchUp,
    /// What a run does that is due while an earlier one still goes on
    #[arg(long, value_enum, default_value = "wait")]
    pub(crate) overlap: Overlap,
    /// Complete each run before its command starts, so that no machine starts it again after a crash
    #[arg(long)]
    pub(crate) at_most_once: bool,
    /// Leave a run out that cannot begin this soon after its due time [default: no limit]
    #[arg(long, value_parser = parse_limit, value_name = "DURATION")]
    pub(crate) start_within: Option<Duration>,
    /// Time that a command has to end when it is replaced or asked to yield [default with --overlap replace: 30s]
    #[arg(long, value_parser = parse_time, value_name = "DURATION")]
    pub(crate) drain: Option<Duration>,
    /// Kill the command and all that it started if it still runs this long after INT, TERM, HUP, QUIT or a yield
    /// [default: never]
    #[arg(long, value_parser = parse_duration, value_name = "DURATION")]
    pub(crate) kill_after: Option<Duration>,
    /// Print so many of the next due times and exit; it needs no cluster and no command
    #[arg(long, value_parser = value_parser!(u16).range(1..=1000), allow_negative_numbers = true, value_name = "N")]
    pub(crate) next: Option<u16>,
    #[command(flatten)]
    pub(crate) hold: HoldArgs,
    /// Command to run, with its arguments
    #[arg(required_unless_present = "next", last = true, value_name = "CMD")]
    pub(crate) command: Vec<OsString>,
}

// The variants of these two have no doc comments, with which clap would print the long form of the help.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum CatchUp {
    None,
    Last,
    All,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Overlap {
    Wait,
    Skip,
    Replace,
}

fn parse_limit(text: &str) -> Result<Duration, String> {
    let limit = parse_duration(text)?;
    if limit < Duration::from_secs(1) { Err("it must be 1s or more".to_owned()) } else { Ok(limit) }
}

fn read_schedule(args: &CronArgs) -> Result<Schedule, Failed> {
    Schedule::parse(&args.schedule, args.time_zone.as_deref()).map_err(|why| {
        let look_alike = crate::base::hint::look_alike(&why);
        Failed::Usage(why).hints(look_alike)
    })
}

/// Formats a due time as a clock in the time zone of the schedule shows it.
fn local(schedule: &Schedule, due: Timestamp) -> String {
    due.to_zoned(schedule.zone.clone()).strftime("%a %F %T %:z").to_string()
}

/// Prints the next due times.
pub(crate) fn print_next(printer: Printer, args: &CronArgs, count: u16) -> Result<(), Failed> {
    let schedule = read_schedule(args)?;
    let times = schedule.all_after(clock::now()).take(count.into());
    if printer.is_document() {
        let times: Vec<_> = times.map(|due| due.to_string()).collect();
        return printer.document(&json!({"schedule": schedule.text, "timeZone": schedule.zone_name(), "next": times}));
    }
    let row = |due: Timestamp| vec![due.to_string().into(), local(&schedule, due).into(), schedule.zone_name().into()];
    printer.text(&printer.table(&["DUE", "LOCAL", "TIME-ZONE"]).print(&times.map(row).collect::<Vec<_>>()))
}

#[cfg(not(target_os = "linux"))]
#[expect(clippy::unused_async, reason = "the command for Linux is async")]
pub(crate) async fn cron(
    _: &tenure_client::Client,
    _: &str,
    _: CronArgs,
    _: crate::process::signals::Inherited,
) -> Result<(), Failed> {
    Err(super::exec::needs_linux("cron"))
}
