//! A connection as one attempt at a call uses it. It remembers whether the call may have been sent.
//!
//! A call whose message the transport never started to write has reached no server: there was no connection yet, or no
//! time. A caller that gives up on such a call knows that it had no effect, and that it never will.

use std::{
    mem,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicU8, Ordering},
    },
    task::{Context, Poll},
};

use http_body::{Frame, SizeHint};
use tonic::{
    Status,
    body::Body,
    codegen::{
        BoxFuture, Bytes, Service, StdError,
        http::{
            self, StatusCode,
            header::{AUTHORIZATION, CONTENT_TYPE},
        },
    },
    transport::Channel,
};

use crate::transport::token::Token;

/// The message is not written yet.
const UNSENT: u8 = 0;
/// The transport has asked for the message.
const SENT: u8 = 1;
/// The caller has given up before the transport asked, so the message is withheld.
const WITHHELD: u8 = 2;

/// The record of whether the transport has asked for the message of a call.
#[derive(Clone, Debug, Default)]
pub(crate) struct SentFlag(Arc<AtomicU8>);

impl SentFlag {
    /// Tells whether a server may have seen the call. If not, the message is withheld from then on, although the
    /// transport may still be about to ask for it. Use this only when the caller has given up on the attempt.
    pub(crate) fn may_have_been_seen(&self) -> bool {
        self.become_if_unsent(WITHHELD) == SENT
    }

    /// Returns the state after the change.
    fn become_if_unsent(&self, new: u8) -> u8 {
        match self.0.compare_exchange(UNSENT, new, Ordering::AcqRel, Ordering::Acquire) {
            Ok(_) => new,
            Err(earlier) => earlier,
        }
    }
}

/// A connection that sets a [`SentFlag`], and sends the token of the client along.
#[derive(Clone, Debug)]
pub(crate) struct AttemptChannel {
    channel: Channel,
    token: Option<Arc<Token>>,
    sent: SentFlag,
}

impl AttemptChannel {
    pub(crate) fn new(channel: Channel, token: Option<Arc<Token>>, sent: SentFlag) -> Self {
        Self { channel, token, sent }
    }
}

impl Service<http::Request<Body>> for AttemptChannel {
    type Response = http::Response<Body>;
    type Error = StdError;
    type Future = BoxFuture<Self::Response, Self::Error>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        self.channel.poll_ready(context).map_err(Into::into)
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let (token, sent) = (self.token.clone(), self.sent.clone());
        let mut request = request.map(|body| Body::new(FlaggedBody { body, sent }));
        // Only the channel that was polled is ready, and not its clone.
        let clone = self.channel.clone();
        let mut channel = mem::replace(&mut self.channel, clone);
        Box::pin(async move {
            if let Some(token) = token {
                let header = token.header().await?;
                request.headers_mut().insert(AUTHORIZATION, header);
            }
            let response = channel.call(request).await?;
            if is_from_a_web_server(&response) {
                return Err(Status::unimplemented(format!("HTTP status {}", response.status())).into());
            }
            Ok(response)
        })
    }
}

/// Tells whether something has turned a call away that does not speak gRPC, as the HTTP API of a replica does. gRPC
/// would take the page for a damaged message, whose call may have had an effect.
fn is_from_a_web_server(response: &http::Response<Body>) -> bool {
    let headers = response.headers();
    let is_json = headers.get(CONTENT_TYPE).is_some_and(|kind| kind.as_bytes().starts_with(b"application/json"));
    !headers.contains_key("grpc-status")
        && match response.status() {
            StatusCode::NOT_FOUND | StatusCode::METHOD_NOT_ALLOWED => true,
            StatusCode::UNAUTHORIZED => is_json,
            _ => false,
        }
}

/// The messages of a call. A connection reads them only once it is established.
struct FlaggedBody {
    body: Body,
    sent: SentFlag,
}

impl http_body::Body for FlaggedBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        if self.sent.become_if_unsent(SENT) == WITHHELD {
            return Poll::Ready(Some(Err(Status::cancelled("the caller gave up before the message was sent"))));
        }
        Pin::new(&mut self.body).poll_frame(context)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

#[cfg(test)]
mod tests {
    use http_body::Body as _;

    use super::*;

    #[tokio::test]
    async fn call_that_its_caller_takes_for_unsent_is_never_sent() {
        let body = || Body::new(http_body_util::Full::new(Bytes::from_static(b"message")));
        let frame = async |sent: &SentFlag| {
            let mut body = FlaggedBody { body: body(), sent: sent.clone() };
            std::future::poll_fn(|context| Pin::new(&mut body).poll_frame(context)).await.expect("a frame")
        };
        let (sent, withheld) = (SentFlag::default(), SentFlag::default());
        assert!(frame(&sent).await.is_ok() && sent.may_have_been_seen());
        assert!(!withheld.may_have_been_seen() && frame(&withheld).await.is_err(), "it was sent after all");
    }
}
