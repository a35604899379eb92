//! Kills the Raft leader under many connected holders, which run in copies of this program.
//!
//! Each holder has its own client and lease. Without TLS it also has its own source address, and with TLS its own
//! certificate and TLS configuration. Tenure's holders use the SDK. etcd's connect to every member, as its Go client
//! does, unless the members have too few descriptors for that.

use std::{
    fmt,
    net::{IpAddr, Ipv4Addr},
    path::PathBuf,
    process::Stdio,
    time::Duration,
};

use anyhow::{Context as _, ensure};
use tenure_client::Client;
use tenure_text::{errln, outln};
use tokio::{
    io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, Lines},
    process::{Child, ChildStdout, Command},
};

use crate::{
    cluster::{Binaries, Certificates, Cluster, MEMBERS, Target},
    etcd::{balancer::Balancer, holder::Holder},
    report::Figure,
    storm::in_flight,
    tenure::NAMESPACE,
    usage,
};

pub(crate) const DURATION: Duration = Duration::from_secs(15);
const HOLDERS_PER_PROCESS: usize = 10_000;
/// The setting that lets all clients connect from one address.
pub(super) const NO_SOURCE_LIMIT: &str = "[limits]\nconnections_per_source = 1000000\n";
/// The longest time after which a new SDK client probes for its nearest replica. A custom `dial` disables that.
const PROBE_DELAY: Duration = Duration::from_secs(5);
/// The number of holders that connect at the same time.
const MAX_IN_FLIGHT: usize = 16;
/// The descriptors of a replica that are not for its client port, and a margin for an uneven spread of the clients.
const OTHER_DESCRIPTORS: u64 = 1_750;
/// The number of times that the search for the most holders halves its range.
const SEARCH_STEPS: usize = 4;

/// The error of a cluster that could not even grant so many leases.
#[derive(Debug)]
struct NotGranted;

impl fmt::Display for NotGranted {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the holders have not got their leases")
    }
}

/// Returns what the cluster needs: all descriptors for the client port.
pub(super) fn prepare(binaries: &Binaries, holders: usize) -> anyhow::Result<Binaries> {
    usage::allow_connections(holders / 2)?;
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
    let mut processes = start_processes(cluster, holders, lease, all_members).await?;
    let clients = Vec::from_iter(processes.iter().filter_map(|process| process.child.id()));
    if cluster.certificates.is_some() {
        tokio::time::sleep(PROBE_DELAY).await;
    }
    // The last holders open their streams at their first renewal.
    tokio::time::sleep(lease / 3).await;
    let before = (usage::cpu_of_all(&replicas)?, usage::cpu_of_all(&clients)?);
    tokio::time::sleep(lease).await;
    let percent =
        |pids, before| anyhow::Ok(usage::cpu_of_all(pids)?.saturating_sub(before).div_duration_f64(lease) * 100.0);
    figure.values.extend([
        ("servers_cpu_percent", percent(&replicas, before.0)?),
        ("clients_cpu_percent", percent(&clients, before.1)?),
        ("servers_kib_per_holder", memory()?.saturating_sub(empty) as f64 / 1024.0 / holders as f64),
    ]);

    let early = count_lost(&mut processes).await?;
    if early > 0 {
        errln!("  {early} of {holders} leases were lost before the kill, so the CPU and memory figures are not valid");
    }
    let leader = cluster.raft_leader().await?;
    cluster.kill(leader)?;
    tokio::time::sleep(2 * lease).await;
    figure.values.extend([("lost_before_kill", early as f64), ("lost", count_lost(&mut processes).await? as f64)]);
    Ok(figure)
}

/// A process that runs the command `hold`. It is killed when it is dropped.
struct Process {
    child: Child,
    lines: Lines<BufReader<ChildStdout>>,
}

/// Starts the holders, and waits until they have their leases.
async fn start_processes(
    cluster: &Cluster,
    holders: usize,
    lease: Duration,
    all_members: bool,
) -> anyhow::Result<Vec<Process>> {
    let endpoints = Vec::from_iter(cluster.endpoints().into_iter().map(|address| address.at));
    // The SDK, too, may connect to every member, when it probes or hedges.
    let per_process = if all_members || cluster.certificates.is_some() {
        let room = usage::max_files().saturating_sub(usage::SPARE_FILES) / MEMBERS as u64;
        room.clamp(1, HOLDERS_PER_PROCESS as u64 / 2) as usize
    } else {
        HOLDERS_PER_PROCESS
    };
    let mut processes = Vec::new();
    for first in (0..holders).step_by(per_process) {
        let end = holders.min(first + per_process);
        let mut command = Command::new(std::env::current_exe()?);
        command.args(["--target", &cluster.target.to_string(), "--endpoints", &endpoints.join(",")]);
        command.args(["hold", &first.to_string(), &end.to_string(), "--lease-ms", &lease.as_millis().to_string()]);
        command.args(all_members.then_some("--all-members"));
        match &cluster.certificates {
            Some(certificates) => command.arg("--certificates").arg(certificates.folder()),
            None => command.arg("--own-addresses"),
        };
        command
            .env_remove("TENURE_CA")
            .env_remove("TENURE_CERT")
            .env_remove("TENURE_KEY")
            .env_remove("TENURE_TOKEN_FILE");
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).kill_on_drop(true).spawn()?;
        let mut lines = BufReader::new(child.stdout.take().context("it is piped")?).lines();
        lines.next_line().await?.context(NotGranted)?;
        errln!("  {end} clients hold their leases");
        processes.push(Process { child, lines });
    }
    Ok(processes)
}

/// Returns the number of leases that the holders have lost so far.
async fn count_lost(processes: &mut [Process]) -> anyhow::Result<usize> {
    let mut lost = 0;
    for Process { child, lines } in processes {
        child.stdin.as_mut().context("it is piped")?.write_all(b"\n").await.context("the holders have ended")?;
        lost += lines.next_line().await?.context("the holders have ended")?.parse::<usize>()?;
    }
    Ok(lost)
}

/// Returns the loopback address of a holder.
///
/// From one address, Linux finds ports quickly for only 14,116 connections to one replica, which is the even half of
/// its default range. Each further connection searches all of those first, which takes longer than a failover may.
fn address_of(number: usize) -> IpAddr {
    const FIRST: u32 = Ipv4Addr::new(127, 128, 0, 0).to_bits();
    const COUNT: usize = 1 << 22;
    Ipv4Addr::from_bits(FIRST + (number % COUNT) as u32).into()
}

/// The command `hold`.
#[derive(Debug, clap::Args)]
pub(crate) struct Hold {
    first: usize,
    end: usize,
    /// Connect each client from a loopback address of its own.
    #[arg(long)]
    own_addresses: bool,
    /// Duration of each lease in milliseconds.
    #[arg(long, default_value_t = DURATION.as_millis() as u64)]
    lease_ms: u64,
    /// Folder with a certificate for each client.
    #[arg(long, value_name = "DIR", conflicts_with = "own_addresses")]
    certificates: Option<PathBuf>,
    /// Connect each etcd client to all members in advance.
    #[arg(long)]
    all_members: bool,
}

impl Hold {
    /// Holds the leases until standard input ends. Prints how many are lost after each input line, and at the end.
    pub(crate) async fn run(&self, target: Target, endpoints: &[String]) -> anyhow::Result<()> {
        let numbers = self.first..self.end;
        usage::allow_connections(numbers.len())?;
        let duration = Duration::from_millis(self.lease_ms);
        let source_of = |number| self.own_addresses.then(|| address_of(number));
        let files_of = |number| self.certificates.as_ref().map(|dir| Certificates::of_user_in(dir, &user(number)));
        if target == Target::Etcd {
            let all_members = self.all_members;
            let acquire = |number| {
                let members = files_of(number).unwrap_or_default().addresses(endpoints);
                let balancer = members.map(|members| Balancer::new(members, number, source_of(number)));
                async move {
                    let balancer = if all_members { balancer?.connect_all().await? } else { balancer? };
                    Holder::acquire(balancer, number, duration).await
                }
            };
            return report(&in_flight(MAX_IN_FLIGHT, numbers.map(acquire)).await?, Holder::is_held).await;
        }
        let client_of = |number| {
            let mut builder = Client::builder().endpoints(endpoints.to_vec());
            if let Some(source) = source_of(number) {
                builder = builder.dial(move |endpoint| endpoint.clone().local_address(Some(source)).connect_lazy());
            }
            builder = match files_of(number) {
                Some(files) => builder.tls(files.for_sdk()?),
                None => builder.credentials_from_env()?,
            };
            anyhow::Ok(builder.build()?)
        };
        let acquire = |number| {
            let client = client_of(number);
            async move { Ok(client?.lease(user(number)).namespace(NAMESPACE).duration(duration).acquire().await?) }
        };
        report(&in_flight(MAX_IN_FLIGHT, numbers.map(acquire)).await?, |lease| lease.is_held()).await
    }
}

async fn report<L>(leases: &[L], is_held: impl Fn(&L) -> bool) -> anyhow::Result<()> {
    outln!("held");
    loop {
        let read = tokio::task::spawn_blocking(|| std::io::stdin().read_line(&mut String::new())).await??;
        outln!("{}", leases.iter().filter(|lease| !is_held(lease)).count());
        if read == 0 {
            return Ok(());
        }
    }
}
