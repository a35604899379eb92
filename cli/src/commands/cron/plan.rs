//! Decides from the record of a job what its runner does next, and asks for the run.
//!
//! **Invariant**: a runner asks only for the next run of the record, or for the requested one. It moves the next run
//! only if a pause or a flag leaves that out, and one that has begun only if that is replaced or too late.

use std::{cell::Cell, rc::Rc, time::Duration};

use jiff::Timestamp;
use tenure_client::{
    Error, Lease, RunStep,
    clock::Readings,
    v1::{self, lease::State},
};
use tokio::time::timeout;

use super::{
    CatchUp, Overlap,
    job::{Job, MAX_SLEEP, Run, minus, plus},
    record::{Record, Seen, retry_pause},
};
use crate::{
    base::{
        clock::{self, since},
        fail::Failed,
        text::timestamp,
    },
    output::results::NOT_STARTED,
};

/// The time that other runners have to ask for a run which this one would leave out as missed.
const OTHERS_FIRST: Duration = Duration::from_secs(3);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    /// Wait for so long, or until the record changes.
    Wait(Duration),
    Ask(Run),
    /// Write this due time as the next run, unless the present one has begun.
    Move(Timestamp),
    /// Write it also then.
    GiveUp(Timestamp),
}

const IDLE: Step = Step::Wait(MAX_SLEEP);

pub(super) struct Plan {
    job: Rc<Job>,
    record: Rc<Record>,
    /// The run that this runner is making.
    pub(super) holding: Cell<Option<Run>>,
    /// The due time that this runner has last found to be due, and when it did.
    found: Cell<Option<(Timestamp, Timestamp)>>,
    /// The time at which it has first found a missed run.
    missed: Cell<Option<Readings>>,
    /// True once it has seen others at work. What they are behind with is not missed.
    helps: Cell<bool>,
}

fn run_of(hold: &v1::Hold) -> Option<Run> {
    if hold.request > 0 { Some(Run::Requested) } else { timestamp(hold.due_time.as_ref()).map(Run::Due) }
}

fn is_under_way(seen: &Seen, run: Run) -> bool {
    seen.lease.recent_holds.first().is_some_and(|hold| hold.end_time.is_none() && run_of(hold) == Some(run))
}

/// Returns how often the command of a run has failed. An attempt that did not start uses no retry up.
pub(super) fn failures(seen: &Seen, run: Run) -> u32 {
    let attempts = seen.job().and_then(|job| if run == Run::Requested { job.request_attempts } else { job.attempts });
    let attempts = attempts.unwrap_or_default();
    let holds = seen.lease.recent_holds.iter().filter(|hold| run_of(hold) == Some(run)).take(attempts.holds as usize);
    let unstarted = holds.flat_map(|hold| &hold.result).filter(|result| result.message.starts_with(NOT_STARTED));
    unstarted.fold(attempts.failures, |failures, _| failures.saturating_sub(1))
}

impl Plan {
    pub(super) fn new(job: &Rc<Job>, record: &Rc<Record>) -> Self {
        let (job, record) = (Rc::clone(job), Rc::clone(record));
        Self {
            job,
            record,
            holding: Cell::new(None),
            found: Cell::new(None),
            missed: Cell::new(None),
            helps: Cell::new(false),
        }
    }

    /// Waits until this runner has a run.
    pub(super) async fn next_run(&self) -> Result<(Run, Lease), Failed> {
        let (job, record) = (&self.job, &self.record);
        loop {
            let seen = record.seen();
            if let Some(why) = &seen.unreadable {
                let text = format!("{} has got a schedule that this runner cannot read: {why}", job.place);
                return Err(Failed::Refused(text).hint("update tenure and the tzdata of this machine"));
            }
            if seen.job().is_none() {
                job.warn("warning: the job was deleted, and is registered anew; to end a job, stop its runners first");
                if !record.register(job.after(plus(job.now(), job.delay))).await? {
                    return Err(Failed::Refused("the cluster has gone back before version 8".into())
                        .hint("start this runner again"));
                }
                continue;
            }
            match self.step(&seen) {
                Step::Wait(time) => self.changed_within(time).await,
                Step::Move(due) => record.move_next(&seen, due, false).await?,
                Step::GiveUp(due) => record.move_next(&seen, due, true).await?,
                Step::Ask(run) => match self.ask(&seen, run).await {
                    Ok(Some(lease)) => return Ok((run, lease)),
                    Ok(None) => {}
                    Err(error) => job.endure(error).await?,
                },
            }
        }
    }

    async fn changed_within(&self, time: Duration) {
        let _ = timeout(time, self.record.seen.subscribe().changed()).await;
    }

    /// Asks for a run, and waits as a standby for as long as there is nothing else to do.
    async fn ask(&self, seen: &Seen, run: Run) -> Result<Option<Lease>, Error> {
        let mut request = self.job.request(run);
        // A standby in the queue would get a run that has failed without its pause.
        if self.job.args.retries > 0 && seen.lease.state() != State::Held {
            request = request.wait_for(Duration::ZERO);
        }
        let mut attempt = request.begin_following_job(run.due().map(Into::into))?;
        let outdated = async {
            loop {
                self.changed_within(MAX_SLEEP).await;
                let seen = self.record.seen();
                let is_granted = seen.lease.holder == self.job.holder && is_under_way(&seen, run);
                if !is_granted && self.step(&seen) != Step::Ask(run) {
                    break;
                }
            }
        };
        let decided = async {
            loop {
                match attempt.next().await {
                    Ok(RunStep::Queued { .. }) => {}
                    step => break step,
                }
            }
        };
        tokio::select! {
            biased;
            step = decided => match step? {
                RunStep::Held(lease) => Ok(Some(lease)),
                _ => self.record.refresh_after(seen).await.map(|()| None),
            },
            () = outdated => Ok(None),
        }
    }

    fn step(&self, seen: &Seen) -> Step {
        let Some(record) = seen.job().filter(|_| seen.unreadable.is_none()) else { return IDLE };
        let (job, holding) = (&self.job, self.holding.get());
        if record.request > 0 && holding.is_none() && self.attempt(seen, Run::Requested) == Step::Ask(Run::Requested) {
            return Step::Ask(Run::Requested);
        }
        if record.periods[0].paused || holding == Some(Run::Requested) {
            return IDLE;
        }
        let Some(due) = seen.next_due() else {
            let [settled, done] = [record.settled_until, seen.lease.done_until].map(|time| timestamp(time.as_ref()));
            return job.timetable().after(settled.max(done).unwrap_or_else(|| job.now())).map_or(IDLE, Step::Move);
        };
        if job.has_jumped_over(due) {
            self.helps.set(false);
        }
        let has_begun = record.attempts.is_some_and(|attempts| attempts.holds > 0);
        if !has_begun && job.timetable().is_paused_at(due) {
            return job.timetable().after(due).map_or(IDLE, Step::Move);
        }
        if job.now() < due {
            return Step::Wait(job.until(due));
        }
        let others = seen.queue.iter().map(|waiter| (&waiter.holder, waiter.due_time));
        if others
            .chain([(&seen.lease.holder, seen.lease.due_time)])
            .any(|(name, due)| due.is_some() && *name != job.holder)
        {
            self.helps.set(job.args.overlap == Overlap::Wait);
        }
        let left_out = if has_begun { None } else { self.skipped(seen, due).or_else(|| self.missed(record, due)) };
        left_out.or_else(|| self.given_up(seen, due)).unwrap_or_else(|| self.attempt(seen, Run::Due(due)))
    }

    /// Follows `--overlap skip` for a run that came due during another one.
    fn skipped(&self, seen: &Seen, due: Timestamp) -> Option<Step> {
        let (job, start) = (&self.job, plus(due, self.job.delay));
        let mut runs =
            seen.lease.recent_holds.iter().filter(|hold| {
                job.args.overlap == Overlap::Skip && run_of(hold).is_some_and(|run| run != Run::Due(due))
            });
        let earlier = runs.find(|hold| timestamp(hold.acquire_time.as_ref()) < Some(start))?;
        let Some(end) = timestamp(earlier.end_time.as_ref()) else { return Some(IDLE) };
        let later = job.timetable().after(minus(end, job.delay)).filter(|_| end > start)?;
        job.say(&format!("the runs from {due} until before {later} are skipped, as an earlier one went on"));
        Some(Step::Move(later))
    }

    /// Follows `--catch-up` for a run that was due before this process started.
    fn missed(&self, record: &v1::Job, due: Timestamp) -> Option<Step> {
        let (job, started) = (&self.job, self.job.started());
        let next = match job.args.catch_up {
            _ if due > started || self.helps.get() => None,
            CatchUp::None => job.timetable().after(started),
            CatchUp::Last => job.timetable().last_between(due, started),
            CatchUp::All => None,
        }?;
        let found = self.missed.get().unwrap_or_else(clock::readings);
        self.missed.set(Some(found));
        if since(found) < OTHERS_FIRST && record.runners.iter().any(|runner| runner.name != job.holder) {
            return Some(IDLE);
        }
        job.say(&format!("the runs from {due} until before {next} were missed, and --catch-up leaves them out"));
        Some(Step::Move(next))
    }

    /// Follows `--overlap replace` and `--start-within`.
    fn given_up(&self, seen: &Seen, due: Timestamp) -> Option<Step> {
        let job = &self.job;
        let found = self.found.get().filter(|(known, _)| *known == due).map_or_else(|| job.now(), |(_, time)| time);
        self.found.set(Some((due, found)));
        if job.args.overlap == Overlap::Replace
            && let Some(later) =
                job.timetable().last_between(found.max(job.timetable().shifted(due).unwrap_or(due)), job.now())
        {
            return Some(Step::GiveUp(later));
        }
        if is_under_way(seen, Run::Due(due)) {
            return job.is_late(due).then_some(IDLE);
        }
        job.instead_of_late(due).map(Step::GiveUp)
    }

    /// Asks for a run, unless this runner has it, or it may be retried only later.
    fn attempt(&self, seen: &Seen, run: Run) -> Step {
        let (job, failures) = (&self.job, failures(seen, run));
        if self.holding.get() == Some(run) || (job.args.retries > 0 && is_under_way(seen, run)) {
            return IDLE;
        }
        let last = seen.lease.recent_holds.iter().find(|hold| run_of(hold) == Some(run));
        let failed = last.filter(|hold| {
            failures > 0 && hold.result.as_ref().is_some_and(|result| !result.message.starts_with(NOT_STARTED))
        });
        let retry =
            failed.and_then(|hold| timestamp(hold.end_time.as_ref())).map(|end| plus(end, retry_pause(failures)));
        let left = retry.and_then(|time| Duration::try_from(time.duration_since(job.cluster_now())).ok());
        left.map_or(Step::Ask(run), |left| Step::Wait(left.min(MAX_SLEEP)))
    }
}
