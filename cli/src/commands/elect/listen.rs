//! Answers the health checks of load balancers, for `--listen`.
//!
//! **Invariant**: `/leader` asks no replica, and reads the clock for each answer.

use std::{collections::VecDeque, convert::Infallible, future::ready, time::Duration};

use hyper::{
    Request, Response, StatusCode,
    body::Incoming,
    header::{CACHE_CONTROL, CONTENT_TYPE, HeaderValue},
    server::conn::http1,
    service::service_fn,
};
use hyper_util::rt::TokioIo;
use tenure_client::{LeaderElection, LeaderState, Term};
use tokio::{
    net::TcpListener,
    sync::watch,
    task::AbortHandle,
    time::{sleep, timeout},
};

use crate::base::{fail::RETRY_DELAY, note::note};

const MAX_CONNECTIONS: usize = 128;
const MAX_REQUEST_BYTES: usize = 16 * 1024;
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(5);

/// Holds what this process knows of the election.
#[derive(Default)]
pub(super) struct Known {
    pub(super) own: Option<Term>,
    /// The holder that the watch reports, while the watch works.
    watched: Option<String>,
}

/// Serves one request on each connection. The oldest connection makes room, so idle ones keep no health check out.
pub(super) async fn serve(listener: TcpListener, known: watch::Receiver<Known>) {
    let mut open = VecDeque::<AbortHandle>::new();
    loop {
        let stream = match listener.accept().await {
            Ok((stream, _)) => stream,
            Err(error) => {
                note(&format!("--listen cannot accept a connection: {error}"));
                sleep(RETRY_DELAY).await;
                continue;
            }
        };
        open.retain(|task| !task.is_finished());
        if open.len() == MAX_CONNECTIONS
            && let Some(oldest) = open.pop_front()
        {
            oldest.abort();
        }
        let known = known.clone();
        let service = service_fn(move |request: Request<Incoming>| {
            ready(Ok::<_, Infallible>(answer(request.uri().path(), &known.borrow())))
        });
        let mut http = http1::Builder::new();
        http.keep_alive(false).half_close(true).max_buf_size(MAX_REQUEST_BYTES);
        let connection = http.serve_connection(TokioIo::new(stream), service);
        open.push_back(tokio::spawn(timeout(CONNECTION_TIMEOUT, connection)).abort_handle());
    }
}

fn answer(path: &str, known: &Known) -> Response<String> {
    let own = known.own.as_ref().filter(|own| own.is_leader()).map(|own| own.lease().holder());
    let name = serde_json::json!({ "name": own.or(known.watched.as_deref()).unwrap_or_default() });
    let (status, body) = match path {
        // Most load balancers check `/` unless they are told otherwise.
        "/leader" | "/" if own.is_none() => (StatusCode::SERVICE_UNAVAILABLE, name),
        "/leader" | "/" | "/livez" => (StatusCode::OK, name),
        _ => (StatusCode::NOT_FOUND, serde_json::json!({ "error": "the paths are /, /leader and /livez" })),
    };
    let mut response = Response::new(format!("{body}\n"));
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response
}

/// Follows the name of the elected leader, and forgets it in an outage. The command's own watch reports the errors.
pub(super) async fn follow(election: LeaderElection, known: watch::Sender<Known>) {
    loop {
        if let Ok(mut leaders) = election.observe().await {
            while let Ok(state) = leaders.next_state().await {
                let holder = if let LeaderState::Led(leader) = state { Some(leader.holder) } else { None };
                known.send_modify(|known| known.watched = holder);
            }
        }
        known.send_modify(|known| known.watched = None);
        sleep(RETRY_DELAY).await;
    }
}
