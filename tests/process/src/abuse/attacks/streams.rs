//! Attacks with many open streams: waiters, watches and renewals.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use tokio::task::JoinSet;

use super::{
    AttackReport, Orders,
    raw_connection::{From, RawConnection, Windows, connect, drain, framed, send_all},
};
use crate::{
    api::{self, seconds},
    v1,
};

const WATCH: &str = "/tenure.v1.LeaseService/Watch";
const ACQUIRE: &str = "/tenure.v1.LeaseService/Acquire";
const RENEW: &str = "/tenure.v1.LeaseService/Renew";
/// The pause after a stream or a connection has ended before the attack.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// The number of streams on one connection. A connection of the client port allows more, so that none has to wait.
const STREAMS_EACH: usize = 1_000;
/// The number of acquires that are under way while an attack prepares its leases.
const GRANTS_AT_ONCE: usize = 100;

/// A plan of many streams of one kind.
struct OpenStreams {
    addrs: Vec<String>,
    streams: usize,
    windows: Windows,
    path: &'static str,
}

#[derive(Debug, Default)]
struct Seen {
    begun: AtomicU64,
    ended: AtomicU64,
    refused: AtomicU64,
    bytes: AtomicU64,
}

impl Seen {
    fn report(&self, what: &str) -> AttackReport {
        let number = |number: &AtomicU64| number.load(Ordering::Relaxed);
        let mib = number(&self.bytes) >> 20;
        AttackReport::of(format!(
            "{} {what} begun, {} of them refused, {} ended, {mib} MiB read",
            number(&self.begun),
            number(&self.refused),
            number(&self.ended)
        ))
    }
}

impl OpenStreams {
    /// Opens all streams and keeps them until the attack is over, or until `cut_after`. A stream that ends before is
    /// opened again.
    async fn hold(
        self,
        orders: &Orders,
        cut_after: Option<Duration>,
        make: impl Fn(usize) -> Bytes + Send + Sync + 'static,
    ) -> Arc<Seen> {
        let (seen, make) = (Arc::<Seen>::default(), Arc::new(make));
        let mut tasks = JoinSet::new();
        for first in (0..self.streams).step_by(STREAMS_EACH) {
            let (addr, windows, path) =
                (self.addrs[first / STREAMS_EACH % self.addrs.len()].clone(), self.windows, self.path);
            let numbers = first..self.streams.min(first + STREAMS_EACH);
            let (seen, make) = (Arc::clone(&seen), Arc::clone(&make));
            tasks.spawn(async move {
                loop {
                    if let Ok(stream) = connect(&addr, From::OneHost).await
                        && let Ok(connection) = RawConnection::with(stream, windows).await
                    {
                        on(&connection, path, numbers.clone(), &seen, &make).await;
                    }
                    tokio::time::sleep(RETRY_DELAY).await;
                }
            });
        }
        match cut_after {
            Some(after) => {
                tokio::time::sleep(after.min(orders.left())).await;
                tasks.shutdown().await;
                orders.end().await;
            }
            None => orders.end().await,
        }
        seen
    }
}

/// Keeps all streams of one connection open until the connection ends.
async fn on<M: Fn(usize) -> Bytes + Send + Sync + 'static>(
    connection: &RawConnection,
    path: &'static str,
    numbers: std::ops::Range<usize>,
    seen: &Arc<Seen>,
    make: &Arc<M>,
) {
    let mut tasks = JoinSet::new();
    for number in numbers {
        let (connection, seen, make) = (connection.clone(), Arc::clone(seen), Arc::clone(make));
        tasks.spawn(async move {
            while !connection.ended() {
                if let Ok((response, mut body)) = connection.begin(path, &[], false).await {
                    seen.begun.fetch_add(1, Ordering::Relaxed);
                    if body.send_data(make(number), true).is_ok()
                        && let Ok((bytes, code)) = drain(response).await
                    {
                        seen.bytes.fetch_add(bytes, Ordering::Relaxed);
                        if code != 0 {
                            seen.refused.fetch_add(1, Ordering::Relaxed);
                        }
                    }
                    seen.ended.fetch_add(1, Ordering::Relaxed);
                }
                tokio::time::sleep(RETRY_DELAY).await;
            }
        });
    }
    while tasks.join_next().await.is_some() {}
}

/// Opens watches that ask for the whole list first, on one connection that accepts nothing of any answer.
pub(crate) async fn watches_unread(orders: Orders) -> anyhow::Result<AttackReport> {
    let held = OpenStreams {
        addrs: vec![orders.leader_client().to_owned()],
        streams: 100,
        windows: Windows::NONE,
        path: WATCH,
    };
    let request = v1::WatchRequest { namespace: orders.filled.clone(), send_initial: true, ..Default::default() };
    let message = framed(&request);
    Ok(held.hold(&orders, None, move |_| message.clone()).await.report("watches"))
}

/// Opens 32,768 watches of everything, renewals included, and reads them.
pub(crate) async fn watches_of_renewals(orders: Orders) -> anyhow::Result<AttackReport> {
    let held = OpenStreams {
        addrs: vec![orders.leader_client().to_owned()],
        streams: 32_768,
        windows: Windows::USUAL,
        path: WATCH,
    };
    let message = framed(&v1::WatchRequest { all_namespaces: true, include_renewals: true, ..Default::default() });
    Ok(held.hold(&orders, None, move |_| message.clone()).await.report("watches"))
}

/// Opens waiters of one client on leases that somebody else holds.
async fn waiters(
    orders: &Orders,
    waiters: usize,
    leases: usize,
    cut_after: Option<Duration>,
) -> anyhow::Result<AttackReport> {
    let connection = RawConnection::open(orders.leader_client()).await?;
    // One write after the other would take longer than a short attack lasts.
    let grants = stream::iter(0..leases).map(|lease| {
        let connection = connection.clone();
        let request = api::acquire("waited-for", &format!("lease-{lease}"), "holder", 600_000);
        async move { connection.ask::<v1::AcquireResponse>(ACQUIRE, &request).await.map(drop) }
    });
    grants.buffer_unordered(GRANTS_AT_ONCE).try_collect::<()>().await?;
    let held = OpenStreams {
        addrs: vec![orders.leader_client().to_owned()],
        streams: waiters,
        windows: Windows::USUAL,
        path: ACQUIRE,
    };
    let make = move |number: usize| {
        let name = format!("lease-{}", number % leases);
        framed(&v1::AcquireRequest {
            wait_for: seconds(3_600),
            ..api::acquire("waited-for", &name, &format!("waiter-{number}"), 60_000)
        })
    };
    Ok(held.hold(orders, cut_after, make).await.report("waiters"))
}

/// Opens 10,000 waiters on one lease.
pub(crate) async fn waiters_on_one_lease(orders: Orders) -> anyhow::Result<AttackReport> {
    waiters(&orders, 10_000, 1, None).await
}

/// Opens 20,000 waiters on 2,000 leases.
pub(crate) async fn waiters_on_many_leases(orders: Orders) -> anyhow::Result<AttackReport> {
    waiters(&orders, 20_000, 2_000, None).await
}

/// Opens 10,000 waiters, and cuts their connections in the middle of the attack.
pub(crate) async fn waiters_cut(orders: Orders) -> anyhow::Result<AttackReport> {
    let half = orders.left() / 2;
    waiters(&orders, 10_000, 1, Some(half)).await
}

/// Opens 8,000 renewal streams at a follower, each with 266 messages of tokens that were never granted, again and
/// again.
pub(crate) async fn renewals_of_unknown_tokens(orders: Orders) -> anyhow::Result<AttackReport> {
    const MESSAGES: usize = 266;
    let seen = Arc::<Seen>::default();
    let follower = orders.followers(&orders.client)[0].clone();
    // These tokens are far smaller than those that the cluster grants.
    let message = framed(&v1::RenewRequest { items: (1..=8).map(api::renewal).collect() });
    let all = Bytes::from(message.repeat(MESSAGES));
    let mut tasks = JoinSet::new();
    for _ in 0..8 {
        let (follower, seen, all) = (follower.clone(), Arc::clone(&seen), all.clone());
        tasks.spawn(async move {
            loop {
                if let Ok(connection) = RawConnection::open(&follower).await {
                    let mut streams = JoinSet::new();
                    for _ in 0..STREAMS_EACH {
                        streams.spawn(renewing(connection.clone(), all.clone(), Arc::clone(&seen)));
                    }
                    while streams.join_next().await.is_some() {}
                }
                tokio::time::sleep(RETRY_DELAY).await;
            }
        });
    }
    orders.end().await;
    drop(tasks);
    Ok(seen.report("renewal streams"))
}

async fn renewing(connection: RawConnection, all: Bytes, seen: Arc<Seen>) {
    while !connection.ended() {
        let Ok((response, mut body)) = connection.begin(RENEW, &[], false).await else { return };
        seen.begun.fetch_add(1, Ordering::Relaxed);
        let (_, answered) = tokio::join!(send_all(&mut body, all.clone(), true), drain(response));
        if let Ok((bytes, code)) = answered {
            seen.bytes.fetch_add(bytes, Ordering::Relaxed);
            if code != 0 {
                seen.refused.fetch_add(1, Ordering::Relaxed);
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        }
        seen.ended.fetch_add(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use prost::Message as _;

    use super::*;

    #[test]
    fn framed_message_is_read_back() {
        let request = v1::GetRequest { namespace: "n".into(), name: "lease".into(), ..Default::default() };
        let bytes = framed(&request);
        assert_eq!(
            usize::try_from(u32::from_be_bytes([bytes[1], bytes[2], bytes[3], bytes[4]])).expect("small"),
            bytes.len() - 5
        );
        assert_eq!(v1::GetRequest::decode(&bytes[5..]).expect("a message"), request);
    }
}
