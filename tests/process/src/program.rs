//! A program that prints lines, such as an example of the SDK. Notes the time of each line on the clock that all
//! processes of this machine share.

use std::{
    io::{BufRead as _, BufReader},
    path::Path,
    process::{Child, Command, ExitStatus, Stdio},
};

use anyhow::{Context as _, bail, ensure};
use rustix::process::{Pid, Signal, kill_process};
use tokio::sync::mpsc;

use crate::{
    clock,
    wait::{HANG_TIMEOUT, soon},
};

/// A line, and the moment of [`clock::now`] at which it was read.
pub type Line = (u64, String);

/// A running program. Dropping it kills the process.
#[derive(Debug)]
pub struct Program {
    child: Child,
    lines: mpsc::UnboundedReceiver<Line>,
    /// The lines that were read so far.
    seen: Vec<Line>,
}

impl Program {
    /// Starts a program with the cluster's endpoints in its environment and `dir` for temporary files.
    pub fn start(program: &Path, endpoints: &str, dir: &Path, args: &[&str]) -> anyhow::Result<Self> {
        let mut command = Command::new(program);
        command
            .args(args)
            .env("TENURE_ENDPOINTS", endpoints)
            .env("TMPDIR", dir)
            .stdin(Stdio::null())
            .stdout(Stdio::piped());
        let mut child = command.spawn().with_context(|| format!("cannot start {}", program.display()))?;
        let output = BufReader::new(child.stdout.take().context("is piped")?);
        let (tx, lines) = mpsc::unbounded_channel();
        std::thread::spawn(move || {
            output.lines().map_while(Result::ok).all(|line| tx.send((clock::now(), line)).is_ok())
        });
        Ok(Self { child, lines, seen: Vec::new() })
    }

    /// Waits for the next line that contains `text`. Returns the line and its time.
    pub async fn line(&mut self, text: &str) -> anyhow::Result<Line> {
        let waiting = async {
            while let Some(line) = self.lines.recv().await {
                self.seen.push(line.clone());
                if line.1.contains(text) {
                    return Some(line);
                }
            }
            None
        };
        match soon(waiting).await {
            Ok(Some(line)) => Ok(line),
            Ok(None) => bail!("it ended without {text:?}: {:?}", self.seen),
            Err(_) => bail!("{text:?} did not come within {HANG_TIMEOUT:?}: {:?}", self.seen),
        }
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

    /// Waits for its end. Returns its status and everything that it printed.
    pub async fn ended(&mut self) -> anyhow::Result<(ExitStatus, String)> {
        let reading = async {
            while let Some(line) = self.lines.recv().await {
                self.seen.push(line);
            }
        };
        ensure!(soon(reading).await.is_ok(), "it did not end within {HANG_TIMEOUT:?}: {:?}", self.seen);
        // The process has closed its output, so it ends soon.
        let status = self.child.wait()?;
        Ok((status, self.seen.iter().map(|(_, line)| format!("{line}\n")).collect()))
    }
}

impl Drop for Program {
    fn drop(&mut self) {
        self.kill().ok();
    }
}
