//! The load for Tenure, sent as plain calls without the SDK.

pub(crate) mod agent;
pub(crate) mod contend;
pub(crate) mod http;
pub(crate) mod kube;
pub(crate) mod pair;
pub(crate) mod renew;
pub(crate) mod watch;
mod wire;

use std::{
    hash::{BuildHasher as _, RandomState},
    sync::{
        LazyLock,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use anyhow::{Context as _, bail};
use tenure_proto::v1::{
    self, AcquireRequest, acquire_response::Result as Answer, lease_service_client::LeaseServiceClient,
};
use tonic::transport::Channel;

use crate::{
    connect,
    storm::{self, Storm},
};

pub(crate) type Client = LeaseServiceClient<Channel>;

/// The namespace of most leases that this program acquires.
pub(crate) const NAMESPACE: &str = "tenure-bench";
pub(crate) const HOLDER: &str = "tenure-bench";

pub(crate) fn duration(length: Duration) -> anyhow::Result<Option<prost_types::Duration>> {
    Ok(Some(length.try_into()?))
}

/// Returns the next numbered request id of this process, as an SDK makes it.
pub(crate) fn request_id() -> String {
    static RANDOM: LazyLock<RandomState> = LazyLock::new(RandomState::new);
    static REQUESTS: AtomicU64 = AtomicU64::new(0);
    let number = REQUESTS.fetch_add(1, Ordering::Relaxed) + 1;
    tenure_proto::numbered_request_id(RANDOM.hash_one(0_u64), number, RANDOM.hash_one(number).into())
}

/// Acquires a lease and returns its token. A hold that an earlier run left behind is taken over.
pub(crate) async fn acquire(client: &mut Client, name: &str, lease: Duration) -> anyhow::Result<u64> {
    let request = AcquireRequest {
        namespace: NAMESPACE.to_owned(),
        name: name.to_owned(),
        holder: HOLDER.to_owned(),
        duration: duration(lease)?,
        request_id: request_id(),
        reclaim: true,
        ..Default::default()
    };
    granted(client, request).await
}

/// Sends an acquire that does not wait, and returns the token of the grant.
pub(crate) async fn granted(client: &mut Client, request: AcquireRequest) -> anyhow::Result<u64> {
    let mut answers = client.acquire(request).await?.into_inner();
    let answer = answers.message().await?.context("acquire returned no response")?;
    // Reads the stream to its end, because it would be reset otherwise.
    while answers.message().await?.is_some() {}
    match answer.result {
        Some(Answer::Granted(v1::Granted { lease: Some(lease), .. })) => Ok(lease.token),
        other => bail!("not granted: {other:?}"),
    }
}

/// Sends `request(n)` for each number below `count`, as fast as possible. Every request must be granted.
pub(crate) async fn acquire_all(
    endpoints: &[connect::Address],
    count: usize,
    request: impl Fn(usize) -> anyhow::Result<AcquireRequest> + 'static,
) -> anyhow::Result<Storm> {
    storm::run(endpoints, count, async move |channel, n| granted(&mut Client::new(channel), request(n)?).await).await
}
