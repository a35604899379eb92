//! The top of the page of a job: its runs, how they went, its runners, and what a viewer can do.

use maud::{Html, html};
use tenure_lease::{Account, Job, JobState, LeaseState, LeaseView, LeftOutOutcome, LeftOutReason, UnixMillis};

use super::{holder, result, runs::Runs, table};
use crate::{Right, part::Part, text, verb::JobVerb};

/// Returns the parts, which are empty for a lease without runs.
pub(super) fn parts(runs: Option<&Runs>, now: UnixMillis) -> Vec<Part> {
    let view = runs.and_then(|runs| runs.view.as_ref());
    let has = |test: fn(&Job) -> bool| runs.and_then(Runs::job).is_some_and(test);
    let is_running = runs.is_some_and(|runs| runs.states(now).contains(&JobState::Running));
    let is_failing = runs.is_some_and(|runs| runs.states(now).contains(&JobState::Failing));
    let verbs = [
        // Only the runners of a schedule hear of a request.
        (JobVerb::RUN, has(Job::has_schedules)),
        (if has(Job::is_paused) { JobVerb::RESUME } else { JobVerb::PAUSE }, true),
        (JobVerb::CANCEL, is_running || has(|job| job.request != 0 || job.attempts.holds > 0)),
        (
            JobVerb::SKIP,
            view.is_some_and(|view| view.is_job_late(now)) && has(|job| job.has_schedules() && job.account.is_some()),
        ),
        (JobVerb::ACKNOWLEDGE, is_failing || has(|job| job.account.as_ref().is_some_and(|account| account.has_missed))),
    ];
    let mut parts = vec![Part::new("", runs.map(|runs| section(runs, now)).unwrap_or_default())];
    parts.extend(verbs.map(|(verb, is_possible)| {
        Part::new("action", view.map(|view| verb.button(view, is_possible)).unwrap_or_default()).needing(Right::Revoke)
    }));
    parts.extend([deletion(view), Part::new("", html! { @if runs.is_some() { h2 { "Job lease" } } })]);
    parts
}

/// Returns the button that deletes a job or a group.
pub(super) fn deletion(view: Option<&LeaseView>) -> Part {
    let button = view.map(|view| JobVerb::DELETE.button(view, view.state != LeaseState::Held && view.waiters == 0));
    Part::new("action", button.unwrap_or_default()).needing(Right::Delete)
}

fn section(runs: &Runs, now: UnixMillis) -> Html {
    let (words, next) = runs.state(now);
    let results = runs.view.as_ref().and_then(|view| view.work().results.as_ref());
    html! {
        div.card.schedule {
            p { (words) (next) }
            (runs.row(usize::MAX, now))
            small { (runs.schedule()) " · Scheduled times are in UTC." }
        }
        dl.figures.words {
            div { dt { "Last run" } dd {
                @if let Some(results) = results {
                    (result(&results.last))
                    small { (text::between(results.last_time, now)) " ago" }
                    @if results.failures > 1 { small { (text::count(results.failures.into())) " failures in a row" } }
                } @else { span.muted { "no result" } }
            } }
            div { dt { "Last success" } dd {
                @if let Some(time) = results.and_then(|results| results.last_success_time) {
                    (text::between(time, now)) " ago" small { (text::date(time)) }
                } @else { span.muted { "none reported" } }
            } }
            div { dt { "Runners" } dd {
                @if let Some(job) = runs.job().filter(|job| job.has_schedules()) { (runners(job, now)) }
                @else { span.muted { "unknown" } }
            } }
        }
        @if let Some(account) = runs.job().and_then(|job| job.account.as_ref()).filter(|it| !it.left_out.is_empty()) {
            (left_out(account, now))
        }
    }
}

fn left_out(account: &Account, now: UnixMillis) -> Html {
    let rows = html! {
        @for record in account.left_out.iter().rev() {
            @let (class, word) = match record.outcome {
                LeftOutOutcome::Missed => ("overdue", "missed"),
                LeftOutOutcome::GivenUp => ("failed", "given up"),
                LeftOutOutcome::Skipped => ("idle", "skipped"),
            };
            tr {
                td { span class={ "badge " (class) } { (word) } }
                td { (text::moment(record.first, now)) @if record.last != record.first { " to " (text::moment(record.last, now)) } }
                td { @if record.count == 0 { span.muted { "unknown" } } @else { (text::count(record.count)) } }
                td { (reason(record.reason)) }
            }
        }
    };
    html! {
        h2 { "Missed and skipped runs" }
        p.muted {
            (text::count(account.missed)) " missed, " (text::count(account.given_up)) " given up and "
            (text::count(account.skipped)) " skipped in total."
        }
        (table("Missed and skipped runs", &[("Outcome", ""), ("Scheduled (UTC)", ""), ("Runs", ""), ("Reason", "")], &rows))
    }
}

const fn reason(reason: LeftOutReason) -> &'static str {
    match reason {
        LeftOutReason::Unknown => "unknown",
        LeftOutReason::NoRunner => "no runner was available in time",
        LeftOutReason::TooLate => "too late to start",
        LeftOutReason::Replaced => "replaced by a later run",
        LeftOutReason::Unfinished => "out of time or attempts",
        LeftOutReason::Overlap => "an earlier run was in progress",
        LeftOutReason::Pause => "the job was paused",
        LeftOutReason::Operator => "skipped by an operator",
        LeftOutReason::Restore => "the cluster was restored from a backup",
    }
}

fn runners(job: &Job, now: UnixMillis) -> Html {
    let mut names: Vec<&str> = job.runners(now).map(|runner| &*runner.name).collect();
    names.sort_unstable();
    html! { (names.len()) small { (holder(&names.join(", "))) } }
}
