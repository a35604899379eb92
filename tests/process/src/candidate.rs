//! Processes that stand for election, and the judge of their beliefs.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    time::Duration,
};

use anyhow::Context as _;
use rustix::process::{Pid, Signal, kill_process};
use tenure_checker::history::{self as format, HistoryEvent};

use crate::{
    history::History,
    wait::{Fatal, HANG_TIMEOUT, eventually_within},
};

/// One `candidate` process. Dropping it kills the process.
#[derive(Debug)]
pub struct Candidate {
    child: Child,
    file: PathBuf,
}

/// A time for which one process believed to lead under one token, in nanoseconds of [`crate::clock::now`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Belief {
    /// The first moment at which it believed so.
    pub from: u64,
    /// The last moment at which it believed so.
    pub to: u64,
    /// The fencing token.
    pub token: u64,
}

impl Candidate {
    /// Starts a candidate. `program` is `env!("CARGO_BIN_EXE_candidate")`; `file` receives its beliefs.
    pub fn start(program: &str, endpoints: &str, name: &str, lease: Duration, file: &Path) -> anyhow::Result<Self> {
        Self::start_in(program, endpoints, name, lease, file, &[])
    }

    /// Starts a candidate as [`Candidate::start`] does, with more variables in its environment.
    pub fn start_in(
        program: &str,
        endpoints: &str,
        name: &str,
        lease: Duration,
        file: &Path,
        env: &[(String, String)],
    ) -> anyhow::Result<Self> {
        let millis = lease.as_millis().to_string();
        let mut command = Command::new(program);
        command
            .args([endpoints, name, &millis])
            .arg(file)
            .envs(env.iter().map(|(name, value)| (name, value)))
            .stdin(Stdio::null());
        let child = command.spawn().context("cannot start an candidate")?;
        Ok(Self { child, file: file.to_owned() })
    }

    /// Sends a signal.
    pub fn signal(&self, signal: Signal) -> anyhow::Result<()> {
        let pid = Pid::from_raw(i32::try_from(self.child.id())?).context("a process has an id")?;
        Ok(kill_process(pid, signal)?)
    }

    /// Kills the process with SIGKILL and waits for its end.
    pub fn kill(&mut self) -> anyhow::Result<()> {
        self.child.kill()?;
        self.child.wait()?;
        Ok(())
    }

    /// Returns its beliefs so far.
    pub fn beliefs(&self) -> anyhow::Result<Vec<Belief>> {
        beliefs(&self.file)
    }

    /// Waits until it believes to lead after the moment `since`. Returns the time from which it does.
    pub async fn leads_after(&self, since: u64) -> anyhow::Result<u64> {
        eventually_within(HANG_TIMEOUT, async || {
            let beliefs = self.beliefs().context(Fatal)?;
            let belief = beliefs.iter().find(|belief| belief.to > since);
            Ok(belief.with_context(|| format!("it was not elected: {beliefs:?}"))?.from.max(since))
        })
        .await
    }
}

impl Drop for Candidate {
    fn drop(&mut self) {
        self.kill().ok();
    }
}

fn beliefs(file: &Path) -> anyhow::Result<Vec<Belief>> {
    let mut by_token = BTreeMap::new();
    // The file appears with the first belief, and its last line may be half written.
    for line in
        fs::read_to_string(file).unwrap_or_default().split_inclusive('\n').filter_map(|line| line.strip_suffix('\n'))
    {
        let (token, at) = line.split_once(' ').context("a line has two numbers")?;
        let (token, at): (u64, u64) = (token.parse()?, at.parse()?);
        let belief = by_token.entry(token).or_insert(Belief { from: at, to: at, token });
        belief.to = belief.to.max(at);
    }
    Ok(by_token.into_values().collect())
}

/// Checks that no two candidates believed to lead at once, and that later beliefs had larger tokens (P1 and P11 of the
/// checker). Returns all beliefs in order.
pub fn judge(files: &[PathBuf]) -> anyhow::Result<Vec<Belief>> {
    let history = History::of("candidates");
    let mut all = Vec::new();
    for (at, file) in files.iter().enumerate() {
        for believed in beliefs(file)? {
            // The process samples its belief, so the deadline is not known. The belief includes the last moment at
            // which it was seen.
            let belief = history.next_id();
            let (lease, holder) = ("default/election".to_owned(), format!("candidate-{at}"));
            let believe = format::Belief { belief, lease, holder, token: believed.token, deadline: u64::MAX };
            history.record_at(believed.from, HistoryEvent::Believe(believe));
            history.record_at(believed.to + 1, HistoryEvent::Doubt { belief });
            all.push(believed);
        }
    }
    history.judged()?;
    all.sort_unstable();
    Ok(all)
}
