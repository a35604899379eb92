//! Renews the leases of nodes through a real kube-apiserver, with Leases in Tenure beside Leases in etcd.
//!
//! Each measurement has a new kube-apiserver and three new members of etcd. For Leases in Tenure it also has three new
//! replicas, to which the kube-apiserver passes the requests on by API aggregation.

mod keys;
mod process;
mod watch;

use std::{cell::Cell, path::PathBuf, rc::Rc, time::Duration};

use anyhow::{Context as _, ensure};
use tenure_text::errln;
use tokio::task::JoinSet;

use self::{keys::Keys, process::Process, watch::Watch};
use crate::{
    cluster::{Binaries, Cluster, Target},
    connect,
    etcd::pb::{RangeRequest, kv_client::KvClient},
    load::{Op, Plan, Running},
    report::{Figure, Goal, Quantity},
    tenure::kube::{Connection, Format, Heartbeat},
    turns, usage, within,
};

const QUANTITIES: [Quantity; 11] = [
    Quantity::RATE.with(Goal::RatioAtLeast(2.0)),
    Quantity::P50,
    Quantity::P99,
    Quantity::CPU.with(Goal::RatioAtMost(0.5)),
    Quantity::new(CPU_OF[0], "  of the kube-apiserver", "µs"),
    Quantity::new(CPU_OF[1], "  of etcd", "µs"),
    Quantity::new(CPU_OF[2], "  of Tenure", "µs"),
    Quantity::new(CPU_OF[3], "CPU of the generator for each", "µs"),
    Quantity::new("etcd_writes", "writes to etcd", ""),
    Quantity::new("etcd_lease_writes", "  under /registry/leases", "").with(Goal::AtMost(0.0)),
    Quantity::new("watched_percent", "renewals that the watch showed", "%"),
];
/// The names of the CPU for each renewal. All but the last are of servers.
const CPU_OF: [&str; 4] = ["apiserver_cpu_us", "etcd_cpu_us", "tenure_cpu_us", "generator_cpu_us"];

/// The command `kube-apiserver`.
#[derive(Debug, clap::Args)]
pub(crate) struct Apiserver {
    /// The kube-apiserver binary, for example from conda-forge's kubernetes-server. --etcd-bin is needed too.
    #[arg(long, value_name = "FILE")]
    kube_apiserver_bin: PathBuf,
    /// Number of leases of nodes.
    #[arg(long, default_value_t = 5_000)]
    leases: usize,
    /// Number of clients, each with a connection of its own. Each renews its share of the leases, one after the other.
    #[arg(long, default_value_t = 64)]
    clients: usize,
    /// Connect the kube-apiserver to a follower of Tenure, and not to the raft leader.
    #[arg(long)]
    follower: bool,
    /// Number of times to measure both.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..=100))]
    pairs: u32,
}

impl Apiserver {
    pub(crate) async fn run(&self, binaries: &Binaries, plan: Plan, json: bool) -> anyhow::Result<()> {
        let Self { kube_apiserver_bin: binary, leases, clients, .. } = self;
        within("--leases", *leases, 100_000)?;
        within("--clients", *clients, 4_000.min(*leases))?;
        ensure!(binary.is_file(), "--kube-apiserver-bin: {} does not exist", binary.display());
        errln!("{} and {}", binaries.version(Target::Tenure)?, binaries.version(Target::Etcd)?);
        let keys = Keys::make()?;
        let binaries = Binaries { kube: true, settings: keys.front_proxy(), ..binaries.secured()? };
        let what =
            format!("{leases} leases of nodes, renewed by protobuf PUT through a kube-apiserver, clients: {clients}");
        let one = async |side: usize| {
            let figure = self.once(what.clone(), [Target::Tenure, Target::Etcd][side], &binaries, &keys, plan).await?;
            errln!("  {}", figure.line());
            Ok(figure)
        };
        let names = ["Leases in Tenure", "Leases in etcd"].map(str::to_owned);
        turns::measure(what.clone(), names, self.pairs, one).await?.print(&QUANTITIES, json);
        Ok(())
    }

    async fn once(
        &self,
        what: String,
        store: Target,
        binaries: &Binaries,
        keys: &Keys,
        plan: Plan,
    ) -> anyhow::Result<Figure> {
        // The kube-apiserver connects to etcd without TLS.
        let etcd = Cluster::start(Target::Etcd, &Binaries { certificates: None, ..binaries.clone() }).await?;
        let tenure = match store {
            Target::Tenure => Some(Cluster::start(Target::Tenure, binaries).await?),
            Target::Etcd => None,
        };
        let behind = tenure.as_ref().map(|tenure| (tenure, usize::from(self.follower)));
        let server = Process::start(&self.kube_apiserver_bin, binaries.folder()?, keys, &etcd, behind).await?;
        let mut watch = Watch::open(server.connect().await?).await?;
        let renewed = Rc::new(Cell::new(0));
        let mut running = Running::start(self.nodes(&server, &renewed).await?, plan.rate)?;
        running.on_for(plan.warm_up).await?;

        let pids = [
            vec![server.pid()],
            etcd.pids(),
            tenure.iter().flat_map(Cluster::pids).collect(),
            vec![std::process::id()],
        ];
        let cpu = || pids.iter().map(|pids| usage::cpu_of_all(pids)).collect::<anyhow::Result<Vec<_>>>();
        let (first, before, begun) = (etcd.revision().await?, cpu()?, running.begin());
        running.on_for(plan.time).await?;
        let (latency, time, after, last) = (running.take()?, begun.passed(), cpu()?, etcd.revision().await?);
        running.end().await?;
        let (watched, renewals) = (watch.shows(renewed.get()).await?, latency.len() as f64);
        ensure!(renewals > 0.0, "no lease was renewed in {time:.0?}");

        let each = |(after, before): (&Duration, Duration)| after.saturating_sub(before).as_secs_f64() * 1e6 / renewals;
        let cpu: Vec<f64> = after.iter().zip(before).map(each).collect();
        let lease_writes = lease_versions(&etcd, last).await? - lease_versions(&etcd, first).await?;
        let mut figure = Figure::of_times(what, store, latency);
        figure.values.extend(CPU_OF.into_iter().zip(cpu.iter().copied()));
        figure.values.extend([
            ("per_second", renewals / time.as_secs_f64()),
            ("seconds", time.as_secs_f64()),
            ("cpu_us", cpu[..3].iter().sum()),
            ("etcd_writes", (last - first) as f64),
            ("etcd_lease_writes", lease_writes as f64),
            ("watched_percent", watched * 100.0),
        ]);
        Ok(figure)
    }

    /// Connects the clients, which create their leases.
    async fn nodes(&self, server: &Process, renewed: &Rc<Cell<u64>>) -> anyhow::Result<Vec<Nodes>> {
        let (&Self { leases, clients, .. }, mut creators) = (self, JoinSet::new());
        for first in 0..clients {
            let (connection, renewed): (Connection, _) = (server.connect().await?, Rc::clone(renewed));
            creators.spawn_local(async move {
                let mut nodes = Nodes { heartbeats: Vec::new(), next: 0, renewed };
                for number in (first..leases).step_by(clients) {
                    nodes.heartbeats.push(Heartbeat::create(connection.clone(), Format::Protobuf, number).await?);
                }
                Ok(nodes)
            });
        }
        creators.join_all().await.into_iter().collect()
    }
}

/// A client that renews the leases of some nodes, one after the other.
struct Nodes {
    heartbeats: Vec<Heartbeat>,
    next: usize,
    /// The renewals of all clients, with those of the warm-up.
    renewed: Rc<Cell<u64>>,
}

impl Op for Nodes {
    async fn once(&mut self) -> anyhow::Result<Option<Duration>> {
        self.heartbeats[self.next].once().await?;
        self.next = (self.next + 1) % self.heartbeats.len();
        self.renewed.set(self.renewed.get() + 1);
        Ok(None)
    }
}

/// Returns the number of writes that the Leases in etcd had had at a revision. Reading the past disturbs no measurement.
async fn lease_versions(etcd: &Cluster, revision: i64) -> anyhow::Result<i64> {
    let (key, range_end) = ("/registry/leases/".into(), "/registry/leases0".into());
    let mut client = KvClient::new(connect::channel(&etcd.endpoints()[0]).await?).max_decoding_message_size(64 << 20);
    let found = client.range(RangeRequest { key, range_end, revision, keys_only: true, ..Default::default() }).await;
    let found =
        found.context("cannot count the writes; etcd's history is compacted after five minutes, so lower --seconds")?;
    Ok(found.into_inner().kvs.iter().map(|record| record.version).sum())
}
