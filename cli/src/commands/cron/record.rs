//! Writes the record of a job, and keeps a runner's copy of it current.
//!
//! **Invariant**: every write names the period and the next run from which it was computed, so an old copy does no harm.

use std::{cell::Cell, convert::Infallible, rc::Rc, time::Duration};

use jiff::Timestamp;
use tenure_client::{
    Acquired, Error,
    v1::{
        GetResponse, NextRun, UpdateJobRequest, UpdateJobResponse, WatchRequest, job::Period,
        update_job_request::Action,
    },
};
use tokio::{
    sync::{Mutex, watch},
    time::sleep,
};

use super::{
    job::{CLOCK_AHEAD, Job, MAX_SKEW},
    plan::{Move, digest, plus},
    seen::Seen,
    timetable::Timetable,
};
use crate::{
    base::{
        clock,
        fail::{Failed, RETRY_DELAY, may_pass},
        text::{timestamp, wire, wire_time},
    },
    output::{
        jobs::{period, schedule_of},
        runs::Schedule,
    },
};

const ATTEND_INTERVAL: Duration = Duration::from_secs(60);
/// The time between two reads of a runner that cannot watch, and their number before it tries to watch again.
const POLL_INTERVAL: Duration = Duration::from_secs(5);
const POLLS: u32 = 120;

pub(super) struct Record {
    job: Rc<Job>,
    /// The schedules of the command line.
    own: Timetable,
    pub(super) digest: u32,
    /// True if the job was paused when this runner last saw it. It stays so if it is deleted and registered anew.
    was_paused: Cell<bool>,
    pub(super) seen: watch::Sender<Rc<Seen>>,
    /// Makes reads take turns, so that no answer replaces a newer one.
    reading: Mutex<()>,
}

impl Record {
    pub(super) fn new(job: &Rc<Job>) -> Self {
        Self {
            job: Rc::clone(job),
            own: job.timetable().clone(),
            digest: digest(&job.timetable().texts(), job.timetable().zone_name()),
            was_paused: Cell::new(false),
            seen: watch::Sender::default(),
            reading: Mutex::new(()),
        }
    }

    pub(super) fn seen(&self) -> Rc<Seen> {
        Rc::clone(&self.seen.borrow())
    }

    /// Reads the record, and with it the tzdata of this machine if that has changed.
    pub(super) async fn refresh(&self) -> Result<Rc<Seen>, Error> {
        let _turn = self.reading.lock().await;
        let GetResponse { lease, queue, .. } = self.job.read().await?;
        let mut seen = Seen { lease: lease.unwrap_or_default(), queue, unreadable: None };
        match seen.job().map_or_else(|| Ok(self.own.clone()), |job| Timetable::of(&job.periods)) {
            Ok(timetable) => *self.job.timetable.borrow_mut() = timetable,
            Err(why) => seen.unreadable = Some(why),
        }
        if let Some(now) = period(&seen.lease) {
            self.tell_change(period(&self.seen().lease), now);
            self.was_paused.set(now.paused);
        }
        self.seen.send_replace(Rc::new(seen));
        Ok(self.seen())
    }

    fn tell_change(&self, before: Option<&Period>, now: &Period) {
        let new = schedule_of(now);
        if let Some(old) = before.map(schedule_of).filter(|old| *old != new) {
            self.job.warn(&format!("the schedule has changed from {old} to {new}, which all runners follow"));
        }
        if before.is_some_and(|before| before.paused) != now.paused {
            self.job.say(if now.paused { "the job is paused" } else { "the job is resumed" });
        }
    }

    fn request(&self, action: Action) -> UpdateJobRequest {
        let Job { namespace, args, holder, .. } = &*self.job;
        let (namespace, name, runner) = (namespace.clone(), args.name.clone(), holder.clone());
        UpdateJobRequest {
            namespace,
            name,
            runner,
            action: action.into(),
            schedule_digest: self.digest,
            ..Default::default()
        }
    }

    /// Attends, and learns the time of the cluster from that.
    async fn send(&self, request: UpdateJobRequest) -> Result<UpdateJobResponse, Error> {
        let job = &self.job;
        let answer = job.client.raw().update_job(request).await?;
        let mut runners = answer.lease.iter().flat_map(|lease| &lease.job).flat_map(|job| &job.runners);
        if let Some(time) =
            runners.find(|runner| runner.name == job.holder).and_then(|own| timestamp(own.heard_time.as_ref()))
        {
            job.cluster_time.set(Some((time, clock::readings())));
        }
        if job.is_ahead() {
            job.warn(&format!("{CLOCK_AHEAD}, so this runner uses the cluster's clock"));
        }
        Ok(answer)
    }

    /// Writes the schedules of this runner. A job that had none begins with the due time `first`.
    pub(super) async fn register(&self, first: Timestamp) -> Result<(), Failed> {
        loop {
            match self.try_register(first).await {
                Ok(true) => return Ok(()),
                Ok(false) => sleep(RETRY_DELAY).await,
                Err(error) if may_pass(&error) => self.job.endure(error).await?,
                Err(error) => return Err(error.into()),
            }
        }
    }

    /// Returns false if another runner has written other schedules meanwhile.
    pub(super) async fn try_register(&self, first: Timestamp) -> Result<bool, Error> {
        let (job, schedules, zone) = (&self.job, self.own.texts(), self.own.zone_name());
        let is_own = |now: &Period| now.schedules == schedules && now.time_zone == zone;
        let seen = self.refresh().await?;
        // Of the calls that a runner may make, only an acquire gives a new lease its labels.
        if seen.lease.uid.is_empty()
            && !job.args.hold.labels.is_empty()
            && let Acquired::Held(lease) = job.request.clone().try_acquire().await?
        {
            lease.release().await?;
        }
        let next = match period(&seen.lease) {
            // With the same schedules, the next run gets the limits that the flags of this runner give it.
            Some(now) => seen.next_due().filter(|_| is_own(now)),
            // Runs that were missed go with the schedules, so that they are made up or get an outcome.
            None if Schedule::of(&seen.lease).is_some() => match self.send(self.request(Action::Attend)).await {
                Err(error) if error.reason() != Some("LEASE_NOT_FOUND") => return Err(error),
                _ => Some(job.published_due(&seen.lease).into_iter().fold(self.plausible(first), Timestamp::min)),
            },
            None => None,
        };
        let request = UpdateJobRequest {
            duration: Some(wire(job.args.hold.rules().duration)),
            schedules: schedules.clone(),
            time_zone: zone.to_owned(),
            next: next.map(|due| self.expected(due)),
            if_due_time: seen.next_due().map(wire_time),
            if_period_revision: seen.period_revision(),
            paused: self.was_paused.get() && seen.job().is_none(),
            ..self.request(Action::Attend)
        };
        let is_written = self.send(request).await?.lease.as_ref().and_then(period).is_some_and(is_own);
        let written = self.refresh().await?;
        if is_written && seen.job().is_none() {
            // A run that had begun before there were schedules stays the next one, and now gets its limits.
            let next = written.next_due().unwrap_or_else(|| self.plausible(first));
            if written.job().and_then(|job| job.next) != Some(self.expected(next)) {
                self.move_next(&written, Move { next, left_out: None, gives_up: false }).await?;
            }
        }
        Ok(is_written)
    }

    /// Corrects a due time that was chosen before the time of the cluster was known. A clock that is a year ahead must
    /// not make all runners wait for a year.
    fn plausible(&self, first: Timestamp) -> Timestamp {
        let now = self.job.cluster_now();
        if first > self.job.after(plus(now, MAX_SKEW.unsigned_abs())) { self.job.after(now) } else { first }
    }

    /// Writes the next run, unless the record has changed since it was `seen`. Tells whether it has written it.
    pub(super) async fn move_next(&self, seen: &Seen, step: Move) -> Result<bool, Error> {
        let request = UpdateJobRequest {
            next: Some(self.expected(step.next)),
            if_period_revision: seen.period_revision(),
            if_due_time: seen.next_due().map(wire_time),
            gives_up: step.gives_up,
            left_out: step.left_out,
            ..self.request(Action::Attend)
        };
        self.change(seen, request).await
    }

    pub(super) async fn give_up_request(&self, seen: &Seen, request: u64) -> Result<(), Error> {
        self.change(seen, UpdateJobRequest { request, ..self.request(Action::Attend) }).await.map(drop)
    }

    async fn change(&self, seen: &Seen, request: UpdateJobRequest) -> Result<bool, Error> {
        let changed = match self.send(request).await {
            Ok(answer) => answer.changed,
            Err(error) => self.job.endure(error).await.map(|()| false)?,
        };
        self.refresh_after(seen).await.map(|()| changed)
    }

    fn expected(&self, due: Timestamp) -> NextRun {
        self.job.flags.expected(&self.job.timetable(), due)
    }

    /// Reads a record that should have changed. If it has not, a pause keeps the caller from spinning.
    pub(super) async fn refresh_after(&self, seen: &Seen) -> Result<(), Error> {
        if self.refresh().await?.lease.revision == seen.lease.revision {
            sleep(RETRY_DELAY).await;
        }
        Ok(())
    }

    /// Says that this runner has stopped. If that fails, the cluster notices it after three minutes.
    pub(super) async fn leave(&self) {
        if self.seen().job().is_some() {
            let _ = self.job.client.raw().update_job(self.request(Action::Leave)).await;
        }
    }

    /// Attends each minute and follows the changes, from the moment that there is a record.
    pub(super) async fn keep(&self) -> Infallible {
        let _ = self.seen.subscribe().wait_for(|seen| seen.job().is_some()).await;
        tokio::select! {
            never = self.attend() => never,
            never = self.follow() => never,
        }
    }

    async fn attend(&self) -> Infallible {
        loop {
            sleep(ATTEND_INTERVAL).await;
            while let Err(error) = self.send(self.request(Action::Attend)).await {
                self.job.warn(&format!("cannot register this runner with the cluster: {error}"));
                sleep(if may_pass(&error) { POLL_INTERVAL } else { ATTEND_INTERVAL }).await;
            }
            // No event tells that the runners of another schedule have died.
            if period(&self.seen().lease).is_some_and(|now| digest(&now.schedules, &now.time_zone) != self.digest) {
                let _ = self.refresh().await;
            }
        }
    }

    async fn follow(&self) -> Infallible {
        loop {
            let Err(error) = self.watch().await;
            for _ in 0..if matches!(error, Error::Refused(_)) { POLLS } else { 1 } {
                if let Err(error) = self.refresh().await {
                    self.job.warn(&format!("the job cannot be read: {error}"));
                }
                sleep(POLL_INTERVAL).await;
            }
        }
    }

    /// Reads the lease after each change, because events have neither its holds nor its queue.
    async fn watch(&self) -> Result<Infallible, Error> {
        let (namespace, name) = (self.job.namespace.clone(), self.job.args.name.clone());
        let mut watch = self.job.client.raw().watch(WatchRequest { namespace, name, ..Default::default() }).await?;
        loop {
            self.refresh().await?;
            while watch.next().await?.events.iter().all(|event| event.revision <= self.seen().lease.revision) {}
        }
    }
}
