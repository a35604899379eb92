//! The schedule of a lease: its next due time, and whether a run is overdue.

use jiff::{SignedDuration, Timestamp};
use tenure_client::v1;

use crate::base::text::timestamp;

/// The time after which a run that is missing counts as overdue.
const PATIENCE: SignedDuration = SignedDuration::from_secs(60);

#[derive(Clone, Default)]
pub(super) struct Schedule {
    /// The due time that `tenure cron` has published, unless that is done.
    pub(super) next_due: Option<Timestamp>,
    /// The end of the newest hold, if that has left its run undone.
    abandoned_at: Option<Timestamp>,
}

impl Schedule {
    /// Returns `None` for a lease that has no runs.
    pub(super) fn of(lease: &v1::Lease) -> Option<Self> {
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
    pub(super) fn is_overdue(&self, now: Timestamp) -> bool {
        [self.next_due, self.abandoned_at].into_iter().flatten().any(|time| now.duration_since(time) > PATIENCE)
    }
}
