//! The process between `tenure elect` and one run of its check. It writes the wait status of the command to stdout.
//!
//! **Invariant**: it exits only when no descendant is left. It ends them when the command has ended, or when its stdin
//! closes, which happens at the timeout and at any end of `tenure elect`, also by KILL.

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
use crate::process::tree::{Tree, send};

/// The argument that makes `tenure` a supervisor. Users never type it.
pub(crate) const WORD: &str = "__check";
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

pub(crate) fn main(command: &OsStr) -> ExitCode {
    match supervise(command) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => Failed::from(error).report(),
    }
}

fn supervise(command: &OsStr) -> io::Result<()> {
    let mut descendants = Descendants::adopt();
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
        io::stdout().write_all(&status.into_raw().to_be_bytes())?;
        io::stdout().flush()?;
    }
    Ok(())
}

/// The command and all that it has started. Dropping this ends them.
struct Descendants {
    /// The process group of the command. On other systems than Linux, the processes that leave it are not found.
    group: Option<Pid>,
    #[cfg(target_os = "linux")]
    tree: Tree,
}

impl Descendants {
    fn adopt() -> Self {
        Self {
            group: None,
            #[cfg(target_os = "linux")]
            tree: Tree::adopt(),
        }
    }

    /// Tells whether a process is left.
    fn remain(&mut self) -> bool {
        // The number of an empty group may be given to another one.
        self.group.take_if(|group| test_kill_process_group(*group).is_err());
        #[cfg(target_os = "linux")]
        {
            self.tree.reap(None);
            !self.tree.is_empty()
        }
        #[cfg(not(target_os = "linux"))]
        self.group.is_some()
    }

    fn signal(&self, signal: Signal) {
        // The next look tells what has become of the signal.
        #[cfg(target_os = "linux")]
        for process in self.tree.processes() {
            send(process, &[signal]);
        }
        if let Some(group) = self.group {
            let _ = kill_process_group(group, signal);
        }
    }
}

impl Drop for Descendants {
    fn drop(&mut self) {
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
