//! Acquires many leases as fast as possible. In etcd this is a grant and a record for each.

use super::{LONG, node_leases::request};
use crate::{
    cluster::{Cluster, Target},
    etcd,
    load::Loaded,
    report::Figure,
    storm::Storm,
    tenure,
};

pub(super) async fn run(what: String, cluster: &Cluster, leases: usize) -> anyhow::Result<Figure> {
    let (endpoints, before) = (cluster.endpoints(), cluster.counters().await?);
    let key = |n| format!("tenure-bench/node-{n:07}");
    let Storm { latency, time, .. } = match cluster.target {
        Target::Tenure => tenure::acquire_all(&endpoints, leases, request).await?,
        Target::Etcd => etcd::storm::put_all(&endpoints, leases, Some(LONG), key).await?,
    };
    let usage = cluster.used_since(before).await?;
    Ok(Figure::of_load(what, cluster.target, &Loaded { latency, time, usage, system_calls: None }, 1))
}
