//! The schedule of one lease: the row of its runs, its next due time, and whether it is overdue.

use std::{collections::BTreeSet, sync::Arc};

use maud::{Markup, html};
use serde_json::Value;
use tenure_lease::{Event, LeaseKey, LeaseRef, LeaseState, UnixMillis};

use super::{badge, holder, holds::Holds};
use crate::{LeaseReport, Replica, text};

/// The time after which a run that is missing counts as overdue.
const PATIENCE_MS: u64 = 60_000;
/// The number of schedules that one page examines for being overdue. Each needs a look into the table.
pub(super) const MAX_EXAMINED: usize = 10_000;

/// Returns the test of whether a lease has runs. Until one is completed, only its recent changes tell of them.
pub(super) fn finder<'a>(changes: &'a [Arc<Event>]) -> impl Fn(&LeaseRef<'a>) -> bool {
    let first_runs = changes.iter().map(|change| &*change.lease).filter(|lease| {
        let standing = lease.standing();
        standing.due_time.is_some() && standing.done_until.is_none()
    });
    let begun: BTreeSet<(&str, &str)> = first_runs.map(|lease| (&*lease.namespace, &*lease.name)).collect();
    move |lease| {
        let standing = lease.standing();
        standing.done_until.is_some()
            || standing.due_time.is_some()
            || (lease.state() != LeaseState::Held && begun.contains(&lease.key()))
    }
}

/// The runs of a lease at one moment.
pub(super) struct Runs {
    holds: Holds,
    is_held: bool,
    done_until: Option<UnixMillis>,
    /// The holder data, in which `tenure cron` publishes its schedule. Any holder can write anything there.
    published: Value,
}

impl Runs {
    /// Returns `None` for a lease that has no runs.
    pub(super) fn of(replica: &dyn Replica, report: &LeaseReport) -> Option<Self> {
        let (holds, done_until) = (Holds::recent(replica, report), report.lease.standing().done_until);
        (done_until.is_some() || holds.facts.iter().any(|facts| facts.due_time.is_some())).then(|| Self {
            holds,
            is_held: report.lease.holder.is_some(),
            done_until,
            published: serde_json::from_slice(&report.lease.holder_data).unwrap_or_default(),
        })
    }

    pub(super) fn look_up(replica: &dyn Replica, lease: &LeaseRef<'_>) -> Option<Self> {
        Self::of(replica, &replica.lease(&LeaseKey::trusted(lease.key().0, lease.key().1), 0)?)
    }

    /// Returns the published due time, unless that is done.
    fn next_due(&self) -> Option<UnixMillis> {
        let time: jiff::Timestamp = self.published["nextDue"].as_str()?.parse().ok()?;
        Some(UnixMillis(time.as_millisecond().try_into().ok()?)).filter(|time| Some(*time) > self.done_until)
    }

    /// Returns the due time that is overdue, and why.
    pub(super) fn overdue(&self, now: UnixMillis) -> Option<(UnixMillis, &'static str)> {
        let is_long_past = |time: &UnixMillis| now.0.saturating_sub(time.0) > PATIENCE_MS;
        let (newest, end) = (self.holds.facts(0), self.holds.list.first().and_then(|hold| hold.end_time));
        let abandoned = newest.due_time.filter(|_| !newest.is_done && end.as_ref().is_some_and(is_long_past));
        let missed = || self.next_due().filter(is_long_past).map(|due| (due, "not begun"));
        abandoned.map(|due| (due, "not completed")).or_else(missed).filter(|_| !self.is_held)
    }

    /// Says what the schedule is, if it is published.
    pub(super) fn schedule(&self) -> Markup {
        html! {
            @if let Some(schedule) = self.published["schedule"].as_str() {
                code { (holder(schedule)) }
                @if let Some(zone) = self.published["timeZone"].as_str() { " " (holder(zone)) }
            } @else { "No schedule is published." }
        }
    }

    /// Returns a word for the state, and a line about the next due time.
    pub(super) fn state(&self, now: UnixMillis) -> (Markup, String) {
        if let Some((due, why)) = self.overdue(now) {
            return (badge("overdue"), format!("Due {} ago, {why}", text::between(due, now)));
        }
        let next = match self.next_due() {
            Some(due) if due > now => format!("Next due {}, in {}", text::moment(due, now), text::between(now, due)),
            Some(due) => format!("Next due {}, {} ago", text::moment(due, now), text::between(due, now)),
            None => "The next due time is not known.".to_owned(),
        };
        (badge(if self.is_held { "running" } else { "idle" }), next)
    }

    /// Returns the runs among so many of the last holds, the oldest first.
    pub(super) fn row(&self, limit: usize, now: UnixMillis) -> Markup {
        let runs =
            (0..self.holds.list.len().min(limit)).rev().filter_map(|at| Some((at, self.holds.facts(at).due_time?)));
        html! {
            ol.runs aria-label="The last runs" {
                @for (at, due) in runs {
                    @let (class, word) = outcome(&self.holds, at);
                    li class=(class) {
                        strong title={ "Due " (text::date(due)) } { (text::moment(due, now)) }
                        (holder(&self.holds.list[at].holder))
                        span { (word) }
                    }
                }
            }
        }
    }

    pub(super) fn section(&self, now: UnixMillis) -> Markup {
        let (word, next) = self.state(now);
        html! {
            h2 { "Runs" }
            div.card.schedule {
                p { (word) " " (next) }
                (self.row(usize::MAX, now))
                small { (self.schedule()) " · Due times are in UTC." }
            }
        }
    }
}

/// Returns the class of the colour of a run, and the words for it.
fn outcome(holds: &Holds, at: usize) -> (&'static str, &'static str) {
    match (holds.facts(at).is_done, holds.list[at].end_time) {
        (true, _) => ("completed", "completed"),
        (false, None) => ("running", "running"),
        (false, Some(_)) => ("abandoned", "not completed"),
    }
}

/// Says whether the run of a hold was completed.
pub(super) fn result(holds: &Holds, at: usize) -> Markup {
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
        let mut holds = Holds { list, facts: vec![HoldFacts::default()] };
        (holds.facts[0].due_time, holds.facts[0].is_done) = (Some(UnixMillis(10_000)), is_done);
        let published = json!({ "nextDue": "1970-01-01T00:01:40Z" });
        Runs { holds, is_held: false, done_until: is_done.then_some(UnixMillis(10_000)), published }
    }

    #[test]
    fn a_run_is_overdue_a_minute_after_it_was_abandoned_or_should_have_begun() {
        let overdue = |runs: Runs, now| runs.overdue(UnixMillis(now)).map(|(due, why)| (due.0, why));
        assert_eq!(overdue(runs(false), 80_000), None);
        assert_eq!(overdue(runs(false), 80_001), Some((10_000, "not completed")));
        assert_eq!(overdue(runs(true), 160_000), None);
        assert_eq!(overdue(runs(true), 160_001), Some((100_000, "not begun")));
        assert_eq!(overdue(Runs { is_held: true, ..runs(true) }, 999_000), None);
        assert_eq!(overdue(Runs { done_until: Some(UnixMillis(100_000)), ..runs(true) }, 999_000), None);
        assert_eq!(overdue(Runs { published: json!([{ "nextDue": 1 }]), ..runs(true) }, 999_000), None);
    }
}
