//! Shows that no process is left which a dead process has started, directly or not.
//!
//! The guard marks a process by clearing some bits of its soft limit on file locks. Linux has not enforced that limit
//! since 2.4, and every descendant inherits it, whatever becomes of its parent, session, environment or open files.
//!
//! **Invariant**: no mark is ever removed, so a process keeps the marks of its ancestors, and those of any other
//! guard. A process that has a mark by chance only delays a handover.

use std::{collections::HashSet, fs, io};

use rustix::{
    io::Errno,
    process::{Pid, Resource, Rlimit, prlimit},
};

use crate::process::tree::{has_ended, is_our_proc, later_orphans, offspring, pids};

/// The number of times that a search lists the processes, if some of them keep ending before it has looked at them.
const MAX_LISTINGS: usize = 100;
/// No mark clears these bits, and no limit that an administrator would choose has them.
const TOP_BITS: u64 = 0xf << 60;

/// The bits that are cleared for a process and all its descendants.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Mark(u64);

impl Mark {
    /// Chooses one bit from each of ten groups of six. They depend only on the pid, so a restarted guard knows them.
    fn of(pid: Pid) -> Self {
        let hash = u64::from(pid.as_raw_nonzero().get().unsigned_abs()).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 16;
        Self((0..10).map(|group| 1 << (6 * u64::from(group) + hash / 6_u64.pow(group) % 6)).sum())
    }

    /// Marks a process, and the descendants that it has already. Returns the reason if that is impossible.
    pub(super) fn put_on(root: Pid, is_alive: impl FnOnce() -> bool) -> Result<Self, String> {
        if !is_our_proc() || limit_of(Pid::INIT).is_none() {
            return Err("the guard cannot see all processes: mount /proc for it without hidepid or ProtectProc".into());
        }
        let mark = Self::of(root);
        let is_new = !limit_of(root).is_some_and(|limit| mark.is_in(limit));
        let mut unmarked = vec![root];
        while let Some(pid) = unmarked.pop() {
            match mark.set(pid) {
                // The children are listed afterwards, so each is either in the list or has inherited the mark.
                Ok(()) => unmarked.extend(offspring(pid)),
                Err(Errno::SRCH) => {}
                Err(error) => {
                    return Err(format!(
                        "the guard cannot follow the children of process {}: run both with the same user and group, \
                         and without a hard limit on file locks ({error})",
                        pid.as_raw_nonzero()
                    ));
                }
            }
        }
        let orphans = is_new.then(|| later_orphans(root));
        // The children of a dead process have another parent, so they may have been missed.
        if !is_alive() {
            return Err("the process died before the guard could find its children".into());
        }
        // Nothing tells whose children these were, so they may be its own. Those of another user are not.
        unmarked.extend(orphans.into_iter().flat_map(|search| search()));
        while let Some(pid) = unmarked.pop() {
            unmarked.extend(mark.set(pid).is_ok().then(|| offspring(pid)).into_iter().flatten());
        }
        Ok(mark)
    }

    fn is_in(self, limit: Rlimit) -> bool {
        limit.current.is_some_and(|bits| bits & (TOP_BITS | self.0) == TOP_BITS)
    }

    fn set(self, pid: Pid) -> Result<(), Errno> {
        let Rlimit { current, maximum } = limit_of(pid).ok_or(Errno::SRCH)?;
        let bits = current.filter(|bits| bits & TOP_BITS == TOP_BITS).unwrap_or(u64::MAX);
        let marked = Rlimit { current: Some(bits & !self.0), maximum };
        prlimit(Some(pid), Resource::Locks, marked).map(drop)
    }

    /// Returns a living process that has this mark, or `None` if there is none.
    pub(super) fn find(self) -> io::Result<Option<Pid>> {
        let mut examined = HashSet::new();
        for _ in 0..MAX_LISTINGS {
            // A process that has ended since the listing may have started another, which the listing lacks.
            let mut is_complete = true;
            for pid in pids()?.into_iter().filter(|pid| examined.insert(*pid)) {
                match limit_of(pid).map(|limit| self.is_in(limit)) {
                    Some(false) => {}
                    Some(true) if !has_ended(pid) => return Ok(Some(pid)),
                    Some(true) | None => is_complete = false,
                }
            }
            if is_complete {
                return Ok(None);
            }
        }
        Err(io::Error::other("processes start and end too quickly to examine them"))
    }
}

/// Returns the limit of any user's process, or `None` if it is gone.
fn limit_of(pid: Pid) -> Option<Rlimit> {
    let table = fs::read_to_string(format!("/proc/{}/limits", pid.as_raw_nonzero())).ok()?;
    let mut values = table.lines().find_map(|line| line.strip_prefix("Max file locks"))?.split_ascii_whitespace();
    // The word `unlimited` becomes `None`.
    Some(Rlimit { current: values.next()?.parse().ok(), maximum: values.next()?.parse().ok() })
}

#[cfg(test)]
mod tests {
    use std::{
        io::{BufRead as _, BufReader, Write as _},
        process::{Child, Command, Stdio},
    };

    use super::*;
    use crate::process::tree::pid_of;

    /// Starts a shell that runs `before`, waits for a line, and runs `after`. Its descendants end with its stdin.
    fn shell(before: &str, after: &str) -> Child {
        let script = format!("exec 3<&0; {before}\necho; read line; {after}");
        let mut shell =
            Command::new("sh").args(["-c", &script]).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        BufReader::new(shell.stdout.take().unwrap()).read_line(&mut String::new()).unwrap();
        shell
    }

    #[test]
    fn descendant_is_found_after_its_parent_has_ended() {
        let child = "cat <&3 >/dev/null &";
        let daemon = "(env -i setsid cat <&3 >/dev/null &)";
        for (before, after, is_left) in [("", "", false), (child, "", true), ("", child, true), ("", daemon, true)] {
            let (mut parent, mut sibling) = (shell(before, after), shell("", ""));
            let mark = Mark::put_on(pid_of(&parent).unwrap(), || true).unwrap();
            Mark::put_on(pid_of(&sibling).unwrap(), || true).unwrap();
            let mut lifeline = parent.stdin.take().unwrap();
            // Each reader takes what there is, and `cat` may be the first.
            if before.is_empty() {
                writeln!(lifeline).unwrap();
            } else {
                parent.kill().unwrap();
            }
            parent.wait().unwrap();
            assert_eq!(mark.find().unwrap().is_some(), is_left, "{before} {after}");
            sibling.wait().unwrap();
        }
    }

    #[test]
    fn small_limit_is_no_mark() {
        let marks = (2..400).filter_map(Pid::from_raw).map(Mark::of);
        let limits = [0, 1024, u64::from(u32::MAX)].map(|bits| Rlimit { current: Some(bits), maximum: None });
        assert!(!marks.flat_map(|mark| limits.map(|limit| mark.is_in(limit))).any(|is_marked| is_marked));
    }

    #[test]
    fn marks_of_neighbours_rarely_imply_each_other() {
        let marks = Vec::from_iter((2..400).filter_map(Pid::from_raw).map(|pid| Mark::of(pid).0));
        assert!(marks.iter().all(|mark| mark.count_ones() == 10));
        // The first is the parent of all others, as in a pre-fork server.
        let (server, workers) = (marks[0], &marks[1..]);
        let pairs = workers.iter().flat_map(|worker| workers.iter().map(move |other| (worker, other)));
        let implied = pairs.filter(|(worker, other)| worker != other && *other & !(server | *worker) == 0);
        assert!(implied.count() < 10, "one pair in 59,000 is expected");
    }
}
