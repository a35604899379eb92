//! Shows the record of a job. The cluster decides its state.

use jiff::Timestamp;
use serde::Serialize;
use tenure_client::v1::{self, job::State};

use crate::{
    base::text::{age, timestamp},
    output::{
        left_out, results,
        rows::{dash, time_or_dash},
        runs::{Published, Schedule},
        table::{Cell, Paint},
        view::time,
    },
};

pub(crate) const JOB: &[&str] = &["NAME", "SCHEDULE", "STATE", "LAST-RUN", "LAST-SUCCESS", "NEXT", "RUNNERS", "RESULT"];

/// Returns the present period of a job, if a runner has written schedules.
pub(crate) fn period(lease: &v1::Lease) -> Option<&v1::job::Period> {
    lease.job.as_ref()?.periods.first().filter(|period| !period.schedules.is_empty())
}

pub(crate) fn schedule_of(period: &v1::job::Period) -> String {
    format!("'{}' in {}", period.schedules.join("; "), period.time_zone)
}

pub(crate) fn is_trouble(state: State) -> bool {
    matches!(state, State::Failing | State::Overdue | State::WithoutRunner)
}

/// Formats the columns [`JOB`]; `None` for a lease that has no runs.
pub(crate) fn row(lease: &v1::Lease, now: Timestamp) -> Option<Vec<Cell>> {
    let (schedule, results) = (Schedule::of(lease)?, lease.results.as_deref());
    let states = schedule.states(now);
    let paint = match states.first() {
        Some(state) if is_trouble(*state) => Paint::Red,
        Some(State::Paused) => Paint::Dim,
        _ => Paint::Green,
    };
    let text =
        Published::of(lease).map(
            |Published { schedule, time_zone, .. }| {
                if time_zone == "UTC" { schedule } else { format!("{schedule} ({time_zone})") }
            },
        );
    let ago = |time: Option<prost_types::Timestamp>| {
        timestamp(time.as_ref()).map_or_else(dash, |time| format!("{} ago", age(time, now)))
    };
    Some(vec![
        lease.name.as_str().into(),
        text.unwrap_or_else(dash).into(),
        Cell(states.iter().map(State::as_str_name).collect::<Vec<_>>().join(","), paint),
        ago(results.and_then(|results| results.last_time).or(lease.done_until)).into(),
        ago(results.and_then(|results| results.last_success_time)).into(),
        schedule.next_due.map_or_else(dash, |due| due.to_string()).into(),
        period(lease).and(lease.job.as_ref()).map_or_else(dash, |job| job.runners.len().to_string()).into(),
        results::cell(results.and_then(|results| results.last.as_ref())),
    ])
}

/// Returns the sentences about the pause, the request and the runners of a job.
pub(crate) fn remarks(lease: &v1::Lease) -> Vec<String> {
    let Some(job) = &lease.job else { return Vec::new() };
    let names: Vec<_> = job.runners.iter().map(|runner| runner.name.as_str()).collect();
    let runners =
        if names.is_empty() { "It has no runner.".to_owned() } else { format!("Its runners: {}.", names.join(", ")) };
    let paused = job.periods.first().filter(|period| period.paused).map(|_| "It is paused.".to_owned());
    let repeated =
        left_out::account(lease).filter(|account| account.is_repeat).map(|it| time_or_dash(it.request_due_time));
    let requested = (job.request > 0).then(|| match repeated {
        Some(due) => format!("A rerun of {due} is requested (request {}).", job.request),
        None => format!("A run is requested (request {}).", job.request),
    });
    [paused, requested, period(lease).map(|_| runners), left_out::remark(lease)].into_iter().flatten().collect()
}

/// Returns a sentence for each change of schedule and each pause, the newest first.
pub(crate) fn changes(periods: &[v1::job::Period]) -> impl Iterator<Item = String> {
    periods.iter().zip(periods.iter().skip(1)).map(|(new, old)| {
        let what = match (old.paused, new.paused) {
            (false, true) => "the job was paused".to_owned(),
            (true, false) => "the job was resumed".to_owned(),
            _ => format!("the schedule was changed from {} to {}", schedule_of(old), schedule_of(new)),
        };
        format!("At {} {what}.", time_or_dash(new.since))
    })
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Job {
    state: &'static str,
    states: Vec<&'static str>,
    periods: Vec<Period>,
    next_due: Option<String>,
    attempts: u32,
    requested: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    request: Option<u64>,
    runners: Vec<Runner>,
    #[serde(skip_serializing_if = "Option::is_none")]
    account: Option<left_out::Account>,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Period {
    since: Option<String>,
    schedules: Vec<String>,
    time_zone: String,
    paused: bool,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct Runner {
    name: String,
    heard_time: Option<String>,
}

impl From<&v1::job::Period> for Period {
    fn from(period: &v1::job::Period) -> Self {
        let v1::job::Period { since, schedules, time_zone, paused, .. } = period.clone();
        Self { since: time(since.as_ref()), schedules, time_zone, paused }
    }
}

impl From<&v1::Job> for Job {
    fn from(job: &v1::Job) -> Self {
        let runner = |runner: &v1::job::Runner| Runner {
            name: runner.name.clone(),
            heard_time: time(runner.heard_time.as_ref()),
        };
        Self {
            state: job.states().next().map_or("UNKNOWN", |state| state.as_str_name()),
            states: job.states().map(|state| state.as_str_name()).collect(),
            periods: job.periods.iter().map(Period::from).collect(),
            next_due: job.next.and_then(|next| time(next.due_time.as_ref())),
            attempts: job.attempts.unwrap_or_default().holds,
            requested: job.request > 0,
            request: Some(job.request).filter(|request| *request > 0),
            runners: job.runners.iter().map(runner).collect(),
            account: job.account.as_ref().map(left_out::Account::from),
        }
    }
}
