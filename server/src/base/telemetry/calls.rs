//! The layer that counts, times and traces the gRPC calls of clients. Its metrics have the names and labels that etcd
//! and other servers in Go use, so that their dashboards work.

use std::{
    collections::HashMap,
    convert::Infallible,
    sync::{Arc, LazyLock},
    task::{Context, Poll},
};

use bytes::Bytes;
use futures::future::BoxFuture;
use http::{HeaderMap, Request, Response};
use http_body::Frame;
use http_body_util::BodyExt as _;
use prometheus_client::{
    metrics::{counter::Counter, family::Family, histogram::Histogram},
    registry::Registry,
};
use prost::Message as _;
use prost_types::FileDescriptorSet;
use tenure_proto::v1;
use tonic::{Code, Status, body::Body};
use tonic_types::StatusExt as _;
use tower::{Layer, Service};

use super::{BUCKETS, Span, Tracer, traces::TRACEPARENT};
use crate::base::clock::Moment;

type Label = (&'static str, &'static str);
type Handled = Family<([Label; 3], [Label; 1]), Counter>;

/// The service, the name and the kind of each method of the API. Other paths are not counted, because a caller could
/// make any number of labels with them.
static METHODS: LazyLock<Vec<(String, String, &str)>> = LazyLock::new(|| {
    let files = FileDescriptorSet::decode(v1::FILE_DESCRIPTOR_SET).expect("the build has made the descriptors").file;
    let mut methods = Vec::new();
    for (file, service) in files.iter().flat_map(|file| file.service.iter().map(move |service| (file, service))) {
        methods.extend(service.method.iter().map(|method| {
            let kind = match (method.client_streaming(), method.server_streaming()) {
                (false, false) => "unary",
                (true, false) => "client_stream",
                (false, true) => "server_stream",
                (true, true) => "bidi_stream",
            };
            (format!("{}.{}", file.package(), service.name()), method.name().to_owned(), kind)
        }));
    }
    methods
});

/// The names of gRPC's codes as Go spells them, in the order of their numbers.
const CODES: [&str; 17] = [
    "OK",
    "Canceled",
    "Unknown",
    "InvalidArgument",
    "DeadlineExceeded",
    "NotFound",
    "AlreadyExists",
    "PermissionDenied",
    "ResourceExhausted",
    "FailedPrecondition",
    "Aborted",
    "OutOfRange",
    "Unimplemented",
    "Internal",
    "Unavailable",
    "DataLoss",
    "Unauthenticated",
];

/// The metrics of all calls to the client port.
#[derive(Debug)]
pub(crate) struct CallMetrics {
    started: Family<[Label; 3], Counter>,
    handled: Handled,
    seconds: Family<[Label; 3], Histogram>,
    watches_cancelled: Family<[(&'static str, String); 1], Counter>,
    /// The series of each method, by its path. A call that succeeds looks up nothing else.
    by_path: HashMap<String, Arc<MethodMetrics>>,
}

#[derive(Debug)]
struct MethodMetrics {
    labels: [Label; 3],
    started: Counter,
    succeeded: Counter,
    seconds: Histogram,
}

impl CallMetrics {
    pub(crate) fn new() -> Arc<Self> {
        let mut all = Self {
            started: Family::default(),
            handled: Family::default(),
            seconds: Family::new_with_constructor(|| Histogram::new(BUCKETS)),
            watches_cancelled: Family::default(),
            by_path: HashMap::new(),
        };
        for (service, method, kind) in &*METHODS {
            let labels = [("grpc_service", service.as_str()), ("grpc_method", method.as_str()), ("grpc_type", *kind)];
            let of_method = MethodMetrics {
                labels,
                started: all.started.get_or_create_owned(&labels),
                succeeded: all.handled(labels, Code::Ok),
                seconds: all.seconds.get_or_create_owned(&labels),
            };
            all.by_path.insert(format!("/{service}/{method}"), Arc::new(of_method));
        }
        // A rate does not see the first increase of a series that begins at 1.
        drop(all.watches_cancelled.get_or_create(&[("reason", "REVISION_COMPACTED".to_owned())]));
        Arc::new(all)
    }

    fn handled(&self, labels: [Label; 3], code: Code) -> Counter {
        self.handled.get_or_create_owned(&(labels, [("grpc_code", CODES[code as usize])]))
    }

    pub(crate) fn register(&self, registry: &mut Registry) {
        registry.register("grpc_server_started", "Number of calls that have started", self.started.clone());
        registry.register("grpc_server_handled", "Number of calls that have ended, by code", self.handled.clone());
        let help = "Time from the start of a call to its end, or the whole lifetime of a stream";
        registry.register("grpc_server_handling_seconds", help, self.seconds.clone());
        let help = "Number of watches that this replica has rejected or ended, by error reason";
        registry.register("tenure_watch_cancelled", help, self.watches_cancelled.clone());
    }
}

/// Measures the calls of a service. A call that is traced has its [`Span`] among its extensions.
#[derive(Clone, Debug)]
pub(crate) struct MeasureLayer {
    pub(crate) metrics: Arc<CallMetrics>,
    pub(crate) tracer: Tracer,
}

impl<S> Layer<S> for MeasureLayer {
    type Service = Measured<S>;

    fn layer(&self, inner: S) -> Measured<S> {
        Measured { inner, layer: self.clone() }
    }
}

/// The service that [`MeasureLayer`] makes.
#[derive(Clone, Debug)]
pub(crate) struct Measured<S> {
    inner: S,
    layer: MeasureLayer,
}

type Answering = BoxFuture<'static, Result<Response<Body>, Infallible>>;

impl<S> Service<Request<Body>> for Measured<S>
where
    S: Service<Request<Body>, Response = Response<Body>, Error = Infallible, Future = Answering>,
{
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = Answering;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, mut request: Request<Body>) -> Answering {
        let MeasureLayer { metrics, tracer } = &self.layer;
        let Some(method) = metrics.by_path.get(request.uri().path()).cloned() else { return self.inner.call(request) };
        method.started.inc();
        let of_caller = request.headers().get(TRACEPARENT).and_then(|header| tracer.remote(header.to_str().ok()?));
        let span = of_caller.and_then(|span| span.begin_call(request.uri().path()));
        if let Some(span) = &span {
            request.extensions_mut().insert(span.clone());
        }
        let mut call = Call { all: Arc::clone(metrics), method, begun: Moment::now(), code: Code::Cancelled, span };
        let answering = self.inner.call(request);
        Box::pin(async move {
            let answer = answering.await?;
            call.note_status(answer.headers());
            let note_end = move |frame: &Frame<Bytes>| {
                if let Some(trailers) = frame.trailers_ref() {
                    call.note_status(trailers);
                }
            };
            Ok(answer.map(|body| Body::new(body.inspect_frame(note_end))))
        })
    }
}

/// A call under way. Dropping it records its end.
struct Call {
    all: Arc<CallMetrics>,
    method: Arc<MethodMetrics>,
    begun: Moment,
    /// The code of the answer. A call that ends without one was cancelled.
    code: Code,
    span: Option<Span>,
}

impl Call {
    fn note_status(&mut self, headers: &HeaderMap) {
        let Some(code) = headers.get(Status::GRPC_STATUS) else { return };
        self.code = Code::from_bytes(code.as_bytes());
        if self.code != Code::Ok
            && self.method.labels.contains(&("grpc_method", "Watch"))
            && let Some(info) = Status::from_header_map(headers).and_then(|status| status.get_details_error_info())
        {
            self.all.watches_cancelled.get_or_create(&[("reason", info.reason)]).inc();
        }
    }
}

impl Drop for Call {
    fn drop(&mut self) {
        match self.code {
            Code::Ok => self.method.succeeded.inc(),
            code => self.all.handled(self.method.labels, code).inc(),
        };
        self.method.seconds.observe(Moment::now().since(self.begun).as_secs_f64());
        if let Some(span) = &self.span {
            span.end_call(self.code);
        }
    }
}
