//! The task behind a stream of renewals. It carries out the decisions of the renewal policy: while a replica is silent,
//! the unanswered messages also go to others. The first answer wins.
//!
//! **Invariant**: every open attempt carries all unanswered messages, in order, and an answer counts from the sending
//! of its own attempt. No attempt is given up for its silence while one of its answers is of use.

use std::{
    collections::{BTreeMap, VecDeque},
    future::poll_fn,
    net::SocketAddr,
    pin::Pin,
    sync::{Arc, Mutex, PoisonError},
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
        renewal_policy::{Failed, Load, MAX_BACKOFF, Race, Schedule, Step},
    },
    transport::{
        channel::{AttemptChannel, SentFlag},
        link::Link,
        parking::Parked,
        retry::{Call, Effect, Retry},
        shared::{Transport, lease_service},
        standby::announcement,
    },
};

/// The number of messages without an answer; further ones wait in their channel.
pub(super) const MAX_IN_FLIGHT: usize = 256;
/// The number of messages by which an attempt may lag, those included whose answers are of no use any more.
const MAX_LAG: usize = 2 * MAX_IN_FLIGHT;
/// The name of the call in messages.
pub(super) const CALL: &str = "renew";

/// The times that decide when a message is hedged and given up.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Urgency {
    /// The time within which it should succeed.
    pub(crate) left: Duration,
    /// The time for which its answer is of use.
    pub(crate) limit: Duration,
    /// The usual time between such messages, or zero for a single one.
    pub(crate) interval: Duration,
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
    schedule: Schedule,
    /// Set once an attempt has ended that a server may have seen.
    was_tried: bool,
}

/// The state of the task. Times are those of [`Transport::now`].
pub(super) struct Pipeline {
    transport: Arc<Transport>,
    messages: mpsc::Receiver<Message>,
    closing: bool,
    /// The messages by their numbers, which is the order of sending.
    unanswered: BTreeMap<u64, Unanswered>,
    next_number: u64,
    /// The open attempts, the oldest first. Without a message there is at most one.
    attempts: Vec<Attempt>,
    /// The same attempts, as the policy sees them.
    race: Race<String>,
    retry: Retry,
    trouble: Trouble,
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
            race: Race::new(),
            retry: Retry::new(transport, Call::new(CALL, "", "", Effect::Idempotent), Duration::MAX),
            trouble,
        }
    }

    pub(super) async fn run(mut self) {
        loop {
            let now = self.transport.now();
            self.expire(now);
            if self.unanswered.is_empty() {
                if self.closing {
                    return;
                }
                let endpoints = &self.transport.endpoints;
                while let Some(at) = self.attempts.iter().position(|it| endpoints.is_left_behind(&it.link)) {
                    self.attempts.remove(at);
                    self.race.close(at);
                }
            }
            let first_expiry = self.unanswered.values().map(|unanswered| unanswered.expires).min();
            let step = self.most_urgent().zip(first_expiry).map(|(schedule, end)| {
                self.race.step(now, &schedule, end, || self.transport.endpoints.by_preference())
            });
            let wake_at = match step {
                Some(Step::Send(address)) => {
                    self.begin_attempt(now, &address);
                    continue;
                }
                Some(Step::Wait(until)) => Some(until),
                // `expire` has removed the messages that are given up.
                Some(Step::GiveUp) | None => None,
            };
            let attempts = &mut self.attempts;
            tokio::select! {
                // An answer that has arrived while this process was paused must not be taken for silence.
                biased;
                (at, answer) = poll_fn(|context| poll_first(attempts, context)) => match answer {
                    Ok(response) => self.deliver(at, response),
                    Err(status) => self.fail(at, |retry| retry.failure(&status)),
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

    /// Returns the schedule of the message that is hedged first. Every attempt carries all messages.
    fn most_urgent(&self) -> Option<Schedule> {
        self.unanswered.values().map(|unanswered| unanswered.schedule).min_by_key(|schedule| schedule.attempt_due(1))
    }

    fn take(&mut self, message: Message) {
        let readings = self.transport.clock.readings();
        let Urgency { left, limit, interval } = message.urgency;
        let [left, limit] = [left, limit].map(|time| time.saturating_sub(readings.elapsed_max(message.begun)));
        if limit.is_zero() {
            let failure = too_late(self.transport.endpoints.current_address());
            let _ = message.reply.send(Err(Error::NotApplied(Box::new(failure))));
            return;
        }
        self.next_number += 1;
        for attempt in &mut self.attempts {
            attempt.send(self.next_number, &message.request, readings);
        }
        let now = readings.elapsed_max(self.transport.started);
        let schedule = Schedule::new(now, left, interval, *self.transport.load());
        let unanswered = Unanswered { message, expires: now.saturating_add(limit), schedule, was_tried: false };
        self.unanswered.insert(self.next_number, unanswered);
    }

    fn begin_attempt(&mut self, now: Duration, address: &str) {
        let endpoints = &self.transport.endpoints;
        self.retry.start_background_tasks();
        let busy: Vec<Link> = self.attempts.iter().map(|attempt| attempt.link.clone()).collect();
        busy.iter().for_each(Link::avoid_its_address);
        let link = endpoints.beside(address, &busy);
        let left = self.unanswered.values().map(|unanswered| unanswered.message.urgency.left).min().unwrap_or_default();
        let last_expiry = self.unanswered.values().map(|unanswered| unanswered.expires).max().unwrap_or_default();
        let channel = endpoints.patient_channel(&link, left, last_expiry.saturating_sub(now));
        let sent_flag = SentFlag::default();
        let mut service = lease_service(AttemptChannel::new(channel, self.transport.token.clone(), sent_flag.clone()));
        let (requests, outbound) = mpsc::unbounded_channel();
        let answers =
            Answers::Opening(Box::pin(async move { service.renew(UnboundedReceiverStream::new(outbound)).await }));
        let is_hedge = !busy.is_empty();
        let mut attempt =
            Attempt { link, sent_flag, requests, answers, outstanding: VecDeque::new(), is_hedge, announced: None };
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
            self.race.close(at);
            return;
        };
        let Some(Unanswered { message, schedule, .. }) = self.unanswered.remove(&number) else { return };
        if bug!("bug_counts_from_newest_attempt") {
            // A late answer to the first attempt counts from the sending of the hedged one, which may never arrive.
            let all = self.attempts.iter().flat_map(|attempt| &attempt.outstanding);
            sent = all.rev().find(|(its, _)| *its == number).map_or(sent, |(_, sent)| *sent);
        }
        let (now, sent_at) = (self.transport.now(), sent.elapsed_max(self.transport.started));
        *self.transport.load() = Load::of_response(now, sent_at, &schedule, response.overloaded);
        let _ = message.reply.send(Ok(Answered { response, sent }));
        self.retry.succeeded();
        *self.trouble.lock().unwrap_or_else(PoisonError::into_inner) = None;
        // While the next messages are overdue as well, the hedged attempt may still win one of them.
        let is_raced = self.attempts.len() > 1;
        if is_raced && !self.attempts[at].is_hedge && self.most_urgent().is_some_and(|it| it.attempt_due(1) <= now) {
            return;
        }
        self.race.won(at);
        self.attempts.swap(0, at);
        for loser in self.attempts.drain(1..).filter(|loser| loser.sent_flag.may_have_been_seen()) {
            self.transport.endpoints.park(&loser.link, Parked::Overtaken);
        }
        self.unanswered.values_mut().for_each(|unanswered| unanswered.was_tried |= is_raced);
        let winner = &mut self.attempts[0];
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
            self.race.close(at);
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
        let mut how = Failed { has_connected: !failure.unsent, retry_after: failure.retry_after.unwrap_or_default() };
        self.unanswered.values_mut().for_each(|unanswered| unanswered.was_tried |= !failure.unsent);
        let mut trouble = self.trouble.lock().unwrap_or_else(PoisonError::into_inner);
        let earlier_reason = trouble.as_ref().and_then(Failure::last_reason).map(str::to_owned);
        *trouble = Some(Failure { earlier_reason, ..failure.clone() });
        drop(trouble);
        match self.retry.judge(failure) {
            Ok((_, failure)) => self.retry.remember(failure),
            Err(error @ (Error::Refused(_) | Error::Misuse(_))) if self.attempts.is_empty() => {
                // Answers come in order, so the failure is about the oldest message.
                if let Some(Unanswered { message, .. }) = self.unanswered.remove(oldest) {
                    let _ = message.reply.send(Err(error));
                }
                self.race = Race::new();
                return;
            }
            // A call would end here, but a hold is worth more attempts for as long as it lasts.
            Err(_) => {
                self.transport.failed(&link, true);
                how.retry_after = MAX_BACKOFF;
            }
        }
        match self.most_urgent() {
            Some(schedule) => {
                self.race.failed(self.transport.now(), &schedule, at, how, self.transport.random.fraction())
            }
            None => drop(self.race.close(at)),
        }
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
        for Unanswered { message, was_tried, .. } in late.iter().filter_map(|number| self.unanswered.remove(number)) {
            let known = self.trouble.lock().unwrap_or_else(PoisonError::into_inner).clone();
            let failure = Box::new(known.unwrap_or_else(|| too_late(self.transport.endpoints.current_address())));
            let may_be_applied = was_tried || !self.attempts.is_empty();
            let error = if may_be_applied { Error::OutcomeUnknown(failure) } else { Error::NotApplied(failure) };
            let _ = message.reply.send(Err(error));
        }
        if self.attempts.is_empty() && self.unanswered.is_empty() {
            self.race = Race::new();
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
