//! Puts many records as fast as possible, with or without leases.

use std::{cell::Cell, rc::Rc, time::Duration};

use anyhow::{Context as _, ensure};
use hdrhistogram::Histogram;
use tokio::task::JoinSet;
use tonic::transport::Channel;

use super::{
    grant,
    pb::{LeaseKeepAliveRequest, lease_client::LeaseClient},
    put,
};
use crate::{
    clock::{self, Moment},
    connect,
    load::{histogram, nanos},
};

const CONNECTIONS: usize = 16;
/// The number of records in flight at the same time.
pub(crate) const MAX_IN_FLIGHT: usize = 256;

/// The result of putting many records.
#[derive(Debug)]
pub(crate) struct Storm {
    /// The ids of the leases.
    pub(crate) leases: Vec<i64>,
    /// The latency of each record, including the grant of its lease.
    pub(crate) latency: Histogram<u64>,
    pub(crate) time: Duration,
}

/// Puts `count` records. With a `ttl`, each record has its own lease, and needs two writes: a grant and a put.
pub(crate) async fn put_all(
    endpoints: &[connect::Address],
    count: usize,
    ttl: Option<Duration>,
    key: impl Fn(usize) -> String + 'static,
) -> anyhow::Result<Storm> {
    let (channels, mut workers, begun) =
        (connect::channels(endpoints, CONNECTIONS).await?, JoinSet::new(), clock::now());
    let (key, next) = (Rc::new(key), Rc::new(Cell::new(0)));
    for n in 0..MAX_IN_FLIGHT.min(count) {
        let (channel, key, next) = (channels[n % channels.len()].clone(), Rc::clone(&key), Rc::clone(&next));
        workers.spawn_local(async move {
            let (mut leases, mut latency) = (Vec::new(), histogram()?);
            while next.get() < count {
                let n = next.replace(next.get() + 1);
                let sent = clock::now();
                let lease = match ttl {
                    Some(ttl) => grant(&channel, ttl).await?,
                    None => 0,
                };
                put(&channel, key(n), lease).await?;
                latency.record(nanos(sent.passed())?)?;
                leases.push(lease);
            }
            anyhow::Ok((leases, latency))
        });
    }
    let (mut leases, mut latency) = (Vec::with_capacity(count), histogram()?);
    while let Some(done) = workers.join_next().await {
        let (some, of_them) = done??;
        leases.extend(some);
        latency.add(of_them)?;
    }
    Ok(Storm { leases, latency, time: begun.passed() })
}

/// Sends one keep-alive for each lease as fast as possible. Returns the begin and the end.
pub(crate) async fn keep_all(endpoints: &[connect::Address], leases: &[i64]) -> anyhow::Result<(Moment, Moment)> {
    let (channels, mut streams, begun) =
        (connect::channels(endpoints, CONNECTIONS).await?, JoinSet::new(), clock::now());
    for (channel, some) in channels.into_iter().zip(leases.chunks(leases.len().div_ceil(CONNECTIONS))) {
        streams.spawn_local(keep(channel, some.to_vec()));
    }
    while let Some(done) = streams.join_next().await {
        done??;
    }
    Ok((begun, clock::now()))
}

async fn keep(channel: Channel, leases: Vec<i64>) -> anyhow::Result<()> {
    let requests: Vec<_> = leases.iter().map(|id| LeaseKeepAliveRequest { id: *id }).collect();
    let mut answers = LeaseClient::new(channel).lease_keep_alive(tokio_stream::iter(requests)).await?.into_inner();
    for id in leases {
        let answer = answers.message().await?.context("the stream of keep-alives has ended")?;
        ensure!(answer.id == id && answer.ttl > 0, "not kept alive: {answer:?}");
    }
    Ok(())
}
