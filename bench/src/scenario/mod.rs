//! The measurements. Each case runs on a cluster of Tenure or etcd and returns a result.

pub(crate) mod distance;
mod endurance;
mod expiry;
mod failover;
mod fanout;
pub(crate) mod generators;
pub(crate) mod holders;
mod idle;
mod kills;
pub(crate) mod kube;
mod mass;
mod million;
mod node_leases;
pub(crate) mod overload;
mod reads;
pub(crate) mod reconnect;
mod restart;
mod steady;
mod storm;
mod succession;
pub(crate) mod terms;

use std::time::Duration;

use anyhow::bail;

pub(crate) use self::{
    fanout::Fanout,
    kills::{Kills, Victim},
    million::Size,
    succession::Succession,
};
use crate::{
    cluster::{Binaries, Cluster, Target},
    load::Plan,
    report::Figure,
    storm::MAX_IN_FLIGHT,
    tenure::contend::Claim,
};

/// A measurement with its size.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Case {
    /// Durable renewals, with one stream per client. In etcd these are transactions with `leases` records.
    Renew { streams: usize, connections: usize, leases: usize },
    /// Durable renewals with a new stream for each.
    RenewUnary { clients: usize, connections: usize },
    /// Keep-alives of etcd, which are not durable.
    KeepAlive { streams: usize, connections: usize },
    /// Acquire and release without other clients. In etcd this is lock and unlock.
    Pair { clients: usize, connections: usize },
    /// One lease that many clients wait for.
    Contend { waiters: usize, connections: usize, claim: Claim },
    /// The time without a write after `kill -9` of the raft leader.
    Failover { times: usize },
    /// The time without a write during a planned transfer of raft leadership.
    Transfer { times: usize },
    /// The lateness of expiries on an idle cluster.
    Expiry { times: usize },
    /// Many leases that expire at the same time.
    Mass { leases: usize },
    /// Many leases that are acquired as fast as possible.
    Storm { leases: usize },
    /// Very many leases that are renewed all the time.
    Million(Size),
    /// A restart after `kill -9` of all members.
    Restart { leases: usize },
    /// Many watches.
    Fanout(Fanout),
    /// Reads of one lease, of all with a label, and of all leases.
    Reads { leases: usize },
    /// A load on the Kubernetes API.
    Kube(kube::Kube),
    /// `kill -9` of the raft leader under many clients of the SDK, each with a certificate, a connection and a lease.
    Reconnect(reconnect::Reconnect),
    /// Acquire and release at the full rate for a long time.
    Endurance { clients: usize, connections: usize, time: Duration },
    /// Writes and reads with a round trip between the members.
    Distance(Duration),
    /// `kill -9` of the raft leader under this many connected holders.
    Holders { count: usize, lease: Duration },
    /// The largest number of such holders, up to this one, of which none loses its lease then.
    MostHolders { most: usize, lease: Duration },
    /// The time from an elected leader's resignation or crash until its successor leads.
    Succession(Succession),
    /// The time from `kill -9` of a leader's process until its successor leads.
    Kills(Kills),
    /// The terms that leaders with short leases lose through faults of one replica.
    Terms(terms::Terms),
    /// The heartbeats that are lost under a CPU quota.
    Overload(overload::Overload),
    /// No load at all.
    Idle,
}

impl Case {
    /// Tells whether this case can run on a target.
    pub(crate) fn is_for(&self, target: Target) -> bool {
        match self {
            Self::KeepAlive { .. } => target == Target::Etcd,
            // By default, etcd allows 128 operations in a transaction.
            Self::Renew { leases, .. } => target == Target::Tenure || *leases <= 128,
            Self::RenewUnary { .. }
            | Self::Million(_)
            | Self::Restart { .. }
            | Self::Kube(_)
            | Self::Terms(_)
            | Self::Reconnect { .. }
            | Self::Endurance { .. } => target == Target::Tenure,
            Self::Contend { claim, .. } => target == Target::Tenure || *claim != Claim::Never,
            _ => true,
        }
    }

    /// Adds what this case needs of a new cluster.
    pub(crate) fn needs(&self, binaries: &Binaries) -> anyhow::Result<Binaries> {
        match self {
            Self::Reconnect(case) => case.prepare(binaries),
            Self::Overload(case) => case.prepare(binaries),
            Self::Holders { count, .. } => holders::prepare(binaries, *count),
            Self::MostHolders { most, .. } => holders::prepare(binaries, holders::within_descriptors(*most)),
            Self::Succession(case) => case.prepare(binaries),
            Self::Kills(_) => Kills::prepare(binaries),
            Self::Terms(case) => case.prepare(binaries),
            Self::Distance(round_trip) => Ok(Binaries { round_trip: *round_trip, ..binaries.clone() }),
            _ => Ok(binaries.clone()),
        }
    }

    /// Describes this case for a target.
    pub(crate) fn what(&self, target: Target) -> String {
        let tenure = target == Target::Tenure;
        // There are never more connections than clients.
        let on = |clients: usize, connections: usize| match connections.min(clients) {
            1 => "1 connection".to_owned(),
            several => format!("{several} connections"),
        };
        match self {
            Self::Renew { streams, connections, leases } if tenure => {
                format!("renew, streams: {streams} on {}, leases a message: {leases}", on(*streams, *connections))
            }
            Self::Renew { streams, connections, leases } => {
                format!(
                    "compare + put, clients: {streams} on {}, records a transaction: {leases}",
                    on(*streams, *connections)
                )
            }
            Self::RenewUnary { clients, connections } => {
                format!("renew, a stream for each renewal, clients: {clients} on {}", on(*clients, *connections))
            }
            Self::KeepAlive { streams, connections } => {
                format!("LeaseKeepAlive (not durable), streams: {streams} on {}", on(*streams, *connections))
            }
            Self::Pair { clients, connections } => {
                format!(
                    "{}, clients: {clients} on {}",
                    if tenure { "acquire + release" } else { "lock + unlock" },
                    on(*clients, *connections)
                )
            }
            Self::Contend { waiters, connections, claim } => {
                let how = match (tenure, claim) {
                    (true, Claim::First) => "release until the next one has claimed its grant",
                    (true, Claim::IfLate) => "release until the next one may act",
                    (true, Claim::Never) => "release to the next one's grant",
                    (false, _) => "unlock to the next one's lock",
                };
                format!("{how}, waiting: {waiters}, on {}", on(waiters + 1, *connections))
            }
            Self::Failover { times } => format!("kill -9 of the raft leader to the next write, {times} times"),
            Self::Transfer { times } => {
                format!("planned transfer of raft leadership: time without a write, {times} times")
            }
            Self::Expiry { times } => {
                format!("end of a lease, counted from before it was asked for, to the news of it, {times} times")
            }
            Self::Mass { leases } => {
                format!("{leases} leases that end in one moment; latency is of the renewals of others meanwhile")
            }
            Self::Storm { leases } if tenure => {
                format!("{leases} leases acquired, {MAX_IN_FLIGHT} at a time")
            }
            Self::Storm { leases } => {
                format!("{leases} leases granted and records put with them, {MAX_IN_FLIGHT} at a time")
            }
            Self::Million(size) => format!(
                "{} live leases, each renewed every {:.0} s for {:.0} s; latency is of their messages",
                size.leases,
                size.every.as_secs_f64(),
                size.steady.as_secs_f64()
            ),
            Self::Restart { leases } => format!("kill -9 of all members, with {leases} leases, and a start"),
            Self::Fanout(Fanout { watchers, of_everything, rate }) => {
                format!(
                    "{watchers} watchers of a namespace each, {of_everything} of all, {rate} changes a second; latency is of the news"
                )
            }
            Self::Kube(case) => case.what(),
            Self::Terms(case) => case.what(),
            Self::Reconnect(case) => case.what(),
            Self::Overload(case) => case.what(),
            Self::Endurance { clients, connections, time } => {
                format!("acquire + release for {time:?}, clients: {clients} on {}", on(*clients, *connections))
            }
            Self::Distance(time) => format!("writes and reads at a round trip of {time:?}; latency is of 2 writers"),
            Self::Succession(case) => case.what(target),
            Self::Kills(case) => case.what(target),
            Self::Holders { count, lease } => {
                format!("kill -9 of the raft leader under {count} connected holders with leases of {lease:?}")
            }
            Self::MostHolders { most, .. } => {
                format!("the most connected holders, up to {most}, that all survive kill -9 of the raft leader")
            }
            Self::Idle => "an idle cluster, all members together".to_owned(),
            Self::Reads { leases } => format!(
                "get, 64 clients on 16 connections, among {leases} leases; select and list are whole lists in pages of 1,000"
            ),
        }
    }

    /// Runs the measurement.
    pub(crate) async fn run(&self, cluster: &mut Cluster, plan: Plan) -> anyhow::Result<Figure> {
        let target = cluster.target;
        if !self.is_for(target) {
            bail!("{target} cannot run this: {}", self.what(Target::Tenure));
        }
        let (what, before) = (self.what(target), if self.elects() { None } else { cluster.term().await? });
        let mut figure = self.figure(what, cluster, plan).await?;
        if let Some(before) = before {
            // This case causes no elections, so each one is unplanned.
            figure.values.extend(cluster.term().await?.map(|now| ("elections", (now - before) as f64)));
        }
        Ok(figure)
    }

    /// Tells whether this case causes elections.
    fn elects(&self) -> bool {
        matches!(
            self,
            Self::Failover { .. }
                | Self::Transfer { .. }
                | Self::Terms(_)
                | Self::Million(_)
                | Self::Holders { .. }
                | Self::MostHolders { .. }
                | Self::Succession(Succession { partition: true, .. })
                | Self::Restart { .. }
                | Self::Reconnect { .. }
        )
    }

    async fn figure(&self, what: String, cluster: &mut Cluster, plan: Plan) -> anyhow::Result<Figure> {
        let target = cluster.target;
        match *self {
            Self::Renew { .. }
            | Self::RenewUnary { .. }
            | Self::KeepAlive { .. }
            | Self::Pair { .. }
            | Self::Contend { .. } => {
                let loaded = steady::run(self, cluster, plan).await?;
                let each = if let Self::Renew { leases, .. } = self { *leases as u64 } else { 1 };
                Ok(Figure::of_load(what, target, &loaded, each))
            }
            Self::Failover { times } => failover::run(what, cluster, times, failover::Fault::Kill).await,
            Self::Transfer { times } => failover::run(what, cluster, times, failover::Fault::Transfer).await,
            Self::Expiry { times } => expiry::run(what, cluster, times).await,
            Self::Mass { leases } => mass::run(what, cluster, leases).await,
            Self::Storm { leases } => storm::run(what, cluster, leases).await,
            Self::Million(size) => million::run(what, cluster, size, plan).await,
            Self::Restart { leases } => restart::run(what, cluster, leases).await,
            Self::Fanout(size) => fanout::run(what, cluster, size, plan).await,
            Self::Kube(case) => case.run(cluster, plan).await,
            Self::Reconnect(case) => case.run(what, cluster).await,
            Self::Overload(case) => case.run(what, cluster).await,
            Self::Endurance { clients, connections, time } => {
                endurance::run(what, cluster, steady::pairs(cluster, clients, connections).await?, time).await
            }
            Self::Distance(_) => distance::run(what, cluster, plan).await,
            Self::Holders { count, lease } => holders::run(what, cluster, count, lease).await,
            Self::MostHolders { most, lease } => holders::most(what, cluster, most, lease).await,
            Self::Succession(case) => case.run(what, cluster).await,
            Self::Kills(case) => case.run(what, cluster).await,
            Self::Terms(case) => case.run(what, cluster).await,
            Self::Idle => idle::run(what, cluster, plan).await,
            Self::Reads { leases } => reads::run(what, cluster, leases, plan).await,
        }
    }
}

/// The duration of leases that must not expire during a measurement.
const LONG: Duration = Duration::from_secs(3600);
