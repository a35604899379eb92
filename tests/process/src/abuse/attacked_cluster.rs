//! The cluster of a run, with the limits that the scenario asks for, the leases that exist beforehand, and the
//! attacking process.

use std::{collections::BTreeMap, process::Stdio, time::Duration};

use anyhow::{Context as _, ensure};
use tempfile::TempDir;
use tokio::task::JoinSet;

use super::{
    AttackReport, DiskFault, Orders, Plan, Setup,
    bystander::Bystander,
    certificates::{self, ATTACKER, BYSTANDER, Certificates, OPERATOR, UserFiles},
    disk_faults::Disks,
    memory::{self, Watched},
};
use crate::{
    Cluster, Settings,
    api::{self, Api},
    binaries, clock,
    kube::KubeApi,
    v1,
    wait::{answered, eventually, soon},
};

/// The time after the end of an attack at which an attacking process is killed.
const KILL_AFTER: Duration = Duration::from_secs(15);
/// The number of calls at a time that create leases before the attack.
const FILLING: usize = 192;
/// The namespace of the leases that exist before the attack.
pub(super) const FILLED: &str = "many";

/// The cluster and its disks. The fields are dropped in order: processes go before the file systems that they write to.
#[derive(Debug)]
pub(super) struct AttackedCluster {
    pub(super) cluster: Cluster,
    pub(super) disks: Disks,
    /// The certificates of a secured cluster.
    certificates: Option<Certificates>,
    _dir: TempDir,
}

impl AttackedCluster {
    /// Writes the configurations and mounts the file systems, but starts no process.
    pub(super) fn prepare(plan: &Plan) -> anyhow::Result<Self> {
        let setup = &plan.scenario.setup;
        let dir = tempfile::Builder::new().prefix("abuse-disks-").tempdir_in(binaries::scratch())?;
        let mut settings = Settings { snapshot_log_bytes: setup.snapshot_log_bytes, ..Settings::failovers() };
        let disks =
            Disks::mount(dir.path(), settings.replicas, setup.disk_mib).context("no file systems of its own")?;
        settings.data_dirs = disks.data_dirs();
        let mut cluster = Cluster::prepare("abuse", settings)?;
        for replica in &mut cluster.replicas {
            replica.program = plan.bin_dir.as_ref().map(|dir| dir.join("tenured"));
            if let Some(limit) = setup.descriptors {
                replica.wrapper = vec!["prlimit".into(), format!("--nofile={limit}:{limit}")];
            }
        }
        let certificates = if plan.secure { Some(Self::secure(&mut cluster)?) } else { None };
        Ok(Self { cluster, disks, certificates, _dir: dir })
    }

    fn secure(cluster: &mut Cluster) -> anyhow::Result<Certificates> {
        let tenured = cluster.replicas[0].program.clone().map_or_else(binaries::tenured, Ok)?;
        let members = cluster.replicas.iter().map(|replica| replica.id);
        let certificates = Certificates::make(&tenured, cluster.dir().join("ca"), members)?;
        cluster.replicas.iter_mut().try_for_each(|replica| certificates.secure(replica))?;
        Ok(certificates)
    }

    /// Returns the certificate of a user. `None`: the cluster is not secured.
    pub(super) fn user(&self, name: &str) -> Option<UserFiles> {
        self.certificates.as_ref().map(|certificates| certificates.user(name))
    }

    /// Returns the client addresses of the replicas in order.
    pub(super) fn client_addrs(&self) -> Vec<String> {
        self.cluster.replicas.iter().map(|replica| replica.client.addr()).collect()
    }

    /// Starts the bystander. If the attack is on the Kubernetes API, it keeps leases through that API as well.
    pub(super) async fn bystander(&self, setup: &Setup) -> anyhow::Result<Bystander> {
        let (user, mut apis, mut kube) = (self.user(BYSTANDER), Vec::new(), Vec::new());
        for replica in &self.cluster.replicas {
            apis.push(certificates::api(&replica.client.addr(), user.as_ref())?);
            if setup.kube_bystander {
                kube.push(KubeApi(certificates::api(&replica.kube.addr(), user.as_ref())?.channel));
            }
        }
        Bystander::spawn(apis, kube, Duration::from_secs(setup.lease_seconds)).await
    }

    /// Starts all replicas. Returns the last log lines of those that ended instead of serving, or `None`.
    pub(super) async fn start(&mut self) -> anyhow::Result<Option<Vec<String>>> {
        for replica in &mut self.cluster.replicas {
            replica.spawn()?;
        }
        let mut refused = Vec::new();
        for replica in &mut self.cluster.replicas {
            // A replica that is alone because the others refused to start would wait for them for ever.
            if refused.is_empty() {
                if replica.ready_or_ended().await?.is_some() {
                    refused.push(replica.log_tail(3));
                }
            } else if replica.exited().await.is_ok() {
                refused.push(replica.log_tail(3));
            }
        }
        Ok((!refused.is_empty()).then_some(refused))
    }

    /// Creates leases that nobody holds and that are kept for ever.
    pub(super) async fn fill(&self, leases: u32) -> anyhow::Result<()> {
        let mut tasks: JoinSet<anyhow::Result<()>> = JoinSet::new();
        for first in 0..FILLING {
            let api = self.cluster.replicas[first % self.cluster.replicas.len()].api.clone();
            tasks.spawn(async move {
                for number in (first..usize::try_from(leases)?).step_by(FILLING) {
                    let request = v1::PutRequest {
                        namespace: FILLED.into(),
                        name: format!("lease-{number:07}"),
                        ..Default::default()
                    };
                    let mut tries = 0;
                    while let Err(status) = api.lease.clone().put(request.clone()).await {
                        tries += 1;
                        ensure!(api::may_retry(&status) && tries < 100, "cannot put lease {number}: {status}");
                        tokio::time::sleep(Duration::from_millis(50)).await;
                    }
                }
                Ok(())
            });
        }
        while let Some(ended) = tasks.join_next().await {
            ended??;
        }
        Ok(())
    }

    /// Returns the index of the raft leader. Asks with an acquire, because a status takes long where there are many
    /// leases.
    pub(super) async fn raft_leader(&self) -> anyhow::Result<usize> {
        let request =
            v1::AcquireRequest { reclaim: true, ..api::acquire("abuse-before", "lease", "new-client", 3_000) };
        let replicas = &self.cluster.replicas;
        eventually(async || {
            let header = answered(|| replicas[0].api.acquire(request.clone())).await?.header.unwrap_or_default();
            let leader = replicas.iter().position(|replica| replica.client.addr() == header.raft_leader_address);
            leader.with_context(|| format!("no replica is the raft leader: {header:?}"))
        })
        .await
    }

    /// Returns the present term, if a replica answers in time.
    pub(super) async fn term(&self) -> Option<u64> {
        let status = tokio::time::timeout(Duration::from_secs(5), self.cluster.replicas[0].api.status()).await;
        Some(status.ok()?.ok()?.term)
    }

    /// Returns the replicas whose disks fail, followers before the raft leader.
    pub(super) fn victims(&self, disk_fault: DiskFault, leader: usize) -> Vec<usize> {
        let followers = (0..self.cluster.replicas.len()).filter(|at| *at != leader);
        followers.chain([leader]).take(disk_fault.victims()).collect()
    }

    /// Returns the addresses and the time limit for the attacking process.
    pub(super) fn orders(&self, plan: &Plan, leader: usize) -> Orders {
        let addrs = |of: fn(&crate::replica::Replica) -> String| self.cluster.replicas.iter().map(of).collect();
        Orders {
            attack: plan.scenario.name.into(),
            until: clock::now() + clock::nanos(Duration::from_secs(plan.seconds)),
            client: self.client_addrs(),
            peer: addrs(|replica| replica.peer.addr()),
            http: addrs(|replica| replica.http.addr()),
            kube: addrs(|replica| replica.kube.addr()),
            leader,
            filled: FILLED.into(),
            certificate: self.user(ATTACKER),
            clients: plan.clients,
        }
    }

    /// Returns the process and the directory of each replica.
    pub(super) fn watched(&self) -> anyhow::Result<Vec<Watched>> {
        self.cluster
            .replicas
            .iter()
            .map(|replica| Ok(Watched { pid: replica.pid()?, data_dir: replica.data_dir.clone() }))
            .collect()
    }

    /// Returns the memory and the disk space that each replica takes now, in bytes.
    pub(super) fn takes(&self) -> anyhow::Result<Vec<(u64, u64)>> {
        let takes =
            |replica: Watched| (memory::resident(replica.pid, false).unwrap_or(0), memory::size_of(&replica.data_dir));
        Ok(self.watched()?.into_iter().map(takes).collect())
    }

    /// Returns the indexes of the replicas that ended by themselves.
    pub(super) fn ended(&mut self) -> anyhow::Result<Vec<usize>> {
        let mut ended = Vec::new();
        for (at, replica) in self.cluster.replicas.iter_mut().enumerate() {
            if !replica.running() || replica.ended()?.is_some() {
                ended.push(at);
            }
        }
        Ok(ended)
    }

    /// Starts replicas again, as a supervisor would. Returns the errors of those that ended again.
    pub(super) async fn start_again(&mut self, ended: &[usize]) -> anyhow::Result<Vec<String>> {
        for at in ended {
            self.cluster.replicas[*at].spawn()?;
        }
        let mut refused = Vec::new();
        for at in ended {
            match self.cluster.replicas[*at].ready_or_ended().await {
                Ok(None) => {}
                Ok(Some(_)) => refused.push(self.cluster.replicas[*at].log_tail(1)),
                Err(error) => refused.push(format!("{error:#}").lines().take(2).collect::<Vec<_>>().join(" ")),
            }
        }
        Ok(refused)
    }

    /// Waits until new clients can acquire and renew through every replica. Returns the time since `since`, or `None`
    /// if that never happens.
    pub(super) async fn serves_again(&self, since: u64) -> Option<Duration> {
        let mut tasks = JoinSet::new();
        for replica in &self.cluster.replicas {
            let (addr, id, operator) = (replica.client.addr(), replica.id, self.user(OPERATOR));
            tasks.spawn(async move {
                for attempt in 0_u32.. {
                    // Each attempt has a client of its own, because an old connection shows nothing.
                    let name = format!("after-{id}-{attempt}");
                    let served = async { serves(&certificates::api(&addr, operator.as_ref())?, &name).await };
                    let served = tokio::time::timeout(Duration::from_secs(1), served).await;
                    if matches!(served, Ok(Ok(()))) {
                        return;
                    }
                    tokio::time::sleep(Duration::from_millis(50)).await;
                }
            });
        }
        let all = async { while tasks.join_next().await.is_some() {} };
        soon(all).await.ok()?;
        Some(clock::since(since))
    }

    /// Returns the leases that lack an acknowledged write.
    pub(super) async fn missing(&self, acknowledged: &BTreeMap<String, u64>) -> anyhow::Result<Vec<String>> {
        let mut missing = Vec::new();
        for replica in &self.cluster.replicas {
            for (name, number) in acknowledged.iter().filter(|(_, number)| **number > 0) {
                // A full port may have closed the connection of this client, which says nothing about the lease.
                let lease = answered(|| replica.api.get(AttackReport::NAMESPACE, name)).await;
                let lease = lease.with_context(|| format!("replica {}: {name} was acknowledged", replica.id))?;
                let there = lease.labels.get(AttackReport::NUMBER).and_then(|there| there.parse::<u64>().ok());
                if there.is_none_or(|there| there < *number) {
                    missing
                        .push(format!("replica {}: {name} is at {there:?}, and {number} was acknowledged", replica.id));
                }
            }
        }
        Ok(missing)
    }
}

async fn serves(api: &Api, name: &str) -> anyhow::Result<()> {
    let lease = api.grant(api::acquire("abuse-after", name, "new-client", 3_000)).await?;
    let answer = api.renew(vec![api::renewal(lease.token)]).await?;
    let renewed = answer
        .results
        .first()
        .is_some_and(|result| matches!(result.result, Some(v1::renew_result::Result::Renewed(_))));
    ensure!(renewed, "{name} was not renewed");
    Ok(())
}

/// Runs the attacking process to its end. Returns its report.
pub(super) async fn attack(orders: &Orders) -> anyhow::Result<AttackReport> {
    let left = Duration::from_nanos(orders.until.saturating_sub(clock::now()));
    let child = tokio::process::Command::new(std::env::current_exe()?)
        .args(["attack", &serde_json::to_string(orders)?])
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .kill_on_drop(true)
        .spawn()
        .context("cannot start the attacking process")?;
    let output = tokio::time::timeout(left + KILL_AFTER, child.wait_with_output())
        .await
        .context("the attacking process did not end")??;
    ensure!(output.status.success(), "the attacking process failed: {}", output.status);
    let text = String::from_utf8_lossy(&output.stdout);
    serde_json::from_str(text.lines().last().unwrap_or_default()).context("the attacking process sent no report")
}
