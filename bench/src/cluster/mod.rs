//! The cluster that is measured. It either runs already, or consists of three new processes with their data in a
//! temporary folder. The new processes are killed and the folder is removed when the cluster is dropped.

mod certificates;
mod counters;
mod delay;
mod etcd;
mod faults;
mod filter;
mod http;
mod learners;
mod partition;
mod quota;
mod system_calls;
mod tenure;

use std::{
    fmt,
    path::{Path, PathBuf},
    process::{Child, Command},
    rc::Rc,
    time::Duration,
};

use anyhow::{Context as _, bail, ensure};
use clap::ValueEnum;
use tempfile::TempDir;
use tenure_launch::ports::Port;
use tokio_util::task::AbortOnDropHandle;

use self::delay::Delay;
pub(crate) use self::{
    certificates::{Certificates, SERVICE},
    counters::Usage,
    quota::Quota,
    system_calls::SystemCalls,
};
use crate::{
    clock,
    connect::{Address, Tls},
    usage,
};

/// The number of members of a new cluster.
pub(crate) const MEMBERS: usize = 3;
const READY_TIMEOUT: Duration = Duration::from_secs(60);

/// The system that is measured.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq, ValueEnum)]
pub(crate) enum Target {
    Tenure,
    Etcd,
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Tenure => "tenure",
            Self::Etcd => "etcd",
        })
    }
}

/// The programs of new clusters, and the place for their data.
#[derive(Clone, Debug)]
pub(crate) struct Binaries {
    pub(crate) tenured: Option<PathBuf>,
    pub(crate) etcd: Option<PathBuf>,
    /// The parent of the data folders; `None` for the system's temporary folder.
    pub(crate) dir: Option<PathBuf>,
    /// The certificates of the members. `None`: they speak no TLS.
    pub(crate) certificates: Option<Rc<Certificates>>,
    /// True if each replica needs a port for Kubernetes clients. Builds without that API refuse the setting.
    pub(crate) kube: bool,
    /// More sections for the configuration of each replica.
    pub(crate) settings: String,
    /// More lines for the section `[listen]`.
    pub(crate) listen: &'static str,
    /// The round trip between the members. Clients reach each of them without a delay.
    pub(crate) round_trip: Duration,
    /// True if peer traffic goes through proxies even without a round trip, which a partition needs.
    pub(crate) peer_proxies: bool,
}

impl Binaries {
    /// Returns the same with mutual TLS and a policy.
    pub(crate) fn secured(&self) -> anyhow::Result<Self> {
        let certificates = match &self.certificates {
            Some(certificates) => Rc::clone(certificates),
            None => Rc::new(Certificates::make(self.tenured.as_deref())?),
        };
        Ok(Self { certificates: Some(certificates), ..self.clone() })
    }

    /// Returns the TLS settings of the load generator.
    fn client_tls(&self) -> anyhow::Result<Tls> {
        self.certificates.as_ref().map_or(Ok(None), |all| all.of_user("bench").load())
    }

    /// Makes a folder for data, which is removed when it is dropped.
    pub(crate) fn folder(&self) -> anyhow::Result<TempDir> {
        let mut builder = tempfile::Builder::new();
        builder.prefix("tenure-bench-");
        self.dir
            .as_ref()
            .map_or_else(|| builder.tempdir(), |dir| builder.tempdir_in(dir))
            .context("cannot create the data directory")
    }

    /// Returns the version that a program prints.
    ///
    /// # Errors
    /// Fails if the program cannot be run.
    pub(crate) fn version(&self, target: Target) -> anyhow::Result<String> {
        let binary = match target {
            Target::Tenure => tenure::binary(self.tenured.as_deref())?,
            Target::Etcd => etcd::binary(self.etcd.as_deref())?.to_owned(),
        };
        let output = Command::new(&binary)
            .arg("--version")
            .output()
            .with_context(|| format!("cannot run {}", binary.display()))?;
        Ok(String::from_utf8_lossy(&output.stdout).lines().next().unwrap_or_default().to_owned())
    }

    /// Returns the type of the file system that the data will be on.
    pub(crate) fn file_system(&self) -> String {
        usage::file_system(&self.dir.clone().unwrap_or_else(std::env::temp_dir))
    }
}

/// A cluster of Tenure or etcd.
#[derive(Debug)]
pub(crate) struct Cluster {
    pub(crate) target: Target,
    members: Vec<Member>,
    /// The folder with configurations, data and logs. `None` for a cluster that ran already.
    dir: Option<TempDir>,
    /// The certificates that the replicas of a new cluster were given.
    pub(crate) certificates: Option<Rc<Certificates>>,
    pub(crate) round_trip: Duration,
    /// The programs and settings of a new cluster.
    binaries: Option<Binaries>,
}

#[derive(Debug)]
struct Member {
    client: Address,
    /// The address of its metrics.
    http: String,
    /// The address of its Kubernetes API, if it has one.
    kube: Option<Address>,
    launch: Option<Launch>,
    child: Option<Child>,
}

/// The command that starts a member.
#[derive(Debug)]
struct Launch {
    binary: PathBuf,
    arguments: Vec<String>,
    log: PathBuf,
    delay: Delay,
    /// The proxy of the delay, which runs while the member does.
    proxy: Option<AbortOnDropHandle<()>>,
    /// The ports, which stay reserved while the member is down.
    _ports: Vec<Port>,
}

/// The state that a member reports.
#[derive(Clone, Copy, Debug)]
struct Status {
    /// True if it knows a raft leader and accepts requests.
    ready: bool,
    leads: bool,
    term: u64,
    /// The newest log index: appended in Tenure, committed in etcd.
    index: u64,
}

impl Cluster {
    /// Returns the path of the `tenured` that a new cluster runs.
    pub(crate) fn tenured(&self) -> anyhow::Result<PathBuf> {
        tenure::binary(self.binaries.as_ref().and_then(|binaries| binaries.tenured.as_deref()))
    }

    /// Returns a cluster that runs already, by its client addresses.
    pub(crate) fn running(target: Target, endpoints: &[Address]) -> Self {
        let member = |client: &Address| Member {
            client: client.clone(),
            http: String::new(),
            kube: None,
            launch: None,
            child: None,
        };
        Self {
            target,
            members: endpoints.iter().map(member).collect(),
            dir: None,
            certificates: None,
            round_trip: Duration::ZERO,
            binaries: None,
        }
    }

    /// Starts three new processes with default settings (except addresses and folders), and waits until they are ready.
    pub(crate) async fn start(target: Target, binaries: &Binaries) -> anyhow::Result<Self> {
        let dir = binaries.folder()?;
        let members = match target {
            Target::Tenure => tenure::members(binaries, dir.path())?,
            Target::Etcd => etcd::members(binaries, dir.path())?,
        };
        let mut cluster = Self {
            target,
            members,
            dir: Some(dir),
            certificates: binaries.certificates.clone(),
            round_trip: binaries.round_trip,
            binaries: Some(binaries.clone()),
        };
        for at in 0..cluster.members.len() {
            cluster.restart(at)?;
        }
        cluster.ready().await?;
        // The first address is that of the raft leader, so that a single client is always connected to it, for both
        // systems.
        let leader = cluster.raft_leader().await?;
        cluster.members.rotate_left(leader);
        Ok(cluster)
    }

    /// Replaces this cluster by an empty one with the same settings.
    pub(crate) async fn start_anew(&mut self) -> anyhow::Result<()> {
        let binaries = self.binaries.take().context("this program did not start the cluster")?;
        // The old members must be gone before the new ones need the CPU.
        *self = Self::running(self.target, &[]);
        *self = Self::start(self.target, &binaries).await?;
        Ok(())
    }

    /// Returns the client addresses. In a new cluster, the first one is that of the raft leader at the start.
    pub(crate) fn endpoints(&self) -> Vec<Address> {
        self.members.iter().map(|member| member.client.clone()).collect()
    }

    /// Returns the addresses for Kubernetes clients, in the order of [`Self::endpoints`].
    pub(crate) fn kube_endpoints(&self) -> Vec<Address> {
        self.members.iter().filter_map(|member| member.kube.clone()).collect()
    }

    /// Returns the processes of a new cluster.
    pub(crate) fn pids(&self) -> Vec<u32> {
        self.members.iter().filter_map(|member| member.child.as_ref()).map(Child::id).collect()
    }

    /// Tells whether this program started the cluster, so that it can measure and kill the processes.
    pub(crate) fn is_ours(&self) -> bool {
        self.dir.is_some()
    }

    /// Waits until every member is ready and one is the raft leader.
    pub(crate) async fn ready(&mut self) -> anyhow::Result<()> {
        let begun = clock::now();
        loop {
            self.all_live()?;
            let mut statuses = Vec::new();
            for member in &self.members {
                statuses.extend(self.status(member).await.ok());
            }
            if statuses.len() == self.members.len()
                && statuses.iter().all(|status| status.ready)
                && statuses.iter().any(|status| status.leads)
            {
                return Ok(());
            }
            ensure!(
                begun.passed() < READY_TIMEOUT,
                "{} was not ready within {READY_TIMEOUT:?}: {statuses:?}",
                self.target
            );
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }

    fn all_live(&mut self) -> anyhow::Result<()> {
        for member in &mut self.members {
            let (Some(child), Some(launch)) = (&mut member.child, &member.launch) else { continue };
            if let Some(status) = child.try_wait()? {
                bail!("a member exited: {status}\n{}", tenure_launch::tail(&launch.log, 20));
            }
        }
        Ok(())
    }

    async fn status(&self, member: &Member) -> anyhow::Result<Status> {
        match self.target {
            Target::Tenure => tenure::status(member).await,
            Target::Etcd => etcd::status(member).await,
        }
    }

    /// Returns the position of the raft leader among the members.
    pub(crate) async fn raft_leader(&self) -> anyhow::Result<usize> {
        let begun = clock::now();
        while begun.passed() < READY_TIMEOUT {
            for (at, member) in self.members.iter().enumerate() {
                if self.status(member).await.is_ok_and(|status| status.leads) {
                    return Ok(at);
                }
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        bail!("{}: no Raft leader within {READY_TIMEOUT:?}", self.target)
    }

    /// Returns the term of Raft, which grows with every election. `None` if this program did not start the cluster.
    pub(crate) async fn term(&self) -> anyhow::Result<Option<u64>> {
        if !self.is_ours() {
            return Ok(None);
        }
        let mut term = 0;
        for member in &self.members {
            term = term.max(self.status(member).await?.term);
        }
        Ok(Some(term))
    }

    /// Returns the revision of the first member, which counts the writes. Works for etcd only.
    pub(crate) async fn revision(&self) -> anyhow::Result<i64> {
        etcd::revision(&self.members[0]).await
    }

    /// Kills a member with `kill -9`.
    pub(crate) fn kill(&mut self, at: usize) -> anyhow::Result<()> {
        let child = self.members[at].child.as_mut().context("this program did not start the member")?;
        child.kill()?;
        child.wait()?;
        self.members[at].child = None;
        self.members[at].launch.iter_mut().for_each(|launch| launch.proxy = None);
        Ok(())
    }

    /// Starts a member that was killed, with the data that it had.
    pub(crate) fn restart(&mut self, at: usize) -> anyhow::Result<()> {
        let member = &mut self.members[at];
        let launch = member.launch.as_mut().context("this program did not start the member")?;
        launch.proxy = launch.delay.clone().start();
        member.child = Some(tenure_launch::spawn(Command::new(&launch.binary).args(&launch.arguments), &launch.log)?);
        Ok(())
    }

    /// Hands raft leadership to another member.
    pub(crate) async fn transfer(&self) -> anyhow::Result<()> {
        match self.target {
            Target::Tenure => tenure::transfer(&self.members[0]).await,
            Target::Etcd => etcd::transfer(&self.members, self.raft_leader().await?).await,
        }
    }
}

/// Finds the ports of all members.
fn ports(of_each: usize) -> anyhow::Result<Vec<Vec<Port>>> {
    (0..MEMBERS).map(|_| (0..of_each).map(|_| tenure_launch::ports::find()).collect()).collect()
}

fn log_file(dir: &Path, id: usize) -> PathBuf {
    dir.join(format!("node-{id}.log"))
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for child in self.members.iter_mut().filter_map(|member| member.child.as_mut()) {
            child.kill().ok();
            child.wait().ok();
        }
    }
}
