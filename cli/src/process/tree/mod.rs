//! Finds and signals all descendants of `tenure exec`: its command and everything that the command started, in any
//! process group or session.
//!
//! The kernel hands orphans to the nearest ancestor that asked for them (PR_SET_CHILD_SUBREAPER), so a process stays a
//! descendant when its parent ends.
//!
//! **Invariant**: only descendants are signalled. The kernel reuses process numbers, so each process is checked again
//! right before the signal.

mod family;
mod orphans;

use std::{collections::HashSet, fs, io, path::Path};

use nix::sys::wait::{Id, WaitPidFlag, waitid as waitid_of};
use rustix::{
    io::Errno,
    process::{
        Pid, PidfdFlags, Signal, WaitId, WaitIdOptions, getpid, kill_process, pidfd_open, pidfd_send_signal,
        set_child_subreaper, test_kill_process, test_kill_process_group, waitid,
    },
};

pub(crate) use self::{family::Family, orphans::Orphans};

/// The descendants of this process.
#[derive(Debug)]
pub(crate) struct Tree {
    /// The descendants that this process had before it started the command, for example those of a shell that replaced
    /// itself by `tenure`. They are left alone.
    before: Vec<Process>,
    /// True if this process had children then, whether /proc shows them or not.
    had_children: bool,
    /// The child that watches the command, until it is reaped. It is no part of the command.
    pub(crate) watchdog: Option<Pid>,
    /// The processes that got TERM from [`Tree::terminate`], by number, start time, and whether they had begun a program.
    terminated: HashSet<(Pid, u64, bool)>,
}

/// An entry of the process table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Process {
    pub(crate) pid: Pid,
    parent: Option<Pid>,
    group: Option<Pid>,
    /// True if the process has ended, with all of its threads, and waits to be reaped.
    zombie: bool,
    /// True if a signal has stopped the process.
    pub(crate) stopped: bool,
    /// True if the process has begun a program of its own since it was forked.
    has_program: bool,
    /// The start time, in clock ticks since the machine booted. `None`: /proc hides the process.
    started: Option<u64>,
}

impl Process {
    /// Returns the entry of a child that /proc hides, as it does with those of other users under `hidepid`.
    fn hidden(pid: Pid, parent: Pid) -> Self {
        let group = nix::unistd::getpgid(Some(named(pid))).ok().and_then(|group| Pid::from_raw(group.as_raw()));
        Self { pid, parent: Some(parent), group, zombie: false, stopped: false, has_program: true, started: None }
    }

    fn is(&self, other: &Self) -> bool {
        self.pid == other.pid && self.started.zip(other.started).is_none_or(|(one, other)| one == other)
    }

    pub(crate) fn name(&self) -> Option<String> {
        let name = fs::read(format!("/proc/{}/comm", self.pid.as_raw_nonzero())).ok()?;
        Some(String::from_utf8_lossy(&name).trim_end().to_owned())
    }

    /// Tells whether this user may not signal the process, as is usual below `sudo`.
    pub(crate) fn refuses_signals(&self) -> bool {
        matches!(test_kill_process(self.pid), Err(Errno::PERM | Errno::ACCESS))
    }

    /// Tells whether the process is in a process group other than `group`.
    pub(crate) fn is_outside(&self, group: Option<Pid>) -> bool {
        self.group.is_some() && self.group != group
    }

    pub(crate) fn is_in_our_session(&self) -> bool {
        nix::unistd::getsid(Some(named(self.pid))) == nix::unistd::getsid(None)
    }
}

fn named(pid: Pid) -> nix::unistd::Pid {
    nix::unistd::Pid::from_raw(pid.as_raw_nonzero().get())
}

/// Returns the process of a number that was read from text. /proc has 0 for no process, and -1 for the group of one
/// that is dying, at which `Pid::from_raw` panics.
pub(crate) fn pid_from(number: i32) -> Option<Pid> {
    Pid::from_raw(number.max(0))
}

pub(crate) fn pid_of(child: &std::process::Child) -> io::Result<Pid> {
    Ok(i32::try_from(child.id()).ok().and_then(Pid::from_raw).ok_or(io::ErrorKind::InvalidData)?)
}

/// The flag of the kernel for a process that was forked and has not begun a program (PF_FORKNOEXEC).
const FORKED_WITHOUT_PROGRAM: u64 = 0x40;

impl Tree {
    /// Makes this process the parent of orphaned descendants. Must be called before the command is started.
    pub(crate) fn adopt() -> Self {
        // If the kernel or a sandbox refuses, the process group of the command is still controlled.
        let _ = set_child_subreaper(Some(getpid()));
        let had_children = has_children();
        let before = if had_children { below(getpid(), &table(), |_| false) } else { Vec::new() };
        Self { before, had_children, watchdog: None, terminated: HashSet::new() }
    }

    /// Reaps all children that have ended, except the command, whose exit status the caller needs.
    pub(crate) fn reap(&mut self, command: Option<Pid>) {
        let ended = WaitPidFlag::WEXITED | WaitPidFlag::WNOHANG | WaitPidFlag::WNOWAIT;
        loop {
            match waitid_of(Id::All, ended).map(|status| status.pid().and_then(|pid| Pid::from_raw(pid.as_raw()))) {
                // The kernel may return the command first for as long as it is not reaped. The others then wait for it.
                Ok(Some(pid)) if Some(pid) != command => self.reap_one(pid),
                // nix fails like this if the process was ended by a signal that nix has no name for.
                Err(nix::Error::EINVAL) => {
                    let children = table().into_iter().filter(|process| process.parent == Some(getpid()));
                    return children
                        .filter(|child| Some(child.pid) != command)
                        .for_each(|child| self.reap_one(child.pid));
                }
                Ok(_) | Err(_) => return,
            }
        }
    }

    fn reap_one(&mut self, pid: Pid) {
        if !matches!(waitid(WaitId::Pid(pid), WaitIdOptions::EXITED | WaitIdOptions::NOHANG), Ok(None)) {
            self.watchdog.take_if(|watchdog| *watchdog == pid);
            self.before.retain(|process| process.pid != pid);
        }
    }

    /// Returns the descendants that are older than the command.
    pub(crate) fn foreign(&self) -> impl Iterator<Item = Pid> {
        self.before.iter().map(|process| process.pid)
    }

    pub(crate) fn dismiss_watchdog(&mut self) {
        self.watchdog.take().into_iter().for_each(dismiss);
    }

    /// Tells whether no descendant is left. Must be called after the command was reaped. If /proc shows none, this
    /// dismisses the watchdog, so that the kernel itself can say whether there are children.
    ///
    /// Children that have ended count until they are reaped: one may have started another while the table was read.
    pub(crate) fn is_empty(&mut self) -> bool {
        let is_ours = |pid: &Pid| Some(*pid) != self.watchdog && self.before.iter().all(|before| before.pid != *pid);
        if is_our_proc() && children(getpid()).iter().any(is_ours) {
            return false;
        }
        self.dismiss_watchdog();
        !has_children() || (self.had_children && self.below().is_empty())
    }

    /// Returns the descendants that have not ended, parents before their children.
    pub(crate) fn processes(&self) -> Vec<Process> {
        self.below().into_iter().filter(|process| !process.zombie).collect()
    }

    /// Sends TERM to all descendants outside of the group `but`, and CONT in case they are stopped. Each process gets
    /// them once, and once more when it begins a program afterwards: what a shell has just forked still handles signals
    /// as the shell does, and may lose them.
    ///
    /// Must be repeated until [`Tree::is_empty`], because a process that was forked while the table was read is not in
    /// it. Such a process becomes an orphan when its parent ends, and is found then. Processes that are started after
    /// their parent got TERM belong to its cleanup, and are left alone as long as they have that parent.
    pub(crate) fn terminate(&mut self, but: Pid) {
        let first = self.terminated.is_empty();
        let own = Some(getpid());
        for process in self.processes() {
            let is_due = process.group != Some(but) && (first || process.parent == own);
            if is_due && self.terminated.insert((process.pid, process.started.unwrap_or(0), process.has_program)) {
                send(process, &[Signal::TERM, Signal::CONT]);
            }
        }
    }

    fn below(&self) -> Vec<Process> {
        let is_foreign = |process: &Process| {
            Some(process.pid) == self.watchdog || self.before.iter().any(|before| before.is(process))
        };
        below(getpid(), &table(), is_foreign)
    }
}

/// Kills a watchdog, and waits until it is gone.
fn dismiss(watchdog: Pid) {
    if kill_process(watchdog, Signal::KILL).is_ok() {
        while matches!(waitid(WaitId::Pid(watchdog), WaitIdOptions::EXITED), Err(Errno::INTR)) {}
    }
}

/// Returns the environment with which a process began its program, each variable as `NAME=value`.
fn variables(pid: Pid) -> HashSet<String> {
    let all = fs::read(format!("/proc/{}/environ", pid.as_raw_nonzero())).unwrap_or_default();
    all.split(|byte| *byte == 0).map(|variable| String::from_utf8_lossy(variable).into_owned()).collect()
}

fn has_children() -> bool {
    waitid_of(Id::All, WaitPidFlag::WEXITED | WaitPidFlag::WNOHANG | WaitPidFlag::WNOWAIT) != Err(nix::Error::ECHILD)
}

/// Sends signals to this process, but not to a later one with the same number. Returns false if the process refuses.
pub(crate) fn send(process: Process, signals: &[Signal]) -> bool {
    let handle = pidfd_open(process.pid, PidfdFlags::empty());
    let is_same = match process.started {
        Some(_) => of(process.pid).is_some_and(|now| now.started == process.started),
        // A child keeps its number until this process reaps it. Other hidden processes wait until they are orphans.
        None => process.parent == Some(getpid()),
    };
    let sent = |signal: &Signal| match &handle {
        Ok(handle) => pidfd_send_signal(handle, *signal),
        Err(Errno::SRCH) => Ok(()),
        // Old kernels and some sandboxes have no process handles.
        Err(_) => kill_process(process.pid, *signal),
    };
    if is_same {
        signals.iter().all(|signal| matches!(sent(signal), Ok(()) | Err(Errno::SRCH)))
    } else {
        !process.refuses_signals()
    }
}

/// Returns the descendants of `root`, parents first, without those that are `left_out` and their descendants.
fn below(root: Pid, table: &[Process], left_out: impl Fn(&Process) -> bool) -> Vec<Process> {
    let (mut found, mut parents, mut seen) = (Vec::new(), vec![root], HashSet::from([root]));
    while let Some(parent) = parents.pop() {
        for process in table.iter().filter(|process| process.parent == Some(parent) && !left_out(process)) {
            if seen.insert(process.pid) {
                found.push(*process);
                parents.push(process.pid);
            }
        }
    }
    found
}

/// Tells whether /proc is there and belongs to this process namespace. The numbers of another one differ.
pub(crate) fn is_our_proc() -> bool {
    fs::read_link("/proc/self").ok().and_then(|link| number(&link)) == Some(getpid())
}

/// Tells whether all processes of a group have ended, and only wait for a parent that does not reap them.
pub(crate) fn only_zombies_in(group: Pid) -> bool {
    let members: Vec<_> = visible().into_iter().filter(|process| process.group == Some(group)).collect();
    !members.is_empty() && members.iter().all(|process| process.zombie) && test_kill_process_group(group).is_ok()
}

/// Tells whether a process is gone, or only waits to be reaped.
pub(crate) fn has_ended(pid: Pid) -> bool {
    of(pid).is_none_or(|process| process.zombie)
}

/// Returns the numbers of the processes that /proc shows.
pub(crate) fn pids() -> io::Result<Vec<Pid>> {
    let entries = fs::read_dir("/proc")?.collect::<io::Result<Vec<_>>>()?;
    Ok(entries.iter().filter_map(|entry| number(Path::new(&entry.file_name()))).collect())
}

/// Returns the processes that /proc shows.
fn visible() -> Vec<Process> {
    pids().ok().filter(|_| is_our_proc()).into_iter().flatten().filter_map(of).collect()
}

/// Returns the children of a process, also on kernels that do not list them.
pub(crate) fn offspring(parent: Pid) -> Vec<Pid> {
    if is_our_proc() && Path::new("/proc/thread-self/children").exists() {
        return children(parent);
    }
    visible().into_iter().filter(|process| process.parent == Some(parent)).map(|process| process.pid).collect()
}

/// Returns a search for the processes in the cgroup of `root` that have started after it, and seem to have lost their
/// parent. Such a process belongs to PID 1, or to a service manager or container runtime in another cgroup. The search
/// is slow, and still works after `root` has ended.
#[cfg(target_os = "linux")]
pub(crate) fn later_orphans(root: Pid) -> impl FnOnce() -> Vec<Pid> {
    let cgroup = |pid: Pid| fs::read(format!("/proc/{}/cgroup", pid.as_raw_nonzero())).ok();
    let (root, own) = (of(root), cgroup(root));
    move || {
        let Some(root) = root else { return Vec::new() };
        let adopts = |parent: Pid| (parent.is_init() && root.parent != Some(parent)) || cgroup(parent) != own;
        // The start time is coarse, and within one tick the pids grow.
        let order = |process: &Process| (process.started, process.pid.as_raw_nonzero());
        let later = visible().into_iter().filter(|process| order(process) > order(&root));
        later.filter(|it| it.parent.is_some_and(adopts) && cgroup(it.pid) == own).map(|it| it.pid).collect()
    }
}

/// Returns the processes that /proc shows, and the hidden children of this process and of its descendants.
fn table() -> Vec<Process> {
    let mut table = visible();
    if !table.is_empty() {
        let parents = below(getpid(), &table, |_| false).into_iter().map(|process| process.pid);
        for parent in parents.chain([getpid()]) {
            let unlisted = children(parent).into_iter().filter(|pid| table.iter().all(|process| process.pid != *pid));
            let unlisted: Vec<_> = unlisted.filter_map(|pid| child_of(parent, pid)).collect();
            table.extend(unlisted);
        }
    }
    table
}

/// Returns the children of a process, also those that /proc hides. Some kernels do not list children.
fn children(parent: Pid) -> Vec<Pid> {
    let threads = fs::read_dir(format!("/proc/{}/task", parent.as_raw_nonzero())).into_iter().flatten().flatten();
    let lists: Vec<String> =
        threads.filter_map(|thread| fs::read_to_string(thread.path().join("children")).ok()).collect();
    lists.iter().flat_map(|list| list.split_ascii_whitespace()).filter_map(|pid| number(Path::new(pid))).collect()
}

/// Returns the entry of a child, or `None` if it is gone.
fn child_of(parent: Pid, pid: Pid) -> Option<Process> {
    of(pid).or_else(|| (test_kill_process(pid) != Err(Errno::SRCH)).then(|| Process::hidden(pid, parent)))
}

fn number(name: &Path) -> Option<Pid> {
    name.to_str()?.parse().ok().and_then(pid_from)
}

fn of(pid: Pid) -> Option<Process> {
    let stat = fs::read(format!("/proc/{}/stat", pid.as_raw_nonzero())).ok()?;
    parse(pid, &String::from_utf8_lossy(&stat))
}

/// Parses `pid (name) state parent group ...`. The name may contain any character. The flags are the 9th field, the
/// number of threads is the 20th, and the start time is the 22nd.
fn parse(pid: Pid, stat: &str) -> Option<Process> {
    let mut fields = stat.rsplit_once(')')?.1.split_ascii_whitespace();
    let state = fields.next()?;
    let mut next_pid = || fields.next()?.parse().ok().map(pid_from);
    let (parent, group) = (next_pid()?, next_pid()?);
    let flags: u64 = fields.nth(3)?.parse().ok()?;
    let threads: u64 = fields.nth(10)?.parse().ok()?;
    let started = Some(fields.nth(1)?.parse().ok()?);
    // The state is that of the first thread, which may end before the others.
    let (zombie, stopped) = (matches!(state, "Z" | "X") && threads <= 1, state == "T");
    Some(Process { pid, parent, group, zombie, stopped, has_program: flags & FORKED_WITHOUT_PROGRAM == 0, started })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pid(number: i32) -> Pid {
        Pid::from_raw(number).unwrap()
    }

    #[test]
    fn a_name_with_spaces_and_parentheses_does_not_move_the_fields() {
        let read = parse(pid(7), "7 (a) b) Z 3 5 5 0 -1 4228164 83 0 0 0 0 0 0 0 20 0 1 0 41234 2375680 176").unwrap();
        assert_eq!(
            read,
            Process {
                pid: pid(7),
                parent: Some(pid(3)),
                group: Some(pid(5)),
                zombie: true,
                stopped: false,
                has_program: false,
                started: Some(41_234)
            }
        );
        assert_eq!(parse(pid(1), "1 (init) S 0 1 1 0 -1 4194560 1 1 1 1 1 1 1 1 20 0 1 0 3 1 1").unwrap().parent, None);
        assert_eq!(parse(pid(1), "1 (init) S"), None);
    }

    #[test]
    fn negative_number_names_no_process() {
        let dying = parse(pid(7), "7 (a) X 0 -1 -1 0 -1 4228164 83 0 0 0 0 0 0 0 20 0 0 0 41234 0 0").unwrap();
        assert_eq!((dying.parent, dying.group, dying.zombie), (None, None, true));
        assert_eq!(number(Path::new("-1")), None);
    }

    #[test]
    fn process_whose_first_thread_has_ended_still_runs() {
        let read = parse(pid(7), "7 (a) Z 3 5 5 0 -1 4228164 83 0 0 0 0 0 0 0 20 0 2 0 41234 2375680 176").unwrap();
        assert!(!read.zombie);
    }

    #[test]
    fn earlier_children_and_their_descendants_are_left_out() {
        let of = |number, parent| Process {
            pid: pid(number),
            parent: Some(pid(parent)),
            group: None,
            zombie: false,
            stopped: false,
            has_program: true,
            started: Some(0),
        };
        let table = [of(2, 1), of(3, 2), of(4, 3), of(5, 2), of(6, 5), of(7, 1)];
        let mut found: Vec<_> =
            below(pid(2), &table, |process| process.pid == pid(5)).iter().map(|process| process.pid).collect();
        found.sort_unstable_by_key(|pid| pid.as_raw_nonzero());
        assert_eq!(found, [pid(3), pid(4)]);
    }

    #[test]
    fn this_process_is_in_the_table() {
        assert!(table().iter().any(|process| process.pid == getpid() && !process.zombie));
    }
}
