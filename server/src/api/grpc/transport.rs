//! The client port: its services, and every limit of its connections.
//!
//! Nothing that one connection sends may disturb another.

use std::{future::Future, sync::Arc, time::Duration};

use futures::StreamExt as _;
use http_body_util::{BodyStream, StreamBody};
use tenure_gateway::Grpc;
use tenure_proto::v1::{
    self, access_service_server::AccessServiceServer, cluster_service_server::ClusterServiceServer,
    lease_service_server::LeaseServiceServer,
};
use tokio_util::sync::CancellationToken;
use tonic::{
    Request, Status,
    body::Body,
    service::{Routes, interceptor::InterceptedService},
};
use tonic_health::pb::health_server::HealthServer;
use tower::{Layer as _, ServiceExt as _};

use super::{Service, access::AccessInfo, cluster::Cluster, health::Health, lease::Leases};
use crate::{
    api::access::{Access, AccessLayer},
    ports::{
        admission::{
            self, BodyRule, Budget, Busy, CallsLayer, HTTP2_PREFACE_BYTES, Http2Settings, NoRoom, Port, Rules,
            StandbyPaths,
        },
        net::Incoming,
    },
};

/// The greatest size of a request message. Longer ones are refused with `INVALID_REQUEST`, and the connection stays
/// open.
const MAX_REQUEST_BYTES: usize = 1 << 20;
/// The greatest size of a response message. Pages and batches end well before it.
const MAX_RESPONSE_BYTES: usize = 8 << 20;
/// The greatest number of concurrent calls on one connection. HTTP/2 announces it: a client with more of them waits, or
/// opens another connection.
const MAX_STREAMS: u32 = 1_024;
/// The greatest number of calls that a client has cancelled and the server has not looked at yet. With h2's default
/// of 20, a client that gives up on all its calls at once would lose its connection.
const MAX_CANCELLED_STREAMS: usize = 1_024;
/// The greatest number of calls that were reset because the client broke the protocol in them.
const MAX_BROKEN_STREAMS: usize = 1_024;
const MAX_HEADER_BYTES: u32 = 16 << 10;
const STREAM_WINDOW: u32 = 1 << 20;
const CONNECTION_WINDOW: u32 = 4 << 20;
/// The bytes of one response that may wait for the socket before more of it is made. They count as unsent, so a small
/// buffer lets more streams share a slow connection.
const MAX_SEND_BUFFER: usize = 64 << 10;
/// h2's budget for small DATA frames is off, because it never gives back what it charges for the late frames of a reset
/// stream. Turns bound these frames instead: a connection reads 256 bytes for each call that it lets proceed, and every
/// call then takes all of its frames from h2.
const SMALL_FRAME_BUDGET: usize = usize::MAX;
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(15);
const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(5);
/// The time in which the first bytes of HTTP/2 must arrive, so that a silent connection does not keep a descriptor for
/// long.
const PREFACE_TIMEOUT: Duration = Duration::from_secs(10);
/// The time in which a client must read some of what is written to it. The keep-alive notices such a client earlier,
/// unless the keep-alive cannot be written either.
const WRITE_TIMEOUT: Duration = Duration::from_secs(30);
/// The time after which a connection without a call is closed; keep-alives do not count as calls. A client that comes
/// back connects again, which costs one round trip.
const IDLE_TIMEOUT: Duration = Duration::from_secs(300);
/// The time that calls under way have to finish after a shutdown has begun.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

/// Returns the rules for connections to the client port. `per_source` is the configured limit for one source address;
/// the default is a quarter of `connections`.
pub(crate) fn rules(connections: usize, per_source: Option<usize>) -> Rules {
    Rules {
        port: "client",
        connections,
        // Many clients may share an address (a container host, a NAT), but one address must not take the whole port.
        per_source: per_source.unwrap_or(connections / 4).clamp(1, connections),
        first_bytes: (HTTP2_PREFACE_BYTES, PREFACE_TIMEOUT),
        write_timeout: WRITE_TIMEOUT,
        idle: Some(IDLE_TIMEOUT),
        busy: Busy::WithCalls,
        unfinished: UNFINISHED_BYTES,
        calls: MAX_CALLS,
        standby: Some(StandbyPaths { renew: "/tenure.v1.LeaseService/Renew", mark: "/grpc.health.v1.Health/Check" }),
    }
}

/// The greatest number of calls under way on all connections. Each costs up to 10 KiB. A host with 10,000 clients that
/// each renew and watch stays below it.
const MAX_CALLS: usize = 131_072;
/// The calls that are refused last, because they keep leases or give them up.
const PRIORITY_CALLS: [&str; 2] = ["/tenure.v1.LeaseService/Renew", "/tenure.v1.LeaseService/Release"];

/// The memory for requests that have arrived in part: 32 of the largest on one connection, and twice that from one
/// source address, so that one source cannot fill the port. Small requests arrive whole and are not counted.
const UNFINISHED_BYTES: Budget = Budget { connection: 32 << 20, source: 64 << 20, port: 128 << 20 };
/// The time in which a request must arrive whole. In a stream it holds for each message.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// The calls whose requests are streams.
const REQUEST_STREAMS: [&str; 3] = [
    "/tenure.v1.LeaseService/Renew",
    "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo",
    "/grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo",
];

fn body_rule(path: &str) -> BodyRule {
    BodyRule {
        stream: REQUEST_STREAMS.contains(&path),
        is_framed: true,
        max_bytes: MAX_REQUEST_BYTES,
        timeout: REQUEST_TIMEOUT,
    }
}

/// The methods that change nothing, in any service.
const READS: [&str; 11] = [
    "Watch",
    "Get",
    "List",
    "History",
    "Explain",
    "ListEnded",
    "Status",
    "Backup",
    "WhoAmI",
    "CheckAccess",
    "ServerReflectionInfo",
];

/// Returns the error for a response that finds no room. Any call but a read may have taken effect by then.
fn no_room(path: &str) -> NoRoom {
    if path.rsplit_once('/').is_some_and(|(_, method)| READS.contains(&method)) {
        super::status::unread_responses
    } else {
        super::status::unread_responses_after_write
    }
}

/// Builds Tenure's own services.
fn own_routes(service: &Arc<Service>) -> Routes {
    let leases = LeaseServiceServer::new(Leases(service.clone()))
        .max_decoding_message_size(MAX_REQUEST_BYTES)
        .max_encoding_message_size(MAX_RESPONSE_BYTES);
    let cluster = ClusterServiceServer::new(Cluster(service.clone()))
        .max_decoding_message_size(MAX_REQUEST_BYTES)
        .max_encoding_message_size(MAX_RESPONSE_BYTES);
    let access = AccessServiceServer::new(AccessInfo(service.clone())).max_decoding_message_size(MAX_REQUEST_BYTES);
    // Every call of Tenure's own services passes this check. The state of a removed replica is not the cluster's any
    // more, not even as a stale answer.
    let leadership = service.parts.consensus.leadership();
    let refuse_if_removed = move |request: Request<()>| -> Result<Request<()>, Status> {
        if leadership.current().removed { Err(super::status::removed()) } else { Ok(request) }
    };
    let (leases, cluster, access) = (
        InterceptedService::new(leases, refuse_if_removed.clone()),
        InterceptedService::new(cluster, refuse_if_removed.clone()),
        InterceptedService::new(access, refuse_if_removed),
    );
    Routes::new(leases).add_service(cluster).add_service(access)
}

/// Puts the metrics, the limits and the access control of calls in front of services.
fn guarded(service: &Service, routes: Routes) -> Grpc {
    let calls = CallsLayer {
        rule: body_rule,
        is_priority: |path| PRIORITY_CALLS.contains(&path),
        add_reason: Some(super::status::reasoned),
        unread: Some(no_room),
    };
    let access = AccessLayer(service.parts.access.clone());
    Grpc::new(service.parts.measure.layer(calls.layer(access.layer(routes.prepare()))))
}

/// Returns Tenure's own services as the client port has them, for calls that have come as HTTP and JSON.
pub(crate) fn own_services(service: &Arc<Service>) -> Grpc {
    guarded(service, own_routes(service))
}

/// Builds the services of the client port. Their streams end with `stopping` at the latest.
fn client_routes(service: &Arc<Service>, stopping: &CancellationToken) -> Routes {
    let health = Health { readiness: service.parts.readiness.clone(), stopping: stopping.clone() };
    let reflected = || {
        tonic_reflection::server::Builder::configure()
            .register_encoded_file_descriptor_set(v1::FILE_DESCRIPTOR_SET)
            .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET)
            // With the types of error details, grpcurl shows them as text, and not as base64.
            .register_encoded_file_descriptor_set(tonic_types::pb::FILE_DESCRIPTOR_SET)
    };
    own_routes(service)
        .add_service(HealthServer::new(health))
        .add_service(reflected().build_v1().expect("the build has checked our own descriptors"))
        .add_service(reflected().build_v1alpha().expect("the build has checked our own descriptors"))
}

/// Ends the requests of a reflection stream with `stopping`. Tools keep such a stream open for as long as they run.
fn end_reflection(request: http::Request<Body>, stopping: &CancellationToken) -> http::Request<Body> {
    if !request.uri().path().starts_with("/grpc.reflection.") {
        return request;
    }
    request.map(|body| Body::new(StreamBody::new(BodyStream::new(body).take_until(stopping.clone().cancelled_owned()))))
}

/// Returns the HTTP/2 settings of one connection.
fn http2() -> Http2Settings {
    let mut limits = h2::server::Builder::new();
    limits
        .max_concurrent_streams(MAX_STREAMS)
        .max_pending_accept_reset_streams(MAX_CANCELLED_STREAMS)
        .max_local_error_reset_streams(Some(MAX_BROKEN_STREAMS))
        .max_header_list_size(MAX_HEADER_BYTES)
        .max_send_buffer_size(MAX_SEND_BUFFER)
        .data_frame_budget(SMALL_FRAME_BUDGET)
        .initial_window_size(STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW);
    Http2Settings { limits, keepalive_interval: KEEPALIVE_INTERVAL, keepalive_timeout: KEEPALIVE_TIMEOUT }
}

/// Serves clients until `shutdown`, then waits for the calls under way, for a few seconds at most. Cancel
/// [`super::ReplicaParts::serving`] first, because streams do not end by themselves.
pub(crate) async fn serve_clients(
    incoming: Incoming,
    port: Arc<Port>,
    service: Arc<Service>,
    shutdown: impl Future<Output = ()> + Send,
) -> anyhow::Result<()> {
    let max_age = service.parts.access.as_ref().map(Access::max_connection_age);
    let shutting_down = CancellationToken::new();
    let services = guarded(&service, client_routes(&service, &shutting_down)).map_request({
        let shutting_down = shutting_down.clone();
        move |request| end_reflection(request, &shutting_down)
    });
    let work = service.pages.drop_unused(&service.parts.applied_state, &*service.parts.disk);
    let served = admission::serve(port.guard(incoming), http2(), services, max_age, shutting_down.clone());
    let deadline = async {
        shutdown.await;
        shutting_down.cancel();
        tokio::time::sleep(DRAIN_TIMEOUT).await;
        tracing::warn!("closed the client port with calls still in progress: they exceeded the shutdown timeout");
    };
    tokio::select! {
        () = served => {}
        () = deadline => {}
        () = work => unreachable!("it drops unused tables as long as it is polled"),
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use prost::Message as _;

    use super::*;

    #[test]
    fn request_streams_are_those_of_the_descriptors() {
        for set in [
            v1::FILE_DESCRIPTOR_SET,
            tonic_health::pb::FILE_DESCRIPTOR_SET,
            tonic_reflection::pb::v1::FILE_DESCRIPTOR_SET,
            tonic_reflection::pb::v1alpha::FILE_DESCRIPTOR_SET,
        ] {
            for file in prost_types::FileDescriptorSet::decode(set).expect("ours").file {
                for (service, method) in
                    file.service.iter().flat_map(|service| service.method.iter().map(move |method| (service, method)))
                {
                    let path = format!("/{}.{}/{}", file.package(), service.name(), method.name());
                    assert_eq!(body_rule(&path).stream, method.client_streaming(), "{path}");
                }
            }
        }
    }
}
