//! Everything that a scenario works with: the cluster, its hosts, the users and the history, with the actions that
//! scenarios share.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use anyhow::{Context as _, ensure};
use rustix::process::Signal;
use tenure_checker::history::HistoryEvent;
use tokio::task::JoinHandle;

use super::{Setup, run::Plan, user_processes::UserProcesses};
use crate::{
    Api, Cluster,
    api::may_retry,
    clock::{self, Rng},
    disk::Mount,
    faketime::Faketime,
    history::History,
    netns::Net,
    proxy::Proxy,
    v1::TransferLeaderRequest,
    wait::{Fatal, HANG_TIMEOUT, eventually_within},
};

/// The running cluster of a scenario, with its users and tools.
#[derive(Debug)]
pub struct ScenarioContext {
    /// The plan of the run.
    pub plan: Plan,
    /// The setup of the scenario.
    pub setup: Setup,
    /// The replicas.
    pub cluster: Cluster,
    /// The users.
    pub users: UserProcesses,
    /// The hosts of replicas and users. `None`: this machine does not allow any.
    pub net: Option<Net>,
    /// The proxies before the peer ports of the replicas in order, if the scenario has them.
    pub peer_proxies: Vec<Proxy>,
    /// The proxies before the client ports of the replicas in order, if the scenario has them.
    pub client_proxies: Vec<Proxy>,
    /// The clocks of the replicas in order, then those of the users.
    pub faketimes: Vec<Faketime>,
    /// The disks of the replicas.
    pub mounts: Vec<Mount>,
    /// The record of everything that was seen.
    pub history: Arc<History>,
    /// The source of the scenario's choices.
    pub rng: Rng,
    /// The time until which the scenario injects faults.
    pub until: u64,
    pub(super) observers: Observers,
}

/// The raft leader of each term, as the replicas report it all the time.
#[derive(Debug, Default)]
pub(super) struct Observers {
    terms: Arc<Mutex<BTreeMap<u64, u64>>>,
    tasks: Vec<JoinHandle<()>>,
}

impl Observers {
    /// Starts to watch one more replica.
    pub(super) fn watch(&mut self, id: u64, api: Api, history: &Arc<History>) {
        let (terms, history) = (Arc::clone(&self.terms), Arc::clone(history));
        self.tasks.push(tokio::spawn(async move {
            let mut last = (0, 0);
            loop {
                if let Ok(Ok(status)) = tokio::time::timeout(Duration::from_millis(500), api.status()).await {
                    if (status.applied_index, status.state_hash) != last {
                        last = (status.applied_index, status.state_hash);
                        history.replicas(std::slice::from_ref(&status));
                    }
                    let leads = status.members.iter().any(|member| member.node_id == id && member.is_raft_leader);
                    if leads && terms.lock().unwrap_or_else(PoisonError::into_inner).insert(status.term, id).is_none() {
                        history.record(HistoryEvent::RaftLeader { node: id.to_string(), term: status.term });
                    }
                }
                tokio::time::sleep(Duration::from_millis(150)).await;
            }
        }));
    }

    /// Returns the number of raft leaders after the first.
    pub(super) fn changes(&self) -> usize {
        self.terms.lock().unwrap_or_else(PoisonError::into_inner).len().saturating_sub(1)
    }
}

impl Drop for Observers {
    fn drop(&mut self) {
        self.tasks.iter().for_each(JoinHandle::abort);
    }
}

/// Returns the name of a replica's host.
#[must_use]
pub(super) fn host(id: u64) -> String {
    format!("r{id}")
}

impl ScenarioContext {
    /// Tells whether there is time for another fault.
    #[must_use]
    pub fn goes_on(&self) -> bool {
        clock::now() < self.until
    }

    /// Lets the users work for a while.
    pub async fn pass(&mut self, length: Duration) -> anyhow::Result<()> {
        let begun = clock::now();
        loop {
            self.users.read()?;
            let left = length.saturating_sub(clock::since(begun));
            if left.is_zero() {
                return Ok(());
            }
            tokio::time::sleep(left.min(Duration::from_millis(200))).await;
        }
    }

    /// Lets the users work for a random time between two numbers of milliseconds.
    pub async fn pass_some(&mut self, least: u64, most: u64) -> anyhow::Result<()> {
        let length = Duration::from_millis(least + self.rng.below(most - least));
        self.pass(length).await
    }

    /// Returns the id of the raft leader.
    pub async fn raft_leader(&self) -> anyhow::Result<u64> {
        self.cluster.raft_leader().await
    }

    /// Picks a replica other than this one.
    pub fn other_than(&mut self, id: u64) -> u64 {
        let others: Vec<u64> = self.ids().into_iter().filter(|other| *other != id).collect();
        let at = usize::try_from(self.rng.below(others.len() as u64)).unwrap_or(0);
        others.get(at).copied().unwrap_or(id)
    }

    /// Returns the ids of the replicas that founded the cluster.
    #[must_use]
    pub fn ids(&self) -> Vec<u64> {
        (1..=self.setup.replicas).collect()
    }

    /// Returns the network. Fails in a scenario without hosts.
    pub fn net(&self) -> anyhow::Result<&Net> {
        self.net.as_ref().context("this scenario needs hosts")
    }

    /// Returns the hosts of all replicas except these.
    #[must_use]
    pub fn hosts_besides(&self, ids: &[u64]) -> Vec<String> {
        self.ids().into_iter().filter(|id| !ids.contains(id)).map(host).collect()
    }

    /// Returns the hosts of all users.
    #[must_use]
    pub fn user_hosts(&self) -> Vec<String> {
        self.users.processes.iter().map(|user| user.name.clone()).collect()
    }

    /// Kills a replica with SIGKILL. Returns the number of the fault.
    pub fn kill(&mut self, id: u64) -> anyhow::Result<u64> {
        let fault = self.history.fault("kill -9", id);
        self.cluster.replica(id)?.kill()?;
        Ok(fault)
    }

    /// Starts a replica again, and waits until it serves.
    pub async fn start(&mut self, id: u64, fault: u64) -> anyhow::Result<()> {
        let replica = self.cluster.replica(id)?;
        replica.spawn()?;
        self.history.record(HistoryEvent::Boot { node: id.to_string() });
        replica.ready().await?;
        self.history.healed(fault);
        Ok(())
    }

    /// Stops a replica as a debugger or a hypervisor would. Returns the number of the fault.
    pub fn stop(&mut self, id: u64) -> anyhow::Result<u64> {
        let fault = self.history.fault("SIGSTOP", id);
        self.cluster.replica(id)?.signal(Signal::STOP)?;
        Ok(fault)
    }

    /// Lets a stopped replica go on.
    pub fn resume(&mut self, id: u64, fault: u64) -> anyhow::Result<()> {
        self.cluster.replica(id)?.signal(Signal::CONT)?;
        self.history.healed(fault);
        Ok(())
    }

    /// Lets the scenario go on until a check passes. That must not take long, because the faults leave a quorum.
    #[track_caller]
    pub fn until<T>(
        &mut self,
        mut check: impl AsyncFnMut(&mut Self) -> anyhow::Result<T>,
    ) -> impl Future<Output = anyhow::Result<T>> {
        eventually_within(HANG_TIMEOUT, async move || {
            self.pass(Duration::ZERO).await.context(Fatal)?;
            check(self).await
        })
    }

    /// Waits until an operation is served that was answered after this moment.
    pub async fn served_after(&mut self, moment: u64) -> anyhow::Result<()> {
        self.until(async |context| {
            ensure!(context.users.served(moment, u64::MAX) > 0, "nothing was served");
            Ok(())
        })
        .await
    }

    /// Waits until a replica other than this one is the raft leader. Returns its id.
    pub async fn led_by_another_than(&mut self, id: u64) -> anyhow::Result<u64> {
        self.until(async |context| {
            // A replica that is cut off may still believe that it leads, but then another one has a larger term.
            let leads = context.raft_leader().await?;
            ensure!(leads != id, "replica {id} still leads");
            Ok(leads)
        })
        .await
    }

    /// Hands raft leadership to a replica. Whether it becomes the raft leader is up to the cluster.
    pub async fn transfer_to(&mut self, id: u64) -> anyhow::Result<()> {
        let begun = clock::now();
        for turn in 0.. {
            let mut through = self.cluster.replicas[turn % self.cluster.replicas.len()].api.cluster.clone();
            let asked = tokio::time::timeout(
                Duration::from_secs(5),
                through.transfer_leader(TransferLeaderRequest { node_id: id }),
            )
            .await;
            match asked {
                Ok(Ok(_)) => break,
                Ok(Err(status)) if !may_retry(&status) => return Err(status.into()),
                _ => ensure!(
                    clock::since(begun) < HANG_TIMEOUT,
                    "raft leadership cannot be handed to replica {id}: {asked:?}"
                ),
            }
            self.pass(Duration::from_millis(100)).await?;
        }
        Ok(())
    }

    /// Starts all replicas that ended by themselves, as a service manager does. Returns their ids.
    pub async fn restart_what_ended(&mut self) -> anyhow::Result<Vec<u64>> {
        let mut ended = Vec::new();
        for replica in &mut self.cluster.replicas {
            if replica.running() && replica.still_alive().is_err() {
                ended.push(replica.id);
            }
        }
        for id in &ended {
            self.cluster.replica(*id)?.spawn()?;
            self.history.record(HistoryEvent::Boot { node: id.to_string() });
        }
        Ok(ended)
    }
}
