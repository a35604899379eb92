//! The layer that every call of a port passes through: it keeps the connection from being idle, limits the request and
//! the unsent response, enforces the deadline, and gives a reason to errors that have none.

use std::{
    convert::Infallible,
    pin::Pin,
    task::{Context, Poll},
    time::Duration,
};

use bytes::Bytes;
use futures::future::BoxFuture;
use http::{HeaderMap, Request, Response};
use http_body::{Frame, SizeHint};
use tonic::{Code, Status, body::Body};
use tower::{Layer, Service};

use super::{BodyRule, Caller, Unsent, body::LimitedBody};
use crate::ports::reasons::TOO_MANY_CALLS;

/// Wraps the services of a port that [`super::Port::guard`] guards.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CallsLayer {
    /// Returns the limits for the requests of a path.
    pub(crate) rule: fn(&str) -> BodyRule,
    /// Tells whether calls of a path are refused last when too many are under way.
    pub(crate) is_priority: fn(&str) -> bool,
    /// Adds a reason to an error that has none. `None` for the peer port, where nobody needs one.
    pub(crate) add_reason: Option<fn(Status) -> Status>,
    /// Returns the error that ends a call of a path whose response finds no room. `None` for the peer port, whose
    /// responses are never refused.
    pub(crate) unread: Option<fn(&str) -> NoRoom>,
}

/// Makes the error for a response that finds no room.
pub(crate) type NoRoom = fn() -> Status;

/// The service that [`CallsLayer`] makes.
#[derive(Clone, Debug)]
pub(crate) struct Calls<S> {
    inner: S,
    layer: CallsLayer,
}

impl<S> Layer<S> for CallsLayer {
    type Service = Calls<S>;

    fn layer(&self, inner: S) -> Calls<S> {
        Calls { inner, layer: *self }
    }
}

impl<S> Service<Request<Body>> for Calls<S>
where
    S: Service<Request<Body>, Response = Response<Body>, Error = Infallible>,
    S::Future: Send + 'static,
{
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Response<Body>, Infallible>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let CallsLayer { rule, is_priority, add_reason, unread } = self.layer;
        let is_priority = is_priority(request.uri().path());
        let caller = request.extensions().get::<Caller>().cloned();
        let call = caller.as_ref().and_then(|caller| caller.begin_call(is_priority));
        if caller.is_some() && call.is_none() {
            let refused = TOO_MANY_CALLS
                .status("not applied: too many calls from this source address are in progress at this replica");
            return Box::pin(std::future::ready(Ok(refused.into_http())));
        }
        // A port that translates the response has an account already, in which it counts its own chunks too.
        let unsent = request.extensions().get::<Unsent>().cloned().or_else(|| caller.clone().map(Unsent::new));
        if let (Some(unsent), Some(call)) = (&unsent, call) {
            unsent.keep(call);
        }
        let no_room = unread.map(|unread| unread(request.uri().path()));
        let rule = rule(request.uri().path());
        let deadline =
            request.headers().get("grpc-timeout").and_then(|value| value.to_str().ok()).and_then(grpc_timeout);
        let answering = self.inner.call(request.map(|body| Body::new(LimitedBody::new(body, rule, caller))));
        Box::pin(async move {
            let mut answer = match deadline {
                None => answering.await?,
                Some(deadline) => match tokio::time::timeout(deadline, answering).await {
                    Ok(answer) => answer?,
                    Err(_) => Status::deadline_exceeded("the deadline of the call has passed").into_http(),
                },
            };
            if let Some(add_reason) = add_reason {
                give_reason(answer.headers_mut(), add_reason);
            }
            Ok(answer.map(|body| Body::new(ResponseBody { body, add_reason, unsent, no_room, is_priority })))
        })
    }
}

/// Parses a `grpc-timeout`: up to 8 digits and a unit.
pub(crate) fn grpc_timeout(text: &str) -> Option<Duration> {
    let (digits, unit) = text.split_at_checked(text.len().checked_sub(1)?)?;
    let n: u64 =
        Some(digits).filter(|digits| digits.len() <= 8 && digits.bytes().all(|b| b.is_ascii_digit()))?.parse().ok()?;
    Some(match unit {
        "H" => Duration::from_secs(n * 3_600),
        "M" => Duration::from_secs(n * 60),
        "S" => Duration::from_secs(n),
        "m" => Duration::from_millis(n),
        "u" => Duration::from_micros(n),
        "n" => Duration::from_nanos(n),
        _ => return None,
    })
}

/// Replaces an error that has no reason.
fn give_reason(headers: &mut HeaderMap, add_reason: fn(Status) -> Status) {
    if headers.contains_key(Status::GRPC_STATUS_DETAILS) {
        return;
    }
    let Some(error) = Status::from_header_map(headers).filter(|status| status.code() != Code::Ok) else { return };
    let given = add_reason(error).into_http::<()>();
    for name in [Status::GRPC_STATUS, Status::GRPC_MESSAGE, Status::GRPC_STATUS_DETAILS] {
        if let Some(value) = given.headers().get(&name) {
            headers.insert(name, value.clone());
        }
    }
}

/// The body of a response. Its call is under way until the client has taken all of it, or has given up.
struct ResponseBody {
    body: Body,
    add_reason: Option<fn(Status) -> Status>,
    /// `None` in tests without a port.
    unsent: Option<Unsent>,
    no_room: Option<NoRoom>,
    is_priority: bool,
}

impl http_body::Body for ResponseBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let mut polled = Pin::new(&mut self.body).poll_frame(cx);
        if let (Poll::Ready(Some(Ok(frame))), Some(add_reason)) = (&mut polled, self.add_reason)
            && let Some(trailers) = frame.trailers_mut()
        {
            give_reason(trailers, add_reason);
        }
        if let (Poll::Ready(Some(Ok(frame))), Some(unsent), Some(no_room)) = (&mut polled, &self.unsent, self.no_room)
            && let Some(chunk) = frame.data_mut()
        {
            if let Some(counted) = unsent.admit(std::mem::take(chunk), self.is_priority) {
                *chunk = counted;
            } else {
                // A chunk has only whole messages, so the client reads this error after the earlier ones.
                let mut trailers = HeaderMap::new();
                no_room().add_header(&mut trailers)?;
                (*frame, self.body) = (Frame::trailers(trailers), Body::empty());
            }
        }
        polled
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
