//! Chooses the due times of a runner while its cluster, before version 8, keeps no record of jobs.
//!
//! **Invariant**: completing a due time ends all earlier ones. So a runner goes past a due time only when it is done,
//! or when a flag says that it is left out.

use std::{cell::Cell, rc::Rc, time::SystemTime};

use jiff::Timestamp;
use tenure_client::{Error, Lease, LeaseInfo, RunStep, clock::Readings};
use tokio::time::sleep;

use super::{Overlap, job::Job, seen::Run};
use crate::{
    base::{
        clock::{self, since},
        fail::Failed,
        text::{system_time, timestamp},
    },
    supervise::results::UPGRADE_INTERVAL,
};

/// The outcome of the request for a due time.
enum Turn {
    Run(Lease),
    /// The due time is done or left out.
    Over,
    /// Nothing is decided. The runner goes on with this due time, which is the same or an earlier one.
    Again(Timestamp),
}

pub(super) struct Unrecorded {
    job: Rc<Job>,
    /// The first due time that is not over.
    pub(super) due: Cell<Timestamp>,
    /// The time since which runs have held the lease, until the due times before it are over.
    busy_since: Cell<Option<Timestamp>>,
    /// The time at which the cluster was last asked for a record.
    probed: Cell<Readings>,
}

fn from_system(time: Option<SystemTime>) -> Option<Timestamp> {
    time?.try_into().ok()
}

impl Unrecorded {
    pub(super) fn new(job: &Rc<Job>, due: Timestamp) -> Self {
        Self {
            job: Rc::clone(job),
            due: Cell::new(due),
            busy_since: Cell::new(None),
            probed: Cell::new(clock::readings()),
        }
    }

    /// Waits until this runner has a run. Returns `None` when it is time to ask for a record again.
    pub(super) async fn next_run(&self) -> Result<Option<(Run, Lease)>, Failed> {
        let job = &self.job;
        while since(self.probed.get()) < UPGRADE_INTERVAL {
            let due = self.due.get();
            self.due.set(if job.has_jumped_over(due) {
                job.first_due(job.read().await?)?
            } else if job.now() < due {
                // After the clock was set back, earlier due times come again. The cluster knows which are done.
                let due = due.min(job.after(job.now()));
                sleep(job.until(due)).await;
                due
            } else if let Some(next) = job.instead_of_late(due) {
                next
            } else {
                let replacing = job.after(job.now());
                tokio::select! {
                    biased;
                    () = self.sleep_until(replacing), if job.args.overlap == Overlap::Replace => replacing,
                    turn = self.ask(due) => match turn? {
                        Turn::Run(lease) => return Ok(Some((Run::Due(due), lease))),
                        Turn::Over => self.past_done(self.following(due)).await,
                        Turn::Again(due) => due,
                    },
                }
            });
        }
        self.probed.set(clock::readings());
        Ok(None)
    }

    /// Waits until a later run is due than the one that this runner has, and goes on with that.
    pub(super) async fn replace(&self) {
        let replacing = self.job.after(self.job.now().max(self.due.get()));
        self.sleep_until(replacing).await;
        self.due.set(replacing);
    }

    pub(super) fn completed(&self, due: Timestamp) {
        self.due.set(self.following(due).max(self.due.get()));
    }

    async fn sleep_until(&self, time: Timestamp) {
        while self.job.now() < time {
            sleep(self.job.until(time)).await;
        }
    }

    /// Returns the due time that follows one which is over.
    fn following(&self, due: Timestamp) -> Timestamp {
        let (next, now) = (self.job.after(due), self.job.now());
        if self.busy_since.get().is_some_and(|since| next > since) {
            self.busy_since.set(None);
            if self.job.args.overlap == Overlap::Skip && next <= now {
                let later = self.job.after(now);
                self.job.say(&format!(
                    "the runs from {next} until before {later} are skipped, because an earlier run was still active"
                ));
                return later;
            }
        }
        next
    }

    /// Passes all due times that others have done, so that a runner which was away need not ask for each.
    async fn past_done(&self, due: Timestamp) -> Timestamp {
        if due > self.job.now() {
            return due;
        }
        let done = self.job.read().await.ok().and_then(|answer| timestamp(answer.lease?.done_until.as_ref()));
        done.filter(|done| *done >= due).map_or(due, |done| self.following(done.min(self.job.now())))
    }

    /// Asks for a run, and waits as a standby while another machine has it.
    async fn ask(&self, due: Timestamp) -> Result<Turn, Error> {
        let mut attempt = self.job.request(Run::Due(due)).begin_once(system_time(due))?;
        loop {
            let step = match attempt.next().await {
                Ok(step) => step,
                Err(error) => return self.job.endure(error).await.map(|()| Turn::Again(due)),
            };
            if matches!(step, RunStep::Queued { .. } | RunStep::Held(_)) && self.busy_since.get().is_none() {
                self.busy_since.set(Some(self.job.now()));
            }
            match step {
                RunStep::Held(lease) => return Ok(Turn::Run(lease)),
                RunStep::Done => return Ok(Turn::Over),
                RunStep::Denied(_) => return Ok(Turn::Again(due)),
                RunStep::Queued { lease, .. } => {
                    if let Some(turn) = self.instead_of_waiting(due, &lease) {
                        // A grant that cannot be given up runs out by itself.
                        let _ = attempt.give_up().await;
                        return Ok(turn);
                    }
                }
            }
        }
    }

    /// Decides whether to leave the queue because the holder has an earlier due time.
    fn instead_of_waiting(&self, due: Timestamp, lease: &LeaseInfo) -> Option<Turn> {
        let held = from_system(lease.due_time).filter(|held| *held < due)?;
        match self.job.args.overlap {
            Overlap::Skip if due > self.job.started() => {
                self.job.say(&format!(
                    "the run of {due} is skipped, because {} is still working on the run of {held}",
                    lease.holder
                ));
                Some(Turn::Over)
            }
            // The holder may have more runs to make before this one, which would end them.
            Overlap::Wait => {
                let open = from_system(lease.done_until)
                    .filter(|done| *done >= held)
                    .map_or(held, |done| self.job.after(done));
                let first = if self.job.is_late(open) { self.job.after(open) } else { open };
                (first < due && !self.job.is_late(first)).then_some(Turn::Again(first))
            }
            Overlap::Skip | Overlap::Replace => None,
        }
    }
}
