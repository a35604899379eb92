//! One job as one runner sees it: its flags, its clock, and the calls that it makes.

use std::{
    cell::{Cell, Ref, RefCell},
    time::Duration,
};

use jiff::{SignedDuration, Timestamp};
use tenure_client::{
    Client, Code, Error, LeaseBuilder,
    clock::Readings,
    v1::{self, GetRequest, GetResponse, lease::State},
};
use tokio::time::sleep;

use super::{
    CatchUp, CronArgs, Overlap,
    plan::{Flags, MAX_RECENT_DELAY, Times, hash, minus, plus},
    seen::Run,
    timetable::Timetable,
};
use crate::{
    base::{
        clock::{self, since},
        fail::{Failed, RETRY_DELAY, may_pass},
        text::{system_time, timestamp},
    },
    commands::terms::set,
    output::runs::Published,
    supervise::survivors::Notes,
};

/// The drain time of a run that is replaced or timed out.
pub(super) const DEFAULT_DRAIN: Duration = Duration::from_secs(30);
/// The largest difference between clocks that the cluster accepts.
pub(super) const MAX_SKEW: SignedDuration = SignedDuration::from_secs(60);

pub(super) const CLOCK_AHEAD: &str = "warning: the clock of this machine is more than 60s ahead of the cluster's clock";

pub(super) struct Job {
    pub(super) client: Client,
    pub(super) namespace: String,
    pub(super) place: String,
    pub(super) holder: String,
    pub(super) args: CronArgs,
    /// The due times of the record, or those of the command line while there is none.
    pub(super) timetable: RefCell<Timetable>,
    pub(super) flags: Flags,
    /// True once the runner has found its job. From then on it outlasts what other users do to the lease.
    pub(super) has_started: Cell<bool>,
    /// The wall clock of the cluster at some moment.
    pub(super) cluster_time: Cell<Option<(Timestamp, Readings)>>,
    pub(super) request: LeaseBuilder,
    begun: Readings,
    /// The start of this process by the wall clock, as it was before the clock was set forward.
    planned: Cell<Timestamp>,
    notes: RefCell<Notes>,
    last_warning: RefCell<String>,
}

/// Returns a part of `jitter` by the hash of a name.
fn delay_of(place: &str, jitter: Duration) -> Duration {
    let part = u64::try_from(jitter.as_millis()).ok().and_then(|ms| hash(place).checked_rem(ms));
    Duration::from_millis(part.unwrap_or(0))
}

impl Job {
    pub(super) fn new(client: &Client, namespace: &str, args: CronArgs, timetable: Timetable) -> Self {
        let drain = args.drain.or((args.overlap == Overlap::Replace).then_some(DEFAULT_DRAIN));
        let (place, holder) = (format!("{namespace}/{}", args.name), args.hold.holder(client));
        let delay = delay_of(&place, args.jitter.unwrap_or_default());
        let time_to_stop = args.kill_after.or(args.drain).unwrap_or(DEFAULT_DRAIN);
        let flags = Flags {
            catch_up: args.catch_up,
            overlap: args.overlap,
            at_most_once: args.at_most_once,
            start_within: args.start_within,
            attempt_time: args.run_timeout.map(|limit| limit.saturating_add(time_to_stop)),
            retries: args.retries,
            max_attempts: args.max_attempts,
            delay,
        };
        Self {
            client: client.clone(),
            namespace: namespace.to_owned(),
            request: set(args.hold.lease(client, namespace, &args.name).holder(&holder), drain, LeaseBuilder::drain),
            place,
            holder,
            args,
            timetable: RefCell::new(timetable),
            flags,
            has_started: Cell::new(false),
            cluster_time: Cell::new(None),
            begun: clock::readings(),
            planned: Cell::new(minus(clock::now(), delay)),
            notes: RefCell::default(),
            last_warning: RefCell::default(),
        }
    }

    pub(super) fn say(&self, text: &str) {
        self.last_warning.borrow_mut().clear();
        if !self.args.hold.quiet {
            self.notes.borrow_mut().say(format!("{}: {text}", self.place));
        }
    }

    /// Says something in spite of `--quiet`, but not twice in a row.
    pub(super) fn warn(&self, text: &str) {
        if self.last_warning.replace(text.to_owned()) != text {
            self.notes.borrow_mut().say(format!("{}: {text}", self.place));
        }
    }

    /// Returns the first due time after a moment. A schedule whose calendar has ended is never due again.
    pub(super) fn after(&self, time: Timestamp) -> Timestamp {
        self.timetable().after(time).unwrap_or(Timestamp::MAX)
    }

    pub(super) fn timetable(&self) -> Ref<'_, Timetable> {
        self.timetable.borrow()
    }

    /// Returns the time of the cluster, as far as it is known.
    pub(super) fn cluster_now(&self) -> Timestamp {
        self.cluster_time.get().map_or_else(clock::now, |(time, read)| plus(time, since(read)))
    }

    pub(super) fn is_ahead(&self) -> bool {
        clock::now().duration_since(self.cluster_now()) > MAX_SKEW
    }

    /// Returns the time up to which runs are to begin. A clock that is far ahead must not leave runs out.
    pub(super) fn now(&self) -> Timestamp {
        minus(if self.is_ahead() { self.cluster_now() } else { clock::now() }, self.flags.delay)
    }

    pub(super) fn times(&self) -> Times {
        Times { now: self.now(), cluster_now: self.cluster_now(), uptime: since(self.begun) }
    }

    /// Returns the start of this process by the clock of [`Job::now`].
    fn started(&self) -> Timestamp {
        minus(self.now(), since(self.begun))
    }

    /// Tells, once, that the clock was set forward beyond a due time.
    pub(super) fn has_jumped_over(&self, due: Timestamp) -> bool {
        let (started, planned) = (self.started(), self.planned.get());
        let has_jumped = due < started && started.duration_since(planned) > MAX_SKEW;
        self.planned.set(if has_jumped { started } else { started.min(planned) });
        if has_jumped {
            self.warn("the clock was set forward; runs scheduled before this process started count as missed");
        }
        has_jumped
    }

    /// Reads the lease, which need not exist. It waits for the cluster for as long as that takes.
    pub(super) async fn read(&self) -> Result<GetResponse, Error> {
        let (namespace, name) = (self.namespace.clone(), self.args.name.clone());
        let request = GetRequest { namespace, name, include_queue: true, ..Default::default() };
        loop {
            match self.client.raw().get(request.clone()).await {
                Err(error) if error.reason() == Some("LEASE_NOT_FOUND") => return Ok(GetResponse::default()),
                Err(error) => self.endure(error).await?,
                answer => return answer,
            }
        }
    }

    /// Returns the due time with which a job without a record goes on.
    pub(super) fn first_due(&self, GetResponse { lease, queue, .. }: GetResponse) -> Result<Timestamp, Failed> {
        let (lease, started) = (lease.unwrap_or_default(), self.started());
        if lease.shards > 0 {
            return Err(Failed::Refused(format!("{} is a group of shards", self.place)).hint("change NAME"));
        }
        let done_until = timestamp(lease.done_until.as_ref());
        self.compare(&lease.holder_data);
        let held = lease.due_time.filter(|_| lease.state() == State::Held);
        let newest = held.or_else(|| lease.recent_holds.iter().find_map(|hold| hold.due_time));
        let settled = done_until.or_else(|| timestamp(newest.as_ref())?.checked_sub(Duration::from_secs(1)).ok());
        let missed = settled.and_then(|settled| match self.args.catch_up {
            CatchUp::None => None,
            CatchUp::Recent => self.timetable().last_between(settled.max(minus(started, MAX_RECENT_DELAY)), started),
            CatchUp::Last => self.timetable().last_between(settled, started),
            CatchUp::All => self.timetable().after(settled).filter(|due| *due <= started),
        });
        // A new job has no run from before its start, whatever the delay is.
        let first = self.after(if settled.is_some() { started } else { plus(started, self.flags.delay) });
        let asked = held.into_iter().chain(queue.iter().filter_map(|waiter| waiter.due_time));
        let under_way = asked.filter_map(|due| timestamp(Some(&due))).filter(|_| self.args.overlap == Overlap::Wait);
        Ok(under_way.chain(missed).fold(first, Timestamp::min))
    }

    /// Returns the due time after the last run of a runner that wrote no record, if that had the same schedule.
    pub(super) fn published_due(&self, lease: &v1::Lease) -> Option<Timestamp> {
        let Published { schedule, time_zone, next_due } = serde_json::from_slice(&lease.holder_data).ok()?;
        let is_same = schedule == self.timetable().text() && time_zone == self.timetable().zone_name();
        next_due.parse().ok().filter(|due| is_same && Some(*due) > timestamp(lease.done_until.as_ref()))
    }

    /// Warns if another runner has had another schedule.
    fn compare(&self, holder_data: &[u8]) {
        if let Ok(Published { schedule, time_zone, .. }) = serde_json::from_slice(holder_data)
            && (schedule != self.timetable().text() || time_zone != self.timetable().zone_name())
        {
            self.warn(&format!("warning: the last run had a different schedule, '{schedule}' in {time_zone}"));
        }
    }

    /// Says at the start that runs are made up, or that the clock is behind.
    pub(super) fn introduce(&self, next: Option<Timestamp>, done_until: Option<Timestamp>) {
        let catches_up = |due: &Timestamp| match self.args.catch_up {
            CatchUp::None => false,
            CatchUp::Recent => plus(*due, MAX_RECENT_DELAY) >= self.started(),
            CatchUp::Last | CatchUp::All => true,
        };
        if let Some(missed) = next.filter(|due| *due <= self.started() && catches_up(due)) {
            self.say(&format!("catching up; the run of {missed} is still pending"));
        }
        if let Some(done) = done_until.filter(|done| done.duration_since(clock::now()) > MAX_SKEW) {
            self.warn(&format!(
                "warning: this machine's clock seems to be behind, because the run of {done} is already completed"
            ));
        }
    }

    /// Returns the time that is left of `--start-within`.
    fn time_left(&self, due: Timestamp) -> Option<Duration> {
        let late = Duration::try_from(self.now().duration_since(due)).unwrap_or_default();
        Some(self.args.start_within?.saturating_sub(late))
    }

    pub(super) fn is_late(&self, due: Timestamp) -> bool {
        self.time_left(due).is_some_and(|left| left.is_zero())
    }

    pub(super) fn request(&self, run: Run) -> LeaseBuilder {
        let (schedule, time_zone) = (self.timetable().text(), self.timetable().zone_name().to_owned());
        let next_due = self.after(run.due().unwrap_or_else(|| self.now())).to_string();
        let published = Published { schedule, time_zone, next_due };
        let request = self.request.clone().data(serde_json::to_vec(&published).unwrap_or_default());
        let Run::Due(due) = run else { return request };
        let request = set(request, self.time_left(due), LeaseBuilder::wait_for);
        match self.args.overlap {
            Overlap::Replace => request.priority(due.as_second()).preempt_after(Duration::ZERO),
            Overlap::Wait | Overlap::Skip => request,
        }
    }

    /// Fails if the SDK refuses the flags, long before the first due time.
    pub(super) fn check(&self) -> Result<(), Error> {
        let due = self.after(clock::now());
        self.request(Run::Due(due)).begin_once(system_time(due)).map(drop)
    }

    /// Returns an error that will not pass. After any other, it warns and pauses.
    pub(super) async fn endure(&self, error: Error) -> Result<(), Error> {
        let failure = error.failure();
        let is_lasting = matches!(error, Error::Misuse(_))
            || matches!(failure.code, Code::PermissionDenied | Code::Unauthenticated)
            || (error.reason() == Some("SHARDS_MISMATCH") && !self.has_started.get());
        if failure.violations.iter().any(|(field, _)| field == "due_time") {
            self.warn(&format!("{CLOCK_AHEAD}, so the cluster rejects the run for now; retrying"));
        } else if is_lasting && !may_pass(&error) {
            return Err(error);
        } else {
            self.warn(&format!("still trying: {error}"));
        }
        sleep(RETRY_DELAY).await;
        Ok(())
    }
}
