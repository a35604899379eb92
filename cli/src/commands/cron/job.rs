//! Chooses the due times that a runner asks for, and asks for them.
//!
//! **Invariant**: completing a due time ends all earlier ones. So a runner goes past a due time only when it is done,
//! or when a flag says that it is left out.

use std::{
    cell::{Cell, RefCell},
    time::{Duration, SystemTime},
};

use jiff::{SignedDuration, Timestamp};
use tenure_client::{
    Client, Code, Error, Lease, LeaseBuilder, LeaseInfo, RunStep,
    clock::Readings,
    v1::{GetRequest, GetResponse, lease::State},
};
use tokio::time::sleep;

use super::{CatchUp, CronArgs, Overlap, schedule::Schedule};
use crate::{
    base::{
        clock::{self, since},
        fail::Failed,
        text::{short, timestamp},
    },
    commands::{
        exec::{RETRY_DELAY, may_pass, survivors::Notes},
        terms::set,
    },
    output::runs::Published,
};

/// The drain time of a run that a later one may replace.
const DEFAULT_DRAIN: Duration = Duration::from_secs(30);
/// The longest timer. Timers notice neither that the clock was set nor that the machine has slept.
const MAX_SLEEP: Duration = Duration::from_secs(1);
/// The largest difference between clocks that the cluster accepts.
const MAX_SKEW: SignedDuration = SignedDuration::from_secs(60);

/// The outcome of the request for a due time.
pub(super) enum Turn {
    Run(Lease),
    /// The due time is done or left out.
    Over,
    /// Nothing is decided. The runner goes on with this due time, which is the same or an earlier one.
    Again(Timestamp),
}

/// One job, as one runner sees it.
pub(super) struct Job {
    client: Client,
    namespace: String,
    pub(super) place: String,
    pub(super) args: CronArgs,
    pub(super) schedule: Schedule,
    request: LeaseBuilder,
    begun: Readings,
    /// The start of this process by the wall clock, as it was when the first due time was chosen.
    planned: Cell<Timestamp>,
    /// The time since which runs have held the lease, until the due times before it are over.
    busy_since: Cell<Option<Timestamp>>,
    notes: RefCell<Notes>,
    last_warning: RefCell<String>,
}

/// Waits until the wall clock shows a time.
pub(super) async fn sleep_until(time: Timestamp) {
    while let Ok(left) = Duration::try_from(time.duration_since(clock::now()))
        && !left.is_zero()
    {
        sleep(left.min(MAX_SLEEP)).await;
    }
}

fn from_system(time: Option<SystemTime>) -> Option<Timestamp> {
    time?.try_into().ok()
}

impl Job {
    pub(super) fn new(client: &Client, namespace: &str, args: CronArgs, schedule: Schedule) -> Self {
        let drain = args.drain.or((args.overlap == Overlap::Replace).then_some(DEFAULT_DRAIN));
        Self {
            client: client.clone(),
            namespace: namespace.to_owned(),
            place: format!("{namespace}/{}", args.name),
            request: set(args.hold.lease(client, namespace, &args.name), drain, LeaseBuilder::drain),
            args,
            schedule,
            begun: clock::readings(),
            planned: Cell::new(clock::now()),
            busy_since: Cell::new(None),
            notes: RefCell::default(),
            last_warning: RefCell::default(),
        }
    }

    pub(super) fn say(&self, text: &str) {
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
        self.schedule.after(time).unwrap_or(Timestamp::MAX)
    }

    /// Returns the start of this process by the wall clock as it is now.
    fn started(&self) -> Timestamp {
        clock::now().checked_sub(since(self.begun)).unwrap_or(Timestamp::MIN)
    }

    async fn read(&self) -> Result<GetResponse, Error> {
        let (namespace, name) = (self.namespace.clone(), self.args.name.clone());
        match self.client.raw().get(GetRequest { namespace, name, include_queue: true, ..Default::default() }).await {
            Err(error) if error.reason() == Some("LEASE_NOT_FOUND") => Ok(GetResponse::default()),
            answer => answer,
        }
    }

    /// Returns the due time with which this runner begins. It waits for the cluster for as long as that takes.
    pub(super) async fn first_due(&self) -> Result<Timestamp, Failed> {
        let GetResponse { lease, queue, .. } = loop {
            match self.read().await {
                Err(error) if may_pass(&error) => self.warn(&format!("still trying: {error}")),
                answer => break answer?,
            }
            sleep(RETRY_DELAY).await;
        };
        let (lease, started) = (lease.unwrap_or_default(), self.started());
        if lease.shards > 0 {
            return Err(Failed::Refused(format!("{} is a group of shards", self.place)).hint("change NAME"));
        }
        self.planned.set(started);
        let done_until = timestamp(lease.done_until.as_ref());
        self.compare(&lease.holder_data, done_until);
        let held = lease.due_time.filter(|_| lease.state() == State::Held);
        let newest = held.or_else(|| lease.recent_holds.iter().find_map(|hold| hold.due_time));
        let settled = done_until.or_else(|| timestamp(newest.as_ref())?.checked_sub(Duration::from_secs(1)).ok());
        let missed = settled.and_then(|settled| match self.args.catch_up {
            CatchUp::None => None,
            CatchUp::Last => self.schedule.last_between(settled, started),
            CatchUp::All => self.schedule.after(settled).filter(|due| *due <= started),
        });
        if let Some(missed) = missed {
            self.say(&format!("catching up, beginning with the run of {missed}"));
        }
        let asked = held.into_iter().chain(queue.iter().filter_map(|waiter| waiter.due_time));
        let under_way = asked.filter_map(|due| timestamp(Some(&due))).filter(|_| self.args.overlap == Overlap::Wait);
        Ok(under_way.chain(missed).fold(self.after(started), Timestamp::min))
    }

    /// Warns if another runner has had another schedule, or another time.
    fn compare(&self, holder_data: &[u8], done_until: Option<Timestamp>) {
        if let Ok(Published { schedule, time_zone, .. }) = serde_json::from_slice(holder_data)
            && (&*schedule, &*time_zone) != (&*self.schedule.text, self.schedule.zone_name())
        {
            self.warn(&format!("warning: the last run had another schedule, '{schedule}' in {time_zone}"));
        }
        if let Some(done) = done_until.filter(|done| done.duration_since(clock::now()) > MAX_SKEW) {
            self.warn(&format!("warning: the clock of this machine seems to be behind, since {done} is done already"));
        }
    }

    /// Waits until a due time has come, and returns it. That is another one if the clock was set meanwhile, or if the
    /// run is too late.
    pub(super) async fn come(&self, mut due: Timestamp) -> Result<Timestamp, Failed> {
        loop {
            let (now, started) = (clock::now(), self.started());
            self.planned.set(self.planned.get().min(started));
            if due < started && started.duration_since(self.planned.get()) > MAX_SKEW {
                self.warn("the clock was set forward; what was due before this process started counts as missed");
                due = self.first_due().await?;
            } else if now < due {
                // After the clock was set back, earlier due times come again. The cluster knows which are done.
                due = due.min(self.after(now));
                sleep(due.duration_since(now).unsigned_abs().min(MAX_SLEEP)).await;
            } else if let Some(limit) = self.args.start_within.filter(|_| self.is_late(due)) {
                let next = self.after(now.checked_sub(limit).unwrap_or(due).max(due));
                self.warn(&format!("the runs from {due} until before {next} cannot begin within {}", short(limit)));
                due = next;
            } else {
                return Ok(due);
            }
        }
    }

    /// Returns the time that is left of `--start-within`.
    fn time_left(&self, due: Timestamp) -> Option<Duration> {
        let late = Duration::try_from(clock::now().duration_since(due)).unwrap_or_default();
        Some(self.args.start_within?.saturating_sub(late))
    }

    pub(super) fn is_late(&self, due: Timestamp) -> bool {
        self.time_left(due).is_some_and(|left| left.is_zero())
    }

    /// Returns the due time that follows one which is over.
    pub(super) fn following(&self, due: Timestamp) -> Timestamp {
        let (next, now) = (self.after(due), clock::now());
        if self.busy_since.get().is_some_and(|since| next > since) {
            self.busy_since.set(None);
            if self.args.overlap == Overlap::Skip && next <= now {
                let later = self.after(now);
                self.say(&format!("the runs from {next} until before {later} are skipped, as an earlier one went on"));
                return later;
            }
        }
        next
    }

    /// Passes all due times that others have done, so that a runner which was away need not ask for each.
    pub(super) async fn past_done(&self, due: Timestamp) -> Timestamp {
        if due > clock::now() {
            return due;
        }
        let done = self.read().await.ok().and_then(|answer| timestamp(answer.lease?.done_until.as_ref()));
        done.filter(|done| *done >= due).map_or(due, |done| self.following(done.min(clock::now())))
    }

    fn request(&self, due: Timestamp) -> LeaseBuilder {
        let (schedule, time_zone) = (self.schedule.text.clone(), self.schedule.zone_name().to_owned());
        let published = Published { schedule, time_zone, next_due: self.after(due).to_string() };
        let request = self.request.clone().data(serde_json::to_vec(&published).unwrap_or_default());
        let request = set(request, self.time_left(due), LeaseBuilder::wait_for);
        match self.args.overlap {
            Overlap::Replace => request.priority(due.as_second()).preempt_after(Duration::ZERO),
            Overlap::Wait | Overlap::Skip => request,
        }
    }

    /// Fails if the SDK refuses the flags, long before the first due time.
    pub(super) fn check(&self) -> Result<(), Error> {
        let due = self.after(clock::now());
        self.request(due).begin_once(due.into()).map(drop)
    }

    /// Asks for a run when it is due, and waits as a standby while another machine has it.
    pub(super) async fn ask(&self, due: Timestamp) -> Result<Turn, Error> {
        sleep_until(due).await;
        let mut attempt = self.request(due).begin_once(due.into())?;
        loop {
            let step = match attempt.next().await {
                Ok(step) => step,
                Err(error) => return self.after_error(due, error).await,
            };
            if matches!(step, RunStep::Queued { .. } | RunStep::Held(_)) && self.busy_since.get().is_none() {
                self.busy_since.set(Some(clock::now()));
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
        match self.args.overlap {
            Overlap::Skip if due > self.started() => {
                self.say(&format!("the run of {due} is skipped, as {} still has that of {held}", lease.holder));
                Some(Turn::Over)
            }
            // The holder may have more runs to make before this one, which would end them.
            Overlap::Wait => {
                let open =
                    from_system(lease.done_until).filter(|done| *done >= held).map_or(held, |done| self.after(done));
                let first = if self.is_late(open) { self.after(open) } else { open };
                (first < due && !self.is_late(first)).then_some(Turn::Again(first))
            }
            Overlap::Skip | Overlap::Replace => None,
        }
    }

    /// Returns an error that will not pass. After any other, it warns and pauses.
    async fn after_error(&self, due: Timestamp, error: Error) -> Result<Turn, Error> {
        let failure = error.failure();
        let is_lasting = matches!(error, Error::Misuse(_))
            || matches!(failure.code, Code::PermissionDenied | Code::Unauthenticated)
            || matches!(error.reason(), Some("SHARDS_MISMATCH" | "CLUSTER_VERSION_TOO_OLD"))
            || failure.message.contains("too old");
        if failure.violations.iter().any(|(field, _)| field == "due_time") {
            self.warn(&format!(
                "warning: the clock of this machine is more than 60s ahead of that of the cluster, which refuses the \
                 run of {due} for now; trying again"
            ));
        } else if is_lasting && !may_pass(&error) {
            return Err(error);
        } else {
            self.warn(&format!("still trying: {error}"));
        }
        sleep(RETRY_DELAY).await;
        Ok(Turn::Again(due))
    }

    /// Completes a run, through outages. Returns false if the cluster refuses, because the hold has ended.
    pub(super) async fn complete(&self, due: Timestamp, lease: &Lease) -> bool {
        loop {
            match lease.complete().await {
                Ok(()) => return true,
                Err(error) if may_pass(&error) => self.warn(&format!("still trying: {error}")),
                Err(error) => {
                    self.warn(&format!("the run of {due} could not be completed: {error}"));
                    return false;
                }
            }
            sleep(RETRY_DELAY).await;
        }
    }
}
