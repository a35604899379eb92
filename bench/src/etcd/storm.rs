//! Puts many records as fast as possible, with or without leases.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use tonic::transport::Channel;

use super::{
    grant,
    pb::{LeaseKeepAliveRequest, lease_client::LeaseClient},
    put,
};
use crate::{
    clock::{self, Moment},
    connect,
    storm::{self, CONNECTIONS, Storm, in_flight},
};

/// Puts `count` records. With a `ttl`, each record has its own lease, and needs two writes: a grant and a put.
pub(crate) async fn put_all(
    endpoints: &[connect::Address],
    count: usize,
    ttl: Option<Duration>,
    key: impl Fn(usize) -> String + 'static,
) -> anyhow::Result<Storm> {
    let create = async move |channel, n| {
        let lease = match ttl {
            Some(ttl) => grant(&channel, ttl).await?,
            None => 0,
        };
        put(&channel, key(n), lease).await?;
        Ok(lease.cast_unsigned())
    };
    storm::run(endpoints, count, create).await
}

/// Sends one keep-alive for each lease as fast as possible. Returns the begin and the end.
pub(crate) async fn keep_all(endpoints: &[connect::Address], leases: &[u64]) -> anyhow::Result<(Moment, Moment)> {
    let (channels, begun) = (connect::channels(endpoints, CONNECTIONS).await?, clock::now());
    let parts = channels.into_iter().zip(leases.chunks(leases.len().div_ceil(CONNECTIONS)));
    in_flight(CONNECTIONS, parts.map(|(channel, some)| keep(channel, some.to_vec()))).await?;
    Ok((begun, clock::now()))
}

async fn keep(channel: Channel, leases: Vec<u64>) -> anyhow::Result<()> {
    let requests: Vec<_> = leases.iter().map(|id| LeaseKeepAliveRequest { id: id.cast_signed() }).collect();
    let mut answers = LeaseClient::new(channel).lease_keep_alive(tokio_stream::iter(requests)).await?.into_inner();
    for id in leases {
        let answer = answers.message().await?.context("the keep-alive stream ended")?;
        ensure!(answer.id == id.cast_signed() && answer.ttl > 0, "not kept alive: {answer:?}");
    }
    Ok(())
}
