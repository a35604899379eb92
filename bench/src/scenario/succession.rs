//! Measures the time from an elected leader's resignation or crash until its successor's campaign returns, with mTLS.
//!
//! - Many elections run at once. Each has a leader and two waiting candidates, and changes its leader once. Half of the
//!   leaders resign. The others crash: they stop renewing and drop their clients.
//! - Each candidate has its own certificate and client, and knows all members. Tenure's use the SDK's election, so
//!   they choose a random replica and their time includes the claim. etcd's make the calls of its Go package (see
//!   [`crate::etcd::election`]), with the same lease duration instead of that package's 60 s.
//! - Both renew every third of the duration, and the departures are spread evenly over two such periods.
//! - A partition starts when the first leader leaves, so the results include the time to detect it. It never heals.
//! - An election that has no successor by the timeout is counted, and enters the quantiles with the timeout.
//! - Two leaders at once are an error for Tenure, and are counted for etcd. In Tenure, a crashed leader counts as a
//!   leader until its deadline, because the cluster cannot tell that it has stopped working.

use std::{rc::Rc, time::Duration};

use anyhow::{Context as _, ensure};
use tenure_client::Client;
use tenure_text::errln;
use tenure_users::{Leading, lead};
use tokio::{
    task::JoinSet,
    time::{sleep, timeout},
};

use super::holders::{NO_SOURCE_LIMIT, user};
use crate::{
    clock,
    cluster::{Binaries, Certificates, Cluster, MEMBERS, Target},
    etcd::{balancer::Balancer, election::Candidate},
    load::{histogram, nanos},
    report::{Figure, ms, quantile_ms},
    storm::in_flight,
    tenure::NAMESPACE,
    usage,
};

const CANDIDATES: usize = 3;
/// The number of elections that are set up at the same time.
const MAX_IN_FLIGHT: usize = 4;
const SETUP_TIMEOUT: Duration = Duration::from_secs(30);
/// How long to wait for a successor beyond the lease duration. It covers two of etcd's request timeouts.
const GRACE: Duration = Duration::from_secs(15);
/// How long to watch for a second successor. It is longer than Tenure's time limit for a claim.
const OVERLAP_WATCH: Duration = Duration::from_secs(3);
/// The inverse of the golden ratio, whose multiples spread evenly and out of order. If the leaders left in the order of
/// their start, they could all be at the same point of their renewal period.
const SCATTER: f64 = 0.618_034;

/// The settings of a measurement.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Succession {
    /// The number of leaders that resign, and also of those that crash.
    pub(crate) elections: usize,
    pub(crate) lease: Duration,
    /// True if one follower is partitioned from its peers.
    pub(crate) partition: bool,
    /// True if etcd's candidates use `WithRequireLeader`.
    pub(crate) require_leader: bool,
}

impl Succession {
    /// Returns how long an election waits for a successor.
    pub(crate) fn timeout(self) -> Duration {
        self.lease + GRACE
    }

    pub(super) fn what(self, target: Target) -> String {
        let partition = if self.partition { ", one follower partitioned" } else { "" };
        let option = if self.require_leader && target == Target::Etcd { ", WithRequireLeader" } else { "" };
        format!(
            "resignation or crash until the successor leads, {} elections each, mTLS, {:?} leases{partition}{option}",
            self.elections, self.lease
        )
    }

    pub(super) fn prepare(self, binaries: &Binaries) -> anyhow::Result<Binaries> {
        usage::allow_connections(2 * self.elections * CANDIDATES * MEMBERS)?;
        Ok(Binaries { settings: NO_SOURCE_LIMIT.to_owned(), peer_proxies: self.partition, ..binaries.secured()? })
    }

    pub(super) async fn run(self, what: String, cluster: &Cluster) -> anyhow::Result<Figure> {
        let count = 2 * self.elections;
        let certificates = cluster.certificates.clone().context("this measurement needs a new cluster with TLS")?;
        certificates.add_users(&Vec::from_iter((0..count * CANDIDATES).map(user)))?;
        let endpoints = cluster.endpoints().into_iter().map(|address| address.at).collect();
        let setup = Rc::new(Setup { settings: self, target: cluster.target, endpoints, certificates });
        let elections = in_flight(MAX_IN_FLIGHT, (0..count).map(|number| Rc::clone(&setup).start(number))).await?;
        errln!("  {count} elections have a leader and {} waiting candidates", CANDIDATES - 1);
        // Lets the clients open their streams and settle on a member.
        sleep(self.lease / 3).await;

        let changes = elections.into_iter().map(|election| async move {
            let exit = if election.number.is_multiple_of(2) { Exit::Resign } else { Exit::Crash };
            let delay = (self.lease * 2 / 3).mul_f64((election.number as f64 * SCATTER).fract());
            Ok((exit, election.change_leader(exit, delay, self.timeout()).await?))
        });
        let work = in_flight(count, changes);
        let outcomes = if self.partition { cluster.with_partitioned_follower(work).await? } else { work.await? };
        self.figure(what, cluster.target, &outcomes)
    }

    fn figure(self, what: String, target: Target, outcomes: &[(Exit, Outcome)]) -> anyhow::Result<Figure> {
        let count = |wanted| outcomes.iter().filter(|(_, outcome)| *outcome == wanted).count();
        let overlaps = count(Outcome::Overlap);
        ensure!(overlaps == 0 || target == Target::Etcd, "{overlaps} elections had two leaders at once");
        let mut figure = Figure::new(what, target);
        for (exit, counts, quantiles) in [
            (Exit::Resign, ["resign_n", "resign_no_successor"], ["resign_p50_ms", "resign_p90_ms", "resign_max_ms"]),
            (Exit::Crash, ["crash_n", "crash_no_successor"], ["crash_p50_ms", "crash_p90_ms", "crash_max_ms"]),
        ] {
            let mut times = histogram()?;
            let mut missing = 0.0;
            for (_, outcome) in outcomes.iter().filter(|(its_exit, _)| *its_exit == exit) {
                match outcome {
                    Outcome::Successor(time) => times.record(nanos(*time)?)?,
                    Outcome::NoSuccessor => {
                        times.record(nanos(self.timeout())?)?;
                        missing += 1.0;
                    }
                    Outcome::LostEarly | Outcome::Overlap => {}
                }
            }
            ensure!(!times.is_empty(), "the leaders lost their leases before they could leave: raise --lease-ms");
            figure.values.extend(counts.into_iter().zip([times.len() as f64, missing]));
            for (name, quantile) in quantiles.into_iter().zip([0.5, 0.9, 1.0]) {
                figure.values.push((name, quantile_ms(&times, quantile)?));
            }
        }
        figure.values.extend([
            ("no_successor", count(Outcome::NoSuccessor) as f64),
            ("lost_early", count(Outcome::LostEarly) as f64),
            ("overlaps", overlaps as f64),
            ("timeout_ms", ms(self.timeout())),
        ]);
        Ok(figure)
    }
}

/// How a leader leaves.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Exit {
    Resign,
    Crash,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Outcome {
    Successor(Duration),
    NoSuccessor,
    /// The leader lost its lease before its turn to leave.
    LostEarly,
    Overlap,
}

/// A candidate whose campaign has returned.
enum Leader {
    Tenure(Leading),
    Etcd(Candidate),
}

impl Leader {
    fn is_leader(&self) -> bool {
        match self {
            Self::Tenure(leadership) => leadership.is_leader(),
            Self::Etcd(candidate) => candidate.has_session(),
        }
    }

    /// Stops renewing. Returns the time for which the system has promised that nobody else leads.
    fn crash(self) -> Duration {
        match self {
            Self::Tenure(leadership) => leadership.lease().remaining(),
            Self::Etcd(_) => Duration::ZERO,
        }
    }

    async fn resign(self) {
        let result = match self {
            Self::Tenure(leadership) => leadership.resign().await.map_err(anyhow::Error::from),
            Self::Etcd(candidate) => candidate.resign().await,
        };
        if let Err(error) = result {
            errln!("  a resignation failed, so its lease is left to expire: {error:#}");
        }
    }
}

type Campaigns = JoinSet<anyhow::Result<Leader>>;

/// Waits until a campaign returns with a lease that is still held.
async fn next_leader(campaigns: &mut Campaigns) -> anyhow::Result<Leader> {
    while let Some(elected) = campaigns.join_next().await {
        let leader = elected??;
        if leader.is_leader() {
            return Ok(leader);
        }
    }
    std::future::pending().await
}

/// Watches for this long, and tells whether another candidate is elected while `leader` still leads.
async fn has_rival(leader: &Leader, campaigns: &mut Campaigns, time: Duration) -> anyhow::Result<bool> {
    let rival = timeout(time, next_leader(campaigns)).await.ok().transpose()?;
    Ok(rival.is_some() && leader.is_leader())
}

struct Election {
    number: usize,
    leader: Leader,
    campaigns: Campaigns,
}

impl Election {
    /// Makes the leader leave after `delay`, and waits up to `limit` for its successor.
    async fn change_leader(mut self, exit: Exit, delay: Duration, limit: Duration) -> anyhow::Result<Outcome> {
        if has_rival(&self.leader, &mut self.campaigns, delay).await? {
            return Ok(Outcome::Overlap);
        }
        if !self.leader.is_leader() {
            return Ok(Outcome::LostEarly);
        }
        let mut resignation = JoinSet::new();
        let begun = clock::now();
        let promised = match exit {
            Exit::Crash => self.leader.crash(),
            Exit::Resign => {
                resignation.spawn_local(self.leader.resign());
                Duration::ZERO
            }
        };
        let Ok(successor) = timeout(limit, next_leader(&mut self.campaigns)).await else {
            return Ok(Outcome::NoSuccessor);
        };
        let time = begun.passed();
        let overlaps = has_rival(&successor?, &mut self.campaigns, OVERLAP_WATCH).await? || time < promised;
        Ok(if overlaps { Outcome::Overlap } else { Outcome::Successor(time) })
    }
}

/// What the candidates need to connect.
struct Setup {
    settings: Succession,
    target: Target,
    endpoints: Vec<String>,
    certificates: Rc<Certificates>,
}

impl Setup {
    /// Starts an election, and waits until one candidate leads and the others are queued.
    async fn start(self: Rc<Self>, number: usize) -> anyhow::Result<Election> {
        let name = format!("succession-{number}");
        let start = async {
            let mut campaigns = match self.target {
                Target::Tenure => self.in_tenure(&name, number).await?,
                Target::Etcd => self.in_etcd(&name, number).await?,
            };
            Ok(Election { number, leader: next_leader(&mut campaigns).await?, campaigns })
        };
        timeout(SETUP_TIMEOUT, start).await.with_context(|| format!("{name} did not start in {SETUP_TIMEOUT:?}"))?
    }

    async fn in_tenure(&self, name: &str, number: usize) -> anyhow::Result<Campaigns> {
        let client = |user: &str| {
            let tls = self.certificates.of_user(user).for_sdk()?;
            anyhow::Ok(Client::builder().endpoints(&self.endpoints).tls(tls).build()?)
        };
        let mut campaigns = Campaigns::new();
        for rank in 0..CANDIDATES {
            let election = client(&user(number * CANDIDATES + rank))?.election(name).namespace(NAMESPACE);
            let lease = self.settings.lease;
            let campaign =
                lead(election.duration(lease).retry_period(lease / 3).renew_deadline(lease * 9 / 10).build()?);
            campaigns.spawn_local(async move { Ok(Leader::Tenure(campaign.await?)) });
        }
        let observer = client("bench")?;
        while !observer.get(name).namespace(NAMESPACE).await.is_ok_and(|info| info.waiters as usize == CANDIDATES - 1) {
            sleep(Duration::from_millis(20)).await;
        }
        Ok(campaigns)
    }

    async fn in_etcd(&self, name: &str, number: usize) -> anyhow::Result<Campaigns> {
        let mut campaigns = Campaigns::new();
        for rank in 0..CANDIDATES {
            let members = self.certificates.of_user(&user(number * CANDIDATES + rank)).addresses(&self.endpoints)?;
            let balancer = Rc::new(Balancer::new(members, placement(number / 2, rank), None).connect_all().await?);
            let candidate = Candidate::join(balancer, name, self.settings.lease, self.settings.require_leader).await?;
            campaigns.spawn_local(async move { candidate.campaign().await.map(Leader::Etcd) });
        }
        Ok(campaigns)
    }
}

/// Returns the balancer number of an etcd candidate, in place of the Go client's random choice.
///
/// Every 3 elections put each rank on each member, every 27 cover all combinations, and the next 27 visit the members
/// in the opposite order.
fn placement(election: usize, rank: usize) -> usize {
    let offset = [0, election / MEMBERS, election / MEMBERS.pow(2)][rank];
    (election + rank + offset) % MEMBERS + election / MEMBERS.pow(3) * MEMBERS
}
