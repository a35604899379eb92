//! Takes the steps of a runner's plan.

use std::{cell::RefCell, rc::Rc, time::Duration};

use tenure_client::{
    Error, Lease, RunStep,
    v1::{lease::State, left_out::Outcome},
};
use tokio::time::timeout;

use super::{
    job::Job,
    plan::{Move, Plan, Step, plus},
    record::Record,
    seen::{Run, Seen},
};
use crate::{
    base::{fail::Failed, text::system_time},
    output::left_out,
};

/// The longest timer. Timers notice neither that the clock was set nor that the machine has slept.
const MAX_SLEEP: Duration = Duration::from_secs(1);

pub(super) struct Recorded {
    job: Rc<Job>,
    record: Rc<Record>,
    pub(super) plan: RefCell<Plan>,
}

impl Recorded {
    pub(super) fn new(job: &Rc<Job>, record: &Rc<Record>) -> Self {
        let plan = RefCell::new(Plan::new(job.flags, job.holder.clone(), record.digest));
        Self { job: Rc::clone(job), record: Rc::clone(record), plan }
    }

    /// Waits until this runner has a run. If it has one already, that is the run which replaces it.
    pub(super) async fn next_run(self: Rc<Self>) -> Result<(Run, Lease), Failed> {
        let (job, record) = (&self.job, &self.record);
        let mut was_missing = false;
        loop {
            let seen = record.seen();
            let has_told = std::mem::replace(&mut was_missing, seen.job().is_none());
            if seen.job().is_none() {
                if !has_told {
                    job.warn(
                        "warning: the job was deleted and is being registered again; to remove a job, stop its runners \
                         first",
                    );
                }
                self.register().await?;
                continue;
            }
            if let Some(why) = &seen.unreadable {
                job.warn(&format!(
                    "warning: this runner cannot read the job's schedule, so it starts no runs: {why}; update tenure \
                     and tzdata on this machine"
                ));
            }
            match self.step(&seen) {
                Step::Wait(time) => self.changed_within(time).await,
                Step::Move(step) => {
                    if record.move_next(&seen, step).await? {
                        self.tell(&seen, step);
                    }
                }
                Step::GiveUpRequest(request) => {
                    job.warn(&format!("{} is given up because it has no attempts left", Run::Requested));
                    record.give_up_request(&seen, request).await?;
                }
                // Runners come without an event, so only a new read shows that none has.
                Step::Restore if self.step(&*record.refresh().await?) == Step::Restore => {
                    job.warn("no remaining runner uses the current schedule, so this runner replaces it with its own");
                    self.register().await?;
                }
                Step::Restore => {}
                Step::Ask(run) => match self.ask(&seen, run).await {
                    Ok(Some(lease)) => return Ok((run, lease)),
                    Ok(None) => {}
                    Err(error) => job.endure(error).await?,
                },
            }
        }
    }

    /// Tries once to write the schedules of this runner. What keeps it from that may be the mistake of another user.
    async fn register(&self) -> Result<(), Error> {
        let job = &self.job;
        match self.record.try_register(job.after(plus(job.now(), job.flags.delay))).await {
            Ok(_) => Ok(()),
            Err(error) => job.endure(error).await,
        }
    }

    fn step(&self, seen: &Seen) -> Step {
        let mut plan = self.plan.borrow_mut();
        // The times are read first, so that the plan never acts on a jump of the clock that the check has not seen.
        let times = self.job.times();
        if seen.next_due().is_some_and(|due| self.job.has_jumped_over(due)) {
            plan.helps = false;
        }
        plan.step(seen, &self.job.timetable(), times)
    }

    fn tell(&self, seen: &Seen, step: Move) {
        if let Some(due) = seen.next_due().filter(|due| step.gives_up && !seen.is_under_way(Run::Due(*due))) {
            self.job.warn(&format!("{} is given up", Run::Due(due)));
        }
        let Some(record) = step.left_out else { return };
        let outcome = left_out::outcome_of(record.reason());
        let sentence = left_out::sentence(&record, outcome);
        if outcome == Outcome::Skipped { self.job.say(&sentence) } else { self.job.warn(&sentence) }
    }

    async fn changed_within(&self, time: Duration) {
        let _ = timeout(time.min(MAX_SLEEP), self.record.seen.subscribe().changed()).await;
    }

    /// Asks for a run, and waits as a standby for as long as there is nothing else to do.
    async fn ask(&self, seen: &Seen, run: Run) -> Result<Option<Lease>, Error> {
        let mut request = self.job.request(run);
        if !self.job.flags.queues() && seen.lease.state() != State::Held {
            request = request.wait_for(Duration::ZERO);
        }
        let mut attempt = request.begin_following_job(run.due().map(system_time))?;
        let outdated = async {
            loop {
                self.changed_within(MAX_SLEEP).await;
                let seen = self.record.seen();
                let is_granted = seen.lease.holder == self.job.holder && seen.is_under_way(run);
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
}
