//! One HTTP/2 connection of the gRPC port.
//!
//! It uses h2 without hyper, which releases the flow-control window whenever a frame is taken from h2. The reason why
//! that matters is in `request_body.rs`.

use std::{
    convert::Infallible,
    future::{Future, poll_fn},
    pin::{Pin, pin},
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};

use bytes::Bytes;
use futures::FutureExt as _;
use h2::{
    Ping, PingPong, Reason, RecvStream, SendStream,
    server::{self, SendResponse},
};
use http::{Request, Response, header::CONNECTION};
use http_body::Body as _;
use hyper::rt::Executor as _;
use parking_lot::Mutex;
use tokio::time::{Instant, Sleep, sleep};
use tonic::{body::Body, transport::server::Connected as _};
use tower::{Service, ServiceExt as _};

use super::{
    Admitted, Caller,
    request_body::{self, RequestBody},
    scheduler::{GracefulShutdown, NewCalls},
};

/// The limits of a connection.
#[derive(Clone, Debug)]
pub(crate) struct Http2Settings {
    pub(crate) limits: server::Builder,
    /// The time without a request or data after which the client is pinged.
    pub(crate) keepalive_interval: Duration,
    /// The time in which the client must then respond, or send a request or data.
    pub(crate) keepalive_timeout: Duration,
}

/// Resolves when the connection has ended. It hands its calls to `calls`.
pub(super) struct Connection<S> {
    state: State,
    service: S,
    calls: NewCalls,
    caller: Caller,
    keepalive: (Duration, Duration),
    wants_shutdown: bool,
}

enum State {
    Handshake(Pin<Box<server::Handshake<Admitted, Bytes>>>),
    Open(Box<server::Connection<Admitted, Bytes>>, KeepAlive),
}

impl<S> Connection<S> {
    pub(super) fn new(socket: Admitted, settings: &Http2Settings, service: S, calls: NewCalls) -> Self {
        let caller = socket.connect_info();
        let state = State::Handshake(Box::pin(settings.limits.handshake(socket)));
        let keepalive = (settings.keepalive_interval, settings.keepalive_timeout);
        Self { state, service, calls, caller, keepalive, wants_shutdown: false }
    }
}

// No field is pinned in place.
impl<S> Unpin for Connection<S> {}

impl<S> GracefulShutdown for Connection<S> {
    fn graceful_shutdown(mut self: Pin<&mut Self>) {
        self.wants_shutdown = true;
    }
}

impl<S> Future for Connection<S>
where
    S: Service<Request<RequestBody>, Response = Response<Body>, Error = Infallible> + Clone + Send + 'static,
    S::Future: Send,
{
    type Output = Result<(), h2::Error>;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let this = self.get_mut();
        loop {
            let (connection, keepalive) = match &mut this.state {
                State::Open(connection, keepalive) => (connection, keepalive),
                State::Handshake(handshake) => {
                    let mut connection = Box::new(ready!(handshake.poll_unpin(cx))?);
                    let pings = connection.ping_pong().expect("nobody has taken it from a new connection");
                    this.state = State::Open(connection, KeepAlive::new(pings, this.keepalive));
                    continue;
                }
            };
            if std::mem::take(&mut this.wants_shutdown) {
                connection.graceful_shutdown();
            }
            match connection.poll_accept(cx)? {
                Poll::Ready(Some((request, responder))) => {
                    keepalive.last_heard.note();
                    this.calls.execute(serve_call(
                        this.service.clone(),
                        request,
                        responder,
                        keepalive.last_heard.clone(),
                    ));
                }
                Poll::Ready(None) => return Poll::Ready(Ok(())),
                // This comes after the read, so that a replica that was paused finds the pong that came meanwhile.
                Poll::Pending => {
                    ready!(keepalive.poll_timeout(cx, &this.caller));
                    connection.abrupt_shutdown(Reason::NO_ERROR);
                }
            }
        }
    }
}

#[expect(clippy::disallowed_methods, reason = "it only sets the deadline of one of tokio's timers")]
fn now() -> Instant {
    Instant::now()
}

/// The time of the client's last request or data.
#[derive(Clone)]
struct LastHeard(Arc<Mutex<Instant>>);

impl LastHeard {
    fn note(&self) {
        *self.0.lock() = now();
    }
}

/// Notices a client that has vanished.
struct KeepAlive {
    pings: PingPong,
    interval: Duration,
    timeout: Duration,
    last_heard: LastHeard,
    /// `None` once the client has timed out.
    timer: Option<Pin<Box<Sleep>>>,
    /// True while a ping has no response. h2 allows one at a time.
    awaits_pong: bool,
    /// True if the timer runs for the timeout, and not for the interval.
    is_probing: bool,
}

impl KeepAlive {
    fn new(pings: PingPong, (interval, timeout): (Duration, Duration)) -> Self {
        let last_heard = LastHeard(Arc::new(Mutex::new(now())));
        let timer = Some(Box::pin(sleep(interval)));
        Self { pings, interval, timeout, last_heard, timer, awaits_pong: false, is_probing: false }
    }

    /// Is ready once, when the client has been silent for the interval and the timeout. A standby is never pinged: that
    /// would cost a good part of what its holder's renewals cost, and the idle timeout ends it anyway.
    fn poll_timeout(&mut self, cx: &mut Context<'_>, caller: &Caller) -> Poll<()> {
        while let Some(timer) = &mut self.timer {
            if self.awaits_pong && self.pings.poll_pong(cx).is_ready() {
                self.awaits_pong = false;
                self.last_heard.note();
            }
            ready!(timer.poll_unpin(cx));
            if caller.is_standby() {
                self.last_heard.note();
            }
            let now = now();
            let quiet_at = *self.last_heard.0.lock() + self.interval;
            if now < quiet_at {
                self.is_probing = false;
                timer.as_mut().reset(quiet_at);
            } else if !self.is_probing {
                self.is_probing = true;
                self.awaits_pong = self.awaits_pong || self.pings.send_ping(Ping::opaque()).is_ok();
                timer.as_mut().reset(now + self.timeout);
            } else {
                self.timer = None;
                return Poll::Ready(());
            }
        }
        Poll::Pending
    }
}

fn serve_call<S>(
    service: S,
    request: Request<RecvStream>,
    responder: SendResponse<Bytes>,
    last_heard: LastHeard,
) -> impl Future<Output = ()> + Send
where
    S: Service<Request<RequestBody>, Response = Response<Body>, Error = Infallible> + Send,
    S::Future: Send,
{
    let (head, stream) = request.into_parts();
    let (receiver, body) = request_body::split(stream);
    // With the box, a stream that lasts for days does not keep the memory of its handler.
    let handler = Box::pin(service.oneshot(Request::from_parts(head, body)));
    async move {
        let mut responding = pin!(respond(handler, responder));
        let result = poll_fn(|cx| {
            if receiver.receive(cx) {
                last_heard.note();
            }
            responding.as_mut().poll(cx)
        });
        if let Err(error) = result.await {
            tracing::debug!(%error, "a call ended with an error");
        }
    }
}

/// Sends the response of a handler. A reset by the client ends it, and drops the handler.
async fn respond(
    mut handler: Pin<Box<impl Future<Output = Result<Response<Body>, Infallible>>>>,
    mut responder: SendResponse<Bytes>,
) -> Result<(), h2::Error> {
    let response = poll_fn(|cx| match handler.as_mut().poll(cx) {
        Poll::Ready(Ok(response)) => Poll::Ready(Ok(response)),
        Poll::Pending => responder.poll_reset(cx).map(|reason| Err(h2::Error::from(reason?))),
    });
    let (mut head, body) = response.await?.into_parts();
    drop(handler);
    // HTTP/2 forbids this header.
    head.headers.remove(CONNECTION);
    let is_empty = body.is_end_stream();
    let stream = responder.send_response(Response::from_parts(head, ()), is_empty)?;
    if is_empty {
        return Ok(());
    }
    let mut sender = BodySender { body, stream, unsent: None };
    poll_fn(|cx| sender.poll_send(cx)).await
}

struct BodySender {
    body: Body,
    stream: SendStream<Bytes>,
    /// A chunk that waits for room in the client's window.
    unsent: Option<Bytes>,
}

impl BodySender {
    /// The body is polled again in the same poll in which h2 takes a chunk. Acquire counts its grant as delivered by that.
    fn poll_send(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), h2::Error>> {
        loop {
            if let Poll::Ready(reason) = self.stream.poll_reset(cx)? {
                return Poll::Ready(Err(reason.into()));
            }
            while self.unsent.is_some() && self.stream.capacity() == 0 {
                ready!(self.stream.poll_capacity(cx)).ok_or(Reason::STREAM_CLOSED)??;
            }
            if let Some(chunk) = self.unsent.take() {
                let is_last = self.body.is_end_stream();
                self.stream.send_data(chunk, is_last)?;
                if is_last {
                    return Poll::Ready(Ok(()));
                }
            }
            match ready!(Pin::new(&mut self.body).poll_frame(cx)).map(|frame| frame.map(http_body::Frame::into_data)) {
                Some(Ok(Ok(chunk))) if chunk.is_empty() => {}
                Some(Ok(Ok(chunk))) => {
                    // h2 buffers the rest of a chunk, so one byte of room is enough.
                    self.stream.reserve_capacity(1);
                    self.unsent = Some(chunk);
                }
                Some(Ok(Err(other))) => {
                    self.stream.reserve_capacity(0);
                    return Poll::Ready(self.stream.send_trailers(other.into_trailers().unwrap_or_default()));
                }
                Some(Err(_)) => {
                    self.stream.send_reset(Reason::INTERNAL_ERROR);
                    return Poll::Ready(Err(Reason::INTERNAL_ERROR.into()));
                }
                None => return Poll::Ready(self.stream.send_data(Bytes::new(), true)),
            }
        }
    }
}
