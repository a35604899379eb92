//! What a lease knows of the work under it: results, the record of a job, and the state of a group. The messages of the
//! same names in `tenure.v1` describe the fields. All times are those of the wall clock, because schedules are.
#![allow(missing_docs, reason = "the protocol has the documentation")]

use std::sync::Arc;

use super::{
    account::{Account, LeftOut},
    time::UnixMillis,
};

/// The time for which a runner counts after it was heard.
pub(crate) const RUNNER_MS: u64 = 180_000;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HoldResult {
    pub failed: bool,
    pub code: i32,
    pub message: Arc<str>,
}

/// The result and the attempt of one hold.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HoldNote {
    pub token: u64,
    pub result: Option<Arc<HoldResult>>,
    pub attempt: u32,
    pub request: u64,
    /// True if the hold has completed its request.
    pub is_done: bool,
}

impl HoldResult {
    /// Returns a failure that the table itself reports. Snapshots store the message, so it cannot be reworded.
    pub(crate) fn failure(message: &str) -> Arc<Self> {
        Arc::new(Self { failed: true, code: 0, message: message.into() })
    }

    /// Returns the failure of a run or a shard whose hold has expired.
    pub(crate) fn expired() -> Arc<Self> {
        Self::failure("the hold has expired")
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Work {
    pub results: Option<Results>,
    /// The notes of the newest holds that have one, oldest first.
    pub(crate) notes: Vec<HoldNote>,
    pub job: Option<Arc<Job>>,
    /// The number of shards of a group whose last worker is gone without leaving.
    pub(crate) missed: u32,
    pub(crate) failing: u32,
    pub(crate) left_out: u32,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Results {
    pub failures: u32,
    pub last_success_time: Option<UnixMillis>,
    pub last: Arc<HoldResult>,
    pub last_time: UnixMillis,
    pub last_request: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Job {
    /// The newest periods, the present one first.
    pub periods: Vec<Arc<Period>>,
    pub next: Option<NextRun>,
    pub attempts: Attempts,
    pub settled_until: UnixMillis,
    pub request: u64,
    pub request_attempts: Attempts,
    pub(crate) runners: Vec<Runner>,
    /// The time at which any runner was heard last, also one that has left since.
    pub(crate) heard_time: UnixMillis,
    /// The time at which the last attempt at the next run has ended.
    pub(crate) tried_time: UnixMillis,
    pub(crate) resume_time: UnixMillis,
    /// `None` until the record is first written under cluster version 9.
    pub account: Option<Account>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Period {
    pub since: UnixMillis,
    pub revision: u64,
    pub schedules: Vec<Arc<str>>,
    pub time_zone: Arc<str>,
    pub paused: bool,
}

/// In a command, a `start_by` or `finish_by` of 0 stands for its default.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct NextRun {
    pub due_time: UnixMillis,
    pub start_by: UnixMillis,
    pub finish_by: UnixMillis,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Attempts {
    pub holds: u32,
    pub failures: u32,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Runner {
    pub name: Arc<str>,
    pub heard_time: UnixMillis,
    pub schedule_digest: u32,
}

/// The numbers are those of `tenure.v1.Job.State`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum JobState {
    Failing = 1,
    Overdue,
    WithoutRunner,
    Paused,
    Running,
    Idle,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Group {
    pub shards: u32,
    pub workers: u32,
    pub without_holder: u32,
    pub failing: u32,
    pub left_out: u32,
}

/// What a lease is used for. The numbers are those of `tenure.v1.ListRequest.Kind`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Kind {
    Job = 1,
    Group,
}

/// A change of the record of a job, as `tenure.v1.UpdateJobRequest` describes it.
#[derive(Clone, Debug)]
pub enum JobAction {
    Attend(Attend),
    Leave(Arc<str>),
    Pause,
    Resume,
    Run,
    Cancel,
    /// Skips the due times up to now that have not begun. The caller may know which those are.
    Skip(Option<LeftOut>),
    Acknowledge,
    /// Requests a run that has this due time as its date.
    Repeat(UnixMillis),
    CancelRun(RunId),
}

/// One run of a job.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RunId {
    Due(UnixMillis),
    Request(u64),
}

#[derive(Clone, Debug, Default)]
pub struct Attend {
    pub runner: Arc<str>,
    pub schedules: Vec<Arc<str>>,
    pub time_zone: Arc<str>,
    pub next: Option<NextRun>,
    pub if_period_revision: u64,
    pub if_due_time: Option<UnixMillis>,
    pub gives_up: bool,
    pub left_out: Option<LeftOut>,
    pub schedule_digest: u32,
    pub paused: bool,
    /// The request that the runner gives up, or 0.
    pub request: u64,
}

impl Work {
    pub(crate) const NONE: &Self =
        &Self { results: None, notes: Vec::new(), job: None, missed: 0, failing: 0, left_out: 0 };

    #[must_use]
    pub fn note(&self, token: u64) -> Option<&HoldNote> {
        self.notes.iter().rfind(|note| note.token == token)
    }

    #[must_use]
    pub fn account(&self) -> Option<&Account> {
        self.job.as_ref()?.account.as_ref()
    }

    /// Tells whether the last run has failed, and nobody has acknowledged that.
    pub(crate) fn is_failing(&self) -> bool {
        self.results.as_ref().is_some_and(|results| results.failures > 0)
            && !self.account().is_some_and(|account| account.is_acknowledged)
    }

    /// Tells whether the lease must stay until it is deleted, because nobody would miss its work otherwise.
    pub(crate) fn keeps_lease(&self) -> bool {
        self.missed != 0
            || self.job.as_ref().is_some_and(|job| !job.periods.is_empty())
            || self.account().is_some_and(|account| !account.is_provisional)
    }

    /// Returns the bytes that count for quotas.
    pub(crate) fn counted_bytes(&self) -> u64 {
        self.job.iter().flat_map(|job| &job.periods).map(|period| period.counted_bytes()).sum()
    }

    /// Estimates the memory. The number decides which events are kept, so its rule belongs to the cluster version.
    pub(crate) fn bytes(&self) -> usize {
        let results = self.notes.iter().map(|note| note.result.as_ref().map_or(0, |result| result.message.len()));
        let runners = self.job.iter().flat_map(|job| &job.runners).map(|runner| runner.name.len());
        let records = self.account().map_or(0, |account| account.left_out.len());
        results.chain(runners).map(|text| text + 32).sum::<usize>() + self.counted_bytes() as usize + records * 40
    }
}

impl Period {
    pub(crate) fn counted_bytes(&self) -> u64 {
        self.schedules.iter().chain([&self.time_zone]).map(|text| text.len() as u64).sum()
    }
}

impl Job {
    #[must_use]
    pub fn is_paused(&self) -> bool {
        self.periods.first().is_some_and(|period| period.paused)
    }

    #[must_use]
    pub fn has_schedules(&self) -> bool {
        self.periods.first().is_some_and(|period| !period.schedules.is_empty())
    }

    #[must_use]
    pub fn period_revision(&self) -> u64 {
        self.periods.first().map_or(0, |period| period.revision)
    }

    #[must_use]
    pub fn next_due(&self) -> Option<UnixMillis> {
        self.next.map(|next| next.due_time)
    }

    /// Returns the runners that count at this time.
    pub fn runners(&self, wall: UnixMillis) -> impl Iterator<Item = &Runner> {
        self.runners.iter().filter(move |runner| wall.0.saturating_sub(runner.heard_time.0) <= RUNNER_MS)
    }

    /// Tells whether a pause has taken this due time. One that has begun only waits for the end of the pause.
    pub(crate) fn is_in_pause(&self, due_time: UnixMillis) -> bool {
        // The runs of a pause all begin at its end.
        if bug!("bug_pause_made_up") {
            return false;
        }
        let has_begun = self.next_due() == Some(due_time) && self.attempts.holds > 0;
        !has_begun && self.periods.iter().find(|period| period.since < due_time).is_some_and(|period| period.paused)
    }

    /// Tells whether a program has left its run unfinished. No runner waits for that run, though the program may retry it.
    pub(crate) fn is_abandoned(&self, is_held: bool) -> bool {
        !self.has_schedules() && self.attempts.holds > 0 && !is_held
    }

    /// Returns the time from which the next run is late. `running` is the due time that holds the lease.
    pub(super) fn late_from(&self, next: NextRun, running: Option<UnixMillis>) -> Option<UnixMillis> {
        if self.is_abandoned(running.is_some()) && self.account.as_ref().is_some_and(|account| account.is_acknowledged)
        {
            return None;
        }
        // A job is never overdue while its lease is held.
        if bug!("bug_hung_run_is_healthy") && running.is_some() && self.attempts.holds > 0 {
            return None;
        }
        let late_from = match self.attempts.holds {
            // A program tells nothing until its first run after a pause, which is at most one interval away.
            0 if !self.has_schedules() && self.is_in_pause(next.due_time) => {
                UnixMillis(self.resume_time.0.saturating_add(next.finish_by.0.saturating_sub(next.due_time.0)))
            }
            0 => next.start_by,
            _ if running == Some(next.due_time) => next.finish_by,
            _ => next.start_by.max(self.tried_time).min(next.finish_by),
        };
        Some(late_from)
    }
}

impl JobState {
    pub const ALL: [Self; 6] =
        [Self::Failing, Self::Overdue, Self::WithoutRunner, Self::Paused, Self::Running, Self::Idle];

    /// Tells whether somebody must be told.
    #[must_use]
    pub fn is_trouble(self) -> bool {
        self < Self::Paused
    }
}
