//! The loop that every call and every stream goes through: it chooses the endpoint, waits for an answer, and decides
//! whether and when to send the call again.
//!
//! **Invariant**: a call that may have taken effect is sent again only if a second one is harmless. An error says
//! that nothing changed only if no attempt is in doubt.

mod release;

use std::{
    collections::{BTreeMap, BTreeSet},
    future::Future,
    sync::{Arc, MutexGuard, PoisonError, atomic::Ordering},
    time::Duration,
};

use tonic::{Status, Streaming, TimeoutExpired};

pub(crate) use self::release::Released;
use crate::{
    base::{
        cause::Cause,
        clock::Readings,
        code::Code,
        error::{Conclusion, Error, Failure},
        outage::{PERSISTENT_FAILURES, Trouble},
        renewal_policy::{MAX_BACKOFF, MIN_BACKOFF},
    },
    transport::{
        channel::{AttemptChannel, SentFlag},
        link::Link,
        parking::Parked,
        patience::{Patience, SHORT_TIMEOUT, SUSPICION},
        shared::Transport,
        silence::{FailedAttempts, SilenceTimer},
        watchdog::{PING_TIMEOUT, Watchdog},
    },
};

/// The time for which a call goes on when the settings fit no endpoint. A file may be about to be replaced, and the
/// listener for silent calls is told within this time.
const WRONG_SETTING_TIMEOUT: Duration = Duration::from_millis(1500);

/// The time for which an edit is sent again after an attempt in doubt. The cluster remembers its id for 5 minutes.
const MAX_RESEND_TIME: Duration = Duration::from_mins(4);

/// The effect of sending a call twice.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Effect {
    /// The call changes nothing.
    Read,
    /// The second call changes nothing more, however late it arrives, because of a request id, a token or a sequence
    /// number.
    Idempotent,
    /// The second call changes nothing more for as long as the cluster remembers its request id.
    Remembered,
    /// The second call might have another effect than the first.
    Once,
}

/// A call as error messages name it, and its effect.
#[derive(Clone, Debug)]
pub(crate) struct Call {
    text: String,
    pub(crate) effect: Effect,
}

impl Call {
    pub(crate) fn new(verb: &str, namespace: &str, name: &str, effect: Effect) -> Self {
        let text = match (namespace.is_empty(), name.is_empty()) {
            (true, true) => verb.to_owned(),
            (false, true) => format!("{verb} {namespace}"),
            (true, false) => format!("{verb} {name}"),
            (false, false) => format!("{verb} {namespace}/{name}"),
        };
        Self { text, effect }
    }

    pub(crate) fn with_effect(&self, effect: Effect) -> Self {
        Self { effect, ..self.clone() }
    }
}

/// The attempts of one call or stream.
#[derive(Debug)]
pub(crate) struct Retry {
    transport: Arc<Transport>,
    call: Call,
    started: Readings,
    /// The time for all attempts, from `started`.
    limit: Duration,
    /// The start of the present attempt, until its first response. Hedged renewals have none.
    waiting_since: Option<Readings>,
    patience: Patience,
    /// The connection of the present attempt.
    link: Option<Link>,
    /// Runs while the present attempt is a stream that has answered.
    watchdog: Option<Arc<Watchdog>>,
    failures: u32,
    /// The number of endpoints in a row that said that their cluster has removed them.
    removed: usize,
    /// The endpoints that the settings of this client do not fit.
    unfit: BTreeSet<String>,
    /// Set once the call may have taken effect without an answer.
    in_doubt: bool,
    /// Set once an attempt has failed in such a way that it may still arrive.
    has_stray_attempt: bool,
    failed: FailedAttempts,
    causes: BTreeMap<Cause, String>,
    /// Runs until somebody answers.
    silence: Option<SilenceTimer>,
    /// Tells whether the present attempt may have been sent.
    sent: SentFlag,
    sent_before: bool,
}

impl Retry {
    pub(crate) fn new(transport: &Arc<Transport>, call: Call, limit: Duration) -> Self {
        Self {
            transport: Arc::clone(transport),
            call,
            started: transport.clock.readings(),
            limit,
            waiting_since: None,
            patience: Patience::default(),
            link: None,
            watchdog: None,
            failures: 0,
            removed: 0,
            unfit: BTreeSet::new(),
            in_doubt: false,
            has_stray_attempt: false,
            failed: FailedAttempts::default(),
            causes: BTreeMap::new(),
            silence: None,
            sent: SentFlag::default(),
            sent_before: false,
        }
    }

    /// Sends a call until it is answered, or must not be sent again.
    pub(crate) async fn send<T, F>(mut self, mut send: impl FnMut(AttemptChannel, Duration) -> F) -> Result<T, Error>
    where
        F: Future<Output = Result<T, Status>>,
    {
        loop {
            let (channel, timeout) = self.attempt();
            match self.answer(timeout, send(channel, timeout)).await {
                Ok(answer) => {
                    self.transport.warnings.answered();
                    self.note_answer();
                    return Ok(answer);
                }
                Err(failure) => self.after(failure).await?,
            }
        }
    }

    /// Begins an attempt, and returns a connection to the endpoint in use with the time that it has.
    pub(crate) fn attempt(&mut self) -> (AttemptChannel, Duration) {
        self.start_background_tasks();
        self.waiting_since = Some(self.transport.clock.readings());
        let link = self.transport.endpoints.current();
        let channel = self.transport.endpoints.channel(&link);
        self.turn_to(link, SentFlag::default());
        (AttemptChannel::new(channel, self.transport.token.clone(), self.sent.clone()), self.attempt_timeout())
    }

    /// Starts what runs beside an attempt: the companion task, and the timer of the listener for silent calls.
    pub(crate) fn start_background_tasks(&mut self) {
        self.transport.run_companion();
        if self.silence.is_none() {
            let transport = Arc::downgrade(&self.transport);
            let endpoint_in_use = move || Some(transport.upgrade()?.endpoints.current_address());
            self.silence =
                SilenceTimer::start(&self.transport.silence, &self.failed, self.remaining(), endpoint_in_use);
        }
    }

    /// Makes this attempt the present one.
    pub(crate) fn turn_to(&mut self, link: Link, sent: SentFlag) {
        self.sent_before = self.may_be_sent();
        self.sent = sent;
        self.link = Some(link);
        self.watchdog = None;
    }

    /// Tells whether the client has left the connection of the present attempt for one that works.
    pub(crate) fn is_left_behind(&self) -> bool {
        self.link.as_ref().is_some_and(|link| self.transport.endpoints.is_left_behind(link))
    }

    /// Notes that the replica of the present attempt serves the call.
    pub(crate) fn note_answer(&mut self) {
        if let Some(latency) = self.waited() {
            self.waiting_since = None;
            self.patience.responded(latency);
            if latency > SHORT_TIMEOUT {
                *self.stream_broke_at() = None;
            }
            if latency < self.transport.attempt_timeout {
                self.transport.silences.reset();
            }
        }
        if let Some(link) = &self.link {
            self.transport.answered(link);
        }
    }

    /// Returns the time for which the present attempt has waited for its first response; `None` if that has come.
    fn waited(&self) -> Option<Duration> {
        self.waiting_since.map(|since| self.transport.clock.readings().elapsed_max(since))
    }

    fn stream_broke_at(&self) -> MutexGuard<'_, Option<Readings>> {
        self.transport.stream_broke_at.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Begins a new wait or watch, which may meet the replica at which a stream of this client has just broken.
    pub(crate) fn begin_stream(&mut self) {
        let broke_at = *self.stream_broke_at();
        if broke_at.is_some_and(|at| !self.rest_of(SUSPICION, at).is_zero()) {
            self.patience.shorten();
        }
    }

    fn address(&self) -> String {
        self.link.as_ref().map_or_else(|| self.transport.endpoints.current_address(), |link| link.address().to_owned())
    }

    /// Returns the rest of a silence that has begun at `since`.
    pub(crate) fn rest_of(&self, silence: Duration, since: Readings) -> Duration {
        silence.saturating_sub(self.transport.clock.readings().elapsed_max(since))
    }

    /// Waits for a message after the first one of a stream, which may rightly be silent for as long as `limit`.
    ///
    /// # Errors
    /// Those of [`Retry::answer`], and a failure if the replica does not answer a ping.
    #[expect(clippy::result_large_err, reason = "the caller consumes the failure at once")]
    pub(crate) async fn later_answer<T>(
        &mut self,
        limit: Duration,
        answer: impl Future<Output = Result<T, Status>>,
    ) -> Result<T, Failure> {
        // Where responses are slow, a ping would time out although the stream works.
        if self.watchdog.is_none() && self.patience.was_quick() {
            self.watchdog = self.link.as_ref().and_then(Link::watchdog);
        }
        let answer = self.answer(limit, answer);
        match &self.watchdog {
            Some(watchdog) => watchdog.guard(answer).await.ok_or_else(|| self.no_answer(PING_TIMEOUT))?,
            None => answer.await,
        }
    }

    /// Waits for the answer to the present attempt.
    ///
    /// # Errors
    /// The failure to give to [`Retry::after`], also when there was no answer within `limit`.
    #[expect(clippy::result_large_err, reason = "the caller consumes the failure at once")]
    pub(crate) async fn answer<T>(
        &self,
        limit: Duration,
        answer: impl Future<Output = Result<T, Status>>,
    ) -> Result<T, Failure> {
        match tokio::time::timeout(limit, answer).await {
            Ok(Ok(answer)) => Ok(answer),
            Ok(Err(status)) => Err(self.failure(&status)),
            Err(_) => Err(self.no_answer(limit)),
        }
    }

    /// Judges a failed attempt: returns after the back-off if there is to be another one.
    ///
    /// # Errors
    /// The error of the whole call.
    pub(crate) async fn after(&mut self, failure: Failure) -> Result<(), Error> {
        let (backoff, failure) = self.judge(failure)?;
        tokio::time::sleep(backoff).await;
        // A busy machine oversleeps. An attempt without any time would only hide why the others have failed.
        if self.remaining().is_zero() {
            return Err(self.give_up(failure));
        }
        self.remember(failure);
        Ok(())
    }

    /// Ends the present attempt, and returns the back-off before the next one with the failure to remember.
    ///
    /// # Errors
    /// The error of the whole call.
    pub(crate) fn judge(&mut self, mut failure: Failure) -> Result<(Duration, Failure), Error> {
        let link = self.link.take();
        self.watchdog = None;
        let conclusion = failure.conclusion();
        match conclusion {
            Conclusion::Refused if self.is_in_doubt_after(&failure) => {
                // A stream of renewals goes on, and its later messages are not in doubt.
                self.has_stray_attempt = false;
                return Err(Error::OutcomeUnknown(self.sum_up(failure)));
            }
            Conclusion::Refused => return Err(Error::Refused(self.sum_up(failure))),
            Conclusion::Misuse => return Err(Error::Misuse(self.sum_up(failure))),
            Conclusion::Unknown if self.call.effect == Effect::Once => {
                return Err(Error::OutcomeUnknown(self.sum_up(failure)));
            }
            Conclusion::Unknown => {
                if self.call.effect == Effect::Remembered {
                    let began = self.waiting_since.unwrap_or(self.started).elapsed_max(self.started);
                    self.limit = self.limit.min(began + MAX_RESEND_TIME);
                }
                self.in_doubt = true;
                self.has_stray_attempt = true;
            }
            Conclusion::NotApplied => {}
        }
        // A replica that is overloaded, or asks for a pause or another token, works: its neighbours depend on the same
        // raft leader. Limits of its own are another matter.
        let own_limit =
            matches!(failure.reason.as_deref(), Some("TOO_MANY_CALLS" | "TOO_MANY_WATCHES" | "TOO_MANY_LISTS"));
        if let Some(link) = link
            && (own_limit || !matches!(failure.code, Code::ResourceExhausted | Code::Aborted | Code::Unauthenticated))
        {
            self.transport.failed(&link, failure.reason.is_some());
            if failure.is_silence() {
                self.transport.endpoints.park(&link, if failure.unsent { Parked::Opening } else { Parked::Silent });
            }
        }
        self.failures += 1;
        self.adapt_patience(&failure);
        self.removed = if failure.reason.as_deref() == Some("REMOVED_FROM_CLUSTER") { self.removed + 1 } else { 0 };
        self.note(&mut failure);
        if self.removed >= self.transport.endpoints.len() || (failure.wrong_setting && self.is_hopeless()) {
            // No endpoint will ever take a call, however long this goes on.
            return Err(self.give_up(failure));
        }
        let others = u32::try_from(self.transport.endpoints.len()).unwrap_or(u32::MAX).saturating_sub(1);
        let backoff =
            if failure.unsent && self.failures <= others { Duration::ZERO } else { self.backoff(failure.retry_after) };
        if backoff >= self.remaining() {
            return Err(self.give_up(failure));
        }
        tracing::debug!(target: "tenure_client::retry", error = %failure, ?backoff, "retrying");
        Ok((backoff, failure))
    }

    fn adapt_patience(&mut self, failure: &Failure) {
        let Some(waited) = self.waited() else {
            if self.patience.stream_broke(self.transport.endpoints.len()) {
                *self.stream_broke_at() = Some(self.transport.clock.readings());
            }
            return;
        };
        // The timer of the attempt may run a little faster than the clock of this client.
        let has_timed_out = waited >= self.transport.attempt_timeout / 10 * 9;
        self.patience.failed();
        if has_timed_out && !failure.unsent && failure.reason.is_none() {
            let now = self.transport.now();
            self.transport.silences.add(now.saturating_sub(waited), now);
        }
    }

    /// Tells whether an earlier attempt may have taken effect, or still may, although this one was rejected.
    fn is_in_doubt_after(&self, rejection: &Failure) -> bool {
        // The request itself is not rejected then: it waits on another stream.
        let has_moved = rejection.reason.as_deref() == Some("WAIT_MOVED");
        self.has_stray_attempt && self.call.effect != Effect::Read && !has_moved
    }

    /// Keeps the failure of an attempt for the error of the call, and for the listener for silent calls.
    pub(crate) fn remember(&mut self, failure: Failure) {
        if let Some(cause) = failure.cause {
            self.causes.entry(cause).or_insert_with(|| failure.endpoint.clone());
        }
        self.failed.add(failure.endpoint, failure.message);
    }

    /// Remembers whether the settings fit the endpoint of a failure, and warns if the failure will not pass soon.
    fn note(&mut self, failure: &mut Failure) {
        if failure.wrong_setting {
            self.unfit.insert(failure.endpoint.clone());
            self.transport.warnings.warn(Trouble::WrongSetting, failure);
        } else if failure.unsent && failure.cause == Some(Cause::OwnCertificate) {
            self.transport.warnings.warn(Trouble::WrongSetting, failure);
        } else if failure.reason.is_some() {
            self.unfit.remove(&failure.endpoint);
        } else if self.failures >= PERSISTENT_FAILURES {
            let was_silent = failure.message == TimeoutExpired(()).to_string();
            failure.always_closed = failure.local && !failure.unsent && !was_silent && !self.was_served();
            let has_cause = failure.unsent && failure.code == Code::Unavailable;
            self.transport.warnings.warn(if has_cause { Trouble::Unreachable } else { Trouble::Unanswered }, failure);
        }
    }

    fn was_served(&self) -> bool {
        self.transport.was_served.load(Ordering::Relaxed)
    }

    /// Tells whether the settings are wrong. If they have worked before, a proxy or a file is being replaced.
    fn fits_no_endpoint(&self) -> bool {
        !self.was_served() && self.unfit.len() >= self.transport.endpoints.len()
    }

    /// Tells whether the settings have fit no endpoint for long enough, and at enough of the addresses of a name.
    fn is_hopeless(&self) -> bool {
        self.fits_no_endpoint()
            && self.failures >= PERSISTENT_FAILURES
            && self.transport.clock.readings().elapsed_max(self.started) >= WRONG_SETTING_TIMEOUT
    }

    /// Returns the time that is left for the call.
    pub(crate) fn remaining(&self) -> Duration {
        let left = self.limit.saturating_sub(self.transport.clock.readings().elapsed_max(self.started));
        // Messages show this time, and microseconds would only make them harder to read.
        if left > Duration::from_secs(3_600) {
            left
        } else {
            Duration::from_millis(u64::try_from(left.as_millis()).unwrap_or(u64::MAX))
        }
    }

    /// Returns the time for one endpoint. A call that cannot be sent twice gets all that is left: giving up early would
    /// only lose its answer.
    pub(crate) fn attempt_timeout(&self) -> Duration {
        match self.call.effect {
            Effect::Once => self.remaining(),
            Effect::Read | Effect::Idempotent | Effect::Remembered => {
                let is_slow = self.transport.silences.is_cluster_slow();
                self.remaining().min(self.patience.timeout(self.transport.attempt_timeout, is_slow))
            }
        }
    }

    /// Tells whether any attempt may have reached a server. An attempt without a connection has not.
    pub(crate) fn may_be_sent(&self) -> bool {
        self.sent_before || self.sent.may_have_been_seen()
    }

    /// Notes that a stream works again: earlier failures do not count any more, and the time begins anew.
    pub(crate) fn succeeded(&mut self) {
        self.reset_failures();
        self.in_doubt = false;
        self.has_stray_attempt = false;
        self.started = self.transport.clock.readings();
    }

    /// Forgets earlier failures after an answer that does not end the call. The time of the call runs on.
    pub(crate) fn reset_failures(&mut self) {
        (self.failures, self.removed) = (0, 0);
        self.transport.warnings.answered();
        self.failed.take();
        self.causes.clear();
        self.silence = None;
    }

    /// Gives the call this much time from now on.
    pub(crate) fn restart(&mut self, limit: Duration) {
        self.started = self.transport.clock.readings();
        self.limit = limit;
    }

    /// Gives the call more time.
    pub(crate) fn extend(&mut self, by: Duration) {
        self.limit = self.limit.saturating_add(by);
    }

    /// Notes an effect that the call has no answer to yet. However later attempts fail, the call cannot end as not
    /// applied.
    pub(crate) fn set_in_doubt(&mut self) {
        self.in_doubt = true;
    }

    /// Describes how the present attempt has failed. A token that was not accepted is asked for anew.
    pub(crate) fn failure(&self, status: &Status) -> Failure {
        let endpoint = self.address();
        let mut failure = Failure::from_status(self.call.text.clone(), endpoint, status);
        failure.unsent |= failure.local && !self.sent.may_have_been_seen();
        if failure.code == Code::Unauthenticated
            && let Some(token) = &self.transport.token
        {
            token.refused();
        }
        failure
    }

    pub(crate) fn no_answer(&self, after: Duration) -> Failure {
        let after = Duration::from_millis(after.as_millis().try_into().unwrap_or(u64::MAX));
        let unsent = !self.sent.may_have_been_seen();
        let endpoint = self.address();
        let message = match self.transport.endpoints.unknown_name_in(&endpoint) {
            _ if !unsent => format!("no response within {after:?}"),
            Some(host) => format!("cannot connect within {after:?}: the name server has not responded for {host}"),
            None => format!("cannot connect within {after:?}"),
        };
        let mut failure = Failure::new(self.call.text.clone(), endpoint, Code::DeadlineExceeded, message);
        failure.unsent = unsent;
        failure
    }

    fn backoff(&self, asked_for: Option<Duration>) -> Duration {
        let doubled = MIN_BACKOFF.saturating_mul(1 << self.failures.saturating_sub(1).min(9));
        self.transport.random.jitter(doubled.min(MAX_BACKOFF)) + asked_for.unwrap_or_default()
    }

    fn give_up(&mut self, failure: Failure) -> Error {
        let unknown = self.in_doubt && self.call.effect != Effect::Read;
        let failure = self.sum_up(failure);
        if unknown {
            Error::OutcomeUnknown(failure)
        } else if failure.is_from_another_service() && self.fits_no_endpoint() {
            Error::Misuse(failure)
        } else {
            Error::NotApplied(failure)
        }
    }

    fn sum_up(&mut self, mut failure: Failure) -> Box<Failure> {
        failure.earlier_causes = std::mem::take(&mut self.causes);
        failure.earlier = self.failed.take();
        failure.earlier.retain(|failed| *failed != (failure.endpoint.clone(), failure.message.clone()));
        Box::new(failure)
    }
}

/// Returns the next message of a stream; the end of the stream is an error.
pub(crate) async fn next_message<T>(stream: &mut Streaming<T>) -> Result<T, Status> {
    stream.message().await?.ok_or_else(|| Status::unknown("the stream ended without a response"))
}

#[cfg(test)]
mod tests;
