//! Starts and signals the command that `tenure exec` runs. The command has a process group of its own, so that one
//! signal reaches all of it, and it gets the terminal when it needs it. `tree.rs` finds processes that left the group.
//!
//! **Invariant**: the command does not outlive `tenure exec`. If `tenure exec` is killed, the kernel kills the command,
//! and the watchdog (`supervise/watchdog.rs`) deals with the rest.
//!
//! Setting that up between fork and exec would need unsafe code. So the child process runs `tenure` first, which sets
//! up its own process and then replaces itself by the command.

use std::{
    ffi::OsString,
    fs::{File, OpenOptions},
    io::{self, PipeReader, Read as _, Write as _},
    os::fd::AsRawFd as _,
    os::unix::process::{CommandExt as _, ExitStatusExt as _},
    process::{self, Command, ExitCode, ExitStatus, Stdio},
};

use rustix::{
    io::Errno,
    process::{
        Pid, Signal, WaitId, WaitIdOptions, getpgid, getpgrp, getppid, kill_current_process_group, kill_process,
        kill_process_group, set_parent_process_death_signal, setpgid, test_kill_process_group, waitid,
    },
    termios::{tcgetpgrp, tcsetpgrp},
};

use crate::{
    base::fail::{Failed, exec_code},
    process::{
        signals::{Inherited, suspend_ourselves, under_job_control},
        tree::{Process, Tree, is_our_proc, only_zombies_in, pid_from, pid_of, send},
    },
};

/// The argument that makes `tenure` set up its process and replace itself by the command.
pub(crate) const SHIM: &str = "__exec-child";
/// The variable with the path of a pipe, to which that process writes why the command did not start.
const REPORT: &str = "TENURE_START_REPORT";
/// The number of searches for processes that are started while the command is being stopped.
const MAX_STOP_ROUNDS: usize = 10;

/// Replaces this process by the command, given `PARENT_PID CMD...`. It returns only if that fails, with the exit code
/// that shells use.
pub(crate) fn shim(mut words: impl Iterator<Item = OsString>) -> ExitCode {
    let parent = words.next().and_then(|word| word.to_str()?.parse().ok()).and_then(pid_from);
    let Some(program) = words.next() else { return ExitCode::from(exec_code::NOT_RUN) };
    // This setting survives exec, except for set-user-id programs.
    let bound = set_parent_process_death_signal(Some(Signal::KILL));
    if let Err(error) = bound {
        Failed::Refused(format!("not run: cannot ensure that the command exits with tenure exec: {error}")).print();
    }
    if bound.is_err() || parent.is_none() || getppid() != parent {
        return ExitCode::from(exec_code::NOT_RUN);
    }
    let report = std::env::var_os(REPORT);
    let error = Command::new(&program).args(words).env_remove(REPORT).exec();
    if let Some(pipe) = report {
        // Without the report, the exit code counts as that of the command.
        let _ = OpenOptions::new().write(true).open(pipe).and_then(|mut pipe| write!(pipe, "{error}"));
    }
    let code = if error.kind() == io::ErrorKind::NotFound { exec_code::NOT_FOUND } else { exec_code::NOT_EXECUTABLE };
    Failed::Refused(format!("{}: {error}", program.display())).print();
    ExitCode::from(code)
}

/// Returns the exit code that shells report for this status.
pub(crate) fn exit_code(status: ExitStatus) -> u8 {
    let signal = || {
        status
            .signal()
            .and_then(|signal| u8::try_from(signal).ok())
            .map_or(u8::MAX, |signal| exec_code::SIGNALLED.saturating_add(signal))
    };
    status.code().map_or_else(signal, |code| u8::try_from(code & 0xff).unwrap_or(u8::MAX))
}

/// Starts a command in a process group of its own. A variable without a value is removed from its environment.
pub(crate) fn start(
    command: &[OsString],
    environment: &[(&str, Option<String>)],
    inherited: Inherited,
    stdin: Stdio,
) -> io::Result<process::Child> {
    // An upgrade may have replaced the file of this program during the wait. This link still leads to the old one.
    let mut shim = Command::new("/proc/self/exe");
    shim.arg(SHIM).arg(process::id().to_string()).args(command);
    for (key, value) in environment {
        match value {
            Some(value) => shim.env(key, value),
            None => shim.env_remove(key),
        };
    }
    shim.stdin(stdin).process_group(0);
    inherited.lend(|| shim.spawn())
}

/// A running command, with everything that it has started.
#[derive(Debug)]
pub(crate) struct Child {
    process: process::Child,
    report: PipeReader,
    group: Pid,
    tree: Tree,
    terminal: Option<File>,
    /// True once the command itself is reaped.
    has_ended: bool,
    /// True once the process group was found empty. Its number may be another group's from then on.
    group_is_gone: bool,
    /// True once the watchdog was dismissed for good.
    is_unwatched: bool,
    has_refused_kill: bool,
    suspended: bool,
    /// The processes that were stopped together with this one.
    stopped: Vec<Process>,
    /// The processes that have kept this one from stopping, until the caller has taken them.
    unstoppable: Option<Vec<Process>>,
    /// True if the command is stopped because it needs the terminal, and this process could not stop with it.
    waits_for_terminal: bool,
}

impl Child {
    pub(crate) fn spawn(
        command: &[OsString],
        environment: &[(&str, Option<String>)],
        inherited: Inherited,
    ) -> io::Result<Self> {
        let tree = Tree::adopt();
        // The pipe is opened by its path, so that the command inherits no descriptor.
        let (report, _) = io::pipe()?;
        let path = is_our_proc().then(|| format!("/proc/{}/fd/{}", process::id(), report.as_raw_fd()));
        let process = start(command, &[environment, &[(REPORT, path)]].concat(), inherited, Stdio::inherit())?;
        Ok(Self {
            group: pid_of(&process)?,
            process,
            report,
            tree,
            terminal: None,
            has_ended: false,
            group_is_gone: false,
            is_unwatched: false,
            has_refused_kill: false,
            suspended: false,
            stopped: Vec::new(),
            unstoppable: None,
            waits_for_terminal: false,
        })
    }

    /// Returns the error with which the command did not start. Must be called after its end.
    pub(crate) fn start_error(&mut self) -> Option<String> {
        let mut error = String::new();
        rustix::io::ioctl_fionbio(&self.report, true).ok()?;
        self.report.read_to_string(&mut error).ok().filter(|length| *length > 0).map(|_| error)
    }

    /// Returns the process group of the command, and the descendants of this process that are no part of it.
    pub(crate) fn group_and_foreign(&self) -> (Pid, Vec<Pid>) {
        (self.group, self.tree.foreign().collect())
    }

    pub(crate) fn needs_watchdog(&self) -> bool {
        self.tree.watchdog.is_none() && !self.is_unwatched
    }

    /// Notes that a child of this process is the watchdog, and no part of the command.
    pub(crate) fn set_watchdog(&mut self, watchdog: Pid) {
        self.tree.watchdog = Some(watchdog);
    }

    pub(crate) fn dismiss_watchdog(&mut self) {
        self.is_unwatched = true;
        self.tree.dismiss_watchdog();
    }

    /// Sends a signal to the process group, and to the command if it has left that. Returns false if all of these
    /// processes refuse it.
    pub(crate) fn signal(&mut self, signal: Signal) -> bool {
        let has_left = !self.has_ended && getpgid(Some(self.group)).is_ok_and(|group| group != self.group);
        let reached_command = has_left && kill_process(self.group, signal).is_ok();
        let refused = self.has_group() && kill_process_group(self.group, signal) == Err(Errno::PERM);
        reached_command || !refused
    }

    /// Tells whether the process group of the command still exists.
    fn has_group(&mut self) -> bool {
        self.group_is_gone |= self.has_ended && test_kill_process_group(self.group) == Err(Errno::SRCH);
        !self.group_is_gone
    }

    /// Returns the processes of the command that have not ended, as far as /proc tells.
    pub(crate) fn processes(&self) -> Vec<Process> {
        self.tree.processes()
    }

    /// Tells whether something of the command may run, given its [`Child::processes`].
    pub(crate) fn may_run(&mut self, processes: &[Process]) -> bool {
        !processes.is_empty() || if self.has_ended { self.leaves_something() } else { !is_our_proc() }
    }

    /// Sends TERM to the processes that the command started outside of its process group. Must be repeated, as
    /// [`Tree::terminate`] explains.
    pub(crate) fn terminate_rest(&mut self) {
        self.tree.terminate(self.group);
    }

    /// Kills the command and everything that it started. Processes that are being started meanwhile are missed, so this
    /// must be repeated until [`Child::leaves_something`] is false.
    pub(crate) fn kill(&mut self) {
        self.has_refused_kill |= !self.signal(Signal::KILL);
        for process in self.processes() {
            self.has_refused_kill |= !send(process, &[Signal::KILL]);
        }
    }

    /// Tells whether a process of the command has ever refused KILL.
    pub(crate) fn has_refused_kill(&self) -> bool {
        self.has_refused_kill
    }

    /// Tells whether a process that the command started is left after the command itself has ended.
    pub(crate) fn leaves_something(&mut self) -> bool {
        self.tree.reap(None);
        if self.has_group() && !only_zombies_in(self.group) {
            return true;
        }
        let was_watched = self.tree.watchdog.is_some();
        let is_empty = self.tree.is_empty();
        self.is_unwatched |= was_watched && self.tree.watchdog.is_none();
        !is_empty
    }

    /// Returns the exit status if the command has ended. Must be called after each SIGCHLD until then. A command that
    /// has stopped because it needs the terminal gets the terminal.
    pub(crate) fn poll(&mut self) -> io::Result<Option<ExitStatus>> {
        self.tree.reap(Some(self.group));
        if self.waits_for_terminal && self.lend_the_terminal() {
            self.waits_for_terminal = false;
            self.signal(Signal::CONT);
        }
        let options = WaitIdOptions::EXITED | WaitIdOptions::STOPPED | WaitIdOptions::NOHANG;
        // NOWAIT leaves the zombie in place. It reserves the number of the group, which `take_the_terminal_back` joins.
        let Some(news) = waitid(WaitId::Pid(self.group), options | WaitIdOptions::NOWAIT)? else { return Ok(None) };
        if news.stopped() {
            let _ = waitid(WaitId::Pid(self.group), WaitIdOptions::STOPPED | WaitIdOptions::NOHANG)?;
            self.stopped(news.stopping_signal().and_then(Signal::from_named_raw));
            return Ok(None);
        }
        self.take_the_terminal_back();
        (self.has_ended, self.waits_for_terminal) = (true, false);
        self.process.wait().map(Some)
    }

    /// Stops the command and this process after Ctrl-Z. The command must not run while nobody renews its lease.
    pub(crate) fn suspend(&mut self) {
        if under_job_control() && self.stop_everything() {
            suspend_ourselves();
        }
    }

    /// Stops this process and its process group after the command was stopped at its terminal. The terminal would have
    /// stopped them too if the command had no process group of its own.
    fn suspend_all(&mut self) {
        if !under_job_control() {
            self.signal(Signal::CONT);
        } else if self.stop_everything() {
            let _ = kill_current_process_group(Signal::STOP);
        } else if self.has_the_terminal() {
            self.signal(Signal::CONT);
        } else {
            self.waits_for_terminal = true;
        }
    }

    /// Stops all processes of the command. Returns false, and stops none, if one that runs refuses signals.
    fn stop_everything(&mut self) -> bool {
        let running = || self.tree.processes().into_iter().filter(|process| !process.stopped);
        let unstoppable: Vec<_> = running().filter(Process::refuses_signals).collect();
        if !unstoppable.is_empty() {
            self.unstoppable = Some(unstoppable);
            return false;
        }
        // A process may start another one before the signal arrives.
        for _ in 0..MAX_STOP_ROUNDS {
            let new: Vec<_> = running().filter(|new| self.stopped.iter().all(|old| old.pid != new.pid)).collect();
            if new.is_empty() {
                break;
            }
            self.stopped.extend(new.into_iter().filter(|process| send(*process, &[Signal::STOP])));
        }
        self.signal(Signal::STOP);
        self.suspended = true;
        true
    }

    /// Returns the processes that have kept this one from stopping since the last call.
    pub(crate) fn take_unstoppable(&mut self) -> Option<Vec<Process>> {
        self.unstoppable.take()
    }

    /// Tells whether [`Child::poll`] must be called now and then, because no signal says when the terminal is free.
    pub(crate) fn waits_for_terminal(&self) -> bool {
        self.waits_for_terminal
    }

    /// Continues the command after this process was continued. The caller must check the lease first.
    pub(crate) fn resume(&mut self) {
        if std::mem::take(&mut self.suspended) {
            if self.terminal.is_some() {
                self.lend_the_terminal();
            }
            // Children come first, so that a shell among the processes does not find its jobs stopped.
            for process in self.stopped.drain(..).rev() {
                send(process, &[Signal::CONT]);
            }
            self.signal(Signal::CONT);
        }
    }

    fn stopped(&mut self, by: Option<Signal>) {
        match by {
            Some(Signal::TTIN | Signal::TTOU) if self.lend_the_terminal() => {
                self.signal(Signal::CONT);
            }
            // Two cases stop this process, too: the command needs a terminal that this process cannot lend because it
            // runs in the background, or the command was stopped at the terminal that it has (Ctrl-Z).
            Some(Signal::TTIN | Signal::TTOU) if self.terminal.is_some() => self.suspend_all(),
            _ if self.has_the_terminal() => self.suspend_all(),
            // Somebody else stopped the command with `kill -STOP`, and will continue it.
            _ => {}
        }
    }

    fn has_the_terminal(&self) -> bool {
        self.terminal.as_ref().is_some_and(|terminal| tcgetpgrp(terminal) == Ok(self.group))
    }

    /// Makes the command the foreground process group, which alone may read from the terminal. Returns whether it
    /// worked.
    fn lend_the_terminal(&mut self) -> bool {
        let Ok(terminal) = OpenOptions::new().read(true).write(true).open("/dev/tty") else { return false };
        let lent = tcgetpgrp(&terminal) == Ok(getpgrp()) && tcsetpgrp(&terminal, self.group).is_ok();
        self.terminal = Some(terminal);
        lent
    }

    /// Makes the group of this process the foreground group again, for the next command of a script. Only a process of
    /// the foreground group can do that without being stopped, so this process joins that group for a moment.
    fn take_the_terminal_back(&mut self) {
        if self.has_the_terminal()
            && let Some(terminal) = self.terminal.take()
        {
            let own = getpgrp();
            if setpgid(None, Some(self.group)).is_ok() {
                let _ = tcsetpgrp(&terminal, own);
                let _ = setpgid(None, Some(own));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exit_codes_match_those_of_shells() {
        assert_eq!(exit_code(ExitStatus::from_raw(0)), 0);
        assert_eq!(exit_code(ExitStatus::from_raw(7 << 8)), 7);
        assert_eq!(exit_code(ExitStatus::from_raw(Signal::TERM.as_raw())), 143);
        assert_eq!(exit_code(ExitStatus::from_raw(Signal::KILL.as_raw())), 137);
    }
}
