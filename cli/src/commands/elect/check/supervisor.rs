//! The process between `tenure elect` and one run of its check. It writes the wait status of the command to stdout,
//! followed by one byte if it stops a daemon of a successful check.
//!
//! **Invariant**: it exits only when no descendant is left. It ends them when the command has ended, or when its stdin
//! closes, which happens at the timeout and at any end of `tenure elect`, also by KILL. `--check-keep-daemons` exempts
//! daemons, which are the processes that have left the command's process group.

use std::{
    ffi::OsStr,
    io::{self, Read as _, Write as _},
    os::unix::process::{CommandExt as _, ExitStatusExt as _},
    path::PathBuf,
    process::{Command, ExitCode, Stdio},
    sync::mpsc,
    thread,
    time::Duration,
};

use rustix::process::{Pid, Signal, kill_process_group, test_kill_process_group};

use crate::base::{clock, fail::Failed};
#[cfg(target_os = "linux")]
use crate::process::tree::{Tree, only_zombies_in, send};

/// The argument that makes `tenure` a supervisor. Users never type it.
pub(super) const WORD: &str = "__check";
/// Replaces [`WORD`] with `--check-keep-daemons`.
pub(super) const WORD_KEEP_DAEMONS: &str = "__check-keep-daemons";
/// The time that a daemon has to detach. Its parent usually exits first.
const DETACH_TIMEOUT: Duration = Duration::from_millis(500);
/// The time between INT and KILL. At INT, psql cancels its query, which would otherwise keep its connection.
const GRACE: Duration = Duration::from_millis(500);
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// The time between two attempts to end processes that have outlasted KILL.
const SLOW_POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Returns a path of this program. The link in /proc leads to it even after an upgrade has replaced the file.
pub(super) fn program() -> PathBuf {
    let link = PathBuf::from("/proc/self/exe");
    if link.exists() {
        return link;
    }
    std::env::current_exe().unwrap_or_else(|_| std::env::args_os().next().unwrap_or_default().into())
}

/// Runs the supervisor if `word`, the first argument of this process, requests one.
pub(crate) fn run_if_requested(word: &OsStr, command: &OsStr) -> Option<ExitCode> {
    let keeps_daemons = match word.to_str()? {
        WORD => false,
        WORD_KEEP_DAEMONS => true,
        _ => return None,
    };
    Some(match supervise(command, keeps_daemons) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => Failed::from(error).report(),
    })
}

fn supervise(command: &OsStr, keeps_daemons: bool) -> io::Result<()> {
    let mut descendants = Descendants::adopt(keeps_daemons);
    let (ended, end) = mpsc::channel();
    let given_up = ended.clone();
    thread::Builder::new().spawn(move || {
        let _ = io::stdin().read_exact(&mut [0]);
        let _ = given_up.send(None);
    })?;
    let mut shell = Command::new("/bin/sh");
    shell.arg("-c").arg(command).stdin(Stdio::null()).stdout(Stdio::null()).process_group(0);
    let mut shell = shell.spawn()?;
    descendants.group = Pid::from_raw(shell.id().cast_signed());
    thread::Builder::new().spawn(move || ended.send(shell.wait().ok()))?;
    if let Ok(Some(status)) = end.recv() {
        descendants.reports_daemon = status.success();
        io::stdout().write_all(&status.into_raw().to_be_bytes())?;
        io::stdout().flush()?;
    }
    Ok(())
}

/// The command and all that it has started. Dropping this ends them.
struct Descendants {
    /// The process group of the command. On other systems than Linux, the processes that leave it are not found.
    group: Option<Pid>,
    keeps_daemons: bool,
    /// True if the check has succeeded, and no stopped daemon has been reported yet.
    reports_daemon: bool,
    #[cfg(target_os = "linux")]
    tree: Tree,
}

impl Descendants {
    fn adopt(keeps_daemons: bool) -> Self {
        Self {
            group: None,
            keeps_daemons,
            reports_daemon: false,
            #[cfg(target_os = "linux")]
            tree: Tree::adopt(),
        }
    }

    /// Tells whether a process is left that must be stopped.
    fn remain(&mut self) -> bool {
        // The number of an empty group may be given to another one.
        self.group.take_if(|group| test_kill_process_group(*group).is_err());
        #[cfg(target_os = "linux")]
        {
            self.tree.reap(None);
            !self.tree.is_empty() && (!self.keeps_daemons || self.group.is_some_and(|group| !only_zombies_in(group)))
        }
        #[cfg(not(target_os = "linux"))]
        self.group.is_some()
    }

    fn signal(&mut self, signal: Signal) {
        // The next look tells what has become of the signal.
        #[cfg(target_os = "linux")]
        if !self.keeps_daemons {
            for process in self.tree.processes() {
                if self.reports_daemon && process.is_outside(self.group) {
                    self.reports_daemon = false;
                    let _ = io::stdout().write_all(&[1]).and_then(|()| io::stdout().flush());
                }
                send(process, &[signal]);
            }
        }
        if let Some(group) = self.group {
            let _ = kill_process_group(group, signal);
        }
    }
}

impl Drop for Descendants {
    fn drop(&mut self) {
        let ended = clock::readings();
        while self.keeps_daemons && self.remain() && clock::since(ended) < DETACH_TIMEOUT {
            thread::sleep(POLL_INTERVAL);
        }
        let begun = clock::readings();
        if self.remain() {
            self.signal(Signal::INT);
        }
        while self.remain() {
            let waited = clock::since(begun);
            if waited >= GRACE {
                self.signal(Signal::KILL);
            }
            thread::sleep(if waited < 3 * GRACE { POLL_INTERVAL } else { SLOW_POLL_INTERVAL });
        }
    }
}
