//! Kills the Raft leader under very many clients of the SDK, and measures what the steady load and the failover cost.
//!
//! Each client has a user, a certificate, a connection and a lease of its own. The source address is the same for all,
//! so the replicas lift their limit for the connections of one source. The clients stand for separate machines, so the
//! SDK does not pace their handshakes.

use std::{collections::HashSet, time::Duration};

use anyhow::{Context as _, ensure};
use tenure_client::{Client, LeaseState};

use super::{
    generators::{Holders, Query},
    holders::{self, OTHER_DESCRIPTORS},
};
use crate::{
    clock::{self, Moment},
    cluster::{Binaries, Cluster, MEMBERS},
    load::histogram,
    report::Figure,
    tenure::NAMESPACE,
    usage::{self, ThreadTime},
};

/// The name of the thread on which a replica serves its clients. Raft runs on the main thread.
const CLIENT_THREAD: &str = "clients";

/// The settings of the measurement.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub(crate) struct Reconnect {
    pub(crate) clients: usize,
    pub(crate) lease: Duration,
    /// False if the clients keep no standby connections.
    pub(crate) standby: bool,
    /// The number of learners that serve clients beside the three voters.
    pub(crate) learners: usize,
}

impl Reconnect {
    pub(super) fn what(self) -> String {
        let Self { clients, lease, standby, learners } = self;
        let standby = if standby { "" } else { ", no standbys" };
        let learners = if learners == 0 { String::new() } else { format!(", learners: {learners}") };
        format!(
            "kill -9 of the raft leader under {clients} TLS clients with leases of {lease:?}{standby}{learners}; \
             latency is from the kill to each one's next renewal"
        )
    }

    /// Raises the limit of open files, which the replicas inherit, and returns what the cluster needs.
    pub(super) fn prepare(self, binaries: &Binaries) -> anyhow::Result<Binaries> {
        self.check_room(usage::max_files(), usage::local_ports()?)?;
        usage::allow_connections(0)?;
        holders::with_users(&binaries.secured()?, self.clients)
    }

    /// Checks that the survivors have descriptors for all clients, and that one address has the ports to reach them.
    /// Standbys need no descriptors of their own, because a replica evicts them.
    fn check_room(self, descriptors: u64, local_ports: u64) -> anyhow::Result<()> {
        let (clients, replicas) = (self.clients as u64, (MEMBERS + self.learners) as u64);
        let of_survivor = clients.div_ceil(replicas - 1);
        let needed = of_survivor + OTHER_DESCRIPTORS;
        ensure!(
            needed <= descriptors,
            "{clients} clients need {needed} open files in each of {replicas} replicas, but `ulimit -Hn` is \
             {descriptors}: raise it, or use fewer --clients or more --learners"
        );
        let ports = if self.standby { (2 * clients).div_ceil(replicas) } else { of_survivor };
        ensure!(
            ports <= local_ports,
            "{clients} clients need {ports} local ports for each replica, but net.ipv4.ip_local_port_range has \
             {local_ports}: widen it, or use fewer --clients or more --learners"
        );
        Ok(())
    }

    pub(super) async fn run(self, what: String, cluster: &mut Cluster) -> anyhow::Result<Figure> {
        let Self { clients, lease, standby, learners } = self;
        cluster.add_learners(learners).await?;
        let empty: u64 = cluster.rss()?.iter().sum();
        let holders = Holders { count: clients, lease, all_members: false, standby, paced: false, heartbeats: false };
        let mut generators = holders.start(cluster).await?;
        let standbys = holders.settle(cluster).await?.unwrap_or_default();

        let (steady, threads) = (Cpu::begin([generators.pids(), cluster.pids()])?, usage::threads(&cluster.pids())?);
        tokio::time::sleep(lease).await;
        let threads = usage::threads_since(&cluster.pids(), &threads)?;
        let (steady_time, steady) = (steady.begun.passed(), steady.percent()?);
        let memory = cluster.rss()?.iter().sum::<u64>().saturating_sub(empty);
        let early = generators.count(Query::Lost).await?;
        ensure!(
            early == 0,
            "{early} of {clients} leases were lost before the kill: this machine needs fewer --clients"
        );

        let leader = cluster.raft_leader().await?;
        let displaced = generators.count(Query::ClientsOf(&cluster.endpoints()[leader].at)).await?;
        let accepted_before = accepted_connections()?;
        let mut survivors = cluster.pids();
        survivors.remove(leader);
        // The clients begin to close their connections before the killed process has exited.
        let storm = Cpu::begin([generators.pids(), survivors])?;
        cluster.kill(leader)?;
        let renewals = generators.ask(Query::RenewalsAfter(clock::readings())).await?;
        let (took, storm) = (storm.begun.passed(), storm.percent()?);
        let accepted = accepted_connections()?.saturating_sub(accepted_before);
        // Every lease has to be renewed once more, while the last clients may still be connecting.
        tokio::time::sleep(lease).await;

        let at_servers = held_tokens(cluster).await?;
        let tokens = generators.ask(Query::Tokens).await?;
        let pairs = tokens.as_chunks().0;
        let held = Vec::from_iter(pairs.iter().map(|[token, is_held]| (*is_held == 1, at_servers.contains(token))));
        let lost = |is_held: fn(&(bool, bool)) -> bool| held.iter().filter(|held| !is_held(held)).count() as f64;
        let mut latency = histogram()?;
        renewals.into_iter().try_for_each(|nanos| latency.record(nanos))?;
        let mut figure = Figure::of_times(what, cluster.target, latency);
        figure.values.extend([
            ("lost", lost(|(at_client, at_servers)| *at_client && *at_servers)),
            ("lost_at_clients", lost(|(at_client, _)| *at_client)),
            ("lost_at_servers", lost(|(_, at_servers)| *at_servers)),
            ("all_renewed_or_lost_s", took.as_secs_f64()),
            ("displaced", displaced as f64),
            ("standbys_per_holder", standbys),
            ("handshakes_per_displaced", accepted as f64 / displaced.max(1) as f64),
            ("steady_generator_cpu_percent", steady[0]),
            ("steady_servers_cpu_percent", steady[1]),
            ("storm_generator_cpu_percent", storm[0]),
            ("storm_servers_cpu_percent", storm[1]),
            ("servers_kib_per_holder", memory as f64 / 1024.0 / clients as f64),
        ]);
        let ratios = [
            ("storm_to_steady_generator_cpu", storm[0] / steady[0]),
            ("storm_to_steady_servers_cpu", storm[1] / steady[1]),
            ("storm_to_steady_cpu", (storm[0] + storm[1]) / (steady[0] + steady[1])),
        ];
        figure.values.extend(ratios.into_iter().filter(|(_, ratio)| ratio.is_finite()));
        add_threads(&mut figure, &threads, steady_time, clients);
        Ok(figure)
    }
}

/// Adds the CPU of the busiest thread, the busiest Raft thread and the busiest client thread of all replicas. The cost
/// for each holder refers to all holders of the cluster, not only to those of that replica.
fn add_threads(figure: &mut Figure, threads: &[ThreadTime], time: Duration, holders: usize) {
    let busiest = |is: fn(&ThreadTime) -> bool| threads.iter().filter(|thread| is(thread)).max_by_key(|its| its.cpu);
    let of_all = busiest(|_| true);
    figure.texts.extend(of_all.map(|its| ("busiest_thread", if its.is_main { "raft" } else { &its.name }.to_owned())));
    for (thread, percent, per_holder) in [
        (of_all, "busiest_thread_cpu_percent", "busiest_thread_us_per_s_per_holder"),
        (busiest(|its| its.is_main), "raft_thread_cpu_percent", "raft_thread_us_per_s_per_holder"),
        (busiest(|its| its.name == CLIENT_THREAD), "client_thread_cpu_percent", "client_thread_us_per_s_per_holder"),
    ] {
        if let Some(share) = thread.map(|thread| thread.cpu.div_duration_f64(time)) {
            figure.values.extend([(percent, share * 100.0), (per_holder, share * 1e6 / holders as f64)]);
        }
    }
}

/// Returns the number of TCP connections accepted in this network namespace. Each begins a handshake, so this also
/// counts handshakes that were abandoned. Other programs must be idle.
fn accepted_connections() -> anyhow::Result<u64> {
    let counters = std::fs::read_to_string("/proc/net/snmp")?;
    let mut rows = counters.lines().filter(|line| line.starts_with("Tcp:")).map(str::split_whitespace);
    let column = rows.next().and_then(|mut names| names.position(|name| name == "PassiveOpens"));
    let value = column.and_then(|column| rows.next()?.nth(column));
    Ok(value.context("/proc/net/snmp has no PassiveOpens")?.parse()?)
}

/// Returns the tokens of the holds that the cluster has.
async fn held_tokens(cluster: &Cluster) -> anyhow::Result<HashSet<u64>> {
    let certificates = cluster.certificates.as_ref().context("this measurement needs a new cluster with TLS")?;
    let builder = Client::builder().endpoints(cluster.endpoints().into_iter().map(|address| address.at));
    let client = builder.tls(certificates.of_user("bench").for_sdk()?).build()?;
    let list = client.list().namespace(NAMESPACE).await.context("cannot list the leases after the kill")?;
    Ok(list.leases.iter().filter(|lease| lease.state == LeaseState::Held).map(|lease| lease.token).collect())
}

/// The CPU time of the generators and of the living replicas, from a point in time.
struct Cpu {
    begun: Moment,
    pids: [Vec<u32>; 2],
    before: [Duration; 2],
}

impl Cpu {
    fn begin(pids: [Vec<u32>; 2]) -> anyhow::Result<Self> {
        Ok(Self { begun: clock::now(), before: Self::used(&pids)?, pids })
    }

    fn used([generators, replicas]: &[Vec<u32>; 2]) -> anyhow::Result<[Duration; 2]> {
        Ok([usage::cpu_of_all(generators)?, usage::cpu_of_all(replicas)?])
    }

    /// Returns the shares of a core since then: that of all generators, and that of all replicas.
    fn percent(&self) -> anyhow::Result<[f64; 2]> {
        let (now, time) = (Self::used(&self.pids)?, self.begun.passed());
        Ok([0, 1].map(|at| now[at].saturating_sub(self.before[at]).div_duration_f64(time) * 100.0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::Target;

    #[test]
    fn too_few_descriptors_or_ports_are_named() {
        let check = |clients, learners, descriptors| {
            let case = Reconnect { clients, lease: Duration::ZERO, standby: true, learners };
            case.check_room(descriptors, 28_000).map_err(|error| error.to_string())
        };
        assert_eq!([check(36_000, 0, 20_000), check(70_000, 2, 20_000)], [Ok(()), Ok(())]);
        assert!(check(40_000, 0, 20_000).unwrap_err().contains("21750 open files in each of 3 replicas"));
        assert!(check(45_000, 0, 1 << 20).unwrap_err().contains("30000 local ports"));
    }

    #[test]
    fn busiest_thread_of_each_kind_is_reported() {
        let thread =
            |name: &str, is_main, ms| ThreadTime { id: 0, name: name.into(), is_main, cpu: Duration::from_millis(ms) };
        let threads = [thread("tenured", true, 250), thread("clients", false, 500), thread("clients", false, 1_000)];
        let mut figure = Figure::new(String::new(), Target::Tenure);
        add_threads(&mut figure, &threads, Duration::from_secs(2), 1_000);
        assert_eq!(
            Vec::from_iter(figure.values.iter().map(|(_, value)| *value)),
            [50.0, 500.0, 12.5, 125.0, 50.0, 500.0]
        );
        assert_eq!(figure.json()["busiest_thread"], "clients");
    }
}
