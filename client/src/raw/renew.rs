//! Renewals of many leases on one stream, which outlives the replica that it was opened on.
//!
//! A message without an answer is sent again on the next connection: a second renewal does no harm.

use std::{
    collections::VecDeque,
    future::Future,
    pin::{Pin, pin},
    sync::{Arc, Mutex, PoisonError},
    task,
    time::Duration,
};

use tenure_proto::v1::{RenewItem, RenewRequest, RenewResponse};
use tokio::sync::{mpsc, oneshot};
use tokio_stream::wrappers::ReceiverStream;

use crate::{
    base::{
        clock::Readings,
        code::Code,
        error::{Conclusion, Error, Failure},
    },
    raw::client::RawClient,
    transport::{
        retry::{Call, Effect, Retry, next_message},
        shared::{Transport, lease_service},
    },
};

/// The number of messages without an answer; further ones wait in [`RenewStream::send`].
const MAX_IN_FLIGHT: usize = 256;

/// The shortest time that an endpoint gets for an answer.
const MIN_ATTEMPT_TIMEOUT: Duration = Duration::from_millis(20);

/// The name of the call in messages.
const CALL: &str = "renew";

impl RawClient {
    /// Opens a stream for many renewals, of which the next need not wait for the answer to the one before. Must be
    /// called on a tokio runtime. The stream ends when its last handle is dropped and every message is answered.
    #[must_use]
    pub fn renew_stream(&self) -> RenewStream {
        let (sender, messages) = mpsc::channel(MAX_IN_FLIGHT);
        let (transport, trouble) = (Arc::clone(self.transport()), Trouble::default());
        let retry = Retry::new(&transport, Call::new(CALL, "", "", Effect::Idempotent), Duration::MAX);
        let pipeline = Pipeline {
            transport: Arc::clone(&transport),
            messages,
            unanswered: VecDeque::new(),
            retry,
            closing: false,
            trouble: Arc::clone(&trouble),
        };
        tokio::spawn(pipeline.run());
        RenewStream { transport, sender, trouble }
    }
}

/// A handle to a stream of renewals. Cheap to clone.
#[derive(Clone, Debug)]
pub struct RenewStream {
    transport: Arc<Transport>,
    sender: mpsc::Sender<Message>,
    trouble: Trouble,
}

/// The last failure of the stream, if nothing was answered since.
type Trouble = Arc<Mutex<Option<Failure>>>;

impl RenewStream {
    /// Sends one message after all earlier ones, and returns the future of its answer. Waits only while too many
    /// messages are unanswered.
    ///
    /// # Errors
    /// [`Error::NotApplied`] if the runtime that carries the stream is shutting down.
    pub async fn send(&self, items: Vec<RenewItem>) -> Result<Renewal, Error> {
        self.send_within(items, self.transport.request_timeout).await
    }

    /// Sends one message whose answer is of use for `limit`.
    pub(crate) async fn send_within(&self, items: Vec<RenewItem>, limit: Duration) -> Result<Renewal, Error> {
        let sent = self.transport.clock.readings();
        let (reply, answer) = oneshot::channel();
        let message = Message { request: RenewRequest { items }, sent, limit, tried: false, reply };
        self.sender.send(message).await.map_err(|_| runtime_gone())?;
        Ok(Renewal { sent, answer })
    }

    /// Returns the reason why messages are still unanswered, as far as it is known.
    pub(crate) fn trouble(&self) -> Error {
        let known = self.trouble.lock().unwrap_or_else(PoisonError::into_inner).clone();
        let endpoint = self.transport.endpoints.current_address();
        Error::OutcomeUnknown(Box::new(known.unwrap_or_else(|| too_late(endpoint))))
    }
}

fn too_late(endpoint: String) -> Failure {
    Failure::new(CALL.into(), endpoint, Code::DeadlineExceeded, "no answer in time".into())
}

fn runtime_gone() -> Error {
    let message = "the runtime that carries the stream is gone".into();
    Error::NotApplied(Box::new(Failure::new(CALL.into(), String::new(), Code::Cancelled, message)))
}

/// The future of the answer to one message.
#[derive(Debug)]
pub struct Renewal {
    sent: Readings,
    answer: oneshot::Receiver<Result<RenewResponse, Error>>,
}

impl Renewal {
    /// Returns the time before the message was sent. The renewed durations count from it.
    #[must_use]
    pub fn sent(&self) -> Readings {
        self.sent
    }
}

impl Future for Renewal {
    type Output = Result<RenewResponse, Error>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut task::Context<'_>) -> task::Poll<Self::Output> {
        Pin::new(&mut self.answer).poll(cx).map(|answer| answer.unwrap_or_else(|_| Err(runtime_gone())))
    }
}

#[derive(Debug)]
struct Message {
    request: RenewRequest,
    sent: Readings,
    /// The time for which the answer is of use, from `sent`.
    limit: Duration,
    /// Set once the message was on a stream, so that a server may have seen it.
    tried: bool,
    reply: oneshot::Sender<Result<RenewResponse, Error>>,
}

impl Message {
    /// Returns the time for one endpoint: two thirds of what is left, so that another endpoint can still be tried.
    fn attempt_timeout(&self, now: Readings) -> Duration {
        (self.limit.saturating_sub(now.elapsed_max(self.sent)) * 2 / 3).max(MIN_ATTEMPT_TIMEOUT)
    }
}

/// The task behind the handles.
struct Pipeline {
    transport: Arc<Transport>,
    messages: mpsc::Receiver<Message>,
    /// The messages without an answer, in the order in which they were sent, which is the order of the answers.
    unanswered: VecDeque<Message>,
    retry: Retry,
    closing: bool,
    trouble: Trouble,
}

impl Pipeline {
    async fn run(mut self) {
        loop {
            self.drop_late_messages();
            // Without a message there is no connection: a stream that is idle when its replica dies is opened again
            // with the next renewal.
            if self.unanswered.is_empty() && !self.receive().await {
                return;
            }
            let Err(failure) = self.serve().await else { continue };
            if matches!(failure.conclusion(), Conclusion::Refused | Conclusion::Misuse) {
                // Answers come in order, so the failure is about the oldest message.
                if let Some(message) = self.unanswered.pop_front() {
                    let misuse = failure.conclusion() == Conclusion::Misuse;
                    let failure = Box::new(failure);
                    let _ =
                        message.reply.send(Err(if misuse { Error::Misuse(failure) } else { Error::Refused(failure) }));
                }
                continue;
            }
            self.expire(&failure);
            *self.trouble.lock().unwrap_or_else(PoisonError::into_inner) = Some(failure.clone());
            if self.retry.after(failure).await.is_err() {
                self.retry.succeeded();
            }
        }
    }

    async fn receive(&mut self) -> bool {
        match self.messages.recv().await {
            Some(message) => self.unanswered.push_back(message),
            None => self.closing = true,
        }
        !self.closing
    }

    /// Carries messages on one stream until it fails, or until there is nothing left to do.
    async fn serve(&mut self) -> Result<(), Failure> {
        let (channel, timeout) = self.retry.attempt();
        let has_others = self.transport.endpoints.has_others();
        let now = self.transport.clock.readings();
        let mut patience = self
            .unanswered
            .iter()
            .map(|message| message.attempt_timeout(now))
            .filter(|_| has_others)
            .fold(timeout, Duration::min);
        let (outbound, requests) = mpsc::channel(MAX_IN_FLIGHT * 2);
        for message in &self.unanswered {
            // There is room for all: no more than MAX_IN_FLIGHT are ever unanswered.
            let _ = outbound.try_send(message.request.clone());
        }
        let mut service = lease_service(channel);
        let opened = self.retry.answer(patience, service.renew(ReceiverStream::new(requests))).await;
        if !opened.as_ref().is_err_and(|failure| failure.unsent) {
            self.unanswered.iter_mut().for_each(|message| message.tried = true);
        }
        let mut answers = opened?.into_inner();
        let mut silence = pin!(tokio::time::sleep(patience));
        loop {
            let waiting = !self.unanswered.is_empty();
            if !waiting && (self.closing || self.retry.is_left_behind()) {
                return Ok(());
            }
            tokio::select! {
                message = self.messages.recv(), if !self.closing && self.unanswered.len() < MAX_IN_FLIGHT => {
                    let Some(mut message) = message else {
                        self.closing = true;
                        continue;
                    };
                    if has_others {
                        patience = patience.min(message.attempt_timeout(message.sent));
                    }
                    if !waiting {
                        silence.set(tokio::time::sleep(patience));
                    }
                    message.tried = true;
                    let _ = outbound.try_send(message.request.clone());
                    self.unanswered.push_back(message);
                }
                answer = next_message(&mut answers) => match answer {
                    Ok(answer) => {
                        silence.set(tokio::time::sleep(patience));
                        self.deliver(answer);
                    }
                    // The end of an idle stream is no failure: the next renewal opens another one.
                    Err(_) if !waiting => return Ok(()),
                    Err(status) => return Err(self.retry.failure(&status)),
                },
                () = &mut silence, if waiting => return Err(self.retry.no_answer(patience)),
            }
        }
    }

    fn deliver(&mut self, answer: RenewResponse) {
        self.retry.succeeded();
        self.transport.look_for_nearer();
        *self.trouble.lock().unwrap_or_else(PoisonError::into_inner) = None;
        if let Some(message) = self.unanswered.pop_front() {
            let _ = message.reply.send(Ok(answer));
        }
    }

    /// Fails the messages whose answer would be of no use any more.
    fn expire(&mut self, failure: &Failure) {
        let now = self.transport.clock.readings();
        for message in std::mem::take(&mut self.unanswered) {
            if now.elapsed_max(message.sent) < message.limit {
                self.unanswered.push_back(message);
            } else {
                let failure = Box::new(failure.clone());
                let tried = message.tried;
                let _ = message.reply.send(Err(if tried {
                    Error::OutcomeUnknown(failure)
                } else {
                    Error::NotApplied(failure)
                }));
            }
        }
    }

    /// Fails late messages before a stream is opened: they would only keep the next ones waiting.
    fn drop_late_messages(&mut self) {
        if !self.unanswered.is_empty() {
            self.expire(&too_late(String::new()));
        }
    }
}
