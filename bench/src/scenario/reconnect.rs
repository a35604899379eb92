//! Kills the raft leader under very many clients of the SDK, and counts the leases that this costs.
//!
//! Each client has a user, a certificate, a connection and a lease of its own. The source address is the same for all,
//! so the replicas lift their limit for the connections of one source. The clients also share a runtime, on which the
//! SDK paces their handshakes. Separate machines would not wait for each other.

use std::{collections::HashSet, time::Duration};

use anyhow::{Context as _, ensure};
use rustix::process::{Resource, getrlimit};
use tenure_client::{Client, Lease, LeaseState, Tls};
use tenure_text::errln;
use tokio::runtime::{Handle, Runtime};

use crate::{
    clock::{self, Moment},
    cluster::{Binaries, Cluster},
    load::{histogram, nanos},
    report::Figure,
    storm::in_flight,
    tenure::NAMESPACE,
    usage,
};

/// The number of clients that connect at the same time at the beginning, and that release at the end.
const MAX_IN_FLIGHT: usize = 32;
/// The time between two looks at the leases.
const LOOK_INTERVAL: Duration = Duration::from_millis(50);

/// Raises the limit of open files, which the replicas inherit, and returns what the cluster needs.
pub(super) fn prepare(binaries: &Binaries, clients: usize) -> anyhow::Result<Binaries> {
    usage::allow_connections(clients)?;
    Ok(Binaries { settings: "[limits]\nconnections_per_source = 1000000\n".to_owned(), ..binaries.secured()? })
}

pub(super) async fn run(
    what: String,
    cluster: &mut Cluster,
    clients: usize,
    duration: Duration,
) -> anyhow::Result<Figure> {
    // The clients stand for as many machines, so they must not wait for each other on the generator's one thread.
    let machines = Machines(Some(tokio::runtime::Builder::new_multi_thread().enable_all().build()?));
    let runtime = machines.0.as_ref().context("it runs")?.handle();
    let connected = connect_all(cluster, clients, duration, runtime).await?;
    let (holders, leases): (Vec<Client>, Vec<Lease>) = connected.into_iter().unzip();
    errln!("  {clients} clients hold their leases");
    let steady = Cpu::begin(cluster)?;
    tokio::time::sleep(duration).await;
    let steady = steady.percent()?;
    let early = leases.iter().filter(|lease| !lease.is_held()).count();
    ensure!(early == 0, "{early} of {clients} leases were lost before the kill: this machine needs fewer --clients");

    let leader = cluster.raft_leader().await?;
    let address = cluster.endpoints().swap_remove(leader).at;
    let displaced = holders.into_iter().filter(|client| client.endpoint() == address).count();
    let accepted_before = accepted_connections()?;
    cluster.kill(leader)?;
    let storm = Cpu::begin(cluster)?;
    let (killed, mut latency, mut waiting, mut files) = (storm.begun, histogram()?, Vec::from_iter(&leases), 0);
    // A lease that is not renewed is lost within its duration, so this ends.
    while !waiting.is_empty() {
        tokio::time::sleep(LOOK_INTERVAL).await;
        waiting.retain(|lease| lease.is_held());
        let renewed = waiting.extract_if(.., |lease| was_renewed(killed.passed(), lease.remaining(), duration)).count();
        if renewed > 0 {
            latency.record_n(nanos(killed.passed())?, renewed as u64)?;
        }
        files = files.max(usage::open_files());
    }
    let (took, storm) = (killed.passed(), storm.percent()?);
    let accepted = accepted_connections()?.saturating_sub(accepted_before);
    let allowed = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    ensure!(
        files + usage::SPARE_FILES / 10 < allowed,
        "the clients ran out of open files: raise `ulimit -Hn` from {allowed}"
    );
    // Every lease has to be renewed once more, while the last clients may still be connecting.
    tokio::time::sleep(duration).await;

    let held = held_tokens(cluster).await?;
    let count = |is: &dyn Fn(&Lease) -> bool| leases.iter().filter(|lease| is(lease)).count() as f64;
    let mut figure = Figure::of_times(what, cluster.target, latency);
    figure.values.extend([
        ("lost", count(&|lease| !lease.is_held() || !held.contains(&lease.token()))),
        ("lost_at_clients", count(&|lease| !lease.is_held())),
        ("lost_at_servers", count(&|lease| !held.contains(&lease.token()))),
        ("all_renewed_or_lost_s", took.as_secs_f64()),
        ("displaced", displaced as f64),
        ("handshakes_per_displaced", accepted as f64 / displaced.max(1) as f64),
        ("steady_generator_cpu_percent", steady[0]),
        ("steady_servers_cpu_percent", steady[1]),
        ("storm_generator_cpu_percent", storm[0]),
        ("storm_servers_cpu_percent", storm[1]),
    ]);
    // A lease that is only dropped would go on trying to release itself during the next measurement.
    let release = |lease: Lease| {
        // On another runtime, the client would open a second connection.
        let task = runtime.spawn(async move { lease.release().await.is_ok() });
        async move { Ok(task.await?) }
    };
    in_flight(MAX_IN_FLIGHT, leases.into_iter().map(release)).await?;
    Ok(figure)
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

/// The runtime of the clients. It ends without blocking, because it is dropped inside another one.
struct Machines(Option<Runtime>);

impl Drop for Machines {
    fn drop(&mut self) {
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}

/// Tells whether a lease was renewed by a request that was sent within the time that has `passed`. No earlier request
/// can have left so much of it.
fn was_renewed(passed: Duration, remaining: Duration, duration: Duration) -> bool {
    passed + remaining > duration && !remaining.is_zero()
}

fn client(cluster: &Cluster, user: &str) -> anyhow::Result<Client> {
    let certificates = cluster.certificates.as_ref().context("this measurement needs a new cluster with TLS")?;
    let [cert, key] = certificates.identity(user);
    let builder = Client::builder().endpoints(cluster.endpoints().into_iter().map(|address| address.at));
    Ok(builder.tls(Tls::new(certificates.authority()).certificate(cert, key)).build()?)
}

async fn connect_all(
    cluster: &Cluster,
    clients: usize,
    duration: Duration,
    machines: &Handle,
) -> anyhow::Result<Vec<(Client, Lease)>> {
    let users: Vec<String> = (0..clients).map(|n| format!("node-{n}")).collect();
    cluster.certificates.as_ref().context("this measurement needs a new cluster with TLS")?.add_users(&users)?;
    let acquire = |user: String| {
        let client = client(cluster, &user);
        let task = machines.spawn(async move {
            let client = client?;
            let lease = client.lease(&user).namespace(NAMESPACE).duration(duration).acquire().await?;
            Ok((client, lease))
        });
        async move { task.await? }
    };
    in_flight(MAX_IN_FLIGHT, users.into_iter().map(acquire)).await
}

/// Returns the tokens of the holds that the cluster has.
async fn held_tokens(cluster: &Cluster) -> anyhow::Result<HashSet<u64>> {
    let list = client(cluster, "bench")?.list().namespace(NAMESPACE).await.context("no list after the kill")?;
    Ok(list.leases.iter().filter(|lease| lease.state == LeaseState::Held).map(|lease| lease.token).collect())
}

/// The CPU time of this process and of the living replicas, from a point in time.
struct Cpu {
    begun: Moment,
    replicas: Vec<u32>,
    before: [Duration; 2],
}

impl Cpu {
    fn begin(cluster: &Cluster) -> anyhow::Result<Self> {
        let replicas = cluster.pids();
        Ok(Self { begun: clock::now(), before: Self::used(&replicas)?, replicas })
    }

    fn used(replicas: &[u32]) -> anyhow::Result<[Duration; 2]> {
        Ok([usage::cpu(std::process::id())?, usage::cpu_of_all(replicas)?])
    }

    /// Returns the shares of a core since then: that of this process, and that of the replicas together.
    fn percent(&self) -> anyhow::Result<[f64; 2]> {
        let (now, time) = (Self::used(&self.replicas)?, self.begun.passed());
        Ok([0, 1].map(|at| now[at].saturating_sub(self.before[at]).div_duration_f64(time) * 100.0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_renewal_from_after_the_kill_counts() {
        let of = |passed, remaining| {
            was_renewed(Duration::from_secs(passed), Duration::from_secs(remaining), Duration::from_secs(10))
        };
        assert!(of(4, 7) && of(12, 1));
        assert!(!of(4, 6) && !of(0, 10) && !of(12, 0));
    }
}
