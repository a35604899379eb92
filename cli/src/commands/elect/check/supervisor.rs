//! The process between `tenure elect` and one run of its check. It writes the wait status of the command to stdout.
//!
//! **Invariant**: it exits only when no descendant is left, except [`Spared`] ones. It ends them when the command has
//! ended, or when its stdin closes, which happens at the timeout and at any end of `tenure elect`, also by KILL.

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
use crate::process::tree::{Process, Tree, only_zombies_in, send};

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
    let spared = match word.to_str()? {
        WORD => Spared::Nothing,
        WORD_KEEP_DAEMONS => Spared::OutsideGroup,
        _ => return None,
    };
    Some(match supervise(command, spared) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => Failed::from(error).report(),
    })
}

/// The processes that may outlive a check.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Spared {
    Nothing,
    /// Processes that have left the check's session, and have closed or redirected its stderr.
    Daemons,
    /// Processes that have left the check's process group.
    OutsideGroup,
}

fn supervise(command: &OsStr, spared: Spared) -> io::Result<()> {
    let mut descendants = Descendants::adopt(spared);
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
        if status.success() && spared == Spared::Nothing {
            descendants.spared = Spared::Daemons;
        }
        io::stdout().write_all(&status.into_raw().to_be_bytes())?;
        io::stdout().flush()?;
    }
    Ok(())
}

/// The command and all that it has started. Dropping this ends them.
struct Descendants {
    /// The process group of the command. On other systems than Linux, the processes that leave it are not found.
    group: Option<Pid>,
    spared: Spared,
    #[cfg(target_os = "linux")]
    tree: Tree,
}

impl Descendants {
    fn adopt(spared: Spared) -> Self {
        Self {
            group: None,
            spared,
            #[cfg(target_os = "linux")]
            tree: Tree::adopt(),
        }
    }

    /// Returns the processes to stop in addition to the process group.
    #[cfg(target_os = "linux")]
    fn leftovers(&self) -> impl Iterator<Item = Process> {
        self.tree.processes().into_iter().filter(|process| match self.spared {
            Spared::Nothing => true,
            Spared::Daemons => process.is_in_our_session() || process.has_our_stderr(),
            Spared::OutsideGroup => false,
        })
    }

    /// Tells whether a process is left that must be stopped.
    fn remain(&mut self) -> bool {
        // The number of an empty group may be given to another one.
        self.group.take_if(|group| test_kill_process_group(*group).is_err());
        #[cfg(target_os = "linux")]
        {
            self.tree.reap(None);
            !self.tree.is_empty()
                && (self.spared == Spared::Nothing
                    || self.group.is_some_and(|group| !only_zombies_in(group))
                    || self.leftovers().next().is_some())
        }
        #[cfg(not(target_os = "linux"))]
        self.group.is_some()
    }

    fn signal(&self, signal: Signal) {
        // The next look tells what has become of the signal.
        #[cfg(target_os = "linux")]
        for process in self.leftovers() {
            send(process, &[signal]);
        }
        if let Some(group) = self.group {
            let _ = kill_process_group(group, signal);
        }
    }
}

impl Drop for Descendants {
    fn drop(&mut self) {
        let ended = clock::readings();
        while self.spared != Spared::Nothing && self.remain() && clock::since(ended) < DETACH_TIMEOUT {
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
