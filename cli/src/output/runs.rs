//! Sums up the scheduled runs of a lease, and has the holder data of `tenure cron`.

use jiff::{SignedDuration, Timestamp};
use serde::{Deserialize, Serialize};
use tenure_client::v1::{self, lease::State};

use crate::{
    base::text::timestamp,
    output::{
        rows::time_or_dash,
        table::{Cell, Paint},
    },
};

/// The columns that a history has if a hold has a due time.
pub(crate) const RUN: &[&str] = &["DUE", "COMPLETED"];
/// The time for which a run may have no holder before it is overdue.
const GRACE: SignedDuration = SignedDuration::from_secs(60);

/// The data that `tenure cron` publishes with each grant.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Published {
    pub(crate) schedule: String,
    pub(crate) time_zone: String,
    /// The due time after that of the hold.
    pub(crate) next_due: String,
}

/// The times by which the next run of a lease is overdue.
#[derive(Clone, Default)]
pub(crate) struct Schedule {
    /// The due time that `tenure cron` has published, unless that is done.
    pub(crate) next_due: Option<Timestamp>,
    /// The end of the newest hold, if that has left its run undone.
    abandoned_at: Option<Timestamp>,
}

impl Schedule {
    /// Returns `None` for a lease that has no runs.
    pub(crate) fn of(lease: &v1::Lease) -> Option<Self> {
        let newest = lease.recent_holds.first().filter(|hold| hold.due_time.is_some());
        (lease.done_until.is_some() || lease.due_time.is_some() || newest.is_some()).then(|| {
            let published: serde_json::Value = serde_json::from_slice(&lease.holder_data).unwrap_or_default();
            let next_due = published["nextDue"].as_str().and_then(|time| time.parse().ok());
            Self {
                next_due: next_due.filter(|due| Some(*due) > timestamp(lease.done_until.as_ref())),
                abandoned_at: newest.filter(|hold| !hold.done).and_then(|hold| timestamp(hold.end_time.as_ref())),
            }
        })
    }

    /// Tells whether a run is overdue, if nobody holds the lease.
    pub(crate) fn is_overdue(&self, now: Timestamp) -> bool {
        [self.next_due, self.abandoned_at].into_iter().flatten().any(|time| now.duration_since(time) > GRACE)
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
        let overdue = Schedule::of(lease)?.is_overdue(now) && lease.state() != State::Held;
        Some(Self { published: serde_json::from_slice(&lease.holder_data).ok(), overdue })
    }

    pub(crate) fn remarks(&self, lease: &v1::Lease) -> Vec<String> {
        let place = format!("{}/{}", lease.namespace, lease.name);
        let mut remarks = vec![match timestamp(lease.done_until.as_ref()) {
            Some(time) => format!("{place} is done until {time}."),
            None => format!("{place} has no completed run yet."),
        }];
        if let Some(due) = timestamp(lease.due_time.as_ref()).filter(|_| lease.state() == State::Held) {
            remarks.push(format!("{} has the run of {due}.", lease.holder));
        }
        if let Some(Published { schedule, time_zone, next_due }) = &self.published {
            remarks.push(format!("Its schedule is '{schedule}' in {time_zone}, and the next due time is {next_due}."));
        }
        if self.overdue {
            remarks.push(format!("{place} is overdue: a run has had no holder for more than a minute."));
        }
        remarks
    }
}

/// Formats the columns [`RUN`] of a hold.
pub(crate) fn run(hold: &v1::Hold) -> [Cell; 2] {
    let completed = match (hold.due_time, hold.done, hold.end_time) {
        (None, ..) => "-".into(),
        (_, true, _) => Cell("yes".into(), Paint::Green),
        (_, false, None) => "running".into(),
        (_, false, Some(_)) => Cell("no".into(), Paint::Red),
    };
    [time_or_dash(hold.due_time).into(), completed]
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
