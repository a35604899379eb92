//! The HTTP port: `/healthz`, `/readyz`, `/metrics` and the console. It decides nothing, and only shows the state of
//! other parts.
//!
//! Clients here are not trusted to be browsers or probers. Request heads are limited in size, number and time, and
//! connections in number and age, so that garbage and slow senders cost one connection at worst and never disturb
//! another port.

use std::{sync::Arc, time::Duration};

use axum::{
    Extension, Router,
    extract::State,
    http::{HeaderMap, StatusCode, header},
    response::{IntoResponse, Redirect, Response},
    routing::get,
};
use futures::StreamExt as _;
use hyper_util::{
    rt::{TokioIo, TokioTimer},
    service::TowerToHyperService,
};
use tokio::{sync::Mutex, time::timeout};
use tokio_util::{sync::CancellationToken, task::TaskTracker};
use tonic::transport::server::Connected as _;

use crate::{
    api::access::{Access, Permissions},
    cluster::readiness::{FROZEN, Readiness},
    ports::{
        admission::{Admitted, Budget, Busy, Caller, Port, Rules},
        net::Incoming,
    },
};

/// The time in which a connection must send its first byte.
const FIRST_BYTE_TIMEOUT: Duration = Duration::from_secs(5);
/// The time in which a client must read some of its answer.
const WRITE_TIMEOUT: Duration = Duration::from_secs(5);
const HEAD_TIMEOUT: Duration = Duration::from_secs(5);
const MAX_HEADERS: usize = 64;
const MAX_HEAD_BYTES: usize = 16 << 10;
/// The age at which a connection is closed. A prober can connect again, and a client that reads one byte an hour does
/// not keep its place.
const MAX_AGE: Duration = Duration::from_secs(120);

const NOT_FOUND: &str =
    "not found; this port serves /healthz, /readyz and /metrics, and /ui unless console.mode is off\n";

/// Returns the rules for connections to the HTTP port. No answer takes long but the streams of consoles, which connect
/// again. So a new connection is always accepted: it replaces the one that has moved no byte for longest, of the source
/// address with most connections. A quarter for each source address leaves room for several probers behind one.
pub(crate) fn rules(connections: usize) -> Rules {
    Rules {
        port: "http",
        connections,
        per_source: connections.div_ceil(4),
        first_bytes: (1, FIRST_BYTE_TIMEOUT),
        write_timeout: WRITE_TIMEOUT,
        idle: None,
        busy: Busy::WithBytes,
        // Only the console accepts bodies, which are small.
        unfinished: Budget { connection: 0, source: 0, port: 0 },
        calls: usize::MAX,
        standby: None,
    }
}

type MetricsPage = dyn Fn(bool, Option<&Permissions>) -> String + Send + Sync;

/// The sources of the pages.
pub(crate) struct Pages {
    pub(crate) readiness: Readiness,
    /// The access control of the metrics page. `None`: everybody may read it.
    pub(crate) access: Option<Access>,
    /// Returns the metrics page, given whether this replica is ready, and who reads it if that is known.
    pub(crate) metrics: Box<MetricsPage>,
    /// The routes of the console, if it is on.
    pub(crate) console: Router,
}

struct HttpState {
    pages: Pages,
    /// A lock that is held while the metrics page is made, which takes most of a millisecond. Raft has its turn between
    /// two such pages, however many clients request them.
    metrics_lock: Mutex<()>,
}

/// Serves until `closing` is cancelled. Every connection then ends after its present answer.
pub(crate) async fn serve(incoming: Incoming, port: Arc<Port>, pages: Pages, closing: CancellationToken) {
    let console = pages.console.clone();
    let root =
        if console.has_routes() { Router::new().route("/", get(async || Redirect::to("/ui"))) } else { Router::new() };
    let router = root
        .route("/healthz", get(healthz))
        .route("/readyz", get(readyz))
        .route("/metrics", get(metrics))
        .fallback(async || (StatusCode::NOT_FOUND, NOT_FOUND))
        .with_state(Arc::new(HttpState { pages, metrics_lock: Mutex::default() }))
        .merge(console);
    let mut incoming = port.guard(incoming);
    let connections = TaskTracker::new();
    loop {
        let accepted = tokio::select! {
            () = closing.cancelled() => break,
            accepted = incoming.next() => accepted,
        };
        let conn = match accepted {
            Some(Ok(conn)) => conn,
            Some(Err(_)) => continue,
            None => break,
        };
        let (router, closing) = (router.clone(), closing.clone());
        connections.spawn(async move {
            if timeout(MAX_AGE, serve_connection(conn, router, closing)).await.is_err() {
                tracing::debug!("closed an old HTTP connection");
            }
        });
    }
    connections.close();
    connections.wait().await;
}

async fn serve_connection(conn: Admitted, router: Router, closing: CancellationToken) {
    let peer = conn.peer().to_owned();
    let router = router.layer(Extension(conn.connect_info()));
    let serving = hyper::server::conn::http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(HEAD_TIMEOUT)
        .max_headers(MAX_HEADERS)
        .max_buf_size(MAX_HEAD_BYTES)
        .serve_connection(TokioIo::new(conn), TowerToHyperService::new(router));
    tokio::pin!(serving);
    let ended = tokio::select! {
        ended = serving.as_mut() => ended,
        () = closing.cancelled() => {
            serving.as_mut().graceful_shutdown();
            serving.await
        }
    };
    if let Err(error) = ended {
        tracing::debug!(peer, %error, "an HTTP connection ended with an error");
    }
}

/// Headers that close the connection. A probe is one request, so its connection is not kept.
const CLOSE: [(header::HeaderName, &str); 1] = [(header::CONNECTION, "close")];

async fn healthz(State(state): State<Arc<HttpState>>) -> impl IntoResponse {
    if state.pages.readiness.is_alive() {
        (StatusCode::OK, CLOSE, "ok\n".to_owned())
    } else {
        (StatusCode::SERVICE_UNAVAILABLE, CLOSE, format!("{FROZEN}\n"))
    }
}

async fn readyz(State(state): State<Arc<HttpState>>) -> impl IntoResponse {
    match state.pages.readiness.obstacle() {
        None => (StatusCode::OK, CLOSE, "ready\n".to_owned()),
        Some(reason) => (StatusCode::SERVICE_UNAVAILABLE, CLOSE, format!("{reason}\n")),
    }
}

async fn metrics(
    State(state): State<Arc<HttpState>>,
    Extension(caller): Extension<Caller>,
    headers: HeaderMap,
) -> Response {
    let reader =
        state.pages.access.as_ref().map(|access| access.admit("/metrics", &headers, Some(&caller))).transpose();
    if let Err(refusal) = &reader {
        let code = match refusal.code() {
            tonic::Code::Unauthenticated => StatusCode::UNAUTHORIZED,
            tonic::Code::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
            _ => StatusCode::FORBIDDEN,
        };
        return (code, CLOSE, format!("{}\n", refusal.message())).into_response();
    }
    let _locked = state.metrics_lock.lock().await;
    let pages = &state.pages;
    let text = (pages.metrics)(pages.readiness.is_ready(), reader.ok().flatten().as_ref());
    tokio::task::yield_now().await;
    ([(header::CONTENT_TYPE, "text/plain; version=0.0.4")], text).into_response()
}

#[cfg(test)]
mod tests;
