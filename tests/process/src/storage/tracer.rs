//! Changes system calls of the real `tenured` with `strace`: they fail, take long, or kill the process. Needs the right
//! to trace; where it is missing, rounds are skipped and say so.

use std::{
    fs::File,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    sync::OnceLock,
};

use anyhow::{Context as _, ensure};
use rustix::process::Pid;

use crate::{storage::Skipped, wait::eventually};

/// Checks that this machine allows tracing.
pub fn possible() -> Result<(), Skipped> {
    static POSSIBLE: OnceLock<Result<(), String>> = OnceLock::new();
    let tried = POSSIBLE.get_or_init(|| {
        match Command::new("strace").args(["-f", "-o", "/dev/null", "true"]).stdin(Stdio::null()).output() {
            Ok(output) if output.status.success() => Ok(()),
            Ok(output) => Err(String::from_utf8_lossy(&output.stderr).trim().to_owned()),
            Err(error) => Err(format!("strace: {error}")),
        }
    });
    tried.clone().map_err(Skipped)
}

/// A change of system calls.
#[derive(Clone, Debug)]
pub struct Injection {
    /// The names of the calls, separated by commas.
    pub calls: &'static str,
    /// The change, such as `error=EIO`, `signal=SIGKILL` or `delay_enter=…`.
    pub what: String,
    /// The number of the call that changes, counted for each thread.
    pub when: u64,
    /// The files whose calls change. Empty: all files.
    pub paths: Vec<PathBuf>,
}

impl Injection {
    fn args(&self, out: &Path) -> Vec<String> {
        let Self { calls, what, when, paths } = self;
        let mut args: Vec<String> = ["-f", "-y", "-ttt", "-o"].map(str::to_owned).to_vec();
        args.push(out.to_string_lossy().into_owned());
        args.extend([
            "-e".to_owned(),
            format!("trace={calls}"),
            "-e".to_owned(),
            format!("inject={calls}:{what}:when={when}"),
        ]);
        args.extend(paths.iter().flat_map(|path| ["-P".to_owned(), path.to_string_lossy().into_owned()]));
        args
    }

    /// Returns a command for [`crate::replica::Replica::wrapper`] that traces the process from its first instruction.
    #[must_use]
    pub fn wrapper(&self, out: &Path) -> Vec<String> {
        // The tracer is a grandchild, so that the child is `tenured` itself.
        let mut wrapper = vec!["strace".to_owned(), "-D".to_owned()];
        wrapper.extend(self.args(out));
        wrapper
    }
}

/// A running strace. Dropping it releases the process.
#[derive(Debug)]
pub struct Tracer {
    child: Child,
}

impl Tracer {
    /// Attaches to a process, and waits until it is traced.
    pub async fn attach(pid: Pid, out: &Path, injection: &Injection) -> anyhow::Result<Self> {
        let said = out.with_extension("said");
        let child = Command::new("strace")
            .args(injection.args(out))
            .arg("-p")
            .arg(pid.as_raw_nonzero().to_string())
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(File::create(&said)?)
            .spawn()
            .context("cannot run strace")?;
        let tracer = Self { child };
        eventually(async || {
            let said = std::fs::read_to_string(&said)?;
            ensure!(said.contains("attached"), "strace does not get hold of it: {said}");
            Ok(())
        })
        .await?;
        Ok(tracer)
    }
}

impl Drop for Tracer {
    fn drop(&mut self) {
        // SIGINT would make strace detach. After SIGKILL the kernel detaches for it.
        self.child.kill().ok();
        self.child.wait().ok();
    }
}

/// Returns the lines of a trace from the changed call on. `None`: the call was not made yet.
pub fn since_injected(out: &Path) -> anyhow::Result<Option<Vec<String>>> {
    let text = std::fs::read(out).map(|bytes| String::from_utf8_lossy(&bytes).into_owned()).unwrap_or_default();
    let lines: Vec<String> = text.lines().map(str::to_owned).collect();
    let hit = lines.iter().position(|line| {
        line.contains("(INJECTED)") || line.contains("(DELAYED)") || line.contains("killed by SIGKILL")
    });
    Ok(hit.map(|hit| lines[hit..].to_vec()))
}
