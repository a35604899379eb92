//! What has become of the due times of a job that were not run to their end. The messages of the same names in `tenure.v1`
//! describe the fields.
#![allow(missing_docs, reason = "the protocol has the documentation")]

use super::time::UnixMillis;

/// The number of records that a job keeps.
const MAX_RECORDS: usize = 8;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Account {
    /// The newest records, oldest first.
    pub left_out: Vec<LeftOut>,
    pub missed: u64,
    pub given_up: u64,
    pub skipped: u64,
    pub has_missed: bool,
    pub is_acknowledged: bool,
    pub request_due_time: Option<UnixMillis>,
    pub is_repeat: bool,
    /// The time up to which an operator has skipped all due times that had not begun.
    pub(crate) skipped_until: UnixMillis,
    /// True if a grant created the job and no run has failed since. Such an account does not suspend the lease's retention.
    pub(crate) is_provisional: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeftOut {
    pub first: UnixMillis,
    pub last: UnixMillis,
    pub count: u64,
    pub reason: LeftOutReason,
    pub outcome: LeftOutOutcome,
    pub time: UnixMillis,
}

/// The numbers are those of `tenure.v1.LeftOut.Reason`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeftOutReason {
    Unknown = 1,
    NoRunner,
    TooLate,
    Replaced,
    Unfinished,
    Overlap,
    Pause,
    Operator,
    Restore,
}

/// The numbers are those of `tenure.v1.LeftOut.Outcome`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeftOutOutcome {
    Missed = 1,
    GivenUp,
    Skipped,
}

impl LeftOutReason {
    pub const ALL: [Self; 9] = [
        Self::Unknown,
        Self::NoRunner,
        Self::TooLate,
        Self::Replaced,
        Self::Unfinished,
        Self::Overlap,
        Self::Pause,
        Self::Operator,
        Self::Restore,
    ];
}

impl LeftOut {
    /// Returns a record with the outcome that follows from its reason. The table sets its time.
    #[must_use]
    pub const fn new(first: UnixMillis, last: UnixMillis, count: u64, reason: LeftOutReason) -> Self {
        use LeftOutReason as Reason;
        let outcome = match reason {
            Reason::Overlap | Reason::Pause | Reason::Operator => LeftOutOutcome::Skipped,
            Reason::Unfinished => LeftOutOutcome::GivenUp,
            Reason::Unknown | Reason::NoRunner | Reason::TooLate | Reason::Replaced | Reason::Restore => {
                LeftOutOutcome::Missed
            }
        };
        Self { first, last, count, reason, outcome, time: UnixMillis(0) }
    }

    pub(crate) const fn single(due_time: UnixMillis, reason: LeftOutReason) -> Self {
        Self::new(due_time, due_time, 1, reason)
    }

    /// Returns the number of due times as which the record counts in totals.
    pub(crate) fn weight(&self) -> u64 {
        self.count.max(1)
    }
}

impl Account {
    /// Returns the last due time that was left out. One that is far ahead of `wall` is the mistake of a caller.
    pub(crate) fn left_out_until(&self, wall: UnixMillis) -> UnixMillis {
        let lasts =
            self.left_out.iter().map(|record| record.last).filter(|last| last.0 <= wall.0.saturating_add(60_000));
        lasts.fold(self.skipped_until, UnixMillis::max)
    }

    pub(crate) fn add(&mut self, record: LeftOut) {
        let total = match record.outcome {
            LeftOutOutcome::Missed => &mut self.missed,
            LeftOutOutcome::GivenUp => &mut self.given_up,
            LeftOutOutcome::Skipped => &mut self.skipped,
        };
        *total = total.saturating_add(record.weight());
        self.has_missed |= record.outcome == LeftOutOutcome::Missed;
        if self.left_out.len() >= MAX_RECORDS {
            // The most frequent outcome makes room, so that routine skips do not push the one missed night out.
            let frequency = |at: &usize| {
                let outcome = self.left_out[*at].outcome;
                self.left_out.iter().filter(|other| other.outcome == outcome).count()
            };
            let oldest = (0..self.left_out.len()).rev().max_by_key(frequency).unwrap_or(0);
            self.left_out.remove(oldest);
        }
        self.left_out.reserve_exact(1);
        self.left_out.push(record);
    }
}
