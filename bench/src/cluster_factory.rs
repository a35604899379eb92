//! Provides the clusters to measure: the one that runs already, or new ones.

use anyhow::ensure;

use crate::{
    cluster::{Binaries, Cluster, Target},
    connect::Address,
};

/// The source of clusters, as the command line describes it.
#[derive(Clone, Debug)]
pub(crate) struct ClusterFactory {
    /// True if each measurement starts a cluster of its own.
    pub(crate) start: bool,
    /// The client addresses of the cluster that runs already.
    pub(crate) endpoints: Vec<Address>,
    pub(crate) binaries: Binaries,
}

impl ClusterFactory {
    /// Returns a new cluster or the running one, as the command line says. For etcd it is always a new one.
    pub(crate) async fn cluster(&self, target: Target) -> anyhow::Result<Cluster> {
        if self.start || target == Target::Etcd {
            return Cluster::start(target, &self.binaries).await;
        }
        ensure!(!self.endpoints.is_empty(), "--endpoints is empty: specify a running cluster, or use --start");
        Ok(Cluster::running(target, &self.endpoints))
    }
}
