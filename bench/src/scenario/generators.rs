//! Holders that run in copies of this program, and the command `hold` that each copy runs.
//!
//! A copy prints one line when its clients have their leases. Then it answers each line of its standard input, which is
//! a [`Query`], with a line of numbers.

use std::{
    net::{IpAddr, Ipv4Addr},
    path::PathBuf,
    process::Stdio,
    time::Duration,
};

use anyhow::{Context as _, bail, ensure};
use tenure_client::{Client, Heartbeat, HeartbeatStatus, Lease, clock::Readings};
use tenure_text::{errln, outln};
use tenure_users::NarrowMargin as _;
use tokio::{
    io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, Lines},
    process::{Child, ChildStdout, Command},
};

use super::holders::{DURATION, NotGranted, user};
use crate::{
    clock,
    cluster::{Certificates, Cluster, Target},
    etcd::{balancer::Balancer, holder::Holder},
    load::nanos,
    storm::in_flight,
    tenure::NAMESPACE,
    usage,
};

const HOLDERS_PER_PROCESS: usize = 10_000;
/// The number of holders that connect at the same time.
const MAX_IN_FLIGHT: usize = 16;
/// The time between two looks at the leases after a kill. Their CPU time counts as part of the failover.
const LOOK_INTERVAL: Duration = Duration::from_millis(250);
/// The longest time after which a new SDK client probes for its nearest replica. A custom `dial` disables that.
const PROBE_DELAY: Duration = Duration::from_secs(5);
/// The longest time from a holder's first renewal to its first standby.
const FIRST_STANDBY_DELAY: Duration = Duration::from_secs(10);
/// The longest time after which it replaces a standby, with a margin.
const NEXT_STANDBY_DELAY: Duration = Duration::from_secs(65);

/// The holders of a measurement.
#[derive(Clone, Copy, Debug)]
pub(super) struct Holders {
    pub(super) count: usize,
    pub(super) lease: Duration,
    /// True if each etcd client connects to all members in advance.
    pub(super) all_members: bool,
    /// False if SDK clients keep no standby connection.
    pub(super) standby: bool,
    /// False if the TLS handshakes of SDK clients do not wait for each other, as if each had its own process.
    pub(super) paced: bool,
    /// True if SDK clients send heartbeats, and so acquire a lost lease again.
    pub(super) heartbeats: bool,
}

/// A question to a process. All but the first two are for Tenure only.
#[derive(Clone, Copy, Debug)]
pub(super) enum Query<'a> {
    /// The number of leases that were lost so far.
    Lost,
    /// The number of clients that have no lease now.
    Away,
    /// The number of clients that use this endpoint.
    ClientsOf(&'a str),
    /// The nanoseconds from this time to the next renewal of each lease, once all are renewed or lost.
    RenewalsAfter(Readings),
    /// Two numbers for each lease: its token, and 1 if its holder still has it.
    Tokens,
}

impl<'a> Query<'a> {
    fn line(self) -> String {
        match self {
            Self::Lost => "\n".to_owned(),
            Self::Away => "away\n".to_owned(),
            Self::ClientsOf(endpoint) => format!("clients-of {endpoint}\n"),
            Self::RenewalsAfter(time) => format!("renewals-after {} {}\n", time.boottime_ns, time.monotonic_raw_ns),
            Self::Tokens => "tokens\n".to_owned(),
        }
    }

    fn parse(line: &'a str) -> anyhow::Result<Self> {
        Ok(match Vec::from_iter(line.split_whitespace())[..] {
            [] => Self::Lost,
            ["away"] => Self::Away,
            ["clients-of", endpoint] => Self::ClientsOf(endpoint),
            ["renewals-after", boottime, raw] => {
                Self::RenewalsAfter(Readings { boottime_ns: boottime.parse()?, monotonic_raw_ns: raw.parse()? })
            }
            ["tokens"] => Self::Tokens,
            _ => bail!("unknown query {line:?}"),
        })
    }
}

/// The processes that run the command `hold`. They are killed when this is dropped.
pub(super) struct Generators(Vec<(Child, Lines<BufReader<ChildStdout>>)>);

impl Holders {
    fn per_process(self, cluster: &Cluster) -> usize {
        if !self.all_members && cluster.certificates.is_none() {
            return HOLDERS_PER_PROCESS;
        }
        // The SDK, too, may connect to every member, when it probes or hedges.
        let room = usage::max_files().saturating_sub(usage::SPARE_FILES) / cluster.endpoints().len() as u64;
        // This is the SDK's cap on the standbys of a process. It also applies without them, so that runs compare.
        let standbys = if cluster.target == Target::Tenure { (usage::max_files() / 8).min(4_096) } else { u64::MAX };
        room.min(standbys).clamp(1, HOLDERS_PER_PROCESS as u64 / 2) as usize
    }

    /// Starts the holders, and waits until they have their leases.
    pub(super) async fn start(self, cluster: &Cluster) -> anyhow::Result<Generators> {
        let endpoints = Vec::from_iter(cluster.endpoints().into_iter().map(|address| address.at));
        let per_process = self.per_process(cluster);
        let mut processes = Vec::new();
        for first in (0..self.count).step_by(per_process) {
            let end = self.count.min(first + per_process);
            let mut command = Command::new(std::env::current_exe()?);
            command.args(["--target", &cluster.target.to_string(), "--endpoints", &endpoints.join(",")]);
            command.args(["hold", &first.to_string(), &end.to_string()]);
            command.args(["--lease-ms", &self.lease.as_millis().to_string()]);
            command.args(self.all_members.then_some("--all-members"));
            command.args((!self.standby).then_some("--no-standby")).args((!self.paced).then_some("--no-pacing"));
            command.args(self.heartbeats.then_some("--heartbeats"));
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
            let mut lines = BufReader::new(child.stdout.take().context("the child process has no pipe")?).lines();
            lines.next_line().await?.context(NotGranted)?;
            errln!("  {end} clients hold their leases");
            processes.push((child, lines));
        }
        Ok(Generators(processes))
    }

    /// Waits until the holders have opened their streams and standbys. Returns the standbys for each holder, or `None`
    /// if the cluster has no TLS or does not count them.
    pub(super) async fn settle(self, cluster: &Cluster) -> anyhow::Result<Option<f64>> {
        // The last holders open their streams at their first renewal.
        tokio::time::sleep(self.lease / 3).await;
        if cluster.certificates.is_none() {
            return Ok(None);
        }
        let begun = clock::now();
        tokio::time::sleep(PROBE_DELAY).await;
        loop {
            let Some(open) = cluster.standbys().await? else { return Ok(None) };
            let share = open / self.count as f64;
            if !self.standby || has_settled(share, begun.passed()) {
                if self.standby && share < 0.99 {
                    errln!("  only {open} of {} holders have a standby: are the replicas nearly full?", self.count);
                }
                return Ok(Some(share));
            }
            tokio::time::sleep(Duration::from_millis(500)).await;
        }
    }
}

/// Tells whether to stop waiting for standbys, if this `share` of the holders has one.
fn has_settled(share: f64, waited: Duration) -> bool {
    share >= 1.0 || (share >= 0.99 && waited > FIRST_STANDBY_DELAY) || waited > FIRST_STANDBY_DELAY + NEXT_STANDBY_DELAY
}

impl Generators {
    pub(super) fn pids(&self) -> Vec<u32> {
        self.0.iter().filter_map(|(child, _)| child.id()).collect()
    }

    /// Asks all processes at once, and returns the numbers of all their responses.
    pub(super) async fn ask(&mut self, query: Query<'_>) -> anyhow::Result<Vec<u64>> {
        for (child, _) in &mut self.0 {
            let input = child.stdin.as_mut().context("the child process has no pipe")?;
            input.write_all(query.line().as_bytes()).await.context("the holder process exited")?;
        }
        let mut numbers = Vec::new();
        for (_, lines) in &mut self.0 {
            for number in lines.next_line().await?.context("the holder process exited")?.split_whitespace() {
                numbers.push(number.parse()?);
            }
        }
        Ok(numbers)
    }

    /// Returns the sum of the responses to a query.
    pub(super) async fn count(&mut self, query: Query<'_>) -> anyhow::Result<u64> {
        Ok(self.ask(query).await?.iter().sum())
    }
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
    /// Keep no standby connections.
    #[arg(long)]
    no_standby: bool,
    /// Start TLS handshakes without waiting for those of other clients.
    #[arg(long)]
    no_pacing: bool,
    /// Send heartbeats instead of holding locks.
    #[arg(long)]
    heartbeats: bool,
}

impl Hold {
    /// Holds the leases until standard input ends. Answers a query for each input line.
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
            let held = in_flight(MAX_IN_FLIGHT, numbers.map(acquire)).await?;
            return report(async |query| {
                ensure!(matches!(query, Query::Lost | Query::Away), "{query:?} is not for etcd");
                Ok(vec![held.iter().filter(|holder| !holder.is_held()).count() as u64])
            })
            .await;
        }
        let client_of = |number| {
            let mut builder = Client::builder().endpoints(endpoints.to_vec());
            builder = builder.standby_connection(!self.no_standby).pace_handshakes(!self.no_pacing);
            if let Some(source) = source_of(number) {
                builder = builder.dial(move |endpoint| endpoint.clone().local_address(Some(source)).connect_lazy());
            }
            builder = match files_of(number) {
                Some(files) => builder.tls(files.for_sdk()?),
                None => builder.credentials_from_env()?,
            };
            anyhow::Ok(builder.build()?)
        };
        if self.heartbeats {
            let start = |number| begin_heartbeat(client_of(number), number, duration);
            let nodes = in_flight(MAX_IN_FLIGHT, numbers.map(start)).await?;
            return report(async |query| count_nodes(query, &nodes)).await;
        }
        let acquire = |number| {
            let client = client_of(number);
            async move {
                let client = client?;
                // These holders renew as often as etcd's.
                let lease = client.lease(user(number)).namespace(NAMESPACE).narrow_duration(duration).acquire().await?;
                Ok((client, lease))
            }
        };
        let held = in_flight(MAX_IN_FLIGHT, numbers.map(acquire)).await?;
        report(async |query| answer(query, &held, duration).await).await
    }
}

/// Starts the heartbeat of a node, and returns it with its first token.
async fn begin_heartbeat(
    client: anyhow::Result<Client>,
    number: usize,
    duration: Duration,
) -> anyhow::Result<(Heartbeat, u64)> {
    let mut heartbeat = client?.heartbeat(user(number)).namespace(NAMESPACE).duration(duration).start()?;
    match heartbeat.changed().await {
        HeartbeatStatus::Beating { token } => Ok((heartbeat, token)),
        other => bail!("a heartbeat has not begun: {other:?}"),
    }
}

fn count_nodes(query: Query<'_>, nodes: &[(Heartbeat, u64)]) -> anyhow::Result<Vec<u64>> {
    ensure!(matches!(query, Query::Lost | Query::Away), "{query:?} is not for heartbeats");
    let counts = |(heartbeat, first): &&(Heartbeat, u64)| match heartbeat.status() {
        HeartbeatStatus::Beating { token } => token != *first && matches!(query, Query::Lost),
        _ => true,
    };
    Ok(vec![nodes.iter().filter(counts).count() as u64])
}

/// Answers queries until standard input ends, which counts as one more query for the lost leases.
async fn report(mut answer: impl AsyncFnMut(Query<'_>) -> anyhow::Result<Vec<u64>>) -> anyhow::Result<()> {
    outln!("held");
    loop {
        let line = tokio::task::spawn_blocking(|| std::io::stdin().lines().next().transpose()).await??;
        let numbers = answer(Query::parse(line.as_deref().unwrap_or_default())?).await?;
        outln!("{}", Vec::from_iter(numbers.iter().map(u64::to_string)).join(" "));
        if line.is_none() {
            return Ok(());
        }
    }
}

async fn answer(query: Query<'_>, held: &[(Client, Lease)], duration: Duration) -> anyhow::Result<Vec<u64>> {
    let leases = held.iter().map(|(_, lease)| lease);
    Ok(match query {
        Query::Lost | Query::Away => vec![leases.filter(|lease| !lease.is_held()).count() as u64],
        Query::ClientsOf(at) => vec![held.iter().filter(|(client, _)| client.endpoint() == at).count() as u64],
        Query::RenewalsAfter(killed) => renewals_after(killed, leases.collect(), duration).await?,
        Query::Tokens => leases.flat_map(|lease| [lease.token(), lease.is_held().into()]).collect(),
    })
}

async fn renewals_after(killed: Readings, mut waiting: Vec<&Lease>, duration: Duration) -> anyhow::Result<Vec<u64>> {
    let passed = || clock::readings().elapsed_max(killed);
    let mut times = Vec::new();
    // A lease that is not renewed is lost within its duration, so this ends.
    while !waiting.is_empty() {
        tokio::time::sleep(LOOK_INTERVAL).await;
        waiting.retain(|lease| lease.is_held());
        let renewed = waiting.extract_if(.., |lease| was_renewed(passed(), lease.remaining(), duration)).count();
        times.resize(times.len() + renewed, nanos(passed())?);
        let allowed = usage::max_files();
        ensure!(
            usage::open_files() + usage::SPARE_FILES / 10 < allowed,
            "the clients ran out of open files: raise `ulimit -Hn` from {allowed}"
        );
    }
    Ok(times)
}

/// Tells whether a lease was renewed by a request that was sent within the time that has `passed`. No earlier request
/// can have left so much of it.
fn was_renewed(passed: Duration, remaining: Duration, duration: Duration) -> bool {
    passed + remaining > duration && !remaining.is_zero()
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

    #[test]
    fn wait_for_standbys_ends_when_nearly_all_are_open_or_none_can_follow() {
        let of = |share, waited| has_settled(share, Duration::from_secs(waited));
        assert!(of(1.0, 5) && of(0.995, 11) && of(0.5, 76));
        assert!(!of(0.995, 9) && !of(0.9, 70));
    }
}
