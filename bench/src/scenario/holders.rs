//! Kills the raft leader under more connected holders than one process may have connections. Each has an address, a
//! connection without TLS and a lease of its own, in a copy of this program. Those of Tenure use the SDK.

use std::{
    fmt,
    net::{IpAddr, Ipv4Addr},
    ops::Range,
    process::Stdio,
    rc::Rc,
    time::Duration,
};

use anyhow::{Context as _, ensure};
use tenure_client::{Client, ClientBuilder};
use tenure_text::{errln, outln};
use tokio::{
    io::{AsyncBufReadExt as _, BufReader},
    process::Command,
};

use crate::{
    cluster::{Binaries, Cluster, Target},
    connect::Address,
    etcd,
    report::Figure,
    storm::in_flight,
    tenure::NAMESPACE,
    usage,
};

pub(crate) const DURATION: Duration = Duration::from_secs(15);
const HOLDERS_PER_PROCESS: usize = 10_000;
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
    ensure!(binaries.certificates.is_none(), "this command measures without TLS; `reconnect` measures with it");
    usage::allow_connections(holders / 2)?;
    Ok(Binaries { listen: "kube = \"off\"\n", ..binaries.clone() })
}

/// Returns the number of holders, up to `wanted`, for which two members have descriptors.
pub(super) fn within_descriptors(wanted: usize) -> usize {
    let of_one = usize::try_from(usage::max_files().saturating_sub(OTHER_DESCRIPTORS)).unwrap_or(usize::MAX);
    wanted.min(of_one.saturating_mul(2))
}

/// Searches for the largest number of holders of which none loses its lease, each time on a new cluster.
pub(super) async fn most(what: String, cluster: &mut Cluster, wanted: usize) -> anyhow::Result<Figure> {
    let limit = within_descriptors(wanted);
    ensure!(limit > 0, "`ulimit -Hn` leaves no descriptors for holders: raise it above {OTHER_DESCRIPTORS}");
    let mut survived = 0;
    let mut failed = limit;
    let mut holders = limit;
    for step in 0..=SEARCH_STEPS {
        if step > 0 {
            cluster.start_anew().await?;
        }
        let result = run(format!("{holders} holders"), cluster, holders).await;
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
    Ok(figure)
}

pub(super) async fn run(what: String, cluster: &mut Cluster, holders: usize) -> anyhow::Result<Figure> {
    let (replicas, endpoints) = (cluster.pids(), Vec::from_iter(cluster.endpoints().into_iter().map(|it| it.at)));
    let memory = || replicas.iter().map(|pid| usage::rss(*pid)).sum::<anyhow::Result<u64>>();
    let (empty, mut copies) = (memory()?, Vec::new());
    for first in (0..holders).step_by(HOLDERS_PER_PROCESS) {
        let end = holders.min(first + HOLDERS_PER_PROCESS);
        let mut command = Command::new(std::env::current_exe()?);
        command.args(["--target", &cluster.target.to_string(), "--endpoints", &endpoints.join(",")]);
        command.args(["hold", "--own-addresses", &first.to_string(), &end.to_string()]);
        command
            .env_remove("TENURE_CA")
            .env_remove("TENURE_CERT")
            .env_remove("TENURE_KEY")
            .env_remove("TENURE_TOKEN_FILE");
        let mut copy = command.stdin(Stdio::piped()).stdout(Stdio::piped()).kill_on_drop(true).spawn()?;
        let mut lines = BufReader::new(copy.stdout.take().context("it is piped")?).lines();
        lines.next_line().await?.context(NotGranted)?;
        errln!("  {end} clients hold their leases");
        copies.push((copy, lines));
    }
    let clients = Vec::from_iter(copies.iter().filter_map(|(copy, _)| copy.id()));
    // The last holders open their streams at their first renewal.
    tokio::time::sleep(DURATION / 3).await;
    let before = (usage::cpu_of_all(&replicas)?, usage::cpu_of_all(&clients)?);
    tokio::time::sleep(DURATION).await;
    let percent =
        |pids, before| anyhow::Ok(usage::cpu_of_all(pids)?.saturating_sub(before).div_duration_f64(DURATION) * 100.0);
    let mut figure = Figure::new(what, cluster.target);
    figure.values.extend([
        ("servers_cpu_percent", percent(&replicas, before.0)?),
        ("clients_cpu_percent", percent(&clients, before.1)?),
        ("servers_kib_per_holder", memory()?.saturating_sub(empty) as f64 / 1024.0 / holders as f64),
    ]);

    let leader = cluster.raft_leader().await?;
    cluster.kill(leader)?;
    tokio::time::sleep(2 * DURATION).await;
    let mut lost = 0.0;
    for (copy, _) in &mut copies {
        copy.stdin = None;
    }
    for (_, lines) in &mut copies {
        lost += lines.next_line().await?.context("the holders have ended")?.parse::<f64>()?;
    }
    figure.values.push(("lost", lost));
    Ok(figure)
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

/// Holds the leases with these numbers until standard input ends, and prints how many are lost by then.
pub(crate) async fn hold(
    target: Target,
    endpoints: &[String],
    numbers: Range<usize>,
    own_addresses: bool,
) -> anyhow::Result<()> {
    usage::allow_connections(numbers.len())?;
    let source_of = |number| own_addresses.then(|| address_of(number));
    if target == Target::Etcd {
        let members: Rc<[Address]> = endpoints.iter().map(|at| Address { at: at.clone(), tls: None }).collect();
        let acquire = |number| etcd::holder::Holder::acquire(Rc::clone(&members), number, source_of(number), DURATION);
        return report(&in_flight(MAX_IN_FLIGHT, numbers.map(acquire)).await?, etcd::holder::Holder::is_held).await;
    }
    let acquire = |number: usize| {
        let mut builder = Client::builder().endpoints(endpoints.to_vec());
        if let Some(source) = source_of(number) {
            builder = builder.dial(move |endpoint| endpoint.clone().local_address(Some(source)).connect_lazy());
        }
        let client = builder.credentials_from_env().and_then(ClientBuilder::build);
        async move { Ok(client?.lease(format!("node-{number}")).namespace(NAMESPACE).duration(DURATION).acquire().await?) }
    };
    report(&in_flight(MAX_IN_FLIGHT, numbers.map(acquire)).await?, |lease| lease.is_held()).await
}

async fn report<L>(leases: &[L], is_held: impl Fn(&L) -> bool) -> anyhow::Result<()> {
    outln!("held");
    tokio::task::spawn_blocking(|| std::io::read_to_string(std::io::stdin())).await??;
    outln!("{}", leases.iter().filter(|lease| !is_held(lease)).count());
    Ok(())
}
