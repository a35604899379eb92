//! Writes the record of a job, and keeps a runner's copy of it current.
//!
//! **Invariant**: every write names the period and the next run from which it was computed, so an old copy does no harm.

use std::{
    convert::Infallible,
    rc::Rc,
    time::{Duration, SystemTime},
};

use jiff::Timestamp;
use tenure_client::{
    Acquired, Error,
    v1::{
        self, GetResponse, NextRun, UpdateJobRequest, UpdateJobResponse, WatchRequest, job::Period,
        update_job_request::Action,
    },
};
use tokio::{
    sync::{Mutex, watch},
    time::sleep,
};

use super::{
    Overlap,
    job::{CLOCK_AHEAD, DEFAULT_DRAIN, Job, MAX_SKEW, plus},
    timetable::Timetable,
};
use crate::{
    base::{
        clock,
        fail::{Failed, RETRY_DELAY, may_pass},
        text::{timestamp, wire},
    },
    output::{
        jobs::{period, schedule_of},
        runs::Schedule,
    },
    supervise::results::is_too_old,
};

const ATTEND_INTERVAL: Duration = Duration::from_secs(60);
/// The time between two reads of a runner that cannot watch, and their number before it tries to watch again.
const POLL_INTERVAL: Duration = Duration::from_secs(5);
const POLLS: u32 = 120;
/// The longest pause before a retry. A run that has had no holder for a minute is overdue.
const MAX_RETRY_PAUSE: Duration = Duration::from_secs(45);
/// With `--overlap skip` and no timeout, a run may take this long, or until the third due time after it.
const SKIPPING_TIME: Duration = Duration::from_secs(3600);

/// Returns the pause after so many failures of one run.
pub(super) fn retry_pause(failures: u32) -> Duration {
    Duration::from_secs(2_u64.saturating_pow(failures)).min(MAX_RETRY_PAUSE)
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

    pub(super) fn period_revision(&self) -> u64 {
        self.lease.job.as_ref().and_then(|job| job.periods.first()).map_or(0, |period| period.revision)
    }

    pub(super) fn next_due(&self) -> Option<Timestamp> {
        timestamp(self.lease.job.as_ref()?.next?.due_time.as_ref())
    }
}

pub(super) struct Record {
    job: Rc<Job>,
    /// The schedules of the command line.
    own: Timetable,
    pub(super) seen: watch::Sender<Rc<Seen>>,
    /// Makes reads take turns, so that no answer replaces a newer one.
    reading: Mutex<()>,
}

fn wire_time(time: Timestamp) -> prost_types::Timestamp {
    SystemTime::from(time).into()
}

impl Record {
    pub(super) fn new(job: &Rc<Job>) -> Self {
        Self {
            job: Rc::clone(job),
            own: job.timetable().clone(),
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
        UpdateJobRequest { namespace, name, runner, action: action.into(), ..Default::default() }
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
            job.warn(&format!("{CLOCK_AHEAD}, so this runner goes by that of the cluster"));
        }
        Ok(answer)
    }

    /// Writes the schedules of this runner. A job that had none begins with the due time `first`. Returns false if the
    /// cluster keeps no records yet.
    pub(super) async fn register(&self, first: Timestamp) -> Result<bool, Failed> {
        loop {
            match self.try_register(first).await {
                Ok(true) => return Ok(true),
                Ok(false) => sleep(RETRY_DELAY).await,
                Err(error) if is_too_old(&error) => return Ok(false),
                Err(error) if may_pass(&error) => self.job.endure(error).await?,
                Err(error) => return Err(error.into()),
            }
        }
    }

    /// Returns false if another runner has written other schedules meanwhile.
    async fn try_register(&self, first: Timestamp) -> Result<bool, Error> {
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
            // Runs that are to be made up go with the schedules, so that no other runner passes them.
            None if Schedule::of(&seen.lease).is_some() => match self.send(self.request(Action::Attend)).await {
                Err(error) if error.reason() != Some("LEASE_NOT_FOUND") => return Err(error),
                _ => Some(self.plausible(first)),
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
            ..self.request(Action::Attend)
        };
        let is_written = self.send(request).await?.lease.as_ref().and_then(period).is_some_and(is_own);
        let written = self.refresh().await?;
        if is_written && seen.job().is_none() && written.next_due().is_none() {
            self.move_next(&written, self.plausible(first), false).await?;
        }
        Ok(is_written)
    }

    /// Corrects a due time that was chosen before the time of the cluster was known. A clock that is a year ahead must
    /// not make all runners wait for a year.
    fn plausible(&self, first: Timestamp) -> Timestamp {
        let now = self.job.cluster_now();
        if first > self.job.after(plus(now, MAX_SKEW.unsigned_abs())) { self.job.after(now) } else { first }
    }

    /// Returns the times by which a run is overdue.
    pub(super) fn expected(&self, due: Timestamp) -> NextRun {
        let (job, args) = (&self.job, &self.job.args);
        let (following, skips) = (job.timetable().after(due).unwrap_or(due), args.overlap == Overlap::Skip);
        let end = match args.run_timeout {
            Some(limit) => {
                let attempt = limit.saturating_add(args.kill_after.or(args.drain).unwrap_or(DEFAULT_DRAIN));
                plus(due, attempt.saturating_mul(args.retries + 1))
            }
            None if skips => job.timetable().all_after(due).take(3).fold(plus(due, SKIPPING_TIME), Timestamp::max),
            None => due,
        };
        let finish_by = plus(end.max(following), job.delay + (1..=args.retries).map(retry_pause).sum::<Duration>());
        // With these flags the run before is completed while it still works, and this one may be skipped for it.
        let start_by = if skips && args.at_most_once { finish_by } else { plus(due, job.delay) };
        let [due_time, start_by, finish_by] = [due, start_by, finish_by].map(|time| Some(wire_time(time)));
        NextRun { due_time, start_by, finish_by }
    }

    /// Writes the next run, unless the record has changed since it was `seen`.
    pub(super) async fn move_next(&self, seen: &Seen, due: Timestamp, gives_up: bool) -> Result<(), Error> {
        let request = UpdateJobRequest {
            next: Some(self.expected(due)),
            if_period_revision: seen.period_revision(),
            if_due_time: seen.next_due().map(wire_time),
            gives_up,
            ..self.request(Action::Attend)
        };
        if let Err(error) = self.send(request).await {
            self.job.endure(error).await?;
        }
        self.refresh_after(seen).await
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
                self.job.warn(&format!("the cluster has not heard of this runner: {error}"));
                sleep(if may_pass(&error) { POLL_INTERVAL } else { ATTEND_INTERVAL }).await;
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
