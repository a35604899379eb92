//! The generated gRPC clients of one replica, with the few calls that tests make again and again.

use std::time::Duration;

use anyhow::Context as _;
use tenure_proto::v1::{self, cluster_service_client::ClusterServiceClient, lease_service_client::LeaseServiceClient};
pub use tenure_users::from_wire::milliseconds;
use tonic::{
    Code, Status,
    transport::{Channel, Endpoint},
};
use tonic_types::StatusExt as _;

/// Clients of both services of one replica. Cheap to clone. Connects at the first call, and again when the connection
/// breaks.
#[derive(Clone, Debug)]
pub struct Api {
    /// The address, `host:port`.
    pub addr: String,
    /// The client of `LeaseService`.
    pub lease: LeaseServiceClient<Channel>,
    /// The client of `ClusterService`.
    pub cluster: ClusterServiceClient<Channel>,
    /// The connection, for other services of the replica.
    pub channel: Channel,
}

/// Returns a duration as the wire has it.
#[must_use]
pub fn millis(ms: u64) -> Option<prost_types::Duration> {
    prost_types::Duration::try_from(Duration::from_millis(ms)).ok()
}

/// Returns a duration as the wire has it.
#[must_use]
pub fn seconds(s: u64) -> Option<prost_types::Duration> {
    millis(s * 1000)
}

/// Tells whether a client may send the same request (with the same `request_id`) again: the connection broke, or the
/// replica said so.
#[must_use]
pub fn may_retry(status: &Status) -> bool {
    std::error::Error::source(status).is_some()
        || matches!(status.code(), Code::Unavailable | Code::ResourceExhausted | Code::DeadlineExceeded)
        // These are tonic's words for a connection that broke during a call.
        || (matches!(status.code(), Code::Unknown | Code::Internal | Code::Cancelled) && (status.message().contains("h2 protocol error") || status.message().contains("transport error")))
}

impl Api {
    /// Creates clients that do not connect yet.
    #[must_use]
    pub fn new(addr: &str) -> Self {
        let channel = Endpoint::from_shared(format!("http://{addr}"))
            .expect("host:port makes a URI")
            .connect_timeout(Duration::from_millis(500))
            .tcp_nodelay(true)
            .http2_keep_alive_interval(Duration::from_secs(2))
            .keep_alive_timeout(Duration::from_secs(2))
            .keep_alive_while_idle(true)
            .connect_lazy();
        Self {
            addr: addr.to_owned(),
            lease: LeaseServiceClient::new(channel.clone()),
            cluster: ClusterServiceClient::new(channel.clone()),
            channel,
        }
    }

    /// Returns the first answer to an Acquire. Drops the stream then, and with it a place in the queue.
    pub async fn acquire(&self, request: v1::AcquireRequest) -> Result<v1::AcquireResponse, Status> {
        let mut answers = self.lease.clone().acquire(request).await?.into_inner();
        answers.message().await?.ok_or_else(|| Status::unavailable("Acquire ended without an answer"))
    }

    /// Acquires a lease. Fails unless it is granted.
    pub async fn grant(&self, request: v1::AcquireRequest) -> anyhow::Result<v1::Lease> {
        let name = request.name.clone();
        match self.acquire(request).await.with_context(|| format!("Acquire of {name} at {}", self.addr))?.result {
            Some(v1::acquire_response::Result::Granted(v1::Granted { lease: Some(lease), .. })) => Ok(lease),
            other => anyhow::bail!("{name} was not granted: {other:?}"),
        }
    }

    /// Renews on a new stream.
    pub async fn renew(&self, items: Vec<v1::RenewItem>) -> Result<v1::RenewResponse, Status> {
        let requests = tokio_stream::once(v1::RenewRequest { items });
        let mut answers = self.lease.clone().renew(requests).await?.into_inner();
        answers.message().await?.ok_or_else(|| Status::unavailable("Renew ended without an answer"))
    }

    /// Renews one token, and returns what the replica says of it.
    pub async fn renew_one(&self, token: u64) -> anyhow::Result<v1::renew_result::Result> {
        let result = self.renew(vec![renewal(token)]).await?.results.pop();
        result.and_then(|result| result.result).context("the answer has no result")
    }

    /// Renews one token. Fails if it is lost.
    pub async fn renewed(&self, token: u64) -> anyhow::Result<v1::Renewed> {
        match self.renew_one(token).await? {
            v1::renew_result::Result::Renewed(renewed) => Ok(renewed),
            v1::renew_result::Result::Lost(lost) => anyhow::bail!("token {token} is lost: {lost:?}"),
        }
    }

    /// Renews a token whose drain time is over until it is lost as preempted. Renewals succeed in the last millisecond.
    pub async fn preempted(&self, token: u64) -> anyhow::Result<()> {
        for _ in 0..1_000 {
            match self.renew_one(token).await? {
                v1::renew_result::Result::Lost(lost) if lost.reason() == v1::hold::EndReason::Preempted => {
                    return Ok(());
                }
                v1::renew_result::Result::Renewed(renewed) if renewed.yield_in == seconds(0) => {}
                other => anyhow::bail!("token {token} is not preempted: {other:?}"),
            }
        }
        anyhow::bail!("token {token} is still renewed after its drain time")
    }

    /// Asks the present holder of a lease in the default namespace to yield.
    pub async fn request_yield(&self, name: &str, drain_ms: u64, successor: &str) -> Result<v1::YieldResponse, Status> {
        let (name, successor) = (name.into(), successor.into());
        let request = v1::YieldRequest { name, drain: millis(drain_ms), successor, ..Default::default() };
        Ok(self.lease.clone().r#yield(request).await?.into_inner())
    }

    /// Completes the due time of a hold in the default namespace, and returns the lease.
    pub async fn complete(&self, name: &str, token: u64) -> Result<v1::Lease, Status> {
        let request = v1::CompleteRequest { name: name.into(), token, ..Default::default() };
        let lease = self.lease.clone().complete(request).await?.into_inner().lease;
        lease.ok_or_else(|| Status::internal("Complete without a lease"))
    }

    /// Acquires, completes and releases one due time, in seconds since 1970. Returns the token.
    pub async fn run(&self, name: &str, holder: &str, due_time: i64) -> anyhow::Result<u64> {
        let token = self.grant(due(name, holder, due_time)).await?.token;
        self.complete(name, token).await?;
        self.release("default", name, token).await?;
        Ok(token)
    }

    /// Returns up to a thousand holds of a lease in the default namespace, the newest first.
    pub async fn history(&self, name: &str) -> Result<Vec<v1::Hold>, Status> {
        let request = v1::HistoryRequest { name: name.into(), limit: 1_000, ..Default::default() };
        Ok(self.lease.clone().history(request).await?.into_inner().holds)
    }

    /// Returns the waiters of a lease in the default namespace.
    pub async fn queue(&self, name: &str) -> Result<Vec<v1::Waiter>, Status> {
        let request = v1::GetRequest { name: name.into(), include_queue: true, ..Default::default() };
        Ok(self.lease.clone().get(request).await?.into_inner().queue)
    }

    /// Lists up to a thousand subleases of a lease in the default namespace.
    pub async fn subleases(&self, name: &str) -> Result<Vec<v1::Lease>, Status> {
        let request = v1::ListRequest { subleases_of: name.into(), ..Default::default() };
        Ok(self.lease.clone().list(request).await?.into_inner().leases)
    }

    /// Releases a hold by its token.
    pub async fn release(&self, namespace: &str, name: &str, token: u64) -> Result<v1::ReleaseResponse, Status> {
        let request =
            v1::ReleaseRequest { namespace: namespace.into(), name: name.into(), token, ..Default::default() };
        Ok(self.lease.clone().release(request).await?.into_inner())
    }

    /// Reads a lease linearizably.
    pub async fn get(&self, namespace: &str, name: &str) -> Result<v1::Lease, Status> {
        let request = v1::GetRequest { namespace: namespace.into(), name: name.into(), ..Default::default() };
        self.lease.clone().get(request).await?.into_inner().lease.ok_or_else(|| Status::internal("Get without a lease"))
    }

    /// Lists all leases of a namespace, page by page.
    pub async fn list(&self, namespace: &str, label_selector: &str) -> Result<Vec<v1::Lease>, Status> {
        let mut request = v1::ListRequest {
            namespace: namespace.into(),
            label_selector: label_selector.into(),
            ..Default::default()
        };
        let mut leases = Vec::new();
        loop {
            let page = self.lease.clone().list(request.clone()).await?.into_inner();
            leases.extend(page.leases);
            if page.next_page_token.is_empty() {
                return Ok(leases);
            }
            request.page_token = page.next_page_token;
        }
    }

    /// Returns the status of the cluster as the replica knows it.
    pub async fn status(&self) -> Result<v1::StatusResponse, Status> {
        Ok(self
            .cluster
            .clone()
            .status(v1::StatusRequest { include_state_hash: true, include_health: false })
            .await?
            .into_inner())
    }

    /// Returns the node id and the problem of each member that is not healthy.
    pub async fn problems(&self) -> Result<Vec<(u64, String)>, Status> {
        let request = v1::StatusRequest { include_health: true, ..Default::default() };
        let members = self.cluster.clone().status(request).await?.into_inner().members.into_iter();
        let problems = members.map(|member| (member.node_id, member.health.unwrap_or_default().problem));
        Ok(problems.filter(|(_, problem)| !problem.is_empty()).collect())
    }
}

/// Returns a request for a lease without any option.
#[must_use]
pub fn acquire(namespace: &str, name: &str, holder: &str, duration_ms: u64) -> v1::AcquireRequest {
    v1::AcquireRequest {
        namespace: namespace.into(),
        name: name.into(),
        holder: holder.into(),
        duration: millis(duration_ms),
        ..Default::default()
    }
}

/// Returns a request for the whole of a lease in the default namespace, for longer than any test takes.
#[must_use]
pub fn whole(name: &str, holder: &str) -> v1::AcquireRequest {
    acquire("default", name, holder, 600_000)
}

/// Returns the same for a sublease. The limit 0 makes a reader.
#[must_use]
pub fn shared(name: &str, holder: &str, limit: u32, weight: u32) -> v1::AcquireRequest {
    v1::AcquireRequest { share: Some(v1::Share { limit, weight }), ..whole(name, holder) }
}

/// Returns the same for a place in a group of shards. Its request id is the holder name.
#[must_use]
pub fn worker(name: &str, holder: &str, shards: u32) -> v1::AcquireRequest {
    v1::AcquireRequest { shards, request_id: holder.into(), drain: seconds(600), ..whole(name, holder) }
}

/// Returns the same for the run of a due time, in seconds since 1970.
#[must_use]
pub fn due(name: &str, holder: &str, due_time: i64) -> v1::AcquireRequest {
    v1::AcquireRequest { due_time: timestamp(due_time), ..whole(name, holder) }
}

/// Returns a number of seconds since 1970 as the wire has it.
#[must_use]
pub const fn timestamp(seconds: i64) -> Option<prost_types::Timestamp> {
    Some(prost_types::Timestamp { seconds, nanos: 0 })
}

/// Fails unless a call was refused with this code and this reason.
pub fn refused_as<T: std::fmt::Debug>(answer: Result<T, Status>, code: Code, reason: &str) -> anyhow::Result<()> {
    let has_reason = |status: &Status| status.get_details_error_info().is_some_and(|info| info.reason == reason);
    let is_refused = answer.as_ref().is_err_and(|status| status.code() == code && has_reason(status));
    anyhow::ensure!(is_refused, "not {reason}, but {answer:?}");
    Ok(())
}

/// Returns a renewal that keeps the duration.
#[must_use]
pub fn renewal(token: u64) -> v1::RenewItem {
    v1::RenewItem { token, ..Default::default() }
}
