//! Spans for OpenTelemetry. A replica never begins a trace: it only adds spans to one that its caller has sampled.
//!
//! A thread of the exporter sends the spans. Its queue is bounded and drops what does not fit, so a collector that is
//! slow or absent delays no call.

use std::{borrow::Cow, collections::HashMap, ops::Range, sync::Arc, time::Duration};

use anyhow::Context as _;
use opentelemetry::{
    Context, KeyValue,
    propagation::TextMapPropagator as _,
    trace::{SpanKind, Status, TraceContextExt as _, Tracer as _, TracerProvider as _},
};
use opentelemetry_otlp::{SpanExporter, WithExportConfig as _};
use opentelemetry_sdk::{
    Resource,
    propagation::TraceContextPropagator,
    trace::{SdkTracer, SdkTracerProvider},
};
use parking_lot::Mutex;

use crate::base::clock::Moment;

/// The header that names the span of a caller (W3C Trace Context).
pub(super) const TRACEPARENT: &str = "traceparent";
/// The greatest number of spans in a second, so that a client that samples everything does not slow down the others.
const MAX_SPANS_PER_SECOND: u32 = 2_000;
/// The time in which the last spans must be sent when the replica stops.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(1);

/// Records the spans of one replica. The default records none. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(crate) struct Tracer(Option<Arc<Exporter>>);

#[derive(Debug)]
struct Exporter {
    provider: SdkTracerProvider,
    tracer: SdkTracer,
    /// The beginning of the present second, and the number of spans in it.
    recorded: Mutex<(Moment, u32)>,
}

impl Exporter {
    /// Counts a span, and tells whether it may be recorded.
    fn admits_span(&self) -> bool {
        let (now, mut recorded) = (Moment::now(), self.recorded.lock());
        if now.since(recorded.0) >= Duration::from_secs(1) {
            *recorded = (now, 0);
        }
        recorded.1 += 1;
        recorded.1 <= MAX_SPANS_PER_SECOND
    }
}

impl Tracer {
    /// Starts the thread that sends spans to `url`, if there is one.
    pub(crate) fn start(url: Option<&str>, node_id: u64) -> anyhow::Result<Self> {
        let Some(url) = url else { return Ok(Self::default()) };
        let exporter = SpanExporter::builder().with_http().with_endpoint(url).build();
        let exporter =
            exporter.context("cannot create an HTTP client, which needs the public CAs (ca-certificates)")?;
        let resource = Resource::builder().with_service_name("tenured").with_attributes([
            KeyValue::new("service.instance.id", node_id.to_string()),
            KeyValue::new("service.version", env!("CARGO_PKG_VERSION")),
        ]);
        let provider =
            SdkTracerProvider::builder().with_batch_exporter(exporter).with_resource(resource.build()).build();
        let tracer = provider.tracer("tenured");
        Ok(Self(Some(Arc::new(Exporter { provider, tracer, recorded: Mutex::default() }))))
    }

    /// Returns the span of another process that a header names. `None`: it is not sampled, or the header is invalid.
    pub(crate) fn remote(&self, traceparent: &str) -> Option<Span> {
        let exporter = self.0.as_ref().filter(|_| !traceparent.is_empty())?;
        let headers = HashMap::from([(TRACEPARENT.to_owned(), traceparent.to_owned())]);
        let context = TraceContextPropagator::new().extract_with_context(&Context::new(), &headers);
        let is_sampled = context.span().span_context().is_sampled();
        is_sampled.then(|| Span(Arc::new((Arc::clone(exporter), context))))
    }

    /// Returns the blocking work that sends the last spans and ends the thread, if there is a thread.
    pub(crate) fn shutdown(self) -> Option<impl FnOnce()> {
        let exporter = self.0?;
        Some(move || {
            if let Err(error) = exporter.provider.shutdown_with_timeout(SHUTDOWN_TIMEOUT) {
                tracing::warn!(%error, "the last spans were not sent to the collector");
            }
        })
    }
}

/// A span of a sampled trace, to which children can be added. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Span(Arc<(Arc<Exporter>, Context)>);

impl Span {
    fn child(&self, name: Cow<'static, str>, kind: SpanKind, begun: Moment) -> Option<Self> {
        let (exporter, parent) = &*self.0;
        exporter.admits_span().then(|| {
            let span = exporter.tracer.span_builder(name).with_kind(kind).with_start_time(begun.wall());
            let span = span.start_with_context(&exporter.tracer, parent);
            Self(Arc::new((Arc::clone(exporter), Context::new().with_span(span))))
        })
    }

    /// Records a step that is over, as a child of this span. `None`: there are too many spans at present.
    pub(crate) fn step(&self, name: &'static str, time: Range<Moment>) -> Option<Self> {
        let step = self.child(name.into(), SpanKind::Internal, time.start)?;
        step.0.1.span().end_with_timestamp(time.end.wall());
        Some(step)
    }

    /// Begins the span of a gRPC call, as a child of this span.
    pub(super) fn begin_call(&self, path: &str) -> Option<Self> {
        self.child(path.trim_start_matches('/').to_owned().into(), SpanKind::Server, Moment::now())
    }

    /// Ends the span of a gRPC call.
    pub(super) fn end_call(&self, code: tonic::Code) {
        use tonic::Code::{DataLoss, DeadlineExceeded, Internal, Unavailable, Unimplemented, Unknown};
        let span = self.0.1.span();
        span.set_attributes([KeyValue::new("rpc.system", "grpc"), KeyValue::new("rpc.grpc.status_code", code as i64)]);
        // The other codes are mistakes of the caller.
        if matches!(code, Unknown | DeadlineExceeded | Unimplemented | Internal | Unavailable | DataLoss) {
            span.set_status(Status::error(code.description()));
        }
        span.end();
    }

    /// Returns the header by which another replica adds children to this span.
    pub(crate) fn traceparent(&self) -> String {
        let mut headers = HashMap::new();
        TraceContextPropagator::new().inject_context(&self.0.1, &mut headers);
        headers.remove(TRACEPARENT).unwrap_or_default()
    }
}
