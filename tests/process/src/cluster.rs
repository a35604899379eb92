//! A cluster of real processes on loopback, with its directories and configurations. A test that fails keeps them.

use std::{fmt::Write as _, fs, path::PathBuf, time::Duration};

use anyhow::{Context as _, bail, ensure};
use tempfile::TempDir;
use tenure_launch::Configuration;
use tokio::time::timeout;

use crate::{api::Api, binaries, netns::Place, ports, replica::Replica, v1, wait::eventually};

/// A timing under which a busy machine causes no elections, in settings that every release knows.
const CALM_TIMING: &str = "raft = { heartbeat = '100ms', election_min = '600ms', election_max = '1200ms' }";

/// The differences between the clusters of tests. Each test begins with the simplest cluster that can show its claim.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The number of replicas that found the cluster.
    pub replicas: u64,
    /// True if followers wait long before they start an election.
    pub is_calm: bool,
    /// The setting `limits.min_duration`.
    pub min_duration: &'static str,
    /// The setting `limits.max_duration`.
    pub max_duration: &'static str,
    /// The setting `snapshot.log_bytes`.
    pub snapshot_log_bytes: &'static str,
    /// More lines for the configurations, before their first section.
    pub top: &'static str,
    /// The data directories of the replicas in order. A replica without one gets a temporary folder.
    pub data_dirs: Vec<PathBuf>,
    /// The hosts of the replicas in order. A replica without one runs on this host.
    pub places: Vec<Place>,
    /// The addresses at which the other replicas reach each replica, in order. A replica without one is reached at its
    /// peer port.
    pub peers: Vec<String>,
}

impl Settings {
    /// One replica, for tests of what a client sees.
    #[must_use]
    pub fn one() -> Self {
        Self { replicas: 1, ..Self::failovers() }
    }

    /// Three replicas that keep their raft leader unless the test takes it away.
    #[must_use]
    pub fn calm() -> Self {
        Self { is_calm: true, ..Self::failovers() }
    }

    /// Three replicas with the default timing. The test must expect an election at any moment.
    #[must_use]
    pub fn failovers() -> Self {
        Self {
            replicas: 3,
            is_calm: false,
            min_duration: "1s",
            max_duration: "24h",
            snapshot_log_bytes: "64MiB",
            top: "",
            data_dirs: Vec::new(),
            places: Vec::new(),
            peers: Vec::new(),
        }
    }
}

/// A running cluster. Dropping it ends every process, and prints their last log lines unless [`Cluster::passed`] was
/// called.
#[derive(Debug)]
pub struct Cluster {
    /// The replicas by id: `replicas[0]` is replica 1.
    pub replicas: Vec<Replica>,
    settings: Settings,
    dir: Option<TempDir>,
    passed: bool,
}

impl Cluster {
    /// Starts a cluster with [`Settings::one`].
    pub async fn one(test: &str) -> anyhow::Result<Self> {
        Self::start(test, Settings::one()).await
    }

    /// Starts a cluster with [`Settings::calm`].
    pub async fn calm(test: &str) -> anyhow::Result<Self> {
        Self::start(test, Settings::calm()).await
    }

    /// Starts a cluster with [`Settings::failovers`].
    pub async fn failovers(test: &str) -> anyhow::Result<Self> {
        Self::start(test, Settings::failovers()).await
    }

    /// Starts a cluster, and waits until each replica serves and the first command is applied.
    pub async fn start(test: &str, settings: Settings) -> anyhow::Result<Self> {
        let mut cluster = Self::prepare(test, settings)?;
        cluster.start_all().await?;
        cluster.revision().await?;
        Ok(cluster)
    }

    /// Writes the configurations, but starts no process.
    pub fn prepare(test: &str, settings: Settings) -> anyhow::Result<Self> {
        let dir = tempfile::Builder::new().prefix(&format!("{test}-")).tempdir_in(binaries::scratch())?;
        let mut replicas = Vec::new();
        for id in 1..=settings.replicas {
            let at = usize::try_from(id - 1)?;
            let data_dir = settings.data_dirs.get(at).cloned().unwrap_or_else(|| dir.path().join(format!("data-{id}")));
            let mut replica =
                Replica::at(id, dir.path(), data_dir, settings.places.get(at).cloned().unwrap_or_default())?;
            replica.advertised_peer = settings.peers.get(at).cloned();
            replicas.push(replica);
        }
        let cluster = Self { replicas, settings, dir: Some(dir), passed: false };
        let founders: Vec<(u64, String)> =
            cluster.replicas.iter().map(|replica| (replica.id, replica.peer_addr())).collect();
        for replica in &cluster.replicas {
            cluster.configure(replica, &founders, true)?;
        }
        Ok(cluster)
    }

    /// Writes the configuration file of one replica.
    pub fn configure(&self, replica: &Replica, members: &[(u64, String)], bootstrap: bool) -> anyhow::Result<()> {
        let Settings { min_duration, max_duration, snapshot_log_bytes, top, .. } = &self.settings;
        let timing = if self.settings.is_calm { CALM_TIMING } else { "" };
        let mut text = Configuration {
            id: replica.id,
            data_dir: &replica.data_dir,
            bootstrap,
            top: &format!("insecure = true\n{timing}\n{top}"),
            ports: [&replica.client, &replica.peer, &replica.http],
            kube: Some(&replica.kube),
            members,
        }
        .to_string();
        if let Some(peer) = &replica.advertised_peer {
            write!(text, "\n[advertise]\npeer = \"{peer}\"\n")?;
        }
        write!(
            text,
            "\n[limits]\nmin_duration = \"{min_duration}\"\nmax_duration = \"{max_duration}\"\n\n[snapshot]\nlog_bytes = \"{snapshot_log_bytes}\"\n"
        )?;
        fs::write(&replica.config, text)?;
        Ok(())
    }

    /// Adds a replica with ports and a folder of its own, which no configuration names yet.
    pub fn add_replica(&mut self, id: u64) -> anyhow::Result<&mut Replica> {
        let dir = self.dir.as_ref().context("the folder lives as long as the cluster")?.path();
        let place =
            usize::try_from(id - 1).ok().and_then(|at| self.settings.places.get(at)).cloned().unwrap_or_default();
        let replica = Replica::at(id, dir, dir.join(format!("data-new-{id}")), place)?;
        self.configure(&replica, &[], false)?;
        self.replicas.push(replica);
        self.replicas.last_mut().context("was just pushed")
    }

    /// Moves a stopped replica: it starts again at other ports, which only its own configuration knows.
    pub fn move_away(&mut self, id: u64) -> anyhow::Result<()> {
        let replica = self.replica(id)?;
        ensure!(!replica.running(), "replica {id} runs");
        (replica.client, replica.peer, replica.http) = (ports::find()?, ports::find()?, ports::find()?);
        replica.api = Api::new(&replica.client.addr());
        let replica = self.replicas.iter().rev().find(|replica| replica.id == id).context("was just there")?;
        self.configure(replica, &[], false)
    }

    /// Returns the folder of the cluster.
    #[must_use]
    pub fn dir(&self) -> &std::path::Path {
        self.dir.as_ref().expect("lives as long as the cluster").path()
    }

    /// Starts all replicas that do not run, and waits until all of them serve.
    pub async fn start_all(&mut self) -> anyhow::Result<()> {
        for replica in &mut self.replicas {
            if !replica.running() {
                replica.spawn()?;
            }
        }
        for replica in &mut self.replicas {
            replica.ready().await?;
        }
        Ok(())
    }

    /// Kills all running replicas with SIGKILL, as nearly at once as possible.
    pub fn kill_all(&mut self) -> anyhow::Result<()> {
        for replica in self.replicas.iter().filter(|replica| replica.running()) {
            replica.signal(rustix::process::Signal::KILL)?;
        }
        self.replicas.iter_mut().filter(|replica| replica.running()).try_for_each(Replica::kill)
    }

    /// Returns the replica with this id.
    pub fn replica(&mut self, id: u64) -> anyhow::Result<&mut Replica> {
        self.replicas.iter_mut().rev().find(|replica| replica.id == id).with_context(|| format!("no replica {id}"))
    }

    /// Returns a client of each replica, in order.
    #[must_use]
    pub fn apis(&self) -> Vec<Api> {
        self.replicas.iter().map(|replica| replica.api.clone()).collect()
    }

    /// Returns a client of replica 1.
    #[must_use]
    pub fn api(&self) -> Api {
        self.replicas[0].api.clone()
    }

    /// Returns the value for `--endpoints` of the command line.
    #[must_use]
    pub fn endpoints(&self) -> String {
        self.replicas.iter().map(|replica| replica.client.addr()).collect::<Vec<_>>().join(",")
    }

    /// Returns the revision of replica 1. A new cluster is waited for, because a watch from 0 replays nothing.
    pub async fn revision(&self) -> anyhow::Result<u64> {
        eventually(async || {
            let revision = self.api().status().await?.header.unwrap_or_default().revision;
            ensure!(revision > 0, "no command is applied");
            Ok(revision)
        })
        .await
    }

    /// Waits until a running replica says of itself that it is the raft leader, and answers a linearizable call.
    /// Returns its id.
    pub async fn raft_leader(&self) -> anyhow::Result<u64> {
        eventually(async || {
            let mut claims = Vec::new();
            let mut others = Vec::new();
            for replica in self.replicas.iter().filter(|replica| replica.running()) {
                let leads = |member: &v1::Member| member.node_id == replica.id && member.is_raft_leader;
                match timeout(Duration::from_millis(500), replica.api.status()).await {
                    Ok(Ok(status)) if status.members.iter().any(leads) => claims.push((status.term, replica.id)),
                    other => others.push(other),
                }
            }
            let (_term, id) = claims.into_iter().max().with_context(|| format!("no raft leader: {others:?}"))?;
            Ok(id)
        })
        .await
    }

    /// Returns a client of each replica: first the followers, and last the raft leader.
    pub async fn followers_first(&self) -> anyhow::Result<Vec<Api>> {
        let (raft_leader, mut replicas) = (self.raft_leader().await?, Vec::from_iter(&self.replicas));
        replicas.sort_by_key(|replica| replica.id == raft_leader);
        Ok(replicas.into_iter().map(|replica| replica.api.clone()).collect())
    }

    /// Waits until all running replicas have applied the same entries. Returns their statuses.
    pub async fn settled(&self) -> anyhow::Result<Vec<v1::StatusResponse>> {
        eventually(async || {
            let mut statuses = Vec::new();
            for replica in self.replicas.iter().filter(|replica| replica.running()) {
                let status = timeout(Duration::from_secs(1), replica.api.status()).await;
                statuses.push(status.with_context(|| format!("replica {} does not answer", replica.id))??);
            }
            let indexes = Vec::from_iter(statuses.iter().map(|status| status.applied_index));
            ensure!(indexes.iter().all(|index| *index == indexes[0]), "the applied indexes differ: {indexes:?}");
            Ok(statuses)
        })
        .await
    }

    /// Ends a test that succeeded: checks that no replica panicked, and deletes the folder.
    pub fn passed(mut self) -> anyhow::Result<()> {
        for replica in &self.replicas {
            let text = replica.log_text().unwrap_or_default();
            // sled panics when its disk is gone. That ends only the thread of the history, which is made for it.
            let ours = |line: &&str| line.contains("panicked at") && !line.contains("/sled-");
            if let Some(line) = text.lines().find(ours) {
                bail!("replica {} panicked: {line}", replica.id);
            }
        }
        self.passed = true;
        Ok(())
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if self.passed {
            self.replicas.clear();
            return;
        }
        for replica in &self.replicas {
            println!("{}", replica.log_tail(60));
        }
        self.replicas.clear();
        if let Some(dir) = self.dir.take() {
            println!("kept: {}", dir.keep().display());
        }
    }
}
