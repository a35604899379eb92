//! Finds a frozen replica quickly for streams that may rightly be silent for long: waiters and watches.
//!
//! HTTP/2 pings would close the whole connection, and with it a renewal whose late answer still counts. So the ping is
//! a call of the health service, and only the streams that have asked for it hear of its failure.

use std::{
    sync::{Arc, Mutex, PoisonError, Weak},
    time::Duration,
};

use tokio::{sync::Notify, task::AbortHandle, time::timeout};
use tokio_util::sync::CancellationToken;
use tonic::{
    body::Body,
    codegen::{Bytes, http},
    transport::Channel,
};
use tower::ServiceExt as _;

use crate::transport::channel::{AttemptChannel, SentFlag};

/// The silence after which the replica is pinged, and the time for its answer.
const PING_INTERVAL: Duration = Duration::from_secs(2);
pub(crate) const PING_TIMEOUT: Duration = Duration::from_secs(2);

/// The watchdog of a connection, while a stream needs one.
#[derive(Clone, Debug, Default)]
pub(crate) struct SharedWatchdog(Arc<Mutex<Weak<Watchdog>>>);

impl SharedWatchdog {
    /// Returns the running watchdog, or starts one. Must be called on a tokio runtime.
    pub(crate) fn get(&self, channel: Channel) -> Arc<Watchdog> {
        let mut shared = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let running = shared.upgrade().filter(|watchdog| !watchdog.silent.is_cancelled());
        let watchdog = running.unwrap_or_else(|| Arc::new(Watchdog::start(channel)));
        *shared = Arc::downgrade(&watchdog);
        watchdog
    }
}

/// A task that pings a replica, and ends when it is dropped.
#[derive(Debug)]
pub(crate) struct Watchdog {
    heard: Arc<Notify>,
    silent: CancellationToken,
    task: AbortHandle,
}

impl Watchdog {
    fn start(channel: Channel) -> Self {
        let heard = Arc::new(Notify::new());
        let silent = CancellationToken::new();
        let task = tokio::spawn(run(channel, Arc::clone(&heard), silent.clone())).abort_handle();
        Self { heard, silent, task }
    }

    /// Returns the next message of a stream, or `None` if a ping stays unanswered before it.
    pub(crate) async fn guard<T>(&self, message: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            biased;
            message = message => {
                self.heard.notify_one();
                Some(message)
            }
            () = self.silent.cancelled() => None,
        }
    }
}

impl Drop for Watchdog {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn run(channel: Channel, heard: Arc<Notify>, silent: CancellationToken) {
    loop {
        if timeout(PING_INTERVAL, heard.notified()).await.is_ok() {
            continue;
        }
        let sent = SentFlag::default();
        // Any outcome will do, because a connection that breaks ends its streams by itself.
        let ping = response_headers(AttemptChannel::new(channel.clone(), None, sent.clone()), health_check());
        let answer = timeout(PING_TIMEOUT, ping).await;
        // A ping that was never sent proves nothing: the connection has as many streams as the replica allows.
        if answer.is_err() && sent.may_have_been_seen() {
            return silent.cancel();
        }
    }
}

/// Returns a health check, which needs no credentials.
pub(crate) fn health_check() -> http::Request<Body> {
    /// The frame of a message without fields.
    const EMPTY: Bytes = Bytes::from_static(&[0; 5]);
    http::Request::post("/grpc.health.v1.Health/Check")
        .header(http::header::CONTENT_TYPE, "application/grpc")
        .header(http::header::TE, "trailers")
        .version(http::Version::HTTP_2)
        .body(Body::new(http_body_util::Full::new(EMPTY)))
        .expect("all parts are constant")
}

/// Sends a request, reads any response to its end, and returns its headers.
pub(crate) async fn response_headers(channel: AttemptChannel, request: http::Request<Body>) -> Option<http::HeaderMap> {
    let (head, body) = channel.oneshot(request).await.ok()?.into_parts();
    // A stream that is dropped before its end is reset, and servers end connections with too many resets.
    let _ = http_body_util::BodyExt::collect(body).await;
    Some(head.headers)
}
