//! The task behind a stream of renewals. It hedges: while a replica is silent, the unanswered messages also go to a
//! second one, and then to a third. The first answer wins. See docs/contributing/sdk-rules.md.
//!
//! **Invariant**: every open attempt carries all unanswered messages, in order, and an answer counts from the sending
//! of its own attempt. No attempt is given up for its silence while one of its answers is of use.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    future::poll_fn,
    net::SocketAddr,
    pin::Pin,
    sync::{Arc, Mutex, PoisonError, atomic::Ordering},
    task::{Context, Poll, ready},
    time::Duration,
};

use tenure_proto::v1::{RenewRequest, RenewResponse};
use tokio::sync::{mpsc, oneshot};
use tokio_stream::{Stream as _, wrappers::UnboundedReceiverStream};
use tonic::{Response, Status, Streaming, codegen::BoxFuture};

use crate::{
    base::{
        bugs::bug,
        clock::Readings,
        code::Code,
        error::{Error, Failure},
    },
    transport::{
        channel::{AttemptChannel, SentFlag},
        link::Link,
        retry::{Call, Effect, MAX_BACKOFF, MIN_BACKOFF, Retry},
        shared::{Transport, lease_service},
        standby::announcement,
    },
};

/// The number of messages without an answer; further ones wait in their channel.
pub(super) const MAX_IN_FLIGHT: usize = 256;
/// The number of messages by which an attempt may lag, those included whose answers are of no use any more.
const MAX_LAG: usize = 2 * MAX_IN_FLIGHT;
/// The shortest silence after which a message is hedged.
const MIN_HEDGE_DELAY: Duration = Duration::from_millis(20);
/// The number of hedged attempts behind one address. If a third of all connections lead to a dead replica, one of
/// 177,000 renewals meets no other.
const HEDGES_BEHIND_ONE_ADDRESS: u32 = 10;
/// The number of hedges of a claim behind one address.
const CLAIM_HEDGES: u32 = 6;
const USUAL_ATTEMPTS: usize = 3;
const MIN_HEDGE_STEP: Duration = Duration::from_millis(100);
/// The slowest response after which a silence is taken for a dead replica, and not for a busy cluster.
const QUICK_RESPONSE: Duration = Duration::from_secs(1);
/// The name of the call in messages.
pub(super) const CALL: &str = "renew";

/// The times that decide when a message is hedged and given up.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Urgency {
    /// The time for which the answer is of use.
    limit: Duration,
    /// The longest silence before the second attempt.
    patience: Duration,
    /// The usual time between such messages.
    interval: Duration,
    is_claim: bool,
}

impl Urgency {
    /// For holds that have the time `left`, and are renewed every `interval`.
    pub(crate) const fn of_holds(left: Duration, interval: Duration) -> Self {
        Self { limit: left, patience: Duration::MAX, interval, is_claim: false }
    }

    /// For a single message, whose answer is of use for `limit`.
    pub(crate) const fn hedged_after(patience: Duration, limit: Duration) -> Self {
        Self { limit, patience, interval: Duration::ZERO, is_claim: false }
    }

    /// For a claim, which gets more hedges behind one address than other single messages.
    pub(crate) const fn of_claim(patience: Duration, limit: Duration) -> Self {
        Self { is_claim: true, ..Self::hedged_after(patience, limit) }
    }

    /// Returns the silences after which the second and the third attempt begin. The third waits for one and a half
    /// intervals, so that slow answers at most double what a client sends.
    fn hedge_delays(self, left: Duration) -> [Duration; 2] {
        let second = (left / 2).min(self.patience).max(MIN_HEDGE_DELAY);
        let base = second.max(self.interval);
        [second, base.saturating_add(base / 2)]
    }

    /// Returns when a message is hedged. A client `must_search` if it cannot choose the replica of an attempt.
    fn hedges(self, left: Duration, must_search: bool) -> Hedges {
        let [first, second] = self.hedge_delays(left);
        if must_search && !self.interval.is_zero() {
            let step = (left.saturating_sub(first) / HEDGES_BEHIND_ONE_ADDRESS).max(MIN_HEDGE_STEP);
            Hedges { first, step, count: HEDGES_BEHIND_ONE_ADDRESS }
        } else {
            let count = if must_search && self.is_claim { CLAIM_HEDGES } else { 2 };
            Hedges { first, step: second - first, count }
        }
    }
}

/// The evenly spaced silences after which further attempts begin.
#[derive(Clone, Copy)]
struct Hedges {
    first: Duration,
    step: Duration,
    count: u32,
}

impl Hedges {
    /// Returns the silence after which an attempt begins beside `open` others.
    fn delay(self, open: usize) -> Option<Duration> {
        let Some(earlier) = u32::try_from(open).ok()?.checked_sub(1) else { return Some(Duration::ZERO) };
        (earlier < self.count).then(|| self.first.saturating_add(self.step.saturating_mul(earlier)))
    }
}

/// Returns the longest back-off for a message that had the time `left` when it was first sent. A short lease thus gets
/// as many attempts as a long one.
fn longest_backoff(left: Duration) -> Duration {
    (left / 10).max(MIN_BACKOFF)
}

/// Tells whether the only reachable endpoint gets an attempt beside `open` others. `silence` is that of the newest.
fn is_fallback_due(open: usize, silence: Duration, left: Duration, was_quick: bool) -> bool {
    let limit = if was_quick { HEDGES_BEHIND_ONE_ADDRESS } else { 1 };
    u32::try_from(open).is_ok_and(|open| open <= limit)
        && silence >= (left / HEDGES_BEHIND_ONE_ADDRESS).max(MIN_HEDGE_STEP)
}

#[derive(Debug)]
pub(super) struct Message {
    pub(super) request: RenewRequest,
    pub(super) begun: Readings,
    pub(super) urgency: Urgency,
    pub(super) reply: oneshot::Sender<Result<Answered, Error>>,
}

/// The answer to a message.
#[derive(Debug)]
pub(crate) struct Answered {
    pub(crate) response: RenewResponse,
    /// The time before the attempt was sent that brought this answer. The renewed durations count from it.
    pub(crate) sent: Readings,
}

/// The last failure of the stream, if nothing was answered since.
pub(super) type Trouble = Arc<Mutex<Option<Failure>>>;

pub(super) fn too_late(endpoint: String) -> Failure {
    Failure::new(CALL.into(), endpoint, Code::DeadlineExceeded, "no response in time".into())
}

/// One gRPC stream at one replica.
struct Attempt {
    link: Link,
    sent_flag: SentFlag,
    requests: mpsc::UnboundedSender<RenewRequest>,
    answers: Answers,
    /// The numbers of the messages that it has not answered, with the times of their sending.
    outstanding: VecDeque<(u64, Readings)>,
    /// Set if it began beside another attempt.
    is_hedge: bool,
    /// Set if it began outside the schedule of hedges, because no other endpoint was reachable.
    is_fallback: bool,
    /// The standby announcement in the headers of its response.
    announced: Option<SocketAddr>,
}

enum Answers {
    Opening(BoxFuture<Response<Streaming<RenewResponse>>, Status>),
    Open(Box<Streaming<RenewResponse>>),
}

impl Attempt {
    fn send(&mut self, number: u64, request: &RenewRequest, now: Readings) {
        // A stream that takes no more messages tells the reason with its answers.
        let _ = self.requests.send(request.clone());
        self.outstanding.push_back((number, now));
    }

    fn poll_answer(&mut self, context: &mut Context<'_>) -> Poll<Result<RenewResponse, Status>> {
        loop {
            match &mut self.answers {
                Answers::Opening(opening) => {
                    let response = ready!(opening.as_mut().poll(context))?;
                    self.announced = announcement(&self.link, response.metadata());
                    self.answers = Answers::Open(Box::new(response.into_inner()));
                }
                Answers::Open(answers) => {
                    let answer = ready!(Pin::new(&mut **answers).poll_next(context));
                    let ended = || Err(Status::unknown("the stream ended without a response"));
                    return Poll::Ready(answer.unwrap_or_else(ended));
                }
            }
        }
    }
}

/// A message without an answer.
struct Unanswered {
    message: Message,
    /// The time at which its answer is of no use any more.
    expires: Duration,
    taken: Duration,
    hedges: Hedges,
    /// Set once an attempt has ended that a server may have seen.
    was_tried: bool,
}

/// The state of the task. Times count from `base`.
pub(super) struct Pipeline {
    transport: Arc<Transport>,
    messages: mpsc::Receiver<Message>,
    closing: bool,
    /// The messages by their numbers, which is the order of sending.
    unanswered: BTreeMap<u64, Unanswered>,
    next_number: u64,
    /// The open attempts, the oldest first. Without a message there is at most one.
    attempts: Vec<Attempt>,
    retry: Retry,
    trouble: Trouble,
    base: Readings,
    /// The end of the back-off after a failure.
    resume_at: Duration,
    /// Set unless the last response was slow or has never come.
    was_quick: bool,
    /// The endpoints whose last attempt could not connect, since the last response.
    unreachable: BTreeSet<String>,
}

impl Pipeline {
    pub(super) fn new(transport: &Arc<Transport>, messages: mpsc::Receiver<Message>, trouble: Trouble) -> Self {
        Self {
            transport: Arc::clone(transport),
            messages,
            closing: false,
            unanswered: BTreeMap::new(),
            next_number: 0,
            attempts: Vec::new(),
            retry: Retry::new(transport, Call::new(CALL, "", "", Effect::Idempotent), Duration::MAX),
            trouble,
            base: transport.clock.readings(),
            resume_at: Duration::ZERO,
            was_quick: true,
            unreachable: BTreeSet::new(),
        }
    }

    pub(super) async fn run(mut self) {
        loop {
            let now = self.now();
            self.expire(now);
            if self.unanswered.is_empty() {
                if self.closing {
                    return;
                }
                self.attempts.retain(|attempt| !self.transport.endpoints.is_left_behind(&attempt.link));
            }
            let next_attempt = self.next_attempt();
            if next_attempt.is_some_and(|due| due <= now) {
                self.begin_attempt(now, None);
                continue;
            }
            let wake_at = self.unanswered.values().map(|unanswered| unanswered.expires).chain(next_attempt).min();
            let attempts = &mut self.attempts;
            tokio::select! {
                // An answer that has arrived while this process was paused must not be taken for silence.
                biased;
                (at, answer) = poll_fn(|context| poll_first(attempts, context)) => match answer {
                    Ok(response) => self.deliver(at, response),
                    Err(status) => {
                        self.fail(at, |retry| retry.failure(&status));
                        if let Some(link) = self.fallback() {
                            self.begin_attempt(self.now(), Some(link));
                        }
                    }
                },
                message = self.messages.recv(), if !self.closing && self.unanswered.len() < MAX_IN_FLIGHT => {
                    match message {
                        Some(message) => self.take(message),
                        None => self.closing = true,
                    }
                }
                () = tokio::time::sleep(wake_at.unwrap_or_default().saturating_sub(now)), if wake_at.is_some() => {}
                () = self.transport.endpoints.moved(), if self.unanswered.is_empty() => {}
            }
        }
    }

    fn now(&self) -> Duration {
        self.transport.clock.readings().elapsed_max(self.base)
    }

    fn take(&mut self, message: Message) {
        let now = self.transport.clock.readings();
        let left = message.urgency.limit.saturating_sub(now.elapsed_max(message.begun));
        if left.is_zero() {
            let failure = too_late(self.transport.endpoints.current_address());
            let _ = message.reply.send(Err(Error::NotApplied(Box::new(failure))));
            return;
        }
        self.next_number += 1;
        for attempt in &mut self.attempts {
            attempt.send(self.next_number, &message.request, now);
        }
        let taken = now.elapsed_max(self.base);
        let hedges = message.urgency.hedges(left, self.was_quick && self.transport.endpoints.len() == 1);
        self.unanswered.insert(
            self.next_number,
            Unanswered { message, expires: taken.saturating_add(left), taken, hedges, was_tried: false },
        );
    }

    /// Returns the time at which one more attempt is to begin.
    fn next_attempt(&self) -> Option<Duration> {
        let open = self.attempts.iter().filter(|attempt| !attempt.is_fallback).count();
        // Further hedges look for a replica that is not silent, and would only multiply attempts that fail at once.
        if open >= USUAL_ATTEMPTS && self.trouble.lock().unwrap_or_else(PoisonError::into_inner).is_some() {
            let newest = self.attempts.last()?.outstanding.front()?.1.elapsed_max(self.base);
            return Some(
                self.attempt_due(open)?.max(self.resume_at).max(newest + self.longest_backoff().min(MAX_BACKOFF)),
            );
        }
        Some(self.attempt_due(open)?.max(self.resume_at))
    }

    fn longest_backoff(&self) -> Duration {
        self.unanswered.values().map(|it| longest_backoff(it.expires - it.taken)).min().unwrap_or(MAX_BACKOFF)
    }

    /// Returns the time from which some message needs more than `open` attempts.
    fn attempt_due(&self, open: usize) -> Option<Duration> {
        self.unanswered.values().filter_map(|it| Some(it.taken.saturating_add(it.hedges.delay(open)?))).min()
    }

    /// Returns a new connection to the only reachable endpoint, if its attempts have been silent for long enough.
    fn fallback(&self) -> Option<Link> {
        if self.unreachable.is_empty() || self.unreachable.len() + 1 < self.transport.endpoints.len() {
            return None;
        }
        let silent = Vec::from_iter(self.attempts.iter().filter(|it| !self.unreachable.contains(it.link.address())));
        let newest = silent.last()?;
        let silence = self.transport.clock.readings().elapsed_max(newest.outstanding.front()?.1);
        let left = self.unanswered.values().map(|unanswered| unanswered.expires).min()?.saturating_sub(self.now());
        is_fallback_due(silent.len(), silence, left, self.was_quick).then(|| Link::new(newest.link.address()))
    }

    fn begin_attempt(&mut self, now: Duration, fallback: Option<Link>) {
        let endpoints = &self.transport.endpoints;
        self.retry.start_background_tasks();
        let busy: Vec<Link> = self.attempts.iter().map(|attempt| attempt.link.clone()).collect();
        busy.iter().for_each(Link::avoid_its_address);
        let is_fallback = fallback.is_some();
        let link = fallback.unwrap_or_else(|| endpoints.beside(&busy));
        let last_expiry = self.unanswered.values().map(|unanswered| unanswered.expires).max().unwrap_or_default();
        let channel = endpoints.patient_channel(&link, last_expiry.saturating_sub(now));
        let sent_flag = SentFlag::default();
        let mut service = lease_service(AttemptChannel::new(channel, self.transport.token.clone(), sent_flag.clone()));
        let (requests, outbound) = mpsc::unbounded_channel();
        let answers =
            Answers::Opening(Box::pin(async move { service.renew(UnboundedReceiverStream::new(outbound)).await }));
        let is_hedge = !busy.is_empty();
        let mut attempt = Attempt {
            link,
            sent_flag,
            requests,
            answers,
            outstanding: VecDeque::new(),
            is_hedge,
            is_fallback,
            announced: None,
        };
        let sent = self.transport.clock.readings();
        for (number, unanswered) in &self.unanswered {
            attempt.send(*number, &unanswered.message.request, sent);
        }
        self.attempts.push(attempt);
    }

    /// Hands the first answer for a message to its caller, and ends the race if that decides it.
    fn deliver(&mut self, at: usize, response: RenewResponse) {
        let Some((number, mut sent)) = self.attempts[at].outstanding.pop_front() else {
            self.attempts.remove(at);
            return;
        };
        let Some(Unanswered { message, .. }) = self.unanswered.remove(&number) else { return };
        if bug!("bug_counts_from_newest_attempt") {
            // A late answer to the first attempt counts from the sending of the hedged one, which may never arrive.
            let all = self.attempts.iter().flat_map(|attempt| &attempt.outstanding);
            sent = all.rev().find(|(its, _)| *its == number).map_or(sent, |(_, sent)| *sent);
        }
        let _ = message.reply.send(Ok(Answered { response, sent }));
        self.was_quick = self.transport.clock.readings().elapsed_max(sent) <= QUICK_RESPONSE;
        self.transport.was_renewal_slow.store(!self.was_quick, Ordering::Relaxed);
        self.unreachable.clear();
        self.resume_at = Duration::ZERO;
        self.retry.succeeded();
        *self.trouble.lock().unwrap_or_else(PoisonError::into_inner) = None;
        // While the next messages are overdue as well, the hedged attempt may still win one of them.
        let is_raced = self.attempts.len() > 1;
        if is_raced && !self.attempts[at].is_hedge && self.attempt_due(1).is_some_and(|due| due <= self.now()) {
            return;
        }
        self.attempts.swap(0, at);
        self.attempts.truncate(1);
        self.unanswered.values_mut().for_each(|unanswered| unanswered.was_tried |= is_raced);
        let winner = &mut self.attempts[0];
        winner.is_fallback = false;
        if std::mem::take(&mut winner.is_hedge) {
            self.transport.endpoints.move_to(&winner.link);
            self.transport.search_timer.postpone(&self.transport.random);
        }
        self.transport.answered(&winner.link);
        self.transport.renewed(winner.announced);
    }

    /// Closes an attempt that has failed, and plans the back-off before the one that replaces it.
    fn fail(&mut self, at: usize, describe: impl FnOnce(&Retry) -> Failure) {
        let Attempt { link, sent_flag, outstanding, .. } = self.attempts.remove(at);
        // The end of an idle stream is no failure of a renewal: the next one opens another stream.
        let Some((oldest, _)) = outstanding.front() else {
            let end = describe(&self.retry);
            // A replica that restarts accepts connections before it can serve them. After a broken connection, a standby
            // is cheaper than a new one, which would also hang if the address has vanished.
            if end.reason.as_deref() == Some("SHUTTING_DOWN") || (end.local && self.transport.endpoints.has_standby()) {
                self.transport.failed(&link, false);
            }
            return;
        };
        self.retry.turn_to(link.clone(), sent_flag);
        let failure = describe(&self.retry);
        if failure.unsent {
            self.unreachable.insert(link.address().to_owned());
        } else {
            self.unreachable.remove(link.address());
        }
        self.unanswered.values_mut().for_each(|unanswered| unanswered.was_tried |= !failure.unsent);
        let mut trouble = self.trouble.lock().unwrap_or_else(PoisonError::into_inner);
        let earlier_reason = trouble.as_ref().and_then(Failure::last_reason).map(str::to_owned);
        *trouble = Some(Failure { earlier_reason, ..failure.clone() });
        drop(trouble);
        let backoff = match self.retry.judge(failure) {
            Ok((backoff, failure)) => {
                self.retry.remember(failure);
                backoff
            }
            Err(error @ (Error::Refused(_) | Error::Misuse(_))) if self.attempts.is_empty() => {
                // Answers come in order, so the failure is about the oldest message.
                if let Some(Unanswered { message, .. }) = self.unanswered.remove(oldest) {
                    let _ = message.reply.send(Err(error));
                }
                Duration::ZERO
            }
            // A call would end here, but a hold is worth more attempts for as long as it lasts.
            Err(_) => {
                self.transport.failed(&link, true);
                self.transport.random.jitter(MAX_BACKOFF)
            }
        };
        let longest = self.longest_backoff();
        let backoff = if backoff > longest { self.transport.random.jitter(longest) } else { backoff };
        self.resume_at = self.now().saturating_add(backoff);
    }

    /// Fails the messages whose answers would be of no use any more, and closes the attempts that have no other.
    fn expire(&mut self, now: Duration) {
        let is_any_of_use = self.unanswered.values().any(|unanswered| unanswered.expires > now);
        let is_useless = |attempt: &Attempt| {
            attempt.outstanding.len() > MAX_LAG || (!is_any_of_use && !attempt.outstanding.is_empty())
        };
        while let Some(at) = self.attempts.iter().rposition(is_useless) {
            let silence = self.transport.clock.readings().elapsed_max(self.attempts[at].outstanding[0].1);
            self.fail(at, |retry| retry.no_answer(silence));
        }
        let is_late = |(number, unanswered): (&u64, &Unanswered)| (unanswered.expires <= now).then_some(*number);
        let late: Vec<u64> = self.unanswered.iter().filter_map(is_late).collect();
        self.was_quick &= late.is_empty();
        for Unanswered { message, was_tried, .. } in late.iter().filter_map(|number| self.unanswered.remove(number)) {
            let known = self.trouble.lock().unwrap_or_else(PoisonError::into_inner).clone();
            let failure = Box::new(known.unwrap_or_else(|| too_late(self.transport.endpoints.current_address())));
            let may_be_applied = was_tried || !self.attempts.is_empty();
            let error = if may_be_applied { Error::OutcomeUnknown(failure) } else { Error::NotApplied(failure) };
            let _ = message.reply.send(Err(error));
        }
    }
}

/// Returns the next answer or failure of any attempt, with the index of that attempt.
fn poll_first(attempts: &mut [Attempt], context: &mut Context<'_>) -> Poll<(usize, Result<RenewResponse, Status>)> {
    for (at, attempt) in attempts.iter_mut().enumerate() {
        if let Poll::Ready(answer) = attempt.poll_answer(context) {
            return Poll::Ready((at, answer));
        }
    }
    Poll::Pending
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hold_is_hedged_at_half_of_its_time_and_slow_answers_at_most_double_its_attempts() {
        let millis = Duration::from_millis;
        let delays = |left, interval| Urgency::of_holds(millis(left), millis(interval)).hedge_delays(millis(left));
        assert_eq!(delays(9_720, 5_000), [millis(4_860), millis(7_500)], "a heartbeat of 15 s");
        assert_eq!(delays(8_000, 2_000), [millis(4_000), millis(6_000)], "a lock or an election of 15 s");
        assert_eq!(delays(3_000, 5_000), [millis(1_500), millis(7_500)], "after a late answer");
    }

    #[test]
    fn hold_behind_one_address_gets_ten_hedges_before_its_end() {
        let left = Duration::from_secs(5);
        let delays = |must_search| {
            let hedges = Urgency::of_holds(left, left).hedges(left, must_search);
            Vec::from_iter((0..20).map_while(|open| Some(hedges.delay(open)?.as_millis())))
        };
        assert_eq!(delays(false), [0, 2_500, 7_500]);
        assert_eq!(delays(true), [0, 2_500, 2_750, 3_000, 3_250, 3_500, 3_750, 4_000, 4_250, 4_500, 4_750]);
    }

    #[test]
    fn claim_behind_one_address_gets_six_hedges() {
        let left = Duration::from_secs(10);
        let claim = Urgency::of_claim(Duration::from_secs(1), left);
        assert_eq!([false, true].map(|must_search| claim.hedges(left, must_search).count), [2, 6]);
    }

    #[test]
    fn short_lease_is_hedged_and_retried_within_its_time() {
        let millis = Duration::from_millis;
        // An election of 1 s renews every 133 ms, and gives up after 664 ms.
        assert_eq!(Urgency::of_holds(millis(530), millis(133)).hedge_delays(millis(530))[0], millis(265));
        assert_eq!([0, 530, 5_000, 9_720].map(|left| longest_backoff(millis(left))), [10, 53, 500, 972].map(millis));
    }

    #[test]
    fn fallbacks_are_spaced_and_limited() {
        let millis = Duration::from_millis;
        let is_due = |open, silence, was_quick| is_fallback_due(open, millis(silence), millis(5_000), was_quick);
        assert!(is_due(10, 500, true) && is_due(1, 500, false));
        assert!(!is_due(1, 499, true) && !is_due(11, 500, true) && !is_due(2, 500, false));
    }
}
