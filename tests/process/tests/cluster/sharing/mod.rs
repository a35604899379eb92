//! Subleases, priority, yielding, shards and scheduled runs, as the clients of real replicas see them.

mod bad_input;
mod kube;
mod returning;
mod rights;
mod runs;
mod shards;
mod subleases;
mod yields;

use anyhow::{Context as _, ensure};
use tenure_tests::{
    Api, Cluster, Settings,
    v1::{self, acquire_response::Result as Answer},
    wait::soon,
};
use tonic::Streaming;

/// The holder of a lease while subleases of it are held.
const PLACEHOLDER: &str = "tenure.dev/shared";

/// Returns the settings of one replica that writes nothing by itself.
fn quiet() -> Settings {
    Settings { top: "server_identity = false", ..Settings::one() }
}

/// Starts three replicas, and returns a client of a follower.
async fn at_follower(test: &str) -> anyhow::Result<(Cluster, Api)> {
    let cluster = Cluster::calm(test).await?;
    let follower = cluster.followers_first().await?.swap_remove(0);
    Ok((cluster, follower))
}

/// Fails unless a request is denied. Returns the lease that the denial shows.
async fn denied(api: &Api, request: v1::AcquireRequest) -> anyhow::Result<v1::Lease> {
    match api.acquire(request).await?.result {
        Some(Answer::Denied(v1::Denied { lease: Some(lease) })) => Ok(lease),
        other => anyhow::bail!("the request was not denied: {other:?}"),
    }
}

/// An open watch.
struct Watch(Streaming<v1::WatchResponse>, Vec<v1::Event>);

impl Watch {
    /// Opens a watch, and waits for its first answer, so that it misses no later change.
    async fn open(api: &Api, request: v1::WatchRequest) -> anyhow::Result<Self> {
        let mut watch = Self(api.lease.clone().watch(request).await?.into_inner(), Vec::new());
        watch.read().await.map(|()| watch)
    }

    async fn read(&mut self) -> anyhow::Result<()> {
        self.1.extend(self.0.message().await?.context("the watch has ended")?.events);
        Ok(())
    }

    /// Returns the next events.
    async fn take(&mut self, count: usize) -> anyhow::Result<Vec<v1::Event>> {
        let reading = async {
            while self.1.len() < count {
                self.read().await?;
            }
            anyhow::Ok(())
        };
        let read = soon(reading).await;
        read.with_context(|| format!("fewer than {count} events: {:?}", self.1))??;
        Ok(self.1.drain(..count).collect())
    }

    /// Fails unless the next events have these types, and show leases of these names with these holders.
    async fn shows(&mut self, wanted: &[(v1::event::Type, &str, &str)]) -> anyhow::Result<Vec<v1::Event>> {
        let events = self.take(wanted.len()).await?;
        let shown: Vec<_> = events
            .iter()
            .filter_map(|event| event.lease.as_ref().map(|lease| (event.r#type(), &*lease.name, &*lease.holder)))
            .collect();
        ensure!(shown == wanted, "{shown:?} instead of {wanted:?}");
        Ok(events)
    }
}
