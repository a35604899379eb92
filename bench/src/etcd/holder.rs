//! Keeps a lease alive by the rules of etcd's Go client (`client/v3/lease.go` in 3.5.30).
//!
//! It sends LeaseKeepAlive a third of the duration after each response, and gives up when a whole duration has passed
//! without one. That is more lenient than Tenure's SDKs, which count from the request. Unlike the Go client, it does
//! not repeat an unanswered keep-alive every 500 ms, so it puts less load on a slow cluster.

use std::{error::Error as _, pin::pin, rc::Rc, time::Duration};

use tokio::time::{sleep, timeout};
use tokio_util::task::AbortOnDropHandle;
use tonic::Status;

use super::{balancer::Balancer, grant, put, renew::KeepAlive};
use crate::load::Op as _;

/// The time after a failure at which the client opens another stream.
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// A lease that is kept alive until it is lost or dropped.
#[derive(Debug)]
pub(crate) struct Holder(AbortOnDropHandle<()>);

impl Holder {
    /// Gets a lease, and puts the record with this number under it.
    pub(crate) async fn acquire(balancer: Balancer, number: usize, duration: Duration) -> anyhow::Result<Self> {
        let channel = balancer.pick().await?;
        let id = grant(&channel, duration).await?;
        put(&channel, format!("tenure-bench/node-{number}"), id).await?;
        Ok(Self::keep(Rc::new(balancer), KeepAlive::of_lease(channel, id).await?, duration))
    }

    /// Keeps the lease of an open stream alive.
    pub(super) fn keep(balancer: Rc<Balancer>, mut stream: KeepAlive, duration: Duration) -> Self {
        let keep = async move { while timeout(duration, renew(&balancer, &mut stream, duration / 3)).await.is_ok() {} };
        Self(AbortOnDropHandle::new(tokio::task::spawn_local(keep)))
    }

    pub(crate) fn is_held(&self) -> bool {
        !self.0.is_finished()
    }
}

/// Renews the lease once after `interval`, and replaces the stream as often as that takes.
async fn renew(balancer: &Balancer, stream: &mut KeepAlive, interval: Duration) {
    let mut due = pin!(sleep(interval));
    let is_open = tokio::select! {
        () = &mut due => true,
        () = stream.closed() => false,
    };
    if is_open && stream.once().await.is_ok() {
        return;
    }
    tokio::join!(due, sleep(RETRY_DELAY));
    loop {
        if let Some(opened) = reopen(balancer, stream.id).await {
            *stream = opened;
            return;
        }
        sleep(RETRY_DELAY).await;
    }
}

/// Renews the lease on a new stream to the next member that is reachable.
async fn reopen(balancer: &Balancer, id: i64) -> Option<KeepAlive> {
    for _ in 0..balancer.member_count() {
        let Ok(channel) = balancer.pick().await else { continue };
        match KeepAlive::of_lease(channel, id).await {
            // Only a transport error has a source. The Go client never picks a broken connection.
            Err(error) if error.downcast_ref::<Status>().is_some_and(|status| status.source().is_some()) => {}
            result => return result.ok(),
        }
    }
    None
}
