//! One `tenured serve` process, with its ports, directory and log.

use std::{
    fs,
    path::{Path, PathBuf},
    process::{Child, Command, ExitStatus},
    time::Duration,
};

use anyhow::{Context as _, anyhow, bail, ensure};
use rustix::process::{Pid, Signal, kill_process};
use tonic_health::pb::{HealthCheckRequest, health_check_response::ServingStatus, health_client::HealthClient};

use crate::{
    api::Api,
    binaries, clock,
    disk::Mount,
    installed,
    netns::Place,
    ports::{self, Port},
    wait::{Fatal, HANG_TIMEOUT, eventually, soon},
};

/// A replica, over all starts of its process.
#[derive(Debug)]
pub struct Replica {
    /// The node id.
    pub id: u64,
    /// The port for clients.
    pub client: Port,
    /// The port for the other replicas.
    pub peer: Port,
    /// The port for health and metrics.
    pub http: Port,
    /// The port for Kubernetes clients.
    pub kube: Port,
    /// The data directory.
    pub data_dir: PathBuf,
    /// The path of the configuration.
    pub config: PathBuf,
    /// The file with everything that it printed, over all starts.
    pub log: PathBuf,
    /// The clients of its client port.
    pub api: Api,
    /// The variables that its environment has beside those of the test.
    pub env: Vec<(String, String)>,
    /// The path of another build of `tenured`.
    pub program: Option<PathBuf>,
    /// A command that starts it, such as a tracer. It must become the replica by `exec`.
    pub wrapper: Vec<String>,
    /// The host that it runs on.
    pub place: Place,
    /// The address at which the others reach it, if that is not its peer port but a proxy.
    pub advertised_peer: Option<String>,
    child: Option<Child>,
}

impl Replica {
    /// Finds ports for a replica on this host, but starts no process.
    pub fn new(id: u64, dir: &Path, data_dir: PathBuf) -> anyhow::Result<Self> {
        Self::at(id, dir, data_dir, Place::default())
    }

    /// Prepares a replica on another host, with the default ports.
    pub fn at(id: u64, dir: &Path, data_dir: PathBuf, place: Place) -> anyhow::Result<Self> {
        let port = |number| if place.is_local() { ports::find() } else { Ok(Port::of(place.ip, number)) };
        let (client, peer, http, kube) = (port(7400)?, port(7401)?, port(7402)?, port(7403)?);
        let api = Api::new(&client.addr());
        let config = dir.join(format!("node-{id}.toml"));
        let log = dir.join(format!("node-{id}.log"));
        Ok(Self {
            id,
            client,
            peer,
            http,
            kube,
            data_dir,
            config,
            log,
            api,
            env: Vec::new(),
            program: None,
            wrapper: Vec::new(),
            place,
            advertised_peer: None,
            child: None,
        })
    }

    /// Returns the address at which the other replicas reach it.
    #[must_use]
    pub fn peer_addr(&self) -> String {
        self.advertised_peer.clone().unwrap_or_else(|| self.peer.addr())
    }

    /// Starts the process. It may not serve yet.
    pub fn spawn(&mut self) -> anyhow::Result<()> {
        ensure!(!self.running(), "replica {} runs already", self.id);
        let program = match &self.program {
            Some(program) => program.clone(),
            None => binaries::tenured()?,
        };
        let mut command = match self.wrapper.split_first() {
            Some((wrapper, args)) => {
                let mut command = self.place.command(wrapper);
                command.args(args).arg(program);
                command
            }
            None => self.place.command(program),
        };
        command.arg("serve").arg("--config").arg(&self.config).envs(self.env.iter().map(|(name, value)| (name, value)));
        self.child = Some(tenure_launch::spawn(&mut command, &self.log)?);
        Ok(())
    }

    /// Takes another client port for the next start, which needs a fresh configuration. Returns the old port; as long
    /// as the caller keeps it, no other process gets it.
    pub fn move_client_port(&mut self) -> anyhow::Result<Port> {
        let fresh = ports::find()?;
        self.api = Api::new(&fresh.addr());
        Ok(std::mem::replace(&mut self.client, fresh))
    }

    /// Returns the process id.
    pub fn pid(&self) -> anyhow::Result<Pid> {
        let child = self.child.as_ref().with_context(|| format!("replica {} does not run", self.id))?;
        Pid::from_raw(i32::try_from(child.id())?).context("a process has an id")
    }

    /// Tells whether the process was started and nobody has seen its end yet.
    #[must_use]
    pub fn running(&self) -> bool {
        self.child.is_some()
    }

    /// Sends a signal.
    pub fn signal(&self, signal: Signal) -> anyhow::Result<()> {
        kill_process(self.pid()?, signal).with_context(|| format!("cannot signal replica {}", self.id))
    }

    /// Cuts the power of its machine: the process ends, and its disk has the data that was synced before, and no other.
    ///
    /// The process is stopped first. An fsync that is under way when the disk goes may report success although it
    /// failed, and then no other process must hear of that.
    pub fn lose_power(&self, disk: &Mount) -> anyhow::Result<()> {
        if self.running() {
            self.freeze()?;
        }
        disk.power_loss()?;
        if self.running() { self.signal(Signal::KILL) } else { Ok(()) }
    }

    /// Stops the process, and returns once none of its threads runs.
    pub fn freeze(&self) -> anyhow::Result<()> {
        self.signal(Signal::STOP)?;
        let begun = clock::now();
        while !self.stands_still()? {
            ensure!(clock::since(begun) < HANG_TIMEOUT, "replica {} does not stop", self.id);
            std::thread::sleep(Duration::from_millis(1));
        }
        Ok(())
    }

    /// Copies the data directory of the running process, as the snapshot of a volume does. Returns the copy.
    pub fn copy_data(&self) -> anyhow::Result<PathBuf> {
        let copy = self.config.with_extension(format!("copy-{}", clock::now()));
        self.freeze()?;
        installed::run(Command::new("cp").arg("-a").arg(&self.data_dir).arg(&copy))?;
        self.signal(Signal::CONT).map(|()| copy)
    }

    /// Kills the process, and replaces its data directory by a copy.
    pub fn set_back_to(&mut self, copy: &Path) -> anyhow::Result<()> {
        self.kill()?;
        self.wipe()?;
        installed::run(Command::new("cp").arg("-a").arg(copy).arg(&self.data_dir))
    }

    /// Tells whether each thread is stopped, or is in a system call that it leaves only to be stopped.
    fn stands_still(&self) -> anyhow::Result<bool> {
        let tasks = fs::read_dir(format!("/proc/{}/task", self.pid()?.as_raw_nonzero()))?;
        Ok(tasks.filter_map(Result::ok).all(|task| {
            // The file of a thread that has ended meanwhile is gone.
            let stat = fs::read_to_string(task.path().join("stat")).unwrap_or_default();
            stat.rsplit(") ").next().is_none_or(|rest| rest.is_empty() || rest.starts_with(['T', 't', 'D', 'Z', 'X']))
        }))
    }

    /// Kills the process with SIGKILL and waits for its end.
    pub fn kill(&mut self) -> anyhow::Result<()> {
        let mut child = self.child.take().with_context(|| format!("replica {} does not run", self.id))?;
        child.kill()?;
        child.wait()?;
        Ok(())
    }

    /// Waits for the end of the process, whatever its reason.
    pub async fn exited(&mut self) -> anyhow::Result<ExitStatus> {
        let mut child = self.child.take().with_context(|| format!("replica {} does not run", self.id))?;
        let pid = Pid::from_raw(i32::try_from(child.id())?).context("a process has an id")?;
        let waiting = tokio::task::spawn_blocking(move || child.wait());
        match soon(waiting).await {
            Ok(status) => Ok(status??),
            Err(_) => {
                kill_process(pid, Signal::KILL).ok();
                bail!("replica {} did not exit", self.id)
            }
        }
    }

    /// Sends SIGTERM and waits for the end of the process.
    pub async fn terminate(&mut self) -> anyhow::Result<ExitStatus> {
        self.signal(Signal::TERM)?;
        self.exited().await
    }

    /// Returns the exit status if the process has ended.
    pub fn ended(&mut self) -> anyhow::Result<Option<ExitStatus>> {
        let status = self.child.as_mut().with_context(|| format!("replica {} does not run", self.id))?.try_wait()?;
        if status.is_some() {
            self.child = None;
        }
        Ok(status)
    }

    /// Waits until it serves (`None`), or until it has ended. Fails if it does neither.
    pub async fn ready_or_ended(&mut self) -> anyhow::Result<Option<ExitStatus>> {
        let outcome = eventually(async || {
            let status = self.ended().context(Fatal)?;
            ensure!(status.is_some() || self.serves_soon().await, "replica {} neither serves nor ends", self.id);
            Ok(status)
        });
        outcome.await.map_err(|error| anyhow!("{error:#}\n{}", self.log_tail(30)))
    }

    /// Tells whether it serves within a tenth of a second.
    pub async fn serves_soon(&self) -> bool {
        match tokio::time::timeout(Duration::from_millis(100), self.watch_health()).await {
            Ok(Ok(())) => return true,
            Ok(Err(_)) => tokio::time::sleep(Duration::from_millis(10)).await,
            Err(_) => {}
        }
        false
    }

    /// Fails if the process has ended by itself.
    pub fn still_alive(&mut self) -> anyhow::Result<()> {
        let Some(child) = self.child.as_mut() else { bail!("replica {} does not run", self.id) };
        if let Some(status) = child.try_wait()? {
            self.child = None;
            bail!("replica {} ended by itself: {status}\n{}", self.id, self.log_tail(20));
        }
        Ok(())
    }

    /// Waits until its health is SERVING.
    pub async fn ready(&mut self) -> anyhow::Result<()> {
        let ready = eventually(async || {
            self.still_alive().context(Fatal)?;
            Ok(soon(self.watch_health()).await.context("its health is NOT_SERVING").context(Fatal)??)
        });
        ready.await.with_context(|| format!("replica {} is not ready\n{}", self.id, self.log_tail(30)))
    }

    async fn watch_health(&self) -> Result<(), tonic::Status> {
        let request = HealthCheckRequest { service: "tenure.v1.LeaseService".into() };
        let mut answers = HealthClient::new(self.api.channel.clone()).watch(request).await?.into_inner();
        while let Some(answer) = answers.message().await? {
            if answer.status() == ServingStatus::Serving {
                return Ok(());
            }
        }
        Err(tonic::Status::unavailable("the health stream ended"))
    }

    /// Deletes the data directory. The process must not run.
    pub fn wipe(&self) -> anyhow::Result<()> {
        ensure!(!self.running(), "replica {} runs", self.id);
        fs::remove_dir_all(&self.data_dir).with_context(|| format!("cannot wipe {}", self.data_dir.display()))
    }

    /// Returns the last lines that it printed.
    #[must_use]
    pub fn log_tail(&self, lines: usize) -> String {
        format!("--- replica {} ({})\n{}", self.id, self.log.display(), tenure_launch::tail(&self.log, lines))
    }

    /// Waits until it has printed these words, and returns everything that it printed.
    pub async fn log_with(&self, words: &str) -> anyhow::Result<String> {
        eventually(async || {
            let text = self.log_text()?;
            ensure!(text.contains(words), "{words:?} is not logged\n{}", self.log_tail(10));
            Ok(text)
        })
        .await
    }

    /// Returns everything that it printed. A running replica prints a line a moment after its cause.
    pub fn log_text(&self) -> anyhow::Result<String> {
        Ok(String::from_utf8_lossy(&fs::read(&self.log)?).into_owned())
    }
}

impl Drop for Replica {
    fn drop(&mut self) {
        if let Some(child) = self.child.as_mut() {
            // SIGKILL ends a stopped process, too.
            child.kill().ok();
            child.wait().ok();
        }
    }
}
