//! Renewals of many leases on one stream, which outlives the replica that it was opened on.

use std::{
    future::Future,
    pin::Pin,
    sync::{Arc, PoisonError},
    task,
    time::Duration,
};

use tenure_proto::v1::{RenewItem, RenewRequest, RenewResponse};
use tokio::sync::{mpsc, oneshot};

use crate::{
    base::{
        clock::Readings,
        code::Code,
        error::{Error, Failure},
    },
    raw::{
        client::RawClient,
        hedging::{Answered, CALL, MAX_IN_FLIGHT, Message, Pipeline, Trouble, Urgency, too_late},
    },
    transport::shared::Transport,
};

impl RawClient {
    /// Opens a stream for pipelined renewals: you can send a request without waiting for the previous response. Must be
    /// called on a tokio runtime. The stream ends once its last handle is dropped and every request has a response.
    #[must_use]
    pub fn renew_stream(&self) -> RenewStream {
        let (sender, messages) = mpsc::channel(MAX_IN_FLIGHT);
        let transport = Arc::clone(self.transport());
        let trouble = Trouble::default();
        tokio::spawn(Pipeline::new(&transport, messages, Arc::clone(&trouble)).run());
        RenewStream { transport, sender, trouble }
    }
}

/// A handle to a stream of renewals. It is cheap to clone.
#[derive(Clone, Debug)]
pub struct RenewStream {
    transport: Arc<Transport>,
    sender: mpsc::Sender<Message>,
    trouble: Trouble,
}

impl RenewStream {
    /// Sends a request after all earlier ones, and returns a future for its response. It waits only while too many
    /// requests are outstanding.
    ///
    /// # Errors
    /// [`Error::NotApplied`] if the runtime that owns the stream is shutting down.
    pub async fn send(&self, items: Vec<RenewItem>) -> Result<Renewal, Error> {
        let Transport { request_timeout, attempt_timeout, .. } = *self.transport;
        let left = attempt_timeout.saturating_mul(2).min(request_timeout);
        self.send_with(items, Urgency { left, limit: request_timeout, interval: Duration::ZERO }).await
    }

    /// Sends one message, and waits for its answer.
    pub(crate) async fn renew(&self, items: Vec<RenewItem>, urgency: Urgency) -> Result<Answered, Error> {
        self.send_with(items, urgency).await?.answer.await.unwrap_or_else(|_| Err(runtime_gone()))
    }

    async fn send_with(&self, items: Vec<RenewItem>, urgency: Urgency) -> Result<Renewal, Error> {
        let sent = self.transport.clock.readings();
        let (reply, answer) = oneshot::channel();
        let message = Message { request: RenewRequest { items }, begun: sent, urgency, reply };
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

fn runtime_gone() -> Error {
    let message = "the runtime that owns the stream has shut down".into();
    Error::NotApplied(Box::new(Failure::new(CALL.into(), String::new(), Code::Cancelled, message)))
}

/// A future for the response to one renewal request.
#[derive(Debug)]
pub struct Renewal {
    sent: Readings,
    answer: oneshot::Receiver<Result<Answered, Error>>,
}

impl Renewal {
    /// Returns the clock reading from just before the request was sent. The renewed durations are measured from it.
    #[must_use]
    pub fn sent(&self) -> Readings {
        self.sent
    }
}

impl Future for Renewal {
    type Output = Result<RenewResponse, Error>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut task::Context<'_>) -> task::Poll<Self::Output> {
        let answered = task::ready!(Pin::new(&mut self.answer).poll(cx)).unwrap_or_else(|_| Err(runtime_gone()));
        task::Poll::Ready(answered.map(|answered| answered.response))
    }
}
