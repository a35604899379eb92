//! Tells the watchdog which commands run, and until when they may.
//!
//! The roster is a file in memory with one record for each command, which the watchdog has as its stdout. Unlike a
//! pipe, it is never full, and a new watchdog finds all of it.

use std::{
    fs::File,
    io,
    os::{fd::AsFd as _, unix::fs::FileExt as _},
    process::Stdio,
    sync::Arc,
    time::Duration,
};

use rustix::{
    fs::{MemfdFlags, memfd_create},
    process::Pid,
};
use tenure_client::clock::Readings;

use super::{leases::Leases, rules::Rules, survivors::Notes};
use crate::base::clock;

/// The size of a record: the token, the process group and the two readings of the deadline. Token 0 means unused.
const RECORD_BYTES: usize = 4 * 8;
/// The deadline of a command that the watched process is killing by itself.
const NEVER: Readings = Readings { boottime_ns: u64::MAX, monotonic_raw_ns: u64::MAX };

#[derive(Clone, Debug)]
pub(crate) struct Roster(Option<Arc<File>>);

/// A command that runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Record {
    pub(super) token: u64,
    /// The process group of a shard. The watchdog of a single command knows its group from the start.
    pub(super) group: Option<Pid>,
    deadline: Readings,
}

impl Record {
    /// Returns the time until the watchdog kills the command. A watched process that is able to has done so before.
    pub(super) fn left(&self, now: Readings, rules: Rules) -> Duration {
        now.until(self.deadline).saturating_sub(rules.kill_before() / 2)
    }
}

impl Roster {
    pub(crate) fn new(notes: &mut Notes) -> Self {
        let file = memfd_create("tenure-roster", MemfdFlags::CLOEXEC).inspect_err(|error| {
            notes.say(format!(
                "cannot register commands with the watchdog ({error}): they may keep running if this process is \
                 stopped or killed"
            ));
        });
        Self(file.ok().map(|file| Arc::new(file.into())))
    }

    pub(super) fn as_stdout(&self) -> io::Result<Stdio> {
        Ok(self.0.as_deref().map(File::try_clone).transpose()?.map_or_else(Stdio::null, Stdio::from))
    }

    /// Returns the roster that this process has got as a watchdog.
    pub(super) fn from_stdout() -> io::Result<Self> {
        Ok(Self(Some(Arc::new(io::stdout().as_fd().try_clone_to_owned()?.into()))))
    }

    /// Adds a command under a number that no other has, until the entry is dropped.
    pub(crate) fn enter(&self, number: u32, leases: &Leases, group: Option<Pid>, notes: &mut Notes) -> Entry {
        let token = leases.first().map_or(0, tenure_client::Lease::token);
        let record = Record { token, group, deadline: leases.deadline() };
        let entry = Entry { roster: self.clone(), number, record };
        if let Err(error) = entry.write() {
            notes.say(format!(
                "cannot register a command with the watchdog ({error}): it keeps running if this process is stopped"
            ));
        }
        entry
    }

    pub(super) fn read(&self) -> Vec<Record> {
        let Some(file) = &self.0 else { return Vec::new() };
        let mut bytes = vec![0; file.metadata().map_or(0, |about| about.len().try_into().unwrap_or(0))];
        // Records that are not read count as unused until the next look.
        let _ = file.read_exact_at(&mut bytes, 0);
        let record = |bytes: &[u8]| {
            let words: [[u8; 8]; 4] = bytes.as_chunks().0.try_into().ok()?;
            let [token, group, boottime_ns, monotonic_raw_ns] = words.map(u64::from_le_bytes);
            let group = i32::try_from(group).ok().filter(|group| *group > 1).and_then(Pid::from_raw);
            (token != 0).then_some(Record { token, group, deadline: Readings { boottime_ns, monotonic_raw_ns } })
        };
        bytes.chunks(RECORD_BYTES).filter_map(record).collect()
    }
}

/// The record of one command, as the watched process keeps it.
#[derive(Debug)]
pub(crate) struct Entry {
    roster: Roster,
    number: u32,
    record: Record,
}

impl Entry {
    /// Tells the watchdog the present deadline. Returns false if that comes too late, so that the watchdog may have
    /// killed the command. The clock is read after the write, and the watchdog reads it before the record.
    pub(crate) fn extend(&mut self, leases: &Leases, rules: Rules) -> bool {
        let before = self.record;
        if before.deadline != NEVER {
            self.set_deadline(leases.deadline());
        }
        !before.left(clock::readings(), rules).is_zero()
    }

    /// Tells the watchdog that the lease is lost and KILL was sent, so that only one process names what survives.
    pub(crate) fn set_killed(&mut self) {
        self.set_deadline(NEVER);
    }

    fn set_deadline(&mut self, deadline: Readings) {
        if std::mem::replace(&mut self.record.deadline, deadline) != deadline {
            // Only the first write of a record needs memory, and its failure was reported.
            let _ = self.write();
        }
    }

    fn write(&self) -> io::Result<()> {
        let (Some(file), Record { token, group, deadline }) = (&self.roster.0, self.record) else { return Ok(()) };
        let words = [token, Pid::as_raw(group).unsigned_abs().into(), deadline.boottime_ns, deadline.monotonic_raw_ns];
        file.write_all_at(words.map(u64::to_le_bytes).as_flattened(), u64::from(self.number) * RECORD_BYTES as u64)
    }
}

impl Drop for Entry {
    fn drop(&mut self) {
        self.record.token = 0;
        let _ = self.write();
    }
}
