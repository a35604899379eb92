//! Sums up the scheduled runs of a lease, and has the holder data of `tenure cron`.

use jiff::{SignedDuration, Timestamp};
use serde::{Deserialize, Serialize};
use tenure_client::v1::{self, job, lease::State};

use crate::{
    base::{command, text::timestamp},
    output::{
        jobs, left_out,
        rows::time_or_dash,
        table::{Cell, Paint},
    },
};

/// The time for which a run may have no holder before it is overdue.
const GRACE: SignedDuration = SignedDuration::from_secs(60);

/// The data that `tenure cron` publishes with each grant.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Published {
    pub(crate) schedule: String,
    pub(crate) time_zone: String,
    /// The due time after that of the hold.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(crate) next_due: String,
}

impl Published {
    /// Returns what the record of a job says, or else its holder data.
    pub(crate) fn of(lease: &v1::Lease) -> Option<Self> {
        let of_holder: Option<Self> = serde_json::from_slice(&lease.holder_data).ok();
        let Some(period) = jobs::period(lease) else { return of_holder };
        // The record has a run as its next one until that is over. Its holder has published the one after it.
        let has_begun = lease.job.as_ref()?.attempts.is_some_and(|attempts| attempts.holds > 0);
        let following: Option<Timestamp> = of_holder.filter(|_| has_begun).and_then(|it| it.next_due.parse().ok());
        let next_due = Schedule::of(lease)?.next_due.map(|due| following.unwrap_or(due).max(due).to_string());
        let next_due = next_due.unwrap_or_default();
        Some(Self { schedule: period.schedules.join("; "), time_zone: period.time_zone.clone(), next_due })
    }
}

/// The next run of a lease, and how its job is doing.
#[derive(Clone, Default)]
pub(crate) struct Schedule {
    pub(crate) next_due: Option<Timestamp>,
    /// The states that the cluster has told.
    states: Vec<job::State>,
    /// For a job whose next run the cluster does not know, the time since which a run has had no holder.
    unheld_since: Option<Timestamp>,
}

impl Schedule {
    /// Returns `None` for a lease that has no runs.
    pub(crate) fn of(lease: &v1::Lease) -> Option<Self> {
        let newest = lease.recent_holds.first().filter(|hold| hold.due_time.is_some());
        let states = match &lease.job {
            Some(job) => job.states().collect(),
            None if lease.due_time.is_some() => vec![job::State::Running],
            None if lease.done_until.is_some() || newest.is_some() => vec![job::State::Idle],
            None => return None,
        };
        let (next, is_paused) = (lease.job.as_ref().and_then(|job| job.next), states.contains(&job::State::Paused));
        if is_paused || next.is_some() || jobs::period(lease).is_some() {
            let next_due = next.filter(|_| !is_paused).and_then(|next| timestamp(next.due_time.as_ref()));
            return Some(Self { next_due, states, unheld_since: None });
        }
        let published: serde_json::Value = serde_json::from_slice(&lease.holder_data).unwrap_or_default();
        let next_due = published["nextDue"].as_str().and_then(|time| time.parse().ok());
        let next_due = next_due.filter(|due| Some(*due) > timestamp(lease.done_until.as_ref()));
        // Only a job that was stored before cluster version 9 can be overdue without the cluster knowing it.
        if left_out::account(lease).is_some() {
            return Some(Self { next_due, states, unheld_since: None });
        }
        let abandoned = newest.filter(|hold| !hold.done).and_then(|hold| timestamp(hold.end_time.as_ref()));
        let unheld_since = next_due.into_iter().chain(abandoned).min().filter(|_| lease.state() != State::Held);
        Some(Self { next_due, states, unheld_since })
    }

    /// Returns all states that apply, the worst first.
    pub(crate) fn states(&self, now: Timestamp) -> Vec<job::State> {
        let mut states = self.states.clone();
        if self.unheld_since.is_some_and(|time| now.duration_since(time) > GRACE) {
            states.retain(|state| ![job::State::Idle, job::State::Overdue].contains(state));
            states.push(job::State::Overdue);
        }
        states
    }
}

/// The state of a lease that has runs.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Runs {
    /// `None` if the runs come from the scheduler of a program.
    #[serde(flatten)]
    published: Option<Published>,
    overdue: bool,
}

impl Runs {
    /// Returns `None` for a lease without runs. The lease must have its recent holds.
    pub(crate) fn of(lease: &v1::Lease, now: Timestamp) -> Option<Self> {
        let overdue = Schedule::of(lease)?.states(now).contains(&job::State::Overdue);
        Some(Self { published: Published::of(lease), overdue })
    }

    pub(crate) fn remarks(&self, lease: &v1::Lease) -> Vec<String> {
        let place = format!("{}/{}", lease.namespace, lease.name);
        let mut remarks = vec![match timestamp(lease.done_until.as_ref()) {
            Some(time) => format!("{place} has completed its runs up to {time}."),
            None if lease.results.is_some() => format!("{place} has not completed a scheduled run yet."),
            None => format!("{place} has no completed run yet."),
        }];
        if let Some(due) = timestamp(lease.due_time.as_ref()).filter(|_| lease.state() == State::Held) {
            remarks.push(format!("{} is working on the run of {due}.", lease.holder));
        }
        if let Some(Published { schedule, time_zone, next_due }) = &self.published {
            let next = if next_due.is_empty() {
                String::new()
            } else {
                format!(", and the next scheduled time is {next_due}")
            };
            remarks.push(format!("Its schedule is '{schedule}' in {time_zone}{next}."));
        }
        let named = Schedule::of(lease).and_then(|schedule| schedule.next_due).filter(|_| self.published.is_none());
        if let Some(due) = named.filter(|due| Some(*due) > timestamp(lease.due_time.as_ref())) {
            let has_begun = lease.job.iter().flat_map(|job| job.attempts).any(|attempts| attempts.holds > 0);
            remarks.push(if has_begun {
                format!("The run of {due} is not completed.")
            } else {
                format!("Its next scheduled time is {due}.")
            });
        }
        remarks.extend(jobs::remarks(lease));
        if left_out::account(lease).is_some_and(|account| account.has_missed) {
            let acknowledge = command::tenure(&["jobs", "ack", &lease.name], &[("-n", &lease.namespace)]);
            remarks
                .push(format!("{place} is overdue for a missed run, until a run succeeds or until `{acknowledge}`."));
        } else if self.overdue {
            let why = if lease.state() == State::Held {
                "the current holder has kept a run waiting"
            } else {
                "a run has had no holder"
            };
            remarks.push(format!("{place} is overdue: {why} for more than a minute."));
        }
        remarks
    }
}

/// Formats the columns DUE and COMPLETED of a hold.
pub(crate) fn run(hold: &v1::Hold) -> [Cell; 2] {
    let completed = match (hold.due_time, hold.done, hold.end_time) {
        (None, ..) if hold.request == 0 => "-".into(),
        (_, true, _) if hold.result.as_ref().is_some_and(|result| result.failed) => "yes".into(),
        (_, true, _) => Cell("yes".into(), Paint::Green),
        (_, false, None) => "running".into(),
        (_, false, Some(_)) => Cell("no".into(), Paint::Red),
    };
    [if hold.request > 0 { "requested".into() } else { time_or_dash(hold.due_time).into() }, completed]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn run_is_overdue_after_a_minute_without_a_holder() {
        let at = |seconds| Some(prost_types::Timestamp { seconds, nanos: 0 });
        let overdue = |lease: &v1::Lease, now| Runs::of(lease, Timestamp::from_second(now).unwrap()).unwrap().overdue;
        let mut lease = v1::Lease {
            holder_data: r#"{"schedule":"@hourly","timeZone":"UTC","nextDue":"1970-01-01T02:00:00Z"}"#.into(),
            done_until: at(3_600),
            recent_holds: vec![v1::Hold { due_time: at(3_600), end_time: at(3_610), done: true, ..Default::default() }],
            ..Default::default()
        };
        assert_eq!([7_260, 7_261].map(|now| overdue(&lease, now)), [false, true]);
        assert!(!overdue(&v1::Lease { done_until: at(7_200), ..lease.clone() }, 9_000));
        lease.recent_holds[0].done = false;
        assert_eq!([3_670, 3_671].map(|now| overdue(&lease, now)), [false, true]);
        lease.set_state(State::Held);
        assert!(!overdue(&lease, 9_000));
        assert!(Runs::of(&v1::Lease::default(), Timestamp::UNIX_EPOCH).is_none());
    }
}
