//! The handle of a held lease, which renews itself.
//!
//! **Invariant**: the handle never says that the lease is held after its deadline, whatever paused, suspended or cut
//! off this process in between. It reads the clock on every question.

use std::{
    sync::{
        Arc,
        atomic::{AtomicI64, Ordering},
    },
    time::{Duration, SystemTime},
};

use tenure_proto::v1::{self, CompleteRequest, ReleaseRequest, RenewItem, renew_result::Result as Answer};
use tokio::{runtime::Handle, sync::Mutex, task::JoinHandle};

use crate::{
    base::{
        clock::Readings,
        convert,
        error::Error,
        info::{EndReason, HoldResult},
        timer_thread::Timer,
    },
    guard::registration::Registration,
    held::{
        cancellation::Cancellation,
        given_up::{is_unanswered, release_until_answered, send_report},
        hold::{Hold, LostReason},
        keepalive::{FirstRenewal, Keepalive},
        report::StopCause,
        stall,
    },
    raw::{bid::check_successor, client::RawClient},
    transport::retry::Released,
};

const MAX_REPORT_WAIT: Duration = Duration::from_millis(500);

/// A lease that this process holds. The SDK renews it in the background until it is released, lost or dropped.
///
/// - Stop your work when [`Lease::cancellation`] fires or [`Lease::lost`] returns.
/// - Send [`Lease::token`] with every important write, so that the receiver can reject a former holder (see
///   [`FencedWriter`](crate::FencedWriter)). This is your only protection after a long pause, and after a reclaim or
///   a revocation with [`holder_is_dead`](crate::RevokeLease::holder_is_dead), which do not wait for this process.
/// - Finish your work and release the lease when [`Lease::yield_requested`] returns.
/// - When you are done, call [`Lease::release`] to hand the lease over immediately. Dropping the handle only stops the
///   renewals, so waiters must wait for the lease to expire. The same applies to a panic, unless you set
///   [`release_on_panic`](crate::LeaseBuilder::release_on_panic).
/// - Also release the lease after a loss, once your work has stopped. After a revocation or a cluster outage, the next
///   holder would otherwise have to wait for the expiry. If you drop a run or shard whose renewals have failed, the SDK
///   releases it after its deadline.
#[derive(Debug)]
#[must_use = "dropping the handle stops the renewals"]
pub struct Lease {
    raw: RawClient,
    keepalive: Arc<Keepalive>,
    hold: Arc<Hold>,
    /// `None` with a simulated clock.
    _stall_monitor: Option<Timer>,
    number: Option<u32>,
    due_time: Option<SystemTime>,
    /// The due time of the next run, in seconds since 1970; 0 unless the program has set it.
    next_due: AtomicI64,
    /// The number of the newest data. Its lock makes newer data wait for the answer to older data.
    data_sequence: Mutex<u64>,
    /// Set if a hold that was given up is released when the handle is dropped.
    releases_after_loss: bool,
    /// Set if the grant has shown failures in a row, which only a success ends.
    follows_failure: bool,
}

impl Lease {
    pub(crate) fn keep(
        raw: RawClient,
        keepalive: Arc<Keepalive>,
        hold: Hold,
        number: Option<u32>,
        first: FirstRenewal,
    ) -> Self {
        let hold = Arc::new(hold);
        keepalive.keep(&hold, number, first);
        let is_real_time = raw.transport().clock.follows_real_time();
        Self {
            _stall_monitor: is_real_time.then(|| stall::monitor(Arc::clone(&hold), Arc::clone(&keepalive))),
            raw,
            keepalive,
            hold,
            number,
            due_time: None,
            next_due: AtomicI64::new(0),
            data_sequence: Mutex::new(0),
            releases_after_loss: false,
            follows_failure: false,
        }
    }

    pub(crate) fn with_due_time(mut self, due_time: Option<SystemTime>) -> Self {
        self.due_time = due_time;
        self.releasing_after_loss(due_time.is_some())
    }

    pub(crate) fn releasing_after_loss(mut self, releases: bool) -> Self {
        self.releases_after_loss = releases;
        self
    }

    pub(crate) fn following_failure(mut self, follows: bool) -> Self {
        self.follows_failure = follows;
        self
    }

    /// Makes a success the result of work that has returned under the lease. Without failures to end, it would only
    /// cost the cluster memory.
    pub(crate) fn note_success(&self) {
        if self.follows_failure && self.hold.lost().is_none() {
            self.set_result(HoldResult::success());
        }
    }

    pub(crate) fn hold(&self) -> &Arc<Hold> {
        &self.hold
    }

    /// Returns the namespace of the lease.
    #[must_use]
    pub fn namespace(&self) -> &str {
        &self.hold.namespace
    }

    /// Returns the name of the lease as you requested it, without the number of a permit, read lock or shard.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.hold.name
    }

    /// Returns the number of a shard, a [permit](crate::LeaseBuilder::limit) or a
    /// [read lock](crate::LeaseBuilder::shared). It is below the shard count or the limit, and unique among the current
    /// holders.
    #[must_use]
    pub fn number(&self) -> Option<u32> {
        self.number
    }

    /// Returns the scheduled time of the run, if the lease was acquired with [`once`](crate::LeaseBuilder::once).
    #[must_use]
    pub fn due_time(&self) -> Option<SystemTime> {
        self.due_time
    }

    /// Returns the name under which this process holds the lease.
    #[must_use]
    pub fn holder(&self) -> &str {
        &self.hold.holder
    }

    /// Returns the fencing token. It is larger than all earlier tokens of this lease, and below 2^53. It is not a
    /// secret or a credential.
    #[must_use]
    pub fn token(&self) -> u64 {
        self.hold.token
    }

    /// Returns whether this process holds the lease, based on the current clock reading. Once false, it stays false.
    ///
    /// `true` means that no other client held the lease when the clock was read, unless it was reclaimed or this
    /// process was declared dead since the last renewal. The process can also be paused right after the call, and then
    /// act too late. Only the [fencing token](Lease::token) protects your resources in these cases.
    #[must_use]
    pub fn is_held(&self) -> bool {
        self.lost_reason().is_none()
    }

    /// Waits until this process no longer holds the lease, and returns the reason. Later calls return the same reason
    /// immediately. You can drop the future at any time.
    ///
    /// If renewals fail or the lease is revoked, this returns before another client can get the lease. After a reclaim,
    /// this process finds out only at its next renewal, when the new holder may already be working. Only the
    /// [fencing token](Lease::token) protects your resources then.
    pub async fn lost(&self) -> LostReason {
        self.cancellation().cancelled().await;
        // The reason is set before the token is cancelled.
        self.hold.lost().unwrap_or(LostReason::NotRenewed(None))
    }

    /// Returns why this process no longer holds the lease, based on the current clock reading. Returns `None` while it
    /// holds the lease.
    #[must_use]
    pub fn lost_reason(&self) -> Option<LostReason> {
        self.hold.reveal_loss()
    }

    /// Waits until a renewal reports that this process has been asked to yield. The lease is still held, and is renewed
    /// for [`Lease::yield_in`]. Finish your work and release the lease within that time. Otherwise, it is lost with
    /// [`EndReason::Preempted`].
    ///
    /// A lease can be lost without this signal, for example after a short drain time, so also wait for [`Lease::lost`].
    /// Later calls return immediately. You can drop the future at any time.
    pub async fn yield_requested(&self) {
        self.hold.yield_requested().cancelled().await;
    }

    /// Returns how much longer the lease can be renewed, or `None` if [`Lease::yield_requested`] has not fired.
    #[must_use]
    pub fn yield_in(&self) -> Option<Duration> {
        self.hold.yield_in()
    }

    /// Returns a signal that fires when the lease is lost, released or dropped.
    ///
    /// If renewals fail, it fires [`stop_before`](crate::LeaseBuilder::stop_before) ahead of the deadline, and
    /// therefore before the lease expires, even while the runtime is blocked. After a revocation, it fires at the next
    /// renewal. See [`Lease::lost`].
    #[must_use]
    pub fn cancellation(&self) -> Cancellation {
        Cancellation::of(&self.hold)
    }

    /// Returns the deadline: the reading of the client's clock before which the lease does not expire. Renewals extend
    /// it.
    ///
    /// Another client can be granted the lease earlier if an operator declares this process dead, or if a process with
    /// the same holder name reclaims it. Only the [fencing token](Lease::token) protects your resources then.
    ///
    /// The deadline is measured from just before the request was sent, and is shortened by 0.2 % plus 1 ms to allow for
    /// clock drift. If the clock is slewed back and the machine is also suspended before the next renewal, only
    /// [`Lease::remaining`] and [`Lease::is_held`] account for both.
    #[must_use]
    pub fn deadline(&self) -> Readings {
        self.hold.deadline()
    }

    /// Returns the time until [`Lease::deadline`]. It is zero after the deadline, and once the lease has been released
    /// or the cluster has reported that ownership ended. After failed renewals, a revocation or a preemption, this is
    /// the time that your work has left to stop.
    #[must_use]
    pub fn remaining(&self) -> Duration {
        self.hold.until_deadline()
    }

    /// Replaces the holder data (up to 4 KiB) without changing the token. Watches receive an event if the data differs.
    /// Neither a failure nor dropping the future ends ownership.
    ///
    /// Calls take effect in order: a delayed attempt never overwrites the data from a later call.
    ///
    /// # Errors
    /// [`Error::Refused`] if the lease is no longer held, or if a quota does not allow the data.
    /// [`Error::Misuse`] if the data is too large. [`Error::NotApplied`] or [`Error::OutcomeUnknown`] if no replica
    /// confirms the change within the request timeout, or before the lease is lost.
    pub async fn set_data(&self, data: impl Into<Vec<u8>>) -> Result<(), Error> {
        let (namespace, name) = (self.hold.namespace.clone(), self.hold.name.clone());
        let call = format!("set the data of {namespace}/{name}");
        let (token, holder_data) = (self.token(), Some(data.into()));
        let mut sequence = self.data_sequence.lock().await;
        *sequence += 1;
        let item = RenewItem { token, duration: None, namespace, name, holder_data, data_sequence: *sequence };
        let mut is_in_doubt = false;
        if self.is_held() {
            let sent = self.raw.transport().clock.readings();
            // Each attempt is a renewal, and a lease that was given up must not be renewed.
            match self.hold.ended().run_until_cancelled(self.raw.publish(item)).await.transpose()? {
                Some((Answer::Renewed(renewed), _)) => {
                    self.hold.note_yield(sent, convert::duration(renewed.yield_in));
                    return Ok(());
                }
                Some((Answer::Lost(lost), attempts)) => {
                    is_in_doubt = attempts > 1;
                    let reason = convert::end_reason(lost.reason).unwrap_or(EndReason::Other);
                    self.end(LostReason::Ended { reason });
                    if reason == EndReason::Reclaimed {
                        send_report(&self.raw, &self.hold);
                    }
                }
                None => is_in_doubt = true,
            }
        }
        let reason = self.lost_reason().unwrap_or(LostReason::NotRenewed(None));
        let error = Error::refused(call, format!("the lease is no longer held: {reason}"));
        Err(if is_in_doubt { error.in_doubt() } else { error })
    }

    /// Sets the result of the work. It is sent with the completion or the release, and appears in the history, watches
    /// and metrics. The cluster keeps the first result that it receives for a grant.
    ///
    /// A shard that is released with a failure result is offered again after a backoff, to another worker if there is
    /// one.
    pub fn set_result(&self, result: HoldResult) {
        self.hold.set_result(result);
    }

    /// Tells why the work has stopped, for the report that the release carries. The last call before that counts.
    #[doc(hidden)]
    pub fn set_stop_cause(&self, cause: StopCause) {
        self.hold.set_stop_cause(cause);
    }

    /// Returns the report for a release that the caller sends itself.
    #[doc(hidden)]
    #[must_use]
    pub fn report(&self) -> Option<v1::HolderReport> {
        self.hold.report()
    }

    /// Sends the report of a hold that is left to expire. [`Client::settled`](crate::Client::settled) waits for it.
    #[doc(hidden)]
    pub fn report_in_background(&self) {
        if let Ok(runtime) = Handle::try_current() {
            self.raw.transport().cleanups.spawn_on(self.reporting(), &runtime);
        }
    }

    /// Sends the report of a hold that is left to expire. The application may be about to exit, so this waits for the
    /// response, but only for a small part of the time that the lease has left.
    pub(crate) async fn report_without_release(&self) {
        let limit = MAX_REPORT_WAIT.min(self.hold.until_give_up() / 4);
        let _ = tokio::time::timeout(limit, tokio::spawn(self.reporting())).await;
    }

    fn reporting(&self) -> impl Future<Output = ()> + use<> {
        let ReleaseRequest { namespace, name, token, report, result, .. } = release_of(&self.hold);
        let raw = self.raw.clone();
        async move {
            if report.is_some() {
                // A failure only costs the report.
                let _ = raw.report(v1::ReportRequest { namespace, name, token, report, result }).await;
            }
        }
    }

    /// Sends the report of a hold that a newer one has replaced.
    pub(crate) fn send_report(&self) {
        send_report(&self.raw, &self.hold);
    }

    /// Sets the scheduled time of the next run, so that the job becomes overdue if that run does not happen. The time
    /// is truncated to whole seconds and sent with [`Lease::complete`]. It is ignored unless it is after this run's
    /// scheduled time.
    pub fn set_next_due(&self, due: SystemTime) {
        self.next_due.store(prost_types::Timestamp::from(due).seconds, Ordering::Relaxed);
    }

    /// Marks this run as completed, so that the cluster no longer grants this or any earlier scheduled time. You keep
    /// the lease until you release it. The call is safe to retry, and succeeds even after a loss if the cluster has not
    /// ended your ownership yet. It reports a success, unless you set another result with [`Lease::set_result`].
    ///
    /// # Errors
    /// [`Error::Refused`] with the reason `HOLD_ENDED` if ownership ended before the run was completed. The lease is
    /// then lost, and a standby may run the job again. [`Error::Misuse`] if the lease is not a scheduled run.
    /// [`Error::NotApplied`] or [`Error::OutcomeUnknown`] if no replica confirms the request within the request
    /// timeout.
    pub async fn complete(&self) -> Result<(), Error> {
        self.complete_with(Some(self.hold.result().unwrap_or_else(HoldResult::success))).await
    }

    pub(crate) async fn complete_with(&self, result: Option<HoldResult>) -> Result<(), Error> {
        let (namespace, name) = (self.hold.namespace.clone(), self.hold.name.clone());
        if self.due_time.is_none() {
            return Err(Error::misuse(
                format!("complete {namespace}/{name}"),
                "the lease has no scheduled time; acquire it with `once`",
            ));
        }
        let due = prost_types::Timestamp { seconds: self.next_due.load(Ordering::Relaxed), nanos: 0 };
        let next = (due.seconds > 0).then(|| v1::NextRun { due_time: Some(due), ..v1::NextRun::default() });
        let (token, result) = (self.token(), result.map(convert::wire_result));
        let request = CompleteRequest { namespace, name, token, result, next, period_revision: 0 };
        let completed = self.raw.complete(request).await;
        if let Err(error) = &completed
            && error.reason() == Some("HOLD_ENDED")
        {
            let named =
                error.failure().metadata.get("reason").and_then(|name| v1::hold::EndReason::from_str_name(name));
            let reason = named.and_then(|reason| convert::end_reason(reason.into())).unwrap_or(EndReason::Other);
            self.end(LostReason::Ended { reason });
            self.hold.reveal_loss();
        }
        completed.map(drop)
    }

    /// Releases the lease, and atomically grants it to the first waiter. The cancellation signal fires before the
    /// request is sent, but the call does not wait for your work, so stop the work first.
    ///
    /// It is safe to call this again after an error, or after a loss. After a revocation or a preemption, it saves the
    /// next holder from waiting for the deadline. If you drop the future after its first poll, the release continues in
    /// the background, and [`Client::settled`](crate::Client::settled) waits for it.
    ///
    /// # Errors
    /// [`Error::Refused`] with the reason `HOLD_ENDED` if the lease was lost, and no check or signal has told you so.
    /// The last step of your work may then have run beside another holder.
    ///
    /// [`Error::NotApplied`] or [`Error::OutcomeUnknown`] if no replica confirms the request within the request
    /// timeout. The lease then expires within its duration. If it was lost because renewals failed, the SDK retries the
    /// release in the background until a replica responds.
    pub async fn release(&self) -> Result<(), Error> {
        self.send_release(release_of(&self.hold)).await
    }

    /// Releases the lease like [`Lease::release`], and moves the waiter with this holder name to the front of the
    /// queue. If no waiter has this name, the first waiter is next as usual.
    ///
    /// # Errors
    /// [`Error::Misuse`] if the name is empty or too long, in which case you keep the lease. Otherwise, the same
    /// errors as [`Lease::release`].
    pub async fn release_to(&self, successor: impl Into<String>) -> Result<(), Error> {
        let successor = successor.into();
        check_successor("release", &successor)?;
        self.send_release(ReleaseRequest { successor, ..release_of(&self.hold) }).await
    }

    /// Ends the hold here at once, and releases it in the background. Without a runtime it is left to run out.
    pub(crate) fn release_in_background(&self) {
        self.begin_release(release_of(&self.hold)).spawn();
    }

    /// Releases a lease that the application never received, in the background and without a report.
    pub(crate) fn release_unused(&self) -> Option<JoinHandle<Result<(), Error>>> {
        self.hold.omit_report();
        self.begin_release(release_of(&self.hold)).spawn()
    }

    /// Releases a lease that has protected no work, so that a loss is no failure.
    pub(crate) async fn release_without_work(&self) -> Result<(), Error> {
        self.finish_release(self.begin_release(release_of(&self.hold))).await.map(drop)
    }

    async fn send_release(&self, request: ReleaseRequest) -> Result<(), Error> {
        let unknown_loss = self.hold.reveal_unknown_loss();
        let release = self.begin_release(request);
        let was_held = release.was_held;
        let why = match (unknown_loss, self.finish_release(release).await) {
            (Some(reason), _) => reason.to_string(),
            (None, Ok(Released::Before)) if was_held => "the cluster had ended it".to_owned(),
            (None, released) => return released.map(drop),
        };
        let call = format!("release {}/{}", self.namespace(), self.name());
        Err(Error::hold_ended(call, format!("the lease was lost before its release: {why}")))
    }

    async fn finish_release(&self, release: Release) -> Result<Released, Error> {
        let mut unfinished = UnfinishedRelease(Some(release.clone()));
        let released = release.send().await;
        unfinished.0 = None;
        released
    }

    fn begin_release(&self, request: ReleaseRequest) -> Release {
        // This also logs a loss that no timer has noticed yet.
        let was_held = self.hold.lost().is_none();
        let is_given_up = self.hold.is_given_up();
        self.end(LostReason::Released);
        Release { raw: self.raw.clone(), request, registration: self.hold.registration.clone(), is_given_up, was_held }
    }

    /// Stops the renewals, and leaves the lease to expire.
    pub(crate) fn abandon(&self, releases_after_loss: bool) {
        if releases_after_loss && self.hold.is_given_up() {
            // Work may outlive the handle, and has until the deadline to stop.
            release_until_answered(&self.raw, release_of(&self.hold), self.remaining());
        }
        self.end(LostReason::Dropped);
    }

    fn end(&self, reason: LostReason) {
        self.hold.lose(reason);
        self.keepalive.forget(self.hold.token);
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        self.hold.registration.note_dropped_handle();
        if self.hold.terms.release_on_panic && std::thread::panicking() && self.is_held() {
            self.end(LostReason::Dropped);
            self.set_result(HoldResult::failure(0, "panic"));
            self.begin_release(release_of(&self.hold)).spawn();
        }
        self.abandon(self.releases_after_loss);
    }
}

/// The release of a hold that has ended here.
#[derive(Clone)]
struct Release {
    raw: RawClient,
    request: ReleaseRequest,
    registration: Registration,
    is_given_up: bool,
    was_held: bool,
}

impl Release {
    async fn send(self) -> Result<Released, Error> {
        let released = self.registration.end_if_released(self.raw.release_hedged(self.request.clone()).await);
        if self.was_held && matches!(released, Ok(Released::Before)) {
            let ReleaseRequest { namespace, name, token, .. } = &self.request;
            tracing::warn!(target: "tenure_client::lease", namespace, name, token, "the lease was lost before its release");
        }
        if self.is_given_up && is_unanswered(&released) {
            release_until_answered(&self.raw, self.request, Duration::ZERO);
        }
        released
    }

    fn spawn(self) -> Option<JoinHandle<Result<(), Error>>> {
        let runtime = Handle::try_current().ok()?;
        let cleanups = self.raw.transport().cleanups.clone();
        Some(cleanups.spawn_on(async { self.send().await.map(drop) }, &runtime))
    }
}

/// A release that is sent again in the background if its future is dropped, as by a timeout or a signal to stop.
struct UnfinishedRelease(Option<Release>);

impl Drop for UnfinishedRelease {
    fn drop(&mut self) {
        self.0.take().map(Release::spawn);
    }
}

/// Returns the request that ends a hold.
fn release_of(hold: &Hold) -> ReleaseRequest {
    let (namespace, name) = (hold.namespace.clone(), hold.name.clone());
    let result = hold.result().map(convert::wire_result);
    let (token, report, successor) = (hold.token, hold.report(), hold.successor());
    ReleaseRequest { namespace, name, token, result, report, successor, ..ReleaseRequest::default() }
}

/// The number of releases that are under way at a time. A replica limits the calls of one connection.
pub(crate) const MAX_RELEASES: usize = 32;

/// Ends holds here, and releases them, a few at a time. The releases go on if the future is dropped.
pub(crate) async fn release_holds(raw: &RawClient, keepalive: &Keepalive, holds: &[Arc<Hold>]) -> Result<(), Error> {
    for hold in holds {
        hold.lose(LostReason::Released);
        keepalive.forget(hold.token);
    }
    let spawn = |share: &[Arc<Hold>]| {
        let (own, share) = (raw.clone(), share.to_vec());
        raw.transport().cleanups.spawn(async move {
            for hold in share {
                hold.registration.end_if_released(own.release_hedged(release_of(&hold)).await)?;
            }
            Ok(())
        })
    };
    let tasks = holds.chunks(holds.len().div_ceil(MAX_RELEASES).max(1)).map(spawn).collect();
    all_done(tasks).await
}

/// Waits for all of these releases, and returns the first error.
pub(crate) async fn all_done(tasks: Vec<JoinHandle<Result<(), Error>>>) -> Result<(), Error> {
    let mut result = Ok(());
    for task in tasks {
        // These tasks do not panic, and only the end of the runtime aborts them.
        result = result.and(task.await.unwrap_or(Ok(())));
    }
    result
}
