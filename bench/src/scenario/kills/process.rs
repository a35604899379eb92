//! The processes that are killed: how the benchmark starts them, and what they run.

use std::{
    path::{Path, PathBuf},
    process::Stdio,
    rc::Rc,
    time::Duration,
};

use anyhow::Context as _;
use tenure_client::{Client, ClientBuilder};
use tenure_text::outln;
use tenure_users::lead;
use tokio::{
    io::{AsyncBufReadExt as _, BufReader, Lines},
    process::{Child, ChildStdout, Command},
};

use crate::{
    cluster::{Certificates, Cluster, Target},
    connect::TlsFiles,
    etcd::{balancer::Balancer, election::Candidate},
    storm::in_flight,
    tenure::NAMESPACE,
};

/// The user of all processes, and of their guard.
pub(super) const USER: &str = "bench";
const MAX_IN_FLIGHT: usize = 16;

pub(super) struct Launcher {
    target: Target,
    endpoints: Vec<String>,
    certificates: Rc<Certificates>,
    lease: Duration,
    guard: Option<PathBuf>,
}

impl Launcher {
    pub(super) fn new(cluster: &Cluster, lease: Duration, guard: Option<PathBuf>) -> anyhow::Result<Self> {
        let certificates = cluster.certificates.clone().context("this measurement needs a new cluster with TLS")?;
        let endpoints = cluster.endpoints().into_iter().map(|address| address.at).collect();
        Ok(Self { target: cluster.target, endpoints, certificates, lease, guard })
    }

    pub(super) fn client(&self) -> anyhow::Result<ClientBuilder> {
        client(&self.endpoints, &self.certificates.of_user(USER))
    }

    /// Starts a candidate. In etcd, `number` selects the member that it uses first.
    pub(super) fn candidate(&self, name: &str, number: usize) -> anyhow::Result<Process> {
        self.start(&[name, "--number", &number.to_string()])
    }

    /// Starts a process that holds the leases `NAME-0`, `NAME-1` and so on.
    pub(super) fn holder(&self, name: &str, leases: usize) -> anyhow::Result<Process> {
        self.start(&[name, "--leases", &leases.to_string()])
    }

    fn start(&self, arguments: &[&str]) -> anyhow::Result<Process> {
        let mut command = Command::new(std::env::current_exe()?);
        command.args(["--target", &self.target.to_string(), "--endpoints", &self.endpoints.join(","), "victim"]);
        command.args(arguments).args(["--lease-ms", &self.lease.as_millis().to_string()]);
        command.arg("--certificates").arg(self.certificates.folder());
        command.env("TENURE_GUARD", self.guard.as_deref().unwrap_or(Path::new("")));
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).kill_on_drop(true).spawn()?;
        let lines = BufReader::new(child.stdout.take().context("the child process has no pipe")?).lines();
        Ok(Process { child, lines })
    }
}

/// A process that runs the command `victim`. It is killed when it is dropped.
pub(super) struct Process {
    child: Child,
    lines: Lines<BufReader<ChildStdout>>,
}

impl Process {
    /// Waits until the process leads, or holds all its leases.
    pub(super) async fn leads(&mut self) -> anyhow::Result<()> {
        self.lines.next_line().await?.map(drop).context("a candidate exited")
    }

    pub(super) fn kill(&mut self) -> anyhow::Result<()> {
        Ok(self.child.start_kill()?)
    }
}

/// The command `victim`.
#[derive(Debug, clap::Args)]
pub(crate) struct Victim {
    name: String,
    /// Hold this many leases, instead of campaigning.
    #[arg(long)]
    leases: Option<usize>,
    /// Selects the etcd member to use first.
    #[arg(long, default_value_t = 0)]
    number: usize,
    /// Duration of each lease in milliseconds.
    #[arg(long)]
    lease_ms: u64,
    /// Folder with the client's certificate.
    #[arg(long, value_name = "DIR")]
    certificates: PathBuf,
}

impl Victim {
    pub(crate) async fn run(&self, target: Target, endpoints: &[String]) -> anyhow::Result<()> {
        let files = Certificates::of_user_in(&self.certificates, USER);
        let duration = Duration::from_millis(self.lease_ms);
        if target == Target::Etcd {
            let balancer = Balancer::new(files.addresses(endpoints)?, self.number, None).connect_all().await?;
            let candidate = Candidate::join(Rc::new(balancer), &self.name, duration, false).await?;
            return hold(candidate.campaign().await?).await;
        }
        let client = client(endpoints, &files)?.build()?;
        let Some(leases) = self.leases else {
            let election = client.election(&self.name).namespace(NAMESPACE).duration(duration).build()?;
            return hold(lead(election).await?).await;
        };
        let acquire = |number| {
            let lease = client.lease(format!("{}-{number}", self.name)).namespace(NAMESPACE).duration(duration);
            async move { Ok(lease.acquire().await?) }
        };
        hold(in_flight(MAX_IN_FLIGHT, (0..leases).map(acquire)).await?).await
    }
}

fn client(endpoints: &[String], files: &TlsFiles) -> anyhow::Result<ClientBuilder> {
    Ok(Client::builder().endpoints(endpoints).tls(files.for_sdk()?))
}

/// Reports that this process leads, and keeps what it holds until standard input ends.
async fn hold<T>(_held: T) -> anyhow::Result<()> {
    outln!("leads");
    tokio::task::spawn_blocking(|| std::io::stdin().read_line(&mut String::new())).await??;
    Ok(())
}
