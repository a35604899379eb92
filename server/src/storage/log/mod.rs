//! The Raft log of a replica: what every log can do ([`Log`]), and the one on the machine's disk ([`open`]).
//!
//! Nothing here knows Raft or openraft. `consensus` decides what is written and when it counts; the simulator brings a
//! log of its own, on a disk that loses what was not synced.

pub(crate) mod check;
pub(crate) mod format;
pub(crate) mod mark;
mod marked;
mod record;
mod system;
#[cfg(test)]
mod tests;
mod walk;

use std::{fs, io, path::Path};

pub use marked::{Journal, Mark, MarkedLog, Marks};
pub use record::Record;
pub(crate) use record::RecordKind;
pub(crate) use system::open;

/// The directory of the log in a data directory.
pub(crate) const DIR: &str = "raft-log";

/// The position of an entry in the log, and the raft leader that appended it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct LogPosition {
    /// The raft leader's term.
    pub term: u64,
    /// The raft leader's node id.
    pub node: u64,
    /// The number of the entry. Indexes count up by one.
    pub index: u64,
}

/// A vote as the log keeps it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SavedVote {
    /// The term in which the vote was given.
    pub term: u64,
    /// The node id of the candidate that got the vote.
    pub node: u64,
    /// True if a quorum granted the candidate its votes.
    pub committed: bool,
}

/// Everything that a log holds besides entries.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LogHead {
    /// The last vote that was saved.
    pub vote: Option<SavedVote>,
    /// The newest entry that was purged.
    pub purged: Option<LogPosition>,
    /// The newest entry in the log.
    pub last: Option<LogPosition>,
    /// The newest entry that is known to be committed. It may be older than the newest committed one.
    pub committed: Option<LogPosition>,
}

/// The facts with which a log on disk has to agree.
#[derive(Clone, Copy, Debug, Default)]
pub struct Expected {
    /// True if the replica belongs to a cluster. Then an absent log was lost.
    pub member: bool,
    /// The newest entry in the newest snapshot.
    pub snapshot_index: Option<u64>,
    /// The number of log bytes between two snapshots, which is also how many are purged at once. 0 stands for the
    /// default.
    pub snapshot_log_bytes: u64,
}

/// A log that was checked and found sound.
pub struct OpenedLog {
    /// The log.
    pub log: Box<dyn Log>,
    /// The bytes that the entries after the snapshot take, in memory and on disk.
    pub bytes_after_snapshot: u64,
}

/// A callback that runs once everything written before is durable, or once that cannot be known any more. It may run on
/// any thread.
pub type Flushed = Box<dyn FnOnce(io::Result<()>) + Send>;

/// A Raft log on disk.
///
/// Everything written can be read at once. It is durable when a later [`Log::flush`] has reported so, in the order of
/// writing. Dropping the log writes out whatever is pending. Errors are the disk's, and openraft stops at the first
/// one.
#[allow(clippy::missing_errors_doc)]
pub trait Log: Send {
    /// Returns the head as it was last written.
    fn head(&self) -> LogHead;
    /// Passes the entries with an index in `from..to` to `each`, until there are no more or `each` returns `false`.
    fn read(&self, from: u64, to: u64, each: &mut dyn FnMut(LogPosition, Record) -> io::Result<bool>)
    -> io::Result<()>;
    /// Adds entries that follow the last one.
    fn append(&mut self, entries: &mut dyn Iterator<Item = (LogPosition, Record)>) -> io::Result<()>;
    /// Replaces the vote.
    fn save_vote(&mut self, vote: SavedVote) -> io::Result<()>;
    /// Replaces the committed position.
    fn save_committed(&mut self, committed: LogPosition) -> io::Result<()>;
    /// Removes the entries from this index on.
    fn truncate(&mut self, from: u64) -> io::Result<()>;
    /// Removes the entries up to and including this one, which need not be there.
    fn purge(&mut self, upto: LogPosition) -> io::Result<()>;
    /// Syncs everything that was written before, and then calls `done`.
    fn flush(&mut self, done: Flushed) -> io::Result<()>;
    /// Returns the error that has ended the thread that writes the log, if there is one. If no caller waited for the
    /// write that failed, later calls only say that the thread is gone. Blocks while the thread has work.
    fn writer_failure(&self) -> Option<io::Error>;
    /// Tells whether reading from this index on may wait for the disk.
    fn read_may_block(&self, _from: u64) -> bool {
        false
    }
    /// Announces a write of records that cost this much, and tells whether it may wait for the disk.
    fn write_may_block(&mut self, _cost: u64) -> bool {
        false
    }
}

/// Checks every record of the log in a data directory and changes nothing. Blocks the thread.
///
/// `member` tells that the replica belongs to a cluster, so that its log may not be missing.
pub(crate) fn inspect(
    data_dir: &Path,
    member: bool,
    snapshot_index: Option<u64>,
) -> Result<check::LogSummary, check::LogError> {
    check::inspect(&data_dir.join(DIR), Expected { member, snapshot_index, ..Expected::default() })
}

/// Copies the log of a data directory and its sync mark to a temporary directory.
pub(crate) fn copy(data_dir: &Path) -> io::Result<tempfile::TempDir> {
    let copy = tempfile::tempdir()?;
    let from = data_dir.join(DIR);
    let to = copy.path().join(DIR);
    fs::create_dir(&to)?;
    for file in fs::read_dir(&from)? {
        let file = file?;
        fs::copy(file.path(), to.join(file.file_name()))?;
    }
    if mark::path(&from).exists() {
        fs::copy(mark::path(&from), mark::path(&to))?;
    }
    Ok(copy)
}
