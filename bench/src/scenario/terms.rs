//! Counts the terms that elected leaders lose while one replica at a time fails, with mTLS.
//!
//! Each leader has its own certificate and client, and uses the SDK's election with no option but the duration. The
//! faults hit the Raft leader and a follower in turn. A leader that loses its term campaigns again.

use std::{cell::Cell, rc::Rc, time::Duration};

use anyhow::{Context as _, ensure};
use clap::ValueEnum;
use tenure_client::{Client, LeaderElection, Term, Tls, WorkResult};
use tenure_text::errln;
use tokio::{sync::mpsc, task::JoinSet, time::sleep};

use super::holders::{NO_SOURCE_LIMIT, user};
use crate::{
    cluster::{Binaries, Cluster, MEMBERS},
    report::Figure,
    tenure::NAMESPACE,
    usage,
};

/// The time without faults in which the CPU is measured.
const STEADY_TIME: Duration = Duration::from_secs(5);
/// The time between a recovery and the next fault, in which all replicas measure their round trips again.
const CALM_TIME: Duration = Duration::from_secs(1);
/// The number of losses whose reasons are printed.
const MAX_REASONS: u32 = 10;
/// The lengths of successive resets. The longer ones outlast several checks of the Raft leader's port. A connection is
/// reset only when it carries data, so the first one outlasts a heartbeat interval.
const RESET_MS: [u64; 5] = [250, 5, 20, 60, 120];

/// A fault of one replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Fault {
    /// kill -9, and a restart after one lease duration.
    Kill,
    /// A rolling restart of all replicas with SIGTERM.
    Restart,
    /// SIGSTOP for longer than a lease.
    Freeze,
    /// A partition from the other replicas, but not from the clients, for longer than a lease.
    Partition,
    /// Connection resets between a follower and the Raft leader, once per second.
    Reset,
}

/// The settings of a measurement.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Terms {
    pub(crate) leaders: usize,
    pub(crate) lease: Duration,
    pub(crate) fault: Fault,
    pub(crate) times: usize,
}

impl Terms {
    pub(super) fn what(self) -> String {
        let Self { leaders, lease, fault, times } = self;
        format!("terms lost by {leaders} leaders with leases of {lease:?}, mTLS, {times} times {fault:?}")
    }

    pub(super) fn prepare(self, binaries: &Binaries) -> anyhow::Result<Binaries> {
        usage::allow_connections(self.leaders * MEMBERS)?;
        let peer_proxies = matches!(self.fault, Fault::Partition | Fault::Reset);
        Ok(Binaries { settings: NO_SOURCE_LIMIT.to_owned(), peer_proxies, ..binaries.secured()? })
    }

    pub(super) async fn run(self, what: String, cluster: &mut Cluster) -> anyhow::Result<Figure> {
        let lost = Rc::new(Cell::new(0));
        let mut leaders = JoinSet::new();
        let clients = self.connect(cluster)?;
        for (number, client) in clients.iter().enumerate() {
            let election = client.election(user(number)).namespace(NAMESPACE).duration(self.lease).build()?;
            leaders.spawn_local(lead(election.clone(), Rc::clone(&lost)));
            while election.status().terms == 0 {
                sleep(Duration::from_millis(1)).await;
                leaders.try_join_next().transpose()?.transpose()?;
            }
        }
        let used = usage::cpu_of_all(&cluster.pids())?;
        sleep(STEADY_TIME).await;
        let cpu = usage::cpu_of_all(&cluster.pids())?.saturating_sub(used).div_duration_f64(STEADY_TIME) * 100.0;
        ensure!(lost.get() == 0, "{} terms were lost without a fault: this machine needs fewer --leaders", lost.get());

        let first_term = cluster.term().await?.unwrap_or_default();
        let mut displaced = 0;
        // The terms lost through faults of the Raft leader, and through those of a follower.
        let mut lost_by_role = [0; 2];
        for turn in 0..self.times {
            let leader = cluster.raft_leader().await?;
            let follower = (leader + 1 + turn / 2 % 2) % MEMBERS;
            let victim = [leader, follower][turn % 2];
            let address = cluster.endpoints().swap_remove(victim).at;
            displaced += clients.iter().filter(|client| client.endpoint() == address).count();
            let before = lost.get();
            self.inject(cluster, turn, victim, [leader, follower]).await?;
            cluster.ready().await?;
            sleep(CALM_TIME).await;
            lost_by_role[turn % 2] += lost.get() - before;
            if lost.get() > before {
                errln!("  fault {} of {}: {} terms lost", turn + 1, self.times, lost.get() - before);
            }
            if let Some(ended) = leaders.try_join_next() {
                ended??;
            }
        }
        let mut figure = Figure::new(what, cluster.target);
        figure.values.extend([
            ("terms_lost", f64::from(lost.get())),
            ("raft_elections", (cluster.term().await?.unwrap_or_default() - first_term) as f64),
            ("steady_servers_cpu_percent", cpu),
        ]);
        if !matches!(self.fault, Fault::Restart | Fault::Reset) {
            figure.values.extend([
                ("lost_with_raft_leader", f64::from(lost_by_role[0])),
                ("lost_with_follower", f64::from(lost_by_role[1])),
                ("clients_at_failed_replicas", displaced as f64),
            ]);
        }
        if matches!(self.fault, Fault::Partition | Fault::Reset) {
            ensure!(cluster.blocked_connections() > 0, "the proxies did not block any connection");
            figure.values.push(("blocked_connections", cluster.blocked_connections() as f64));
        }
        Ok(figure)
    }

    fn connect(self, cluster: &Cluster) -> anyhow::Result<Vec<Client>> {
        let certificates = cluster.certificates.as_ref().context("this measurement needs a new cluster with TLS")?;
        let users = Vec::from_iter((0..self.leaders).map(user));
        certificates.add_users(&users)?;
        let client = |user: &String| {
            let [cert, key] = certificates.identity(user);
            let builder = Client::builder().endpoints(cluster.endpoints().into_iter().map(|address| address.at));
            Ok(builder.tls(Tls::new(certificates.authority()).certificate(cert, key)).build()?)
        };
        users.iter().map(client).collect()
    }

    async fn inject(self, cluster: &mut Cluster, turn: usize, victim: usize, link: [usize; 2]) -> anyhow::Result<()> {
        match self.fault {
            Fault::Kill => {
                cluster.kill(victim)?;
                sleep(self.lease).await;
                cluster.restart(victim)
            }
            Fault::Restart => {
                for at in 0..MEMBERS {
                    cluster.stop(at).await?;
                    cluster.restart(at)?;
                    cluster.ready().await?;
                }
                Ok(())
            }
            Fault::Freeze => cluster.freeze(victim, self.lease * 5 / 4).await,
            Fault::Partition => cluster.partition(victim, self.lease * 5 / 4).await,
            Fault::Reset => {
                cluster.reset_between(link[0], link[1], Duration::from_millis(RESET_MS[turn % RESET_MS.len()])).await
            }
        }
    }
}

/// Leads for ever, and counts the terms that end.
async fn lead(election: LeaderElection, lost: Rc<Cell<u32>>) -> anyhow::Result<()> {
    let (started, mut terms) = mpsc::unbounded_channel();
    let work = |term: Term| {
        let started = started.clone();
        async move {
            started.send(term.clone())?;
            term.cancelled().await;
            WorkResult::Ok(())
        }
    };
    // This never completes, so there is no shutdown.
    let count = async {
        while let Some(term) = terms.recv().await {
            let reason = term.lease().lost().await;
            lost.set(lost.get() + 1);
            if lost.get() <= MAX_REASONS {
                errln!("  {} has lost its term: {reason}", election.holder());
            }
        }
    };
    Ok(election.run_until(count, work).await?)
}
