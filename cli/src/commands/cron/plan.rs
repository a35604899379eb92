//! Decides what a runner does next, from the record of its job, its flags and the time. It reads no clock and makes no call.
//!
//! **Invariant**: a runner asks only for the next run of the record, or for the requested one. When it moves the next run,
//! it names every due time that it passes and that has not begun. The cluster gives an outcome to one that has.

use std::time::Duration;

use jiff::Timestamp;
use tenure_client::v1::{self, NextRun, left_out::Reason};

use super::{
    CatchUp, Overlap,
    seen::{Run, Seen},
    timetable::Timetable,
};
use crate::{
    base::text::{timestamp, wire_time},
    output::results::has_not_started,
};

/// The time that other runners have to ask for a run which this one would leave out as missed.
const OTHERS_FIRST: Duration = Duration::from_secs(3);
/// The time for which a schedule stays after its last runner has gone, so that a restart of that runner changes nothing.
const ORPHAN_GRACE: Duration = Duration::from_secs(30);
/// The longest pause before a retry. A run that has had no holder for a minute is overdue.
const MAX_RETRY_PAUSE: Duration = Duration::from_secs(45);
/// With `--overlap skip` and no timeout, a run may take this long, or until the third due time after it.
const SKIPPING_TIME: Duration = Duration::from_secs(3600);
/// With `--catch-up recent`, a run may start this long after its due time.
pub(super) const MAX_RECENT_DELAY: Duration = Duration::from_mins(5);
const SECOND: Duration = Duration::from_secs(1);

pub(super) fn plus(time: Timestamp, duration: Duration) -> Timestamp {
    time.checked_add(duration).unwrap_or(Timestamp::MAX)
}

pub(super) fn minus(time: Timestamp, duration: Duration) -> Timestamp {
    time.checked_sub(duration).unwrap_or(Timestamp::MIN)
}

/// Returns the pause after so many failures of one run.
pub(super) fn retry_pause(failures: u32) -> Duration {
    Duration::from_secs(2_u64.saturating_pow(failures)).min(MAX_RETRY_PAUSE)
}

/// Returns the FNV-1a hash of a text, which is the same on all machines and in all releases.
pub(super) fn hash(text: &str) -> u64 {
    text.bytes().fold(0xcbf2_9ce4_8422_2325, |hash: u64, byte| (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3))
}

/// Returns the number by which a runner tells the others which schedules it was started with.
pub(super) fn digest(schedules: &[String], time_zone: &str) -> u32 {
    let hash = hash(&format!("{}\n{time_zone}", schedules.join("\n")));
    u32::try_from(hash >> 32).unwrap_or_default().max(1)
}

/// The flags of a runner that bear on its plan.
#[derive(Clone, Copy, Debug)]
pub(super) struct Flags {
    pub(super) catch_up: CatchUp,
    pub(super) overlap: Overlap,
    pub(super) at_most_once: bool,
    pub(super) start_within: Option<Duration>,
    /// The longest time of one attempt: `--run-timeout`, and the time to stop.
    pub(super) attempt_time: Option<Duration>,
    pub(super) retries: u32,
    pub(super) max_attempts: Option<u32>,
    /// The time by which `--jitter` delays each run.
    pub(super) delay: Duration,
}

impl Flags {
    /// Tells whether a standby waits in the queue. There it would get a run without its pause, or beyond its attempts.
    pub(super) fn queues(&self) -> bool {
        self.retries == 0 && self.max_attempts.is_none()
    }

    fn has_no_attempt_left(&self, seen: &Seen, run: Run) -> bool {
        self.max_attempts.is_some_and(|max| seen.attempts(run).holds >= max)
    }

    /// Tells whether a run is tried again if the attempt that holds it fails.
    pub(super) fn is_retried(&self, seen: &Seen, run: Run) -> bool {
        let is_in_record = run == Run::Requested || seen.next_due() == run.due();
        is_in_record && seen.failures(run) < self.retries && !self.has_no_attempt_left(seen, run)
    }

    /// Tells whether `--start-within` expires during the pause that follows a failure at `now`.
    pub(super) fn is_retry_too_late(&self, seen: &Seen, run: Run, now: Timestamp) -> bool {
        let retry = plus(now, retry_pause(seen.failures(run).saturating_add(1)));
        run.due().zip(self.start_within).is_some_and(|(due, limit)| plus(due, limit) <= retry)
    }

    /// Returns the times by which a run is overdue.
    pub(super) fn expected(&self, timetable: &Timetable, due: Timestamp) -> NextRun {
        let skips = self.overlap == Overlap::Skip;
        let end = match self.attempt_time {
            Some(attempt) => plus(due, attempt.saturating_mul(self.retries + 1)),
            None if skips => timetable.all_after(due).take(3).fold(plus(due, SKIPPING_TIME), Timestamp::max),
            None => due,
        };
        let pauses: Duration = (1..=self.retries).map(retry_pause).sum();
        let finish_by = plus(end.max(timetable.after(due).unwrap_or(due)), self.delay + pauses);
        // With these flags the run before is completed while it still works, and this one may be skipped for it.
        let start_by = if skips && self.at_most_once { finish_by } else { plus(due, self.delay) };
        let [due_time, start_by, finish_by] = [due, start_by, finish_by].map(|time| Some(wire_time(time)));
        NextRun { due_time, start_by, finish_by }
    }

    /// Returns the next run that the completion of this one names. Without one, a later step moves the next run.
    pub(super) fn after_completion(&self, seen: &Seen, timetable: &Timetable, run: Run) -> Option<NextRun> {
        let step = move_past_run(seen, timetable, run.due()?)?;
        (seen.unreadable.is_none() && step.left_out.is_none()).then(|| self.expected(timetable, step.next))
    }
}

/// The clocks of a runner at one moment.
#[derive(Clone, Copy, Debug)]
pub(super) struct Times {
    /// The time up to which runs are to begin: the wall clock, less the delay.
    pub(super) now: Timestamp,
    pub(super) cluster_now: Timestamp,
    /// The time since the runner has started.
    pub(super) uptime: Duration,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Step {
    /// Wait for so long, or until the record changes.
    Wait(Duration),
    Ask(Run),
    Move(Move),
    /// Give up the request with this number.
    GiveUpRequest(u64),
    /// Write the schedules of this runner, because no runner is left that has asked for the present ones.
    Restore,
}

/// A change of the next run.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Move {
    pub(super) next: Timestamp,
    pub(super) left_out: Option<v1::LeftOut>,
    /// True if the present next run has begun, and will not be finished.
    pub(super) gives_up: bool,
}

const IDLE: Step = Step::Wait(Duration::MAX);

/// Returns the move to the first due time after `time`.
fn move_past(timetable: &Timetable, time: Timestamp) -> Option<Move> {
    let [first, last] = [plus(time, SECOND), timetable.forgotten_until()].map(whole_second);
    if first > last {
        return Some(Move { next: timetable.after(time)?, left_out: None, gives_up: false });
    }
    // Nobody can tell any more which due times there were.
    let (first, reason) = (Some(wire_time(first)), Reason::Unknown.into());
    let left_out = v1::LeftOut { first, last: Some(wire_time(last)), reason, ..Default::default() };
    Some(Move { next: timetable.after(last)?, left_out: Some(left_out), gives_up: false })
}

/// Returns the move from a run that has begun to the following one, which is never the same run by other tzdata.
fn move_past_run(seen: &Seen, timetable: &Timetable, due: Timestamp) -> Option<Move> {
    move_past(timetable, due.max(timetable.shifted(due).unwrap_or(due)).max(seen.settled_until()?))
}

fn whole_second(time: Timestamp) -> Timestamp {
    Timestamp::from_second(time.as_second()).unwrap_or(time)
}

/// Returns the move that leaves out the due times from `first` up to `until`. It stops where a pause begins or ends,
/// because the later ones have another reason.
fn leave_out(timetable: &Timetable, first: Timestamp, until: Timestamp, reason: Reason) -> Option<Move> {
    let (record, last) = timetable.left_out(first, until.min(timetable.next_switch(first)), reason);
    Some(Move { next: timetable.following(last)?, left_out: Some(record), gives_up: false })
}

/// Everything from which one step follows.
struct Situation<'a> {
    seen: &'a Seen,
    record: &'a v1::Job,
    timetable: &'a Timetable,
    times: Times,
}

/// A runner, with the little that it remembers between its steps.
#[derive(Debug)]
pub(super) struct Plan {
    flags: Flags,
    holder: String,
    /// The [`digest`] of its own schedules.
    digest: u32,
    /// The run that it is making.
    pub(super) holding: Option<Run>,
    /// True once it has seen others at work. What they are behind with is not missed.
    pub(super) helps: bool,
    /// The due time that it has last found to be due, and when it did.
    found: Option<(Timestamp, Timestamp)>,
    /// Its uptime when it has first found a missed run.
    missed_since: Option<Duration>,
    /// The revision of a period whose runners are gone, and its uptime when it has found that.
    orphaned_since: Option<(u64, Duration)>,
}

impl Plan {
    pub(super) fn new(flags: Flags, holder: String, digest: u32) -> Self {
        Self {
            flags,
            holder,
            digest,
            holding: None,
            helps: false,
            found: None,
            missed_since: None,
            orphaned_since: None,
        }
    }

    pub(super) fn step(&mut self, seen: &Seen, timetable: &Timetable, times: Times) -> Step {
        let Some(record) = seen.job() else { return IDLE };
        let at = Situation { seen, record, timetable, times };
        if self.must_restore(&at) {
            return Step::Restore;
        }
        if seen.unreadable.is_some() {
            return IDLE;
        }
        let scheduled = if record.periods[0].paused { IDLE } else { self.scheduled(&at) };
        // The record is brought up to date first, because a requested run may take long.
        if matches!(scheduled, Step::Move(_)) { scheduled } else { self.requested(&at).unwrap_or(scheduled) }
    }

    fn must_restore(&mut self, at: &Situation<'_>) -> bool {
        let digest_of = |period: &v1::job::Period| digest(&period.schedules, &period.time_zone);
        let present = &at.record.periods[0];
        let in_force = digest_of(present);
        // A runner that sends no digest may use these schedules.
        let asks_for_it =
            |runner: &v1::job::Runner| runner.name != self.holder && [in_force, 0].contains(&runner.schedule_digest);
        if in_force == self.digest || at.record.runners.iter().any(asks_for_it) {
            self.orphaned_since = None;
            return false;
        }
        let known = self.orphaned_since.filter(|(revision, _)| *revision == present.revision);
        let (_, since) = *self.orphaned_since.insert(known.unwrap_or((present.revision, at.times.uptime)));
        // Of several schedules that have runners, the one that was in force last comes back.
        let newer = at.record.periods.iter().take_while(|period| digest_of(period) != self.digest);
        at.times.uptime.saturating_sub(since) >= ORPHAN_GRACE + newer.map(|_| SECOND).sum::<Duration>()
    }

    fn requested(&self, at: &Situation<'_>) -> Option<Step> {
        if at.record.request == 0 || self.holding.is_some() {
            return None;
        }
        if self.flags.has_no_attempt_left(at.seen, Run::Requested) {
            let can_give_up = at.seen.account().is_some() && !at.seen.is_under_way(Run::Requested);
            return can_give_up.then_some(Step::GiveUpRequest(at.record.request));
        }
        Some(self.attempt(at, Run::Requested)).filter(|step| matches!(step, Step::Ask(_)))
    }

    fn scheduled(&mut self, at: &Situation<'_>) -> Step {
        let Situation { seen, timetable, times, .. } = *at;
        let moving = |step: Option<Move>| step.map_or(IDLE, Step::Move);
        let Some(due) = seen.next_due() else {
            return moving(move_past(timetable, seen.settled_until().unwrap_or(times.now)));
        };
        let has_begun = seen.attempts(Run::Due(due)).holds > 0;
        if !has_begun && due <= timetable.forgotten_until() {
            return moving(move_past(timetable, minus(due, SECOND)));
        }
        if !has_begun && timetable.is_paused_at(due) {
            return moving(leave_out(timetable, due, Timestamp::MAX, Reason::Pause));
        }
        if times.now < due || self.holding == Some(Run::Requested) {
            return Duration::try_from(due.duration_since(times.now)).map_or(IDLE, Step::Wait);
        }
        let waiting = seen.queue.iter().map(|waiter| (&waiter.holder, waiter.due_time));
        let mut others = waiting.chain([(&seen.lease.holder, seen.lease.due_time)]);
        if others.any(|(name, due)| due.is_some() && *name != self.holder) {
            self.helps = self.flags.overlap == Overlap::Wait;
        }
        let instead = if has_begun {
            self.given_up(at, due)
        } else {
            self.skipped(at, due).or_else(|| self.missed(at, due)).or_else(|| self.overtaken(at, due))
        };
        instead.unwrap_or_else(|| self.attempt(at, Run::Due(due)))
    }

    /// Follows `--overlap skip` for a run that came due during another one.
    fn skipped(&self, at: &Situation<'_>, due: Timestamp) -> Option<Step> {
        let start = plus(due, self.flags.delay);
        let mut runs = at.seen.lease.recent_holds.iter().filter(|hold| {
            self.flags.overlap == Overlap::Skip && Run::of(hold).is_some_and(|run| run != Run::Due(due))
        });
        let earlier = runs.find(|hold| timestamp(hold.acquire_time.as_ref()) < Some(start))?;
        let Some(end) = timestamp(earlier.end_time.as_ref()) else { return Some(IDLE) };
        (end > start)
            .then(|| leave_out(at.timetable, due, minus(end, self.flags.delay), Reason::Overlap))?
            .map(Step::Move)
    }

    /// Follows `--catch-up` for a run that was due before this process started.
    fn missed(&mut self, at: &Situation<'_>, due: Timestamp) -> Option<Step> {
        let started = minus(at.times.now, at.times.uptime);
        let last = || at.timetable.last_unpaused(due, started);
        let until = match self.flags.catch_up {
            _ if due > started || self.helps => None,
            CatchUp::None => Some(started),
            CatchUp::Recent if plus(last().unwrap_or(due), MAX_RECENT_DELAY) < started => Some(started),
            CatchUp::Recent | CatchUp::Last => last().map(|last| minus(last, SECOND)),
            CatchUp::All => None,
        }?;
        let waited = at.times.uptime.saturating_sub(*self.missed_since.get_or_insert(at.times.uptime));
        if waited < OTHERS_FIRST && at.record.runners.iter().any(|runner| runner.name != self.holder) {
            return Some(IDLE);
        }
        leave_out(at.timetable, due, until, Reason::NoRunner).map(Step::Move)
    }

    /// Follows `--overlap replace` and `--start-within` for a run that has not begun.
    fn overtaken(&mut self, at: &Situation<'_>, due: Timestamp) -> Option<Step> {
        let (until, reason) = match self.replacing(at, due) {
            Some(later) => (minus(later, SECOND), Reason::Replaced),
            None => (self.late_until(at, due)?, Reason::TooLate),
        };
        leave_out(at.timetable, due, until, reason).map(Step::Move)
    }

    /// Follows `--overlap replace`, `--start-within` and `--max-attempts` for a run that has begun.
    fn given_up(&mut self, at: &Situation<'_>, due: Timestamp) -> Option<Step> {
        let replacing = self.replacing(at, due);
        if replacing.is_none() {
            if self.late_until(at, due).is_none() && !self.flags.has_no_attempt_left(at.seen, Run::Due(due)) {
                return None;
            }
            if at.seen.is_under_way(Run::Due(due)) {
                return Some(IDLE);
            }
        }
        let mut step = move_past_run(at.seen, at.timetable, due)?;
        if let Some(later) = replacing
            && step.next < later
            && step.left_out.is_none()
            && !at.timetable.is_paused_at(step.next)
        {
            step = leave_out(at.timetable, step.next, minus(later, SECOND), Reason::Replaced)?;
        }
        Some(Step::Move(Move { gives_up: true, ..step }))
    }

    /// Returns the due time that replaces this one: the last that has come since this runner found this one due.
    fn replacing(&mut self, at: &Situation<'_>, due: Timestamp) -> Option<Timestamp> {
        let known = self.found.filter(|(known, _)| *known == due);
        let (_, found) = *self.found.insert(known.unwrap_or((due, at.times.now)));
        (self.flags.overlap == Overlap::Replace).then_some(())?;
        let after = found.max(at.timetable.shifted(due).unwrap_or(due)).max(at.seen.settled_until()?);
        at.timetable.last_unpaused(after, at.times.now)
    }

    /// Returns the time up to which due times are too late to begin, if this one is.
    fn late_until(&self, at: &Situation<'_>, due: Timestamp) -> Option<Timestamp> {
        Some(minus(at.times.now, self.flags.start_within?)).filter(|until| due <= *until)
    }

    /// Asks for a run, unless this runner is busy, or the run may be retried only later.
    fn attempt(&self, at: &Situation<'_>, run: Run) -> Step {
        let is_busy = self.holding.is_some_and(|held| held == run || self.flags.overlap != Overlap::Replace);
        if is_busy || (!self.flags.queues() && at.seen.is_under_way(run)) {
            return IDLE;
        }
        let failures = at.seen.failures(run);
        let has_failed = |hold: &&v1::Hold| failures > 0 && hold.result.as_ref().is_some_and(|it| !has_not_started(it));
        let failed_at = at.seen.holds(run).next().filter(has_failed).and_then(|hold| timestamp(hold.end_time.as_ref()));
        let retry = failed_at.map(|end| plus(end, retry_pause(failures)));
        let left = retry.and_then(|time| Duration::try_from(time.duration_since(at.times.cluster_now)).ok());
        left.map_or(Step::Ask(run), Step::Wait)
    }
}
