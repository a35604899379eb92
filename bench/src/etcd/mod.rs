//! The load for etcd, sent as plain gRPC calls without a client library.

pub(crate) mod balancer;
pub(crate) mod election;
pub(crate) mod holder;
pub(crate) mod lock;
pub(crate) mod renew;
pub(crate) mod storm;
pub(crate) mod watch;

/// The part of the etcd API that the benchmarks call.
pub(crate) mod pb {
    #![allow(missing_docs, unreachable_pub, dead_code, clippy::all, reason = "generated")]
    tonic::include_proto!("etcdserverpb");
}

/// The lock service of etcd.
mod lockpb {
    #![allow(missing_docs, unreachable_pub, dead_code, clippy::all, reason = "generated")]
    tonic::include_proto!("v3lockpb");
}

use std::time::Duration;

use anyhow::{Context as _, ensure};
use tonic::transport::Channel;

use self::pb::{LeaseGrantRequest, PutRequest, kv_client::KvClient, lease_client::LeaseClient};

/// Creates a lease and returns its id. etcd cuts `ttl` to whole seconds.
pub(crate) async fn grant(channel: &Channel, ttl: Duration) -> anyhow::Result<i64> {
    let request = LeaseGrantRequest { ttl: ttl.as_secs().try_into()?, id: 0 };
    let granted = LeaseClient::new(channel.clone()).lease_grant(request).await?.into_inner();
    ensure!(granted.error.is_empty() && granted.id != 0, "no lease: {granted:?}");
    Ok(granted.id)
}

/// Puts a record and returns its revision. The record is deleted with the lease, unless `lease` is 0.
pub(crate) async fn put(channel: &Channel, key: String, lease: i64) -> anyhow::Result<u64> {
    let request = PutRequest { key: key.into(), value: crate::tenure::HOLDER.into(), lease };
    let answer = KvClient::new(channel.clone()).put(request).await?.into_inner();
    Ok(answer.header.context("the response has no header")?.revision.try_into()?)
}
