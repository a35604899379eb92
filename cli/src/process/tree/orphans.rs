//! Finds the processes of a command for its watchdog, which is not their ancestor.
//!
//! A process counts if it is in the process group of the command, if it was a descendant of `tenure exec` at the last
//! look, if it has the environment of the command, or if it descends from one that counts.

use std::collections::HashSet;

use rustix::{
    io::Errno,
    process::{Pid, Signal, getpid, getppid, kill_process_group, test_kill_process_group},
};

use super::{Process, below, child_of, children, is_our_proc, send, variables, visible};

/// The processes of a command, as far as they are known.
#[derive(Debug)]
pub(crate) struct Orphans {
    /// The process group of the command, or those of the commands of a worker, until they were found empty.
    groups: HashSet<Pid>,
    /// The descendants of `tenure exec` that are older than the command, and are left alone.
    foreign: Vec<Pid>,
    known: Vec<Process>,
}

impl Orphans {
    pub(crate) fn new(foreign: Vec<Pid>) -> Self {
        Self { groups: HashSet::new(), foreign, known: Vec::new() }
    }

    pub(crate) fn add_groups(&mut self, groups: impl IntoIterator<Item = Pid>) {
        self.groups.extend(groups);
    }

    pub(crate) fn add(&mut self, more: &Self) {
        self.groups.extend(&more.groups);
        self.known.extend(&more.known);
    }

    /// Returns the number of processes at the last look.
    pub(crate) fn count(&self) -> usize {
        self.known.len()
    }

    /// Notes the descendants of `exec` while that is the parent of this process. It reads only their part of /proc.
    pub(crate) fn track(&mut self, exec: Pid) {
        self.groups.retain(|group| test_kill_process_group(*group) != Err(Errno::SRCH));
        let found = self.descendants(vec![exec]);
        if getppid() == Some(exec) {
            self.known = found;
        }
    }

    /// Adds the processes that have the variable `lease` and one of `tokens` in their environment, as `NAME=value`.
    pub(crate) fn add_marked(&mut self, lease: &str, tokens: &HashSet<String>) {
        let is_marked = |process: &Process| {
            let all = variables(process.pid);
            all.contains(lease) && !all.is_disjoint(tokens)
        };
        self.known.extend(visible().into_iter().filter(is_marked));
    }

    /// Sends KILL to all processes. Returns those that were still there, or `None` if nothing is left.
    pub(crate) fn kill(&mut self) -> Option<Vec<Process>> {
        let table = visible();
        let groups_of = |zombie| -> HashSet<Pid> {
            table.iter().filter(|process| process.zombie == zombie).filter_map(|process| process.group).collect()
        };
        let (with_zombies, with_others) = (groups_of(true), groups_of(false));
        self.groups.retain(|group| match test_kill_process_group(*group) {
            Ok(()) => with_others.contains(group) || !with_zombies.contains(group),
            Err(error) => error != Errno::SRCH,
        });
        let lives =
            |old: &&Process| is_our_proc() && child_of(getpid(), old.pid).is_some_and(|now| now.is(old) && !now.zombie);
        let mut left: Vec<Process> = self.known.iter().filter(lives).copied().collect();
        left.extend(table.iter().filter(|process| process.group.is_some_and(|group| self.groups.contains(&group))));
        // Children are found before their parents die, because nothing leads to them afterwards.
        let parents: Vec<Pid> = left.iter().map(|process| process.pid).collect();
        left.extend(parents.iter().flat_map(|parent| below(*parent, &table, |_| false)));
        left.extend(self.descendants(parents));
        left.retain(|process| !process.zombie);
        left.sort_by_key(|process| process.pid.as_raw_nonzero());
        left.dedup_by_key(|process| process.pid);
        for &group in &self.groups {
            // The next look tells what has become of the signal.
            let _ = kill_process_group(group, Signal::KILL);
        }
        for process in &left {
            send(*process, &[Signal::KILL]);
        }
        self.known.clone_from(&left);
        (!self.groups.is_empty() || !left.is_empty()).then_some(left)
    }

    fn descendants(&self, mut parents: Vec<Pid>) -> Vec<Process> {
        let (mut found, mut seen) = (Vec::new(), HashSet::new());
        while let Some(parent) = parents.pop().filter(|_| is_our_proc()) {
            for pid in children(parent) {
                let is_new = pid != getpid() && !self.foreign.contains(&pid) && seen.insert(pid);
                if let Some(child) = child_of(parent, pid).filter(|_| is_new) {
                    found.push(child);
                    parents.push(pid);
                }
            }
        }
        found
    }
}
