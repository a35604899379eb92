//! Processes of `tenure shards` or `tenure cron` under one lease. The commands that they run write down when they work,
//! on the clock that all processes of a machine share.

mod job;
mod judge;

use std::{
    fs::File,
    path::PathBuf,
    process::{Child, Stdio},
};

use anyhow::{Context as _, bail};
use rustix::process::{Pid, Signal, kill_process};

use self::job::Journal;
pub use self::{
    job::{Job, Shift},
    judge::{Completion, is_balanced, run_violations, shard_violations},
};
use super::ScenarioContext;
use crate::{binaries, netns::Place, wait::eventually};

/// The runners of one lease.
#[derive(Debug)]
pub(super) struct Fleet {
    pub(super) runners: Vec<Runner>,
    journal: Journal,
}

impl Fleet {
    /// Prepares runners on the hosts of the users. `words` follow `tenure`, and `length_ms` is that of [`Job`].
    pub(super) fn new(
        context: &ScenarioContext,
        lease: &str,
        size: usize,
        words: &[&str],
        length_ms: u64,
    ) -> anyhow::Result<Self> {
        let journal = context.cluster.dir().join(lease).with_extension("jsonl");
        let mut runners = Vec::new();
        for (at, host) in context.user_hosts().into_iter().cycle().take(size).enumerate() {
            let name = format!("{lease}-{at}");
            runners.push(Runner {
                place: context.net()?.place(&host)?,
                env: vec![("TENURE_ENDPOINTS".into(), context.cluster.endpoints())],
                words: words.iter().map(ToString::to_string).collect(),
                log: context.cluster.dir().join(&name).with_extension("log"),
                job: Job { journal: journal.clone(), runner: name, length_ms },
                host,
                child: None,
            });
        }
        Ok(Self { runners, journal: Journal::create(&journal)? })
    }

    /// Starts the runners that do not run, with further flags.
    pub(super) fn start(&mut self, flags: &[&str]) -> anyhow::Result<()> {
        self.runners.iter_mut().filter(|runner| runner.child.is_none()).try_for_each(|runner| runner.start(flags))
    }

    /// Returns all shifts so far, in the order in which they began. Fails if a runner has ended by itself.
    pub(super) fn shifts(&mut self) -> anyhow::Result<Vec<Shift>> {
        for runner in &mut self.runners {
            if let Some(status) = runner.child.as_mut().map(Child::try_wait).transpose()?.flatten() {
                bail!("{} ended by itself: {status}\n{}", runner.name(), tenure_launch::tail(&runner.log, 20));
            }
        }
        self.journal.read()
    }

    /// Kills all runners.
    pub(super) fn kill(&mut self) {
        self.runners.iter_mut().for_each(Runner::kill);
    }
}

/// One `tenure shards` or `tenure cron`, over all starts of its process. Dropping it kills the process.
#[derive(Debug)]
pub(super) struct Runner {
    pub(super) host: String,
    pub(super) env: Vec<(String, String)>,
    place: Place,
    words: Vec<String>,
    log: PathBuf,
    job: Job,
    child: Option<Child>,
}

impl Runner {
    /// Returns the holder name.
    pub(super) fn name(&self) -> &str {
        &self.job.runner
    }

    fn start(&mut self, flags: &[&str]) -> anyhow::Result<()> {
        let log = File::options().create(true).append(true).open(&self.log)?;
        let mut command = self.place.command(binaries::tenure()?);
        command.envs(self.env.iter().cloned()).args(&self.words).args(["--holder", self.name()]).args(flags);
        command.arg("--").arg(std::env::current_exe()?).arg("job").arg(&self.job.journal);
        command.args([self.name(), &self.job.length_ms.to_string()]);
        command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
        self.child = Some(command.spawn().context("cannot start a runner")?);
        Ok(())
    }

    /// Sends a signal to the runner alone, and waits for its end.
    pub(super) async fn end(&mut self, signal: Signal) -> anyhow::Result<()> {
        let Some(child) = &mut self.child else { return Ok(()) };
        kill_process(Pid::from_child(child), signal)?;
        let runner = &self.job.runner;
        eventually(async || child.try_wait()?.with_context(|| format!("{runner} does not end after {signal:?}")))
            .await?;
        self.child = None;
        Ok(())
    }

    fn kill(&mut self) {
        if let Some(mut child) = self.child.take() {
            child.kill().ok();
            child.wait().ok();
        }
    }
}

impl Drop for Runner {
    fn drop(&mut self) {
        self.kill();
    }
}
