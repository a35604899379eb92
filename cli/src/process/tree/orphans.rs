//! Finds the processes of a command for its guard, which is not their ancestor.
//!
//! A process counts if it is in the process group of the command, if it was a descendant of `tenure exec` at the last
//! look, if it has the environment of the command, or if it descends from one that counts.

use std::fs;

use rustix::{
    io::Errno,
    process::{Pid, Signal, getpid, getppid, kill_process_group, test_kill_process_group},
};

use super::{Process, below, child_of, children, is_our_proc, only_zombies_in, send, visible};

/// The processes of a command, as far as they are known.
#[derive(Debug)]
pub(crate) struct Orphans {
    /// The process group of the command, until it was found empty.
    group: Option<Pid>,
    /// The descendants of `tenure exec` that are older than the command, and are left alone.
    foreign: Vec<Pid>,
    known: Vec<Process>,
}

impl Orphans {
    pub(crate) fn new(group: Pid, foreign: Vec<Pid>) -> Self {
        Self { group: Some(group), foreign, known: Vec::new() }
    }

    /// Notes the descendants of `exec` while that is the parent of this process. It reads only their part of /proc.
    pub(crate) fn track(&mut self, exec: Pid) {
        self.group.take_if(|group| test_kill_process_group(*group) == Err(Errno::SRCH));
        let found = self.descendants(vec![exec]);
        if getppid() == Some(exec) {
            self.known = found;
        }
    }

    /// Adds the processes that have all of these variables in their environment, each given as `NAME=value`.
    pub(crate) fn add_marked(&mut self, marks: &[String]) {
        let is_marked = |process: &Process| {
            let all = fs::read(format!("/proc/{}/environ", process.pid.as_raw_nonzero())).unwrap_or_default();
            marks.iter().all(|mark| all.split(|byte| *byte == 0).any(|variable| variable == mark.as_bytes()))
        };
        self.known.extend(visible().into_iter().filter(is_marked));
    }

    /// Sends KILL to all processes. Returns those that were still there, or `None` if nothing is left.
    pub(crate) fn kill(&mut self) -> Option<Vec<Process>> {
        self.group.take_if(|group| test_kill_process_group(*group) == Err(Errno::SRCH) || only_zombies_in(*group));
        let table = visible();
        let lives =
            |old: &&Process| is_our_proc() && child_of(getpid(), old.pid).is_some_and(|now| now.is(old) && !now.zombie);
        let mut left: Vec<Process> = self.known.iter().filter(lives).copied().collect();
        left.extend(table.iter().filter(|process| process.group.is_some() && process.group == self.group));
        // Children are found before their parents die, because nothing leads to them afterwards.
        let parents: Vec<Pid> = left.iter().map(|process| process.pid).collect();
        left.extend(parents.iter().flat_map(|parent| below(*parent, &table, |_| false)));
        left.extend(self.descendants(parents));
        left.retain(|process| !process.zombie);
        left.sort_by_key(|process| process.pid.as_raw_nonzero());
        left.dedup_by_key(|process| process.pid);
        if let Some(group) = self.group {
            // The next look tells what has become of the signal.
            let _ = kill_process_group(group, Signal::KILL);
        }
        for process in &left {
            send(*process, &[Signal::KILL]);
        }
        self.known.clone_from(&left);
        (self.group.is_some() || !left.is_empty()).then_some(left)
    }

    fn descendants(&self, mut parents: Vec<Pid>) -> Vec<Process> {
        let mut found: Vec<Process> = Vec::new();
        while let Some(parent) = parents.pop().filter(|_| is_our_proc()) {
            for pid in children(parent) {
                let is_new = pid != getpid() && !self.foreign.contains(&pid) && found.iter().all(|old| old.pid != pid);
                if let Some(child) = child_of(parent, pid).filter(|_| is_new) {
                    found.push(child);
                    parents.push(pid);
                }
            }
        }
        found
    }
}
