//! A client that keeps a lease and its record alive over a connection of its own, by the rules of etcd's client for Go.
//!
//! It sends LeaseKeepAlive a third of the duration after each answer, and gives up when a whole duration has passed
//! without one. That is more lenient than Tenure's SDKs, which count from the sending. Unlike the client for Go it
//! connects to one member and not to all, and so costs etcd less.

use std::{net::IpAddr, rc::Rc, time::Duration};

use tokio::time::{sleep, timeout};
use tokio_util::task::AbortOnDropHandle;

use super::{grant, put, renew::KeepAlive};
use crate::{
    connect::{self, Address},
    load::Op as _,
};

/// The time after a failure at which the client opens another stream.
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// A lease that is kept alive until it is lost or dropped.
#[derive(Debug)]
pub(crate) struct Holder(AbortOnDropHandle<()>);

impl Holder {
    /// Gets the lease with this number. The numbers spread the clients evenly, also over the survivors of a failure.
    pub(crate) async fn acquire(
        members: Rc<[Address]>,
        number: usize,
        source: Option<IpAddr>,
        duration: Duration,
    ) -> anyhow::Result<Self> {
        let mut member = number % members.len();
        let step = 1 + number / members.len() % (members.len() - 1).max(1);
        let channel = connect::channel_from(source, &members[member]).await?;
        let id = grant(&channel, duration).await?;
        put(&channel, format!("tenure-bench/node-{number}"), id).await?;
        let mut stream = KeepAlive::of_lease(channel, id).await?;
        let keep = async move {
            loop {
                let renewal = async {
                    sleep(duration / 3).await;
                    if stream.once().await.is_ok() {
                        return;
                    }
                    loop {
                        sleep(RETRY_DELAY).await;
                        member = (member + step) % members.len();
                        if let Ok(channel) = connect::channel_from(source, &members[member]).await
                            && let Ok(opened) = KeepAlive::of_lease(channel, id).await
                        {
                            stream = opened;
                            return;
                        }
                    }
                };
                if timeout(duration, renewal).await.is_err() {
                    return;
                }
            }
        };
        Ok(Self(AbortOnDropHandle::new(tokio::task::spawn_local(keep))))
    }

    pub(crate) fn is_held(&self) -> bool {
        !self.0.is_finished()
    }
}
