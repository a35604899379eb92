//! The schedule of one lease: the row of its runs, its next due time, and its states.
//!
//! The states are those of the job's record. Before cluster version 9, runners of 0.1.2 have none, so their holds and
//! their holder data tell whether a run is overdue.

use std::collections::BTreeSet;

use maud::{Html, html};
use serde_json::Value;
use tenure_lease::{
    EventView, Job, JobState, Kind, LeaseKey, LeaseRef, LeaseState, LeaseView, LeftOutOutcome, UnixMillis,
};

use super::{badge, holder, holds::Holds};
use crate::{LeaseReport, Replica, text};

/// The time after which a run that is missing counts as overdue.
const PATIENCE_MS: u64 = 60_000;
/// The number of schedules without a record that one page examines. Each needs a look into the table.
pub(super) const MAX_EXAMINED: usize = 10_000;

/// Returns the test of whether a lease has runs. Until one is completed, only its recent changes tell of them.
pub(super) fn finder<'a>(changes: &'a [EventView]) -> impl Fn(&LeaseRef<'a>) -> bool {
    let first_runs = changes.iter().filter(|change| {
        let standing = change.standing();
        standing.due_time.is_some() && standing.done_until.is_none()
    });
    let begun: BTreeSet<(&str, &str)> =
        first_runs.map(|change| (&*change.lease.namespace, &*change.lease.name)).collect();
    move |lease| lease.is_of_kind(Kind::Job) || (lease.state() != LeaseState::Held && begun.contains(&lease.key()))
}

/// Tells whether the record of a job knows all that can make it overdue.
fn knows_due_times(job: &Job) -> bool {
    job.account.is_some() || job.has_schedules() || job.next.is_some() || job.is_paused()
}

/// Returns the states of a lease that has runs. `examined` counts those that need a look into the table.
pub(super) fn states(
    replica: &dyn Replica,
    lease: &LeaseRef<'_>,
    now: UnixMillis,
    examined: &mut usize,
) -> Vec<JobState> {
    let view = lease.to_lease();
    if !view.work().job.as_deref().is_some_and(knows_due_times) {
        *examined += 1;
        if *examined <= MAX_EXAMINED
            && let Some(runs) = Runs::look_up(replica, lease)
        {
            return runs.states(now);
        }
    }
    view.job_states(now)
}

/// The runs of a lease at one moment.
pub(super) struct Runs {
    holds: Holds,
    pub(super) view: Option<LeaseView>,
    is_held: bool,
    done_until: Option<UnixMillis>,
    /// The holder data, in which `tenure cron` publishes its schedule. Any holder can write anything there.
    published: Value,
}

impl Runs {
    /// Returns `None` for a lease that has no runs.
    pub(super) fn of(report: &LeaseReport) -> Option<Self> {
        let (holds, done_until) = (Holds::recent(report), report.lease.standing().done_until);
        let view = Some(report.lease.clone());
        let has_record = report.lease.work().job.is_some();
        (has_record || done_until.is_some() || holds.facts.iter().any(|facts| facts.due_time.is_some())).then(|| Self {
            holds,
            view,
            is_held: report.lease.holder.is_some(),
            done_until,
            published: serde_json::from_slice(&report.lease.holder_data).unwrap_or_default(),
        })
    }

    pub(super) fn look_up(replica: &dyn Replica, lease: &LeaseRef<'_>) -> Option<Self> {
        Self::of(&replica.lease(&LeaseKey::trusted(lease.key().0, lease.key().1), 0)?)
    }

    pub(super) fn job(&self) -> Option<&Job> {
        self.view.as_ref()?.work().job.as_deref()
    }

    fn record(&self) -> Option<&Job> {
        self.job().filter(|job| knows_due_times(job))
    }

    /// Returns all states that apply, the most urgent first.
    pub(super) fn states(&self, now: UnixMillis) -> Vec<JobState> {
        let mut states = self.view.as_ref().map(|view| view.job_states(now)).unwrap_or_default();
        if self.record().is_none() && self.overdue(now).is_some() {
            states.retain(|state| ![JobState::Idle, JobState::Overdue].contains(state));
            states.push(JobState::Overdue);
        } else if states.is_empty() {
            states.push(if self.is_held { JobState::Running } else { JobState::Idle });
        }
        states
    }

    /// Returns the next due time, unless that is done.
    fn next_due(&self) -> Option<UnixMillis> {
        if let Some(job) = self.record() {
            return job
                .next_due()
                .or_else(|| self.view.as_ref()?.published_due_time().filter(|_| !job.has_schedules()));
        }
        let time: jiff::Timestamp = self.published["nextDue"].as_str()?.parse().ok()?;
        Some(UnixMillis(time.as_millisecond().try_into().ok()?)).filter(|time| Some(*time) > self.done_until)
    }

    /// Returns the due time that is overdue, and why.
    pub(super) fn overdue(&self, now: UnixMillis) -> Option<(UnixMillis, &'static str)> {
        if let Some(job) = self.record() {
            let states = self.states(now);
            let why = match (states.contains(&JobState::Running), job.attempts.holds) {
                (true, _) => "still running",
                (false, 0) => "not started",
                (false, _) => "not completed",
            };
            let late = self.next_due().filter(|_| self.view.as_ref().is_some_and(|view| view.is_job_late(now)));
            let missed = job.account.iter().filter(|account| account.has_missed).flat_map(|account| &account.left_out);
            let missed =
                missed.filter(|record| record.outcome == LeftOutOutcome::Missed).map(|record| record.last).max();
            return late.map(|due| (due, why)).or(missed.map(|due| (due, "missed")));
        }
        let is_long_past = |time: &UnixMillis| now.0.saturating_sub(time.0) > PATIENCE_MS;
        let (newest, end) = (self.holds.facts(0), self.holds.list.first().and_then(|hold| hold.end_time));
        let abandoned = newest.due_time.filter(|_| !newest.is_done && end.as_ref().is_some_and(is_long_past));
        let missed = || self.next_due().filter(is_long_past).map(|due| (due, "not started"));
        abandoned.map(|due| (due, "not completed")).or_else(missed).filter(|_| !self.is_held)
    }

    /// Says what the schedule is, if it is published.
    pub(super) fn schedule(&self) -> Html {
        html! {
            @if let Some(period) = self.job().filter(|job| job.has_schedules()).and_then(|job| job.periods.first()) {
                code { (holder(&period.schedules.join("; "))) } " " (holder(&period.time_zone))
            } @else if let Some(schedule) = self.published["schedule"].as_str() {
                code { (holder(schedule)) }
                @if let Some(zone) = self.published["timeZone"].as_str() { " " (holder(zone)) }
            } @else { "No schedule is published." }
        }
    }

    /// Returns a word for each state, and a line about the next due time.
    pub(super) fn state(&self, now: UnixMillis) -> (Html, String) {
        let has_begun = self.job().is_some_and(|job| job.attempts.holds > 0);
        let next = match (self.overdue(now), self.next_due()) {
            (Some((due, why)), _) => format!("Due {} ago, {why}", text::between(due, now)),
            _ if self.job().is_some_and(Job::is_paused) => "No scheduled runs until resumed.".to_owned(),
            (_, Some(due)) if has_begun => format!("The {} run has started.", text::moment(due, now)),
            (_, Some(due)) if due > now => {
                format!("Next run {}, in {}", text::moment(due, now), text::between(now, due))
            }
            (_, Some(due)) => format!("Next run was due {}, {} ago", text::moment(due, now), text::between(due, now)),
            (_, None) => "Next run unknown.".to_owned(),
        };
        let words = html! {
            @for state in self.states(now) { (badge(text::job_state(state))) " " }
            @if self.job().is_some_and(|job| job.request != 0) { (badge("run requested")) " " }
        };
        (words, next)
    }

    /// Returns so many of the last runs, the oldest first.
    pub(super) fn row(&self, limit: usize, now: UnixMillis) -> Html {
        let runs: Vec<_> = (0..self.holds.list.len()).filter(|at| self.holds.is_run(*at)).take(limit).collect();
        html! {
            @if runs.is_empty() { span.muted { "No runs recorded." } }
            ol.runs aria-label="Recent runs" {
                @for at in runs.into_iter().rev() {
                    @let ((class, word), hold) = (outcome(&self.holds, at), &self.holds.list[at]);
                    li class=(class) {
                        @if let Some(due) = self.holds.facts(at).due_time {
                            strong title={ "Due " (text::date(due)) } { (text::moment(due, now)) }
                        } @else { strong { "requested" } }
                        (holder(&hold.holder))
                        @if let Some(result) = self.holds.result(at) { (super::result(result)) } @else { span { (word) } }
                        div { (text::between(hold.acquire_time, hold.end_time.unwrap_or(now))) }
                    }
                }
            }
        }
    }
}

/// Returns the class of the colour of a run, and the words for it.
fn outcome(holds: &Holds, at: usize) -> (&'static str, &'static str) {
    let is_done = holds.facts(at).is_done || holds.note(at).is_some_and(|note| note.is_done);
    match (holds.result(at).map(|result| result.failed), holds.list[at].end_time) {
        (Some(true), _) => ("failed", "failed"),
        (Some(false), _) => ("completed", "succeeded"),
        (None, None) => ("running", "running"),
        (None, Some(_)) if is_done => ("completed", "completed"),
        (None, Some(_)) => ("abandoned", "not completed"),
    }
}

/// Says how the run of a hold went.
pub(super) fn result(holds: &Holds, at: usize) -> Html {
    let (class, word) = outcome(holds, at);
    html! { span class={ "badge " (class) } { (word) } }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use tenure_lease::{EndReason, HoldFacts};

    use super::*;
    use crate::screens::holds::tests::hold;

    /// Returns a run that was due after 10 s and ended after 20 s. The next one is due after 100 s.
    fn runs(is_done: bool) -> Runs {
        let list = vec![hold("a", 10_000, Some((20_000, EndReason::Released)))];
        let mut holds = Holds { list, facts: vec![HoldFacts::default()], ..Holds::default() };
        (holds.facts[0].due_time, holds.facts[0].is_done) = (Some(UnixMillis(10_000)), is_done);
        let published = json!({ "nextDue": "1970-01-01T00:01:40Z" });
        Runs { holds, view: None, is_held: false, done_until: is_done.then_some(UnixMillis(10_000)), published }
    }

    #[test]
    fn a_run_is_overdue_a_minute_after_it_was_abandoned_or_should_have_begun() {
        let overdue = |runs: Runs, now| runs.overdue(UnixMillis(now)).map(|(due, why)| (due.0, why));
        assert_eq!(overdue(runs(false), 80_000), None);
        assert_eq!(overdue(runs(false), 80_001), Some((10_000, "not completed")));
        assert_eq!(overdue(runs(true), 160_000), None);
        assert_eq!(overdue(runs(true), 160_001), Some((100_000, "not started")));
        assert_eq!(overdue(Runs { is_held: true, ..runs(true) }, 999_000), None);
        assert_eq!(overdue(Runs { done_until: Some(UnixMillis(100_000)), ..runs(true) }, 999_000), None);
        assert_eq!(overdue(Runs { published: json!([{ "nextDue": 1 }]), ..runs(true) }, 999_000), None);
    }
}
