//! The deadline until which a holder may rely on its lease, shared by the handle and the task that renews it.
//!
//! **Invariant**: a hold that has ended never begins again, and no duration counts from later than before the send
//! of the attempt that was answered.

use std::{
    fmt,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use tenure_proto::v1::HolderReport;
use tokio_util::sync::CancellationToken;

use crate::{
    base::{
        bugs::bug,
        clock::{HolderClock, Readings},
        error::Error,
        info::{EndReason, HoldResult},
    },
    guard::registration::Registration,
    held::report::{self, Facts, NextRenewal, StopCause},
    raw::{hedging::Urgency, renew::RenewStream},
};

/// The reason why a lease is no longer held.
#[non_exhaustive]
#[derive(Clone, Debug)]
pub enum LostReason {
    /// No renewal succeeded in time. This contains the last error, if any. The lease may or may not have expired in the
    /// cluster yet.
    NotRenewed(Option<Box<Error>>),
    /// The cluster rejected a renewal. A revoked or preempted holder keeps other clients out until it releases the
    /// lease or its deadline passes. For any other reason, another client may already hold the lease.
    Ended {
        /// The reason that the cluster reported.
        reason: EndReason,
    },
    /// This process called [`Lease::release`](crate::Lease::release).
    Released,
    /// This process dropped the handle. The lease is left to expire.
    Dropped,
}

impl LostReason {
    /// Returns whether the cluster rejects renewals, but keeps other clients out until the release or the deadline.
    /// Release such a lease once its work has stopped.
    #[must_use]
    pub const fn awaits_release(&self) -> bool {
        matches!(self, Self::Ended { reason } if reason.awaits_release())
    }
}

impl fmt::Display for LostReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotRenewed(None) => f.write_str("it was not renewed in time"),
            // Only the failure is shown: advice to repeat the renewal would come too late.
            Self::NotRenewed(Some(error)) => write!(f, "it was not renewed in time: {}", error.failure()),
            Self::Ended { reason: EndReason::Preempted } => {
                f.write_str("it was asked to yield, and its drain time is over: PREEMPTED")
            }
            Self::Ended { reason } => write!(f, "the cluster ended it: {reason}"),
            Self::Released => f.write_str("it was released"),
            Self::Dropped => f.write_str("its handle was dropped"),
        }
    }
}

/// Returns the part of a granted duration that a holder may rely on, from before the send of its request. It is less
/// than the raft leader waits, as long as the two clocks agree to 0.1 %.
pub(crate) fn safe_duration(duration: Duration) -> Duration {
    Duration::from_nanos(u64::try_from(duration.as_nanos() * 998 / 1000).unwrap_or(u64::MAX))
        .saturating_sub(Duration::from_millis(1))
}

/// The time within which the cluster must hear of a grant from the queue. Then the next waiter gets the lease.
const CLAIM_TIMEOUT: Duration = Duration::from_secs(2);

/// Returns the times for a claim. It must arrive soon, so it is hedged early, but its answer may be late.
pub(crate) fn claim_urgency(duration: Duration, request_timeout: Duration) -> Urgency {
    Urgency { left: duration.min(CLAIM_TIMEOUT), limit: duration.min(request_timeout), interval: Duration::ZERO }
}

/// The time after which a holder claims a grant on which it relies already. A claim at once would take the one entry that
/// the cluster has under way, and delay the release of a short hold.
pub(crate) const CLAIM_DELAY: Duration = Duration::from_millis(50);

/// Tells whether a holder may act on a grant from the queue before it claims it. `elapsed` is the time since the send from
/// which `valid_for` counts. Enough must be left for the claim. More than the whole time for it is left only by a clock
/// that has stood still.
pub(crate) fn may_act_before_claim(
    valid_for: Duration,
    elapsed: Duration,
    duration: Duration,
    stop_before: Duration,
) -> bool {
    let claim_time = duration.min(CLAIM_TIMEOUT);
    let left = safe_duration(valid_for).saturating_sub(elapsed);
    let leaves_time_to_claim = left >= claim_time / 2 + stop_before;
    let is_plausible = left <= claim_time;
    leaves_time_to_claim && is_plausible
}

/// The settings by which a hold is renewed and given up.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Terms {
    /// The time before the deadline at which the hold is given up, so that work under it has time to stop.
    pub(crate) stop_before: Duration,
    /// The longest time between renewals, unless the cluster is overloaded.
    pub(crate) renew_every: Duration,
    /// The share of `renew_every` by which it varies, up and down.
    pub(crate) jitter: f64,
    /// Set if a grant from the queue is always renewed before the program gets it.
    pub(crate) claim_first: bool,
    /// Set if a handle that a panic drops is released.
    pub(crate) release_on_panic: bool,
}

#[derive(Debug)]
pub(crate) struct Hold {
    pub(crate) namespace: String,
    pub(crate) name: String,
    pub(crate) holder: String,
    pub(crate) token: u64,
    pub(crate) terms: Terms,
    /// The registration with `tenure guard`. A shard has none, because its worker is registered.
    pub(crate) registration: Registration,
    clock: Arc<HolderClock>,
    state: Mutex<State>,
    ended: CancellationToken,
    yield_requested: CancellationToken,
}

#[derive(Debug)]
struct State {
    deadline: Readings,
    /// The deadline on the clock that the user can read. Only renewals change it, so programs notice them by it.
    shown_deadline: Readings,
    lost: Option<LostReason>,
    /// Set once the program has been told that the hold has ended.
    is_end_known: bool,
    /// Set once the program has released the hold, which it may do after a loss.
    released: bool,
    /// The time until which the hold can be renewed, if its holder was asked to yield.
    yield_at: Option<Readings>,
    /// The last failure of a renewal, if none succeeded since.
    error: Option<Box<Error>>,
    /// The stream on which a renewal awaits its response. It knows why that is late.
    renewing_on: Option<RenewStream>,
    result: Option<Box<HoldResult>>,
    /// The waiter that a release moves to the front of the queue.
    successor: Option<Box<str>>,
    callback: Callback,
    next_renewal: NextRenewal,
    /// The report of a missed deadline, from the moment at which it was noticed.
    missed: Option<Box<HolderReport>>,
    stop: Option<StopCause>,
    /// Set if the client, the shard worker or the heartbeat is closing.
    is_closing: bool,
    report: Report,
}

/// The report that all releases of a hold carry.
#[derive(Debug)]
enum Report {
    Undecided,
    Decided(Option<Box<HolderReport>>),
}

/// The state of the work that an election runs under a hold.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Callback {
    /// There is none, or it has ended in a way that permits a release.
    None,
    Running,
    /// It has panicked or was aborted, so threads that it started may still run.
    Failed,
}

/// A lease, its holder and the token of the hold.
#[derive(Clone, Debug)]
pub(crate) struct HoldKey {
    pub(crate) namespace: String,
    pub(crate) name: String,
    pub(crate) holder: String,
    pub(crate) token: u64,
}

impl Hold {
    /// Begins a hold. `sent` is the time before the first send of the request that was answered with `duration`.
    pub(crate) fn new(key: HoldKey, terms: Terms, clock: Arc<HolderClock>, sent: Readings, duration: Duration) -> Self {
        let HoldKey { namespace, name, holder, token } = key;
        let sent = if bug!("bug_counts_from_answer") { clock.readings() } else { sent };
        let deadline = sent.plus(safe_duration(duration));
        let shown_deadline = clock.source_readings_at(deadline);
        let state = State {
            deadline,
            shown_deadline,
            lost: None,
            is_end_known: false,
            released: false,
            yield_at: None,
            error: None,
            renewing_on: None,
            result: None,
            successor: None,
            callback: Callback::None,
            next_renewal: NextRenewal::after(sent, terms.renew_every),
            missed: None,
            stop: None,
            is_closing: false,
            report: Report::Undecided,
        };
        let (state, ended, yield_requested) = (Mutex::new(state), CancellationToken::new(), CancellationToken::new());
        Self {
            namespace,
            name,
            holder,
            token,
            terms,
            registration: Registration::default(),
            clock,
            state,
            ended,
            yield_requested,
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the token that is cancelled when the hold ends.
    pub(crate) fn ended(&self) -> &CancellationToken {
        &self.ended
    }

    /// Returns the token that is cancelled when the holder hears that it is asked to yield.
    pub(crate) fn yield_requested(&self) -> &CancellationToken {
        &self.yield_requested
    }

    /// Returns the time for which the hold can still be renewed, if its holder was asked to yield.
    pub(crate) fn yield_in(&self) -> Option<Duration> {
        let state = self.state();
        let left = self.clock.readings().until(state.yield_at?);
        Some(if state.lost.is_some() { Duration::ZERO } else { left })
    }

    /// Notes the `yield_in` of the answer to a request that was sent at `sent`. A yield is never postponed.
    pub(crate) fn note_yield(&self, sent: Readings, yield_in: Option<Duration>) {
        let Some(yield_at) = yield_in.map(|time| sent.plus(time)) else { return };
        let mut state = self.state();
        // A program that waits for both signals must not go on working because it hears of the yield after the loss.
        if state.lost.is_some() {
            return;
        }
        if state.yield_at.is_none_or(|known| sent.until(yield_at) < sent.until(known)) {
            state.yield_at = Some(yield_at);
        }
        drop(state);
        self.yield_requested.cancel();
    }

    #[expect(clippy::misnamed_getters, reason = "the other deadline is on a clock that the user cannot read")]
    pub(crate) fn deadline(&self) -> Readings {
        self.state().shown_deadline
    }

    /// Returns the time until somebody else may be granted the lease; zero if that may have happened.
    pub(crate) fn until_deadline(&self) -> Duration {
        let state = self.state();
        let lasts = state.lost.as_ref().is_none_or(|reason| {
            matches!(reason, LostReason::NotRenewed(_) | LostReason::Dropped | LostReason::Released)
                || reason.awaits_release()
        });
        if lasts && !state.released { self.clock.readings().until(state.deadline) } else { Duration::ZERO }
    }

    /// Returns the time until the hold is given up, if nothing renews it; zero if it has ended.
    pub(crate) fn until_give_up(&self) -> Duration {
        let state = self.state();
        if state.lost.is_some() { Duration::ZERO } else { self.until_stop(&state) }
    }

    /// Tells whether the hold has ended here for want of renewals, so that the cluster may still have it.
    pub(crate) fn is_given_up(&self) -> bool {
        let state = self.state();
        !state.released
            && match &state.lost {
                Some(reason) => matches!(reason, LostReason::NotRenewed(_)),
                None => self.until_stop(&state).is_zero(),
            }
    }

    fn until_stop(&self, state: &State) -> Duration {
        if bug!("bug_holds_past_deadline") {
            // The hold lasts until the cluster says otherwise, even if the cluster cannot be reached (etcd#6127;
            // ZooKeeper clients that ignore a disconnect).
            return Duration::from_secs(1);
        }
        self.clock.readings().until(state.deadline).saturating_sub(self.terms.stop_before)
    }

    pub(crate) fn result(&self) -> Option<HoldResult> {
        self.state().result.as_deref().cloned()
    }

    pub(crate) fn set_result(&self, result: HoldResult) {
        self.state().result = Some(Box::new(result));
    }

    pub(crate) fn successor(&self) -> String {
        self.state().successor.as_deref().unwrap_or_default().to_owned()
    }

    pub(crate) fn set_successor(&self, successor: String) {
        self.state().successor = Some(successor.into());
    }

    pub(crate) fn set_stop_cause(&self, cause: StopCause) {
        self.state().stop = Some(cause);
    }

    /// Notes that the client, the shard worker or the heartbeat is closing.
    pub(crate) fn note_closing(&self) {
        self.state().is_closing = true;
    }

    /// Makes the releases carry no report, for example because the application never received the lease.
    pub(crate) fn omit_report(&self) {
        self.state().report = Report::Decided(None);
    }

    /// Returns the report for a release. The first call decides it.
    pub(crate) fn report(&self) -> Option<HolderReport> {
        // No timer may have noticed a missed deadline yet.
        let lost = self.lost();
        let mut state = self.state();
        if let Report::Decided(report) = &state.report {
            return report.as_deref().cloned();
        }
        let report = report::choose(Facts {
            missed: state.missed.as_deref(),
            ended: if let Some(LostReason::Ended { reason }) = lost { Some(reason) } else { None },
            is_unrenewed: matches!(lost, Some(LostReason::NotRenewed(_))),
            stop: state.stop.as_ref(),
            result: state.result.as_deref(),
            is_closing: state.is_closing,
            was_asked_to_yield: state.yield_at.is_some(),
        });
        state.report = Report::Decided(report.clone().map(Box::new));
        report
    }

    pub(crate) fn callback(&self) -> Callback {
        self.state().callback
    }

    pub(crate) fn set_callback(&self, callback: Callback) {
        self.state().callback = callback;
    }

    /// Moves the deadline to now, if it is later. Work that still runs is overdue from then on.
    pub(crate) fn end_deadline(&self) {
        let mut state = self.state();
        let now = self.clock.readings();
        if !now.until(state.deadline).is_zero() {
            state.deadline = now;
        }
    }

    /// Returns why the hold has ended. It reads the clock, and ends a hold whose time is up, so that no caller depends
    /// on a timer.
    pub(crate) fn lost(&self) -> Option<LostReason> {
        if !self.until_give_up().is_zero() {
            return None;
        }
        self.not_renewed();
        self.state().lost.clone()
    }

    /// Returns why the hold has ended, like [`Self::lost`], for a caller that tells the program.
    pub(crate) fn reveal_loss(&self) -> Option<LostReason> {
        self.lost().inspect(|_| self.state().is_end_known = true)
    }

    /// Reveals a loss, and returns it only if the program has not been told before.
    pub(crate) fn reveal_unknown_loss(&self) -> Option<LostReason> {
        let was_known = self.state().is_end_known;
        let is_loss = |reason: &LostReason| matches!(reason, LostReason::NotRenewed(_) | LostReason::Ended { .. });
        self.reveal_loss().filter(|reason| !was_known && is_loss(reason))
    }

    /// Returns the time since the deadline, or `None` if the application has released the hold.
    pub(crate) fn since_deadline(&self) -> Option<Duration> {
        let state = self.state();
        (!state.released).then(|| self.clock.readings().elapsed_max(state.deadline))
    }

    /// Notes that the next renewal is due at this time, and not after the usual interval.
    pub(crate) fn expect_renewal_at(&self, due: Readings) {
        self.state().next_renewal.reschedule(due);
    }

    /// Notes that a renewal was sent on this stream at `now`.
    pub(crate) fn renewing_on(&self, stream: &RenewStream, now: Readings) {
        let mut state = self.state();
        state.next_renewal.note_attempt(now);
        state.renewing_on = state.lost.is_none().then(|| stream.clone());
    }

    /// Extends the hold after a successful renewal. A hold that has ended by now stays ended.
    pub(crate) fn renewed(&self, sent: Readings, duration: Duration) {
        let mut state = self.state();
        if state.lost.is_some() {
            return;
        }
        if self.until_stop(&state).is_zero() {
            drop(state);
            return self.not_renewed();
        }
        state.error = None;
        state.renewing_on = None;
        let now = self.clock.readings();
        // With bug_counts_from_answer the duration counts from the arrival of the answer, and so lasts too long by the
        // time that the answer took (Kleppmann on Redlock; etcd's clientv3 keep-alives).
        let sent = if bug!("bug_counts_from_answer") { now } else { sent };
        state.next_renewal = NextRenewal::after(sent, self.terms.renew_every.min(duration / 3));
        let deadline = sent.plus(safe_duration(duration));
        if now.until(deadline) > now.until(state.deadline) {
            state.deadline = deadline;
            state.shown_deadline = self.clock.source_readings_at(deadline);
        }
    }

    /// Remembers why a renewal failed, for [`LostReason::NotRenewed`].
    pub(crate) fn failed(&self, error: &Error) {
        let mut state = self.state();
        state.error = Some(Box::new(error.clone()));
        state.renewing_on = None;
    }

    /// Ends the hold because no renewal succeeded in time.
    pub(crate) fn not_renewed(&self) {
        let stream = self.state().renewing_on.clone();
        let error = stream.map(|stream| Box::new(stream.trouble())).or_else(|| self.state().error.clone());
        self.lose(LostReason::NotRenewed(error));
    }

    /// Ends the hold. The first reason stays.
    pub(crate) fn lose(&self, reason: LostReason) {
        let is_released = matches!(reason, LostReason::Released);
        self.end(reason, is_released);
    }

    /// Ends the hold as a release does, but its deadline remains: the release itself waits for the work.
    pub(crate) fn announce_release(&self) {
        self.end(LostReason::Released, false);
    }

    fn end(&self, reason: LostReason, is_released: bool) {
        let mut state = self.state();
        let is_loss = state.lost.is_none() && matches!(reason, LostReason::NotRenewed(_) | LostReason::Ended { .. });
        if state.lost.is_none() && self.until_stop(&state).is_zero() {
            let error = if let LostReason::NotRenewed(error) = &reason { error } else { &state.error };
            let code = error.as_ref().and_then(|error| error.failure().last_reason());
            let missed = state.next_renewal.missed(&self.clock, state.deadline, self.terms.stop_before, code);
            state.missed = Some(Box::new(missed));
        }
        state.released |= is_released;
        state.lost.get_or_insert_with(|| reason.clone());
        state.renewing_on = None;
        drop(state);
        match reason {
            LostReason::Ended { .. } if !reason.awaits_release() => self.registration.end(),
            _ => self.registration.expire(),
        }
        self.ended.cancel();
        if is_loss {
            let Self { namespace, name, token, .. } = self;
            tracing::warn!(target: "tenure_client::lease", namespace, name, token, %reason, "the lease is lost");
        }
    }
}

#[cfg(test)]
mod tests;
