//! Acquires many leases as fast as possible. In etcd this is a grant and a record for each.

use super::{LONG, node_leases::request};
use crate::{
    cluster::{Cluster, Target},
    etcd,
    load::Loaded,
    report::Figure,
    tenure,
};

pub(super) async fn run(what: String, cluster: &Cluster, leases: usize) -> anyhow::Result<Figure> {
    let (endpoints, before) = (cluster.endpoints(), cluster.counters().await?);
    let (latency, time) = match cluster.target {
        Target::Tenure => {
            let storm = tenure::storm::acquire(&endpoints, leases, request).await?;
            (storm.latency, storm.time)
        }
        Target::Etcd => {
            let storm =
                etcd::storm::put_all(&endpoints, leases, Some(LONG), |n| format!("tenure-bench/node-{n:07}")).await?;
            (storm.latency, storm.time)
        }
    };
    let usage = match before {
        Some(before) => Some(cluster.used_since(&before).await?),
        None => None,
    };
    Ok(Figure::of_load(what, cluster.target, &Loaded { latency, time, usage, system_calls: None }, 1))
}
