//! The `cron` command: runs a command once for each due time of a schedule, on one of the machines that run it.

mod count;
#[cfg(target_os = "linux")]
mod job;
#[cfg(target_os = "linux")]
mod plan;
#[cfg(test)]
#[cfg(target_os = "linux")]
mod proof;
#[cfg(target_os = "linux")]
mod record;
#[cfg(target_os = "linux")]
mod recorded;
#[cfg(target_os = "linux")]
mod runner;
mod schedule;
#[cfg(target_os = "linux")]
mod seen;
mod spelling;
mod timetable;

use std::{ffi::OsString, time::Duration};

use clap::value_parser;
use jiff::Timestamp;
use serde_json::json;
use tenure_client::v1::{self, left_out::Reason};

#[cfg(target_os = "linux")]
pub(crate) use self::runner::cron;
use self::timetable::Timetable;
use crate::{
    base::{
        clock,
        fail::Failed,
        note::note,
        text::{parse_duration, short, timestamp},
    },
    commands::terms::parse_time,
    output::print::Printer,
    supervise::rules::{HoldArgs, LeftoverArgs},
};

/// A `--timeout` of this length is surely meant for the run, and not for a request.
const IMPLAUSIBLE_TIMEOUT: Duration = Duration::from_mins(5);

#[derive(clap::Args, Debug)]
pub(crate) struct CronArgs {
    /// Job name, which is also its lease name
    pub(crate) name: String,
    /// Up to 8 schedules: five crontab fields, six with seconds first, a shorthand such as @daily, or '@every 5s'
    #[arg(required = true, value_name = "SCHEDULE")]
    pub(crate) schedules: Vec<String>,
    /// Time zone of the schedule [default: that of a CRON_TZ= or TZ= before it, or UTC]
    #[arg(long, value_name = "ZONE")]
    pub(crate) time_zone: Option<String>,
    /// Which missed runs from before this process started to catch up on; recent is the last one, if it is at most five
    /// minutes late
    #[arg(long, value_enum, default_value = "recent")]
    pub(crate) catch_up: CatchUp,
    /// What to do if a run is due while the previous run is still active
    #[arg(long, value_enum, default_value = "wait")]
    pub(crate) overlap: Overlap,
    /// Mark each run as completed before starting its command, so that it is never retried after a crash
    #[arg(long)]
    pub(crate) at_most_once: bool,
    /// Skip a run or retry that cannot start within this long of its scheduled time [default: no limit]
    #[arg(long, value_parser = parse_limit, value_name = "DURATION")]
    pub(crate) start_within: Option<Duration>,
    /// Stop the command after this time, and count the run as failed [default: no limit]
    #[arg(long, value_parser = parse_limit, value_name = "DURATION")]
    pub(crate) run_timeout: Option<Duration>,
    /// Maximum retries of a failed run across all machines, with a backoff from 2s to 45s
    #[arg(long, default_value_t = 0, value_parser = value_parser!(u32).range(..=1000), value_name = "N")]
    #[arg(allow_negative_numbers = true, conflicts_with = "at_most_once")]
    pub(crate) retries: u32,
    /// Maximum attempts per run, including attempts that could not start or whose runner died [default: no limit]
    #[arg(long, value_parser = value_parser!(u32).range(1..), allow_negative_numbers = true, value_name = "N")]
    pub(crate) max_attempts: Option<u32>,
    /// Delay each run by up to this time; the delay is derived from the job name
    #[arg(long, value_parser = parse_time, value_name = "DURATION")]
    pub(crate) jitter: Option<Duration>,
    #[command(flatten)]
    pub(crate) leftovers: LeftoverArgs,
    /// Time for a run to finish after the runner receives SIGTERM, or to exit when it is replaced, times out or is
    /// asked to yield [default with --overlap replace: 30s]
    #[arg(long, value_parser = parse_time, value_name = "DURATION")]
    pub(crate) drain: Option<Duration>,
    /// Kill the command and its descendants this long after they were signalled to stop, which for SIGTERM is at the end
    /// of --drain [default: never]
    #[arg(long, value_parser = parse_duration, value_name = "DURATION")]
    pub(crate) kill_after: Option<Duration>,
    /// Print the next N scheduled times and exit; needs no cluster or command
    #[arg(long, value_parser = value_parser!(u16).range(1..=1000), allow_negative_numbers = true, value_name = "N")]
    pub(crate) next: Option<u16>,
    /// The global `--timeout`, if the user may have mistaken it for `--run-timeout`.
    #[arg(skip)]
    doubtful_timeout: Option<Duration>,
    #[command(flatten)]
    pub(crate) hold: HoldArgs,
    /// Command to run, with its arguments
    #[arg(required_unless_present = "next", last = true, value_name = "CMD")]
    pub(crate) command: Vec<OsString>,
}

impl CronArgs {
    /// Notes the global `--timeout` if it stands among the flags of this command, without a `--run-timeout`.
    pub(crate) fn note_timeout(&mut self, timeout: Option<Duration>, words: &[OsString]) {
        let mut own = words.iter().skip_while(|word| *word != "cron").take_while(|word| *word != "--");
        let is_own = own.any(|word| word.as_encoded_bytes().starts_with(b"--timeout"));
        self.doubtful_timeout = timeout.filter(|_| is_own && self.run_timeout.is_none());
    }
}

// The variants of these two have no doc comments, with which clap would print the long form of the help.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum CatchUp {
    None,
    Recent,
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

/// Reads the schedules, and warns of what may not be meant.
fn read_schedule(args: &CronArgs) -> Result<Timetable, Failed> {
    let timetable = Timetable::parse(&args.schedules, args.time_zone.as_deref()).map_err(|why| {
        let look_alike = crate::base::hint::look_alike(&why);
        let is_split = args.schedules.len() > 1 && args.schedules.iter().any(|text| !text.contains([' ', '@']));
        let quote = is_split.then(|| "quote the schedule: tenure cron NAME '30 2 * * *' -- CMD...".to_owned());
        Failed::Usage(why).hints(look_alike).hints(quote)
    })?;
    for warning in timetable.schedules().iter().flat_map(schedule::Schedule::warnings) {
        note(&format!("warning: {warning}"));
    }
    if let Some(timeout) = args.doubtful_timeout {
        let text = "--timeout limits only the wait for the cluster; --run-timeout limits a run";
        if timeout >= IMPLAUSIBLE_TIMEOUT {
            let hint = format!("use --run-timeout {}, or put --timeout before the word cron", short(timeout));
            return Err(Failed::Usage(text.into()).hint(hint));
        }
        note(&format!("warning: {text}"));
    }
    Ok(timetable)
}

/// Returns the due times up to now that have not begun; `None` if there is none. It fails if it cannot tell.
pub(crate) fn backlog(job: &v1::Job, now: Timestamp) -> Result<Option<v1::LeftOut>, String> {
    let timetable = Timetable::of(&job.periods)?;
    let next = job.next.and_then(|next| timestamp(next.due_time.as_ref()));
    let after = next.max(timestamp(job.settled_until.as_ref())).unwrap_or(now);
    if timetable.schedules().is_empty() || after < timetable.forgotten_until() {
        return Err("the job's stored state does not include the schedule".into());
    }
    let has_begun = job.attempts.is_some_and(|attempts| attempts.holds > 0);
    let first = next.filter(|_| !has_begun).or_else(|| timetable.after(after));
    Ok(first.filter(|first| *first <= now).map(|first| timetable.left_out(first, now, Reason::Operator).0))
}

/// Tells whether the schedules that a job has had name this time, as far as its record knows them.
pub(crate) fn may_be_due_time(job: &v1::Job, time: Timestamp) -> bool {
    let before = time.checked_sub(Duration::from_secs(1)).unwrap_or(time);
    Timetable::of(&job.periods).ok().is_none_or(|it| time <= it.forgotten_until() || it.after(before) == Some(time))
}

/// Prints the next due times.
pub(crate) fn print_next(printer: Printer, args: &CronArgs, count: u16) -> Result<(), Failed> {
    let schedule = read_schedule(args)?;
    let times = schedule.all_after(clock::now()).take(count.into());
    if printer.is_document() {
        let times: Vec<_> = times.map(|due| due.to_string()).collect();
        return printer
            .document(&json!({"schedule": schedule.text(), "timeZone": schedule.zone_name(), "next": times}));
    }
    let row = |due: Timestamp| vec![due.to_string().into(), schedule.local(due).into(), schedule.zone_name().into()];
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
    Err(crate::supervise::needs_linux("cron"))
}
