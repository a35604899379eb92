//! The HTTP side of the port for Kubernetes clients, and every limit of its connections. Requests below `/v1` are calls
//! of Tenure's own API, and go to the gateway.

use std::{sync::Arc, time::Duration};

use futures::{FutureExt as _, TryFutureExt as _};
use http_body_util::BodyExt as _;
use hyper_util::{rt::TokioTimer, server::conn::auto};
use tenure_gateway::Gateway;
use tenure_kube::{Api, Failure, Reason, Settings};
use tokio_util::sync::CancellationToken;
use tonic::{Status, body::Body};
use tower::ServiceExt as _;

use super::{
    BrowserGuard, errors,
    replica::{API, Replica},
    unsent::{self, WatchAccount},
};
use crate::{
    api::{
        access::Access,
        grpc::{Service, own_services, status},
    },
    ports::{
        admission::{self, BodyRule, Budget, Busy, NewCalls, Port, Rules, StandbyPaths},
        net::Incoming,
    },
};

/// The time in which the first bytes must arrive. The shortest request has 18, and HTTP/2 begins with more.
const FIRST_BYTES: (usize, Duration) = (18, Duration::from_secs(10));
/// The time in which a client must read some of what is written to it.
const WRITE_TIMEOUT: Duration = Duration::from_secs(30);
/// The time after which a connection without a request is closed. Clients renew their leases more often.
const IDLE_TIMEOUT: Duration = Duration::from_secs(300);
/// The greatest number of requests under way on all connections, watches included.
const MAX_CALLS: usize = 32_768;
/// The memory for requests that have arrived in part. One request may have 3 MiB.
const UNFINISHED_BYTES: Budget = Budget { connection: 16 << 20, source: 32 << 20, port: 64 << 20 };
/// The limits of request bodies. The API limits their length itself.
const BODY: BodyRule =
    BodyRule { stream: false, is_framed: false, max_bytes: usize::MAX, timeout: Duration::from_secs(10) };
const MAX_HEADERS: usize = 64;
const MAX_HEADER_BYTES: usize = 32 << 10;
/// The greatest number of concurrent requests on one connection. It is that of Kubernetes, whose clients open another
/// connection beyond it.
const MAX_STREAMS: u32 = 250;
/// The greatest number of requests that a client has cancelled and the server has not looked at yet.
const MAX_CANCELLED_STREAMS: usize = 1_024;
const STREAM_WINDOW: u32 = 256 << 10;
const CONNECTION_WINDOW: u32 = 1 << 20;
/// The bytes of one answer that may wait for the connection before more of it is made.
const SEND_BUFFER: usize = 64 << 10;
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(15);
const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(5);
/// The time that requests under way have to finish after a shutdown has begun.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

/// Returns the rules for connections to this port. `per_source` is the configured limit for one source address; the
/// default is a quarter of `connections`.
pub(crate) fn rules(connections: usize, per_source: Option<usize>) -> Rules {
    Rules {
        port: "kube",
        connections,
        per_source: per_source.unwrap_or(connections / 4).clamp(1, connections.max(1)),
        first_bytes: FIRST_BYTES,
        write_timeout: WRITE_TIMEOUT,
        idle: Some(IDLE_TIMEOUT),
        busy: Busy::WithCalls,
        unfinished: UNFINISHED_BYTES,
        calls: MAX_CALLS,
        standby: Some(StandbyPaths { renew: "/v1/renew", mark: "/livez" }),
    }
}

/// Returns the HTTP settings of one connection.
fn http(calls: NewCalls) -> auto::Builder<NewCalls> {
    let mut http = auto::Builder::new(calls);
    http.http1()
        .timer(TokioTimer::new())
        // A connection without a request waits for the next head, and may do so for as long as it may be idle.
        .header_read_timeout(IDLE_TIMEOUT)
        .max_headers(MAX_HEADERS)
        .max_buf_size(MAX_HEADER_BYTES);
    http.http2()
        .timer(TokioTimer::new())
        .max_concurrent_streams(MAX_STREAMS)
        .max_pending_accept_reset_streams(MAX_CANCELLED_STREAMS)
        .max_header_list_size(u32::try_from(MAX_HEADER_BYTES).unwrap_or(u32::MAX))
        .keep_alive_interval(KEEPALIVE_INTERVAL)
        .keep_alive_timeout(KEEPALIVE_TIMEOUT)
        .max_send_buf_size(SEND_BUFFER)
        .initial_stream_window_size(STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW);
    http
}

/// Records that a web page was refused, and returns the answer in the form of the API that it has called.
fn refuse_page<B>(service: &Service, request: &http::Request<B>, refusal: &Status) -> http::Response<Body> {
    let is_json_api = Gateway::serves(request.uri().path());
    if let Some(access) = &service.parts.access {
        access.record_refused_stranger(if is_json_api { "/json" } else { API }, request.extensions().get(), refusal);
    }
    if is_json_api {
        return tenure_gateway::error_response(refusal);
    }
    tenure_kube::refusal(request.headers(), &Failure::new(403, Reason::Forbidden, refusal.message())).map(Body::new)
}

/// Serves Kubernetes clients until `stopping`, and then waits for the requests under way, for a few seconds at most.
pub(crate) async fn serve(
    incoming: Incoming,
    port: Arc<Port>,
    service: Arc<Service>,
    browsers: Arc<BrowserGuard>,
    stopping: CancellationToken,
) {
    let settings = Settings { expired_holder: service.parts.config.expired_holder };
    let max_age = service.parts.access.as_ref().map(Access::max_connection_age);
    let clock = Arc::clone(&service.parts.clock);
    let gateway = Gateway::new(own_services(&service), status::of_gateway);
    let kubernetes = Api::new(Replica(Arc::clone(&service)), settings);
    let api = tower::service_fn(move |request| {
        if let Err(refusal) = browsers.check(&request) {
            return std::future::ready(Ok(refuse_page(&service, &request, &refusal))).left_future();
        }
        let mut request = admission::limited(request, BODY);
        if Gateway::serves(request.uri().path()) {
            return unsent::through_gateway(&gateway, request).map(Ok).left_future().right_future();
        }
        let account = WatchAccount::default();
        request.extensions_mut().insert(account.clone());
        let answering = kubernetes.clone().oneshot(request.map(|body| body.map_err(errors::of_body)));
        answering
            .map_ok(move |response: http::Response<tenure_kube::Body>| {
                response.map(|body| account.limit(Body::new(body)))
            })
            .right_future()
            .right_future()
    });
    let served = admission::serve_both_versions(port.guard(incoming), http, api, clock, max_age, stopping.clone());
    let deadline = async {
        stopping.cancelled().await;
        tokio::time::sleep(DRAIN_TIMEOUT).await;
        tracing::warn!("closed the port for Kubernetes clients with requests still in progress");
    };
    tokio::select! {
        () = served => {}
        () = deadline => {}
    }
}
