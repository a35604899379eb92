//! Holds the lease of a job as a runner has last read it, and answers questions about its runs.

use std::fmt;

use jiff::Timestamp;
use tenure_client::v1;

use crate::{
    base::text::timestamp,
    output::{jobs::period, results::has_not_started},
};

/// One run of a job.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Run {
    Due(Timestamp),
    /// The run that `tenure jobs run` has asked for.
    Requested,
}

impl Run {
    pub(super) fn of(hold: &v1::Hold) -> Option<Self> {
        if hold.request > 0 { Some(Self::Requested) } else { timestamp(hold.due_time.as_ref()).map(Self::Due) }
    }

    pub(super) fn due(self) -> Option<Timestamp> {
        match self {
            Self::Due(due) => Some(due),
            Self::Requested => None,
        }
    }
}

impl fmt::Display for Run {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Due(due) => write!(f, "the run of {due}"),
            Self::Requested => f.write_str("the requested run"),
        }
    }
}

/// The lease of a job at one moment.
#[derive(Default)]
pub(super) struct Seen {
    pub(super) lease: v1::Lease,
    pub(super) queue: Vec<v1::Waiter>,
    /// The reason why this machine cannot read the schedules.
    pub(super) unreadable: Option<String>,
}

impl Seen {
    /// Returns the record, if a runner has written one.
    pub(super) fn job(&self) -> Option<&v1::Job> {
        period(&self.lease).and(self.lease.job.as_deref())
    }

    pub(super) fn account(&self) -> Option<&v1::job::Account> {
        self.job()?.account.as_ref()
    }

    pub(super) fn period_revision(&self) -> u64 {
        self.lease.job.as_ref().and_then(|job| job.periods.first()).map_or(0, |period| period.revision)
    }

    pub(super) fn next_due(&self) -> Option<Timestamp> {
        timestamp(self.lease.job.as_ref()?.next?.due_time.as_ref())
    }

    /// Returns the time up to which no due time is left to begin.
    pub(super) fn settled_until(&self) -> Option<Timestamp> {
        let settled = self.job().and_then(|job| timestamp(job.settled_until.as_ref()));
        settled.max(timestamp(self.lease.done_until.as_ref()))
    }

    pub(super) fn is_under_way(&self, run: Run) -> bool {
        self.lease.recent_holds.first().is_some_and(|hold| hold.end_time.is_none() && Run::of(hold) == Some(run))
    }

    pub(super) fn attempts(&self, run: Run) -> v1::job::Attempts {
        let attempts =
            self.job().and_then(|job| if run == Run::Requested { job.request_attempts } else { job.attempts });
        attempts.unwrap_or_default()
    }

    /// Returns the recent holds of a run, the newest first.
    pub(super) fn holds(&self, run: Run) -> impl Iterator<Item = &v1::Hold> {
        let holds = self.lease.recent_holds.iter().filter(move |hold| Run::of(hold) == Some(run));
        holds.take(self.attempts(run).holds as usize)
    }

    /// Returns how often the command of a run has failed. An attempt that did not start uses no retry up.
    pub(super) fn failures(&self, run: Run) -> u32 {
        let unstarted = self.holds(run).flat_map(|hold| &hold.result).filter(|result| has_not_started(result));
        unstarted.fold(self.attempts(run).failures, |failures, _| failures.saturating_sub(1))
    }
}
