//! The processes of many commands that one process runs, each command under a number.
//!
//! Orphans become children of this process. So all that is left of a command is a child of this process or descends
//! from one, and a look at the children is enough. A child belongs to the command whose process group or mark it has.
//!
//! **Invariant**: a child that has neither counts for every command, so no command is over while it may have one left.

use std::{
    collections::{HashMap, HashSet},
    os::unix::process::ExitStatusExt as _,
    process::ExitStatus,
};

use rustix::process::{
    Pid, Signal, WaitOptions, getpgid, getpid, kill_process_group, set_child_subreaper, test_kill_process_group, wait,
};

use super::{Process, child_of, dismiss, is_our_proc, offspring, send, variables};

/// The commands of this process.
#[derive(Debug)]
pub(crate) struct Family {
    commands: HashMap<u32, Command>,
    /// The children as of the last look. Their numbers are not reused before the next one, which reaps them.
    children: HashMap<Pid, Owner>,
    /// The child that watches the commands, until it is reaped.
    pub(crate) watchdog: Option<Pid>,
}

#[derive(Debug)]
struct Command {
    /// The process of the command, whose number is that of its group.
    first: Pid,
    /// False once the group was found empty. Its number may be another group's from then on.
    has_group: bool,
    /// A variable of the command and of no other, as `NAME=value`.
    mark: String,
    status: Option<ExitStatus>,
    /// The children that belong to the command.
    children: Vec<Pid>,
    /// The processes outside of its group that got TERM, and whether they had begun a program.
    terminated: HashSet<(Pid, bool)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Owner {
    /// The child is older than the commands, and is left alone.
    Foreign,
    Command(u32),
    /// One look has found no mark. A process has no environment while it begins a program, so it gets no signal yet.
    Unsure,
    Unknown,
}

impl Family {
    /// Makes this process the parent of orphaned descendants. Must be called before the first command is started.
    pub(crate) fn adopt() -> Self {
        // If the kernel or a sandbox refuses, the process groups are still controlled.
        let _ = set_child_subreaper(Some(getpid()));
        let children = offspring(getpid()).into_iter().map(|pid| (pid, Owner::Foreign)).collect();
        Self { commands: HashMap::new(), children, watchdog: None }
    }

    /// Returns the children that are older than the commands.
    pub(crate) fn foreign(&self) -> impl Iterator<Item = Pid> {
        self.owned_by(Owner::Foreign)
    }

    fn owned_by(&self, wanted: Owner) -> impl Iterator<Item = Pid> {
        self.children.iter().filter(move |(_, owner)| **owner == wanted).map(|(pid, _)| *pid)
    }

    /// Adds a command that was just started in a process group of its own.
    pub(crate) fn add(&mut self, number: u32, first: Pid, mark: String) {
        let (children, terminated) = (vec![first], HashSet::new());
        self.commands.insert(number, Command { first, has_group: true, mark, status: None, children, terminated });
        self.children.insert(first, Owner::Command(number));
    }

    pub(crate) fn dismiss_watchdog(&mut self) {
        self.watchdog.take().into_iter().for_each(dismiss);
    }

    pub(crate) fn has(&self, number: u32) -> bool {
        self.commands.contains_key(&number)
    }

    /// Reaps the children that have ended, and finds the commands of new ones.
    pub(crate) fn look(&mut self) {
        while let Ok(Some((pid, status))) = wait(WaitOptions::NOHANG) {
            self.watchdog.take_if(|watchdog| *watchdog == pid);
            if let Some(Owner::Command(number)) = self.children.remove(&pid)
                && let Some(command) = self.commands.get_mut(&number)
            {
                command.children.retain(|child| *child != pid);
                if pid == command.first {
                    command.status.get_or_insert(ExitStatus::from_raw(status.as_raw()));
                }
            }
        }
        for command in self.commands.values_mut().filter(|command| command.status.is_some()) {
            command.has_group &= test_kill_process_group(command.first) != Err(rustix::io::Errno::SRCH);
        }
        for pid in offspring(getpid()) {
            let unmarked = match self.children.get(&pid) {
                None if Some(pid) != self.watchdog => Owner::Unsure,
                Some(Owner::Unsure | Owner::Unknown) => Owner::Unknown,
                _ => continue,
            };
            let owner = self.assign(pid).map_or(unmarked, Owner::Command);
            self.children.insert(pid, owner);
        }
    }

    /// Gives a child to the command whose group or mark it has, and returns the number of that.
    fn assign(&mut self, pid: Pid) -> Option<u32> {
        let group = child_of(getpid(), pid)?.group;
        let by_group = self.commands.iter().find(|(_, command)| command.has_group && Some(command.first) == group);
        let (&number, _) = by_group.or_else(|| {
            let variables = variables(pid);
            self.commands.iter().find(|(_, command)| variables.contains(&command.mark))
        })?;
        self.commands.get_mut(&number)?.children.push(pid);
        Some(number)
    }

    /// Returns the exit status of a command, if the last look has found that it has ended.
    pub(crate) fn status(&self, number: u32) -> Option<ExitStatus> {
        self.commands.get(&number)?.status
    }

    /// Forgets a command of which the last look has found nothing left, and returns its exit status.
    pub(crate) fn remove_if_over(&mut self, number: u32) -> Option<ExitStatus> {
        let command = self.commands.get(&number)?;
        // Without /proc, only the group tells of other processes.
        let has_more = !command.children.is_empty() || (command.has_group && !is_our_proc());
        let status = command.status.filter(|_| !has_more)?;
        if self.children.values().any(|owner| matches!(owner, Owner::Unsure | Owner::Unknown)) {
            return None;
        }
        self.commands.remove(&number);
        Some(status)
    }

    /// Returns the processes of a command that have not ended, parents before their children.
    pub(crate) fn processes(&self, number: u32) -> Vec<Process> {
        let Some(command) = self.commands.get(&number) else { return Vec::new() };
        let roots = command.children.iter().copied().chain(self.owned_by(Owner::Unknown));
        let (mut found, mut left): (Vec<Process>, Vec<_>) = (Vec::new(), roots.map(|pid| (getpid(), pid)).collect());
        let mut seen = HashSet::new();
        while let Some((parent, pid)) = left.pop() {
            if let Some(process) = child_of(parent, pid).filter(|process| !process.zombie && seen.insert(pid)) {
                found.push(process);
                left.extend(offspring(pid).into_iter().map(|child| (pid, child)));
            }
        }
        found
    }

    /// Sends a signal to the process group of a command, and to the command if it has left that.
    pub(crate) fn signal(&self, number: u32, signal: Signal) {
        let Some(command) = self.commands.get(&number) else { return };
        // The next look tells what has become of a signal.
        if command.status.is_none() && getpgid(Some(command.first)).is_ok_and(|group| group != command.first) {
            let _ = rustix::process::kill_process(command.first, signal);
        }
        if command.has_group {
            let _ = kill_process_group(command.first, signal);
        }
    }

    /// Sends a signal to all processes of a command. Those that are being started meanwhile are missed.
    pub(crate) fn signal_all(&self, number: u32, signal: Signal) {
        let processes = self.processes(number);
        self.signal(number, signal);
        for process in processes {
            send(process, &[signal]);
        }
    }

    /// Sends TERM and CONT to the processes of a command outside of its group, as `Tree::terminate` does.
    pub(crate) fn terminate_rest(&mut self, number: u32) {
        let processes = self.processes(number);
        let Some(command) = self.commands.get_mut(&number) else { return };
        let is_first = command.terminated.is_empty();
        for process in processes {
            let is_due = process.group != Some(command.first) && (is_first || process.parent == Some(getpid()));
            if is_due && command.terminated.insert((process.pid, process.has_program)) {
                send(process, &[Signal::TERM, Signal::CONT]);
            }
        }
    }
}
