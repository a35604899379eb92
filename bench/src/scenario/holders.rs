//! Kills the Raft leader under many connected holders, which run in copies of this program.
//!
//! Each holder has its own client and lease. Without TLS it also has its own source address, and with TLS its own
//! certificate and TLS configuration. Tenure's holders use the SDK. etcd's connect to every member, as its Go client
//! does, unless the members have too few descriptors for that.

use std::{fmt, time::Duration};

use anyhow::ensure;
use tenure_text::errln;

use super::generators::{Holders, Query};
use crate::{
    cluster::{Binaries, Cluster, MEMBERS, Target},
    report::Figure,
    usage,
};

pub(crate) const DURATION: Duration = Duration::from_secs(15);
/// The setting that lets all clients connect from one address.
pub(super) const NO_SOURCE_LIMIT: &str = "[limits]\nconnections_per_source = 1000000\n";
/// The descriptors of a replica that are not for its client port, and a margin for an uneven spread of the clients.
pub(super) const OTHER_DESCRIPTORS: u64 = 1_750;
/// The number of times that the search for the most holders halves its range.
const SEARCH_STEPS: usize = 4;

/// The error of a cluster that could not even grant so many leases.
#[derive(Debug)]
pub(super) struct NotGranted;

impl fmt::Display for NotGranted {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the holders did not acquire their leases")
    }
}

/// Returns what the cluster needs: all descriptors for the client port.
pub(super) fn prepare(binaries: &Binaries, holders: usize) -> anyhow::Result<Binaries> {
    usage::allow_connections(holders / 2)?;
    with_users(binaries, holders)
}

/// Turns the Kubernetes port off. With TLS, also makes a certificate for each holder and lifts the limit of a source.
pub(super) fn with_users(binaries: &Binaries, holders: usize) -> anyhow::Result<Binaries> {
    let mut binaries = Binaries { listen: "kube = \"off\"\n", ..binaries.clone() };
    if let Some(certificates) = &binaries.certificates {
        certificates.add_users(&Vec::from_iter((0..holders).map(user)))?;
        binaries.settings.push_str(NO_SOURCE_LIMIT);
    }
    Ok(binaries)
}

/// Returns the user name of a client.
pub(super) fn user(number: usize) -> String {
    format!("node-{number}")
}

/// Returns the number of connections that each of so many etcd holders can have.
///
/// Besides a descriptor for every holder, a member needs one for each keep-alive that is being forwarded to the Raft
/// leader. After a failover, those can come from half of the holders at once.
pub(crate) fn etcd_connections(holders: usize) -> usize {
    if holders as u64 * 3 / 2 + OTHER_DESCRIPTORS <= usage::max_files() { MEMBERS } else { 1 }
}

/// Returns the number of holders, up to `wanted`, for which two members have descriptors.
pub(super) fn within_descriptors(wanted: usize) -> usize {
    let of_one = usize::try_from(usage::max_files().saturating_sub(OTHER_DESCRIPTORS)).unwrap_or(usize::MAX);
    wanted.min(of_one.saturating_mul(2))
}

/// Searches for the largest number of holders of which none loses its lease, each time on a new cluster.
pub(super) async fn most(
    what: String,
    cluster: &mut Cluster,
    wanted: usize,
    lease: Duration,
) -> anyhow::Result<Figure> {
    let limit = within_descriptors(wanted);
    ensure!(limit > 0, "`ulimit -Hn` leaves no descriptors for holders: raise it above {OTHER_DESCRIPTORS}");
    // All steps must use the same kind of client.
    let connections = etcd_connections(limit);
    let mut survived = 0;
    let mut failed = limit;
    let mut holders = limit;
    for step in 0..=SEARCH_STEPS {
        if step > 0 {
            cluster.start_anew().await?;
        }
        let result = measure(format!("{holders} holders"), cluster, holders, lease, connections).await;
        errln!("  {}", result.as_ref().map_or_else(|error| format!("{holders} holders: {error:#}"), Figure::line));
        match result {
            Ok(figure) if figure.value("lost") == Some(0.0) => survived = holders,
            Err(error) if !error.is::<NotGranted>() => return Err(error),
            _ => failed = holders,
        }
        holders = survived.midpoint(failed);
        if holders == survived {
            break;
        }
    }
    let mut figure = Figure::new(what, cluster.target);
    figure.values.extend([("most_holders", survived as f64), ("limit", limit as f64)]);
    if cluster.target == Target::Etcd {
        figure.values.push(("connections_per_holder", connections as f64));
    }
    Ok(figure)
}

pub(super) async fn run(
    what: String,
    cluster: &mut Cluster,
    holders: usize,
    lease: Duration,
) -> anyhow::Result<Figure> {
    measure(what, cluster, holders, lease, etcd_connections(holders)).await
}

async fn measure(
    what: String,
    cluster: &mut Cluster,
    holders: usize,
    lease: Duration,
    etcd_connections: usize,
) -> anyhow::Result<Figure> {
    let mut figure = Figure::new(what, cluster.target);
    let is_etcd = cluster.target == Target::Etcd;
    let all_members = is_etcd && etcd_connections > 1;
    if is_etcd {
        figure.values.push(("connections_per_holder", etcd_connections as f64));
        if !all_members {
            errln!("  `ulimit -Hn` is too low for a connection to every member, so each holder connects to only one");
        }
    }
    let replicas = cluster.pids();
    let memory = || replicas.iter().map(|pid| usage::rss(*pid)).sum::<anyhow::Result<u64>>();
    let empty = memory()?;
    let started = Holders { count: holders, lease, all_members, standby: true, paced: true, heartbeats: false };
    let mut processes = started.start(cluster).await?;
    let clients = processes.pids();
    figure.values.extend(started.settle(cluster).await?.map(|share| ("standbys_per_holder", share)));
    let before = (usage::cpu_of_all(&replicas)?, usage::cpu_of_all(&clients)?);
    tokio::time::sleep(lease).await;
    let percent =
        |pids, before| anyhow::Ok(usage::cpu_of_all(pids)?.saturating_sub(before).div_duration_f64(lease) * 100.0);
    figure.values.extend([
        ("servers_cpu_percent", percent(&replicas, before.0)?),
        ("clients_cpu_percent", percent(&clients, before.1)?),
        ("servers_kib_per_holder", memory()?.saturating_sub(empty) as f64 / 1024.0 / holders as f64),
    ]);

    let early = processes.count(Query::Lost).await?;
    if early > 0 {
        errln!("  {early} of {holders} leases were lost before the kill, so the CPU and memory figures are not valid");
    }
    let leader = cluster.raft_leader().await?;
    cluster.kill(leader)?;
    tokio::time::sleep(2 * lease).await;
    figure.values.extend([("lost_before_kill", early as f64), ("lost", processes.count(Query::Lost).await? as f64)]);
    Ok(figure)
}
