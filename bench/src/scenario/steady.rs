//! Runs the cases in which clients repeat one operation.

use anyhow::{bail, ensure};
use tonic::transport::Channel;

use super::{Case, LONG};
use crate::{
    cluster::{Cluster, Target},
    connect, etcd,
    exclusive::Exclusive,
    load::{self, Loaded, Plan, Running},
    tenure,
};

pub(super) async fn run(case: &Case, cluster: &Cluster, plan: Plan) -> anyhow::Result<Loaded> {
    if let Case::Renew { streams, connections, leases } = *case {
        let channels = connect::channels(&cluster.endpoints(), connections.min(streams)).await?;
        return renewals(cluster.target, &channels, streams, leases, plan.rate).await?.measure(plan, cluster).await;
    }
    match cluster.target {
        Target::Tenure => on_tenure(case, cluster, plan).await,
        Target::Etcd => on_etcd(case, cluster, plan).await,
    }
}

/// Starts `streams` clients, each of which durably renews `leases` leases at a time.
pub(super) async fn renewals(
    target: Target,
    channels: &[Channel],
    streams: usize,
    leases: usize,
    rate: Option<f64>,
) -> anyhow::Result<Running> {
    match target {
        Target::Tenure => {
            let mut ops = Vec::new();
            for (channel, tokens) in tenure::renew::tokens(channels, streams, leases, LONG).await? {
                ops.push(tenure::renew::Renewals::open(channel, &tokens).await?);
            }
            Running::start(ops, rate)
        }
        Target::Etcd => {
            let ops = (0..streams).map(|n| etcd::renew::Durable::new(channels[n % channels.len()].clone(), n, leases));
            Running::start(futures::future::try_join_all(ops).await?, rate)
        }
    }
}

async fn on_tenure(case: &Case, cluster: &Cluster, plan: Plan) -> anyhow::Result<Loaded> {
    let endpoints = cluster.endpoints();
    match *case {
        Case::RenewUnary { clients, connections } => {
            let channels = connect::channels(&endpoints, connections.min(clients)).await?;
            let holders = tenure::renew::tokens(&channels, clients, 1, LONG).await?;
            let unary = |(channel, tokens): (_, Vec<u64>)| tenure::renew::Unary {
                client: tenure::Client::new(channel),
                token: tokens[0],
            };
            load::run(holders.into_iter().map(unary).collect(), plan, cluster).await
        }
        Case::Pair { clients, connections } => {
            load::run(pairs(cluster, clients, connections).await?, plan, cluster).await
        }
        Case::Contend { waiters, connections, claim } => {
            let channels = connect::channels(&endpoints, connections.min(waiters + 1)).await?;
            let (lease, mut ops) = (Exclusive::default(), Vec::new());
            for n in 0..=waiters {
                ops.push(
                    tenure::contend::Contender::new(channels[n % channels.len()].clone(), &lease, n, claim).await?,
                );
            }
            load::run(ops, plan, cluster).await
        }
        _ => bail!("{case:?} is not a steady load"),
    }
}

/// Connects clients that each acquire and release a lease of their own.
pub(super) async fn pairs(
    cluster: &Cluster,
    clients: usize,
    connections: usize,
) -> anyhow::Result<Vec<tenure::pair::Pair>> {
    let channels = connect::channels(&cluster.endpoints(), connections.min(clients)).await?;
    let pair = |n: usize| tenure::pair::Pair {
        client: tenure::Client::new(channels[n % channels.len()].clone()),
        name: format!("pair-{n}"),
    };
    Ok((0..clients).map(pair).collect())
}

async fn on_etcd(case: &Case, cluster: &Cluster, plan: Plan) -> anyhow::Result<Loaded> {
    let endpoints = cluster.endpoints();
    match *case {
        Case::KeepAlive { streams, connections } => {
            let channels = connect::channels(&endpoints, connections.min(streams)).await?;
            let mut ops = Vec::new();
            for n in 0..streams {
                ops.push(etcd::renew::KeepAlive::open(channels[n % channels.len()].clone(), LONG).await?);
            }
            load::run(ops, plan, cluster).await
        }
        Case::Pair { clients, connections } => {
            let channels = connect::channels(&endpoints, connections.min(clients)).await?;
            let mut ops = Vec::new();
            for n in 0..clients {
                ops.push(
                    etcd::lock::Locker::alone(channels[n % channels.len()].clone(), &format!("tenure-bench/pair-{n}"))
                        .await?,
                );
            }
            load::run(ops, plan, cluster).await
        }
        Case::Contend { waiters, connections, claim } => {
            ensure!(claim != tenure::contend::Claim::Never, "etcd locks have no claim");
            let channels = connect::channels(&endpoints, connections.min(waiters + 1)).await?;
            let (lock, mut ops) = (Exclusive::default(), Vec::new());
            for n in 0..=waiters {
                ops.push(etcd::lock::Locker::contending(channels[n % channels.len()].clone(), &lock, n).await?);
            }
            load::run(ops, plan, cluster).await
        }
        _ => bail!("{case:?} is not a steady load"),
    }
}
