//! Measures the Kubernetes API: renewals, watches, lists and memory. Also measures the HTTP API, which has the same
//! port.

use anyhow::ensure;
use serde_json::Value;

use crate::{
    clock,
    cluster::Cluster,
    connect,
    load::{self, Plan},
    report::Figure,
    storm::in_flight,
    tenure::{
        http,
        kube::{Connection, Format, Heartbeat},
        renew,
    },
};

/// The greatest number of connections that the clients share.
pub(crate) const CONNECTIONS: usize = 16;
/// The number of leases that are created at a time.
const CREATORS: usize = 64;
const LISTS: usize = 5;

/// A measurement of the Kubernetes API.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Kube {
    /// Renewals by PUT, each client with a lease of its own.
    Renew { clients: usize, format: Format },
    /// The time from a PUT until all watches have shown it.
    Watch { watchers: usize },
    /// Lists of all leases, and the memory for each lease.
    List { leases: usize },
    /// Renewals through the HTTP API, each client with a connection of its own.
    Http { clients: usize },
}

impl Kube {
    pub(super) fn what(self) -> String {
        match self {
            Self::Renew { clients, format } => format!("Kubernetes PUT of {}, clients: {clients}", format.name()),
            Self::Watch { watchers } => format!("Kubernetes PUT to its event at the last watch, watches: {watchers}"),
            Self::List { leases } => format!("Kubernetes list of {leases} leases of nodes"),
            Self::Http { clients } => format!("renew by JSON over HTTP/1.1, connections: {clients}"),
        }
    }

    pub(super) async fn run(self, cluster: &Cluster, plan: Plan) -> anyhow::Result<Figure> {
        let connections = Connection::open(&cluster.kube_endpoints(), CONNECTIONS).await?;
        let (clients, format, watchers) = match self {
            Self::Renew { clients, format } => (clients, format, 0),
            Self::Watch { watchers } => (1, Format::Json, watchers),
            Self::List { leases } => return self.list(cluster, &connections, leases).await,
            Self::Http { clients } => return self.http(cluster, plan, clients).await,
        };
        let mut nodes = Vec::new();
        for (number, connection) in connections.iter().cycle().take(clients).enumerate() {
            nodes.push(Heartbeat::create(connection.clone(), format, number).await?);
        }
        for connection in connections.iter().cycle().take(watchers) {
            let mut watch = connection.get("?watch=1").await?;
            watch.event().await?;
            nodes[0].watches.push(watch);
        }
        Ok(Figure::of_load(self.what(), cluster.target, &load::run(nodes, plan, cluster).await?, 1))
    }

    async fn http(self, cluster: &Cluster, plan: Plan, clients: usize) -> anyhow::Result<Figure> {
        let channels = connect::channels(&cluster.endpoints(), CONNECTIONS).await?;
        let (holders, mut ops) = (renew::tokens(&channels, clients, 1, super::LONG).await?, Vec::new());
        for ((_, tokens), address) in holders.iter().zip(cluster.kube_endpoints().iter().cycle()) {
            ops.push(http::Renewals::open(&address.at, tokens[0]).await?);
        }
        Ok(Figure::of_load(self.what(), cluster.target, &load::run(ops, plan, cluster).await?, 1))
    }

    async fn list(self, cluster: &Cluster, connections: &[Connection], leases: usize) -> anyhow::Result<Figure> {
        let before = cluster.rss()?;
        let create = |(n, connection)| async move { Heartbeat::create(connection, Format::Json, n).await.map(drop) };
        in_flight(CREATORS, (0..leases).zip(connections.iter().cloned().cycle()).map(create)).await?;
        let grown = cluster.rss()?.into_iter().zip(before).map(|(now, before)| now.saturating_sub(before)).max();
        let (mut latency, mut list) = (load::histogram()?, Vec::new());
        for _ in 0..LISTS {
            let begun = clock::now();
            list = connections[0].get("").await?.whole().await?;
            latency.record(load::nanos(begun.passed())?)?;
        }
        let listed = serde_json::from_slice::<Value>(&list)?["items"].as_array().map_or(0, Vec::len);
        ensure!(listed == leases, "{listed} of {leases} leases were listed");
        let mut figure = Figure::of_times(self.what(), cluster.target, latency);
        figure.values.push(("list_mb", list.len() as f64 / 1e6));
        figure.values.extend(grown.map(|grown| ("rss_bytes_per_lease", grown as f64 / leases as f64)));
        Ok(figure)
    }
}
