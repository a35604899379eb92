//! The check of the whole Raft log before raft-log opens it, which tells a torn tail from damage.
//!
//! raft-log by itself cuts its last file at the first record that ends too early, whatever follows. A flipped bit in a
//! length field would thus silently drop acknowledged entries. Here a bad record counts as a torn tail only if it lies
//! behind everything that is known to have been synced (`mark.rs`), no good record follows it, and it looks unfinished.
//! Only a torn tail is cut off. Everything else makes the replica refuse to start, as does a log that lacks its end,
//! its beginning, or a file.

use std::{
    fs::{self, File, OpenOptions},
    io,
    os::unix::fs::FileExt as _,
    path::{Path, PathBuf},
};

use raft_log::{RaftLogAction, WALRecord, chunked_wal, codeq::Decode as _};

use super::{
    Expected, LogPosition, Mark, Record,
    format::{DiskRecord, from_disk},
    mark::{self, SavedMark},
    walk::Walk,
};

const ADVICE: &str = "Entries that were acknowledged may be lost, so this replica will not start from it. Remove this \
                      member from the cluster, move the data directory away, and add the replica again with an empty \
                      one (docs: replacing a replica)";

/// A summary of a log that was checked.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct LogSummary {
    pub(crate) files: u64,
    pub(crate) records: u64,
    pub(crate) bytes_after_snapshot: u64,
    pub(crate) entries_after_snapshot: u64,
    /// The bytes of an unfinished write, which were cut off.
    pub(crate) torn_bytes: u64,
    end: Mark,
    /// The contradiction in the mark, if the log is whole all the same.
    contradiction: Option<String>,
}

impl LogSummary {
    /// Returns the end of the log, and the vote and the last entry there.
    pub(crate) fn end(&self) -> Mark {
        self.end
    }

    /// Returns a description of the contradiction in the mark, if there is one. The log is whole all the same.
    pub(crate) fn contradiction(&self) -> Option<&str> {
        self.contradiction.as_deref()
    }
}

/// A fault that makes the log untrustworthy.
#[derive(Debug, thiserror::Error)]
pub(crate) enum LogError {
    #[error("cannot read the Raft log at {path}: {error}")]
    Io { path: PathBuf, error: io::Error },
    #[error("the Raft log is damaged: {path} at byte {offset}: {why}. {advice}", advice = ADVICE)]
    Damaged { path: PathBuf, offset: u64, why: String },
    #[error("the Raft log in {dir} is damaged: {why}. {advice}", advice = ADVICE)]
    Missing { dir: PathBuf, why: String },
    #[error(
        "the Raft log in {dir} is gone although this replica belongs to a cluster. It may have forgotten its votes and \
         entries that it acknowledged, so it will not start. Remove this member from the cluster, move the data \
         directory away, and add the replica again with an empty one"
    )]
    Gone { dir: PathBuf },
}

/// Checks every record of every file, cuts off a torn tail, and makes sure that the rest is on disk.
pub(crate) fn verify(dir: &Path, expected: Expected) -> Result<LogSummary, LogError> {
    check(dir, expected, true)
}

/// Checks every record like [`verify`], and changes nothing.
pub(crate) fn inspect(dir: &Path, expected: Expected) -> Result<LogSummary, LogError> {
    check(dir, expected, false)
}

/// Passes the appended entries after a snapshot to `each`, until it returns `false` or a record cannot be read. Changes
/// nothing.
pub(crate) fn skim(
    dir: &Path,
    snapshot_index: Option<u64>,
    each: &mut dyn FnMut(LogPosition, Record) -> io::Result<bool>,
) -> io::Result<()> {
    for (_, path) in files(dir)? {
        let mut file = io::BufReader::new(File::open(path)?);
        while let Ok(record) = DiskRecord::decode(&mut file) {
            if let WALRecord::Action(RaftLogAction::Append(id, record)) = record
                && Some(from_disk(&id).index) > snapshot_index
                && !each(from_disk(&id), record)?
            {
                return Ok(());
            }
        }
    }
    Ok(())
}

fn check(dir: &Path, expected: Expected, repair: bool) -> Result<LogSummary, LogError> {
    let in_dir = |error| LogError::Io { path: dir.into(), error };
    let files = match files(dir) {
        // The directory is only inspected here. Opening the log would have created it.
        Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
        files => files.map_err(in_dir)?,
    };
    let mark_path = mark::path(dir);
    let mark = mark::read(&mark_path).map_err(|error| LogError::Io { path: mark_path, error })?;
    // A mark without files means that there were entries once, unless it is from before the first entry.
    let begun = matches!(&mark, SavedMark::Synced(mark) if mark.last.is_some() || mark.vote.is_some());
    if files.is_empty() && (expected.member || begun) {
        return Err(LogError::Gone { dir: dir.into() });
    }
    let mut found = LogSummary { files: files.len() as u64, ..LogSummary::default() };
    let mut walk = Walk::new(expected.snapshot_index, &mark);
    // Only the last file that has any content may have a torn tail, because a file is written after the one before it
    // was fsynced.
    let mut torn: Option<(PathBuf, u64, String)> = None;
    for (start, path) in &files {
        let damaged = |offset: usize, why: String| LogError::Damaged { path: path.clone(), offset: offset as u64, why };
        let bytes = fs::read(path).map_err(|error| LogError::Io { path: path.clone(), error })?;
        let mut at = 0;
        let mut bad = None;
        while at < bytes.len() {
            match decode(&bytes[at..]) {
                Ok((record, length)) => {
                    // A good record follows a bad one, or the file is not where its name says.
                    if let Some((path, offset, why)) = torn.take() {
                        return Err(LogError::Damaged { path, offset, why });
                    }
                    if at == 0 {
                        walk.file(*start).map_err(|why| damaged(0, why))?;
                    }
                    walk.record(&record, length as u64).map_err(|why| damaged(at, why))?;
                    at += length;
                }
                Err(error) => {
                    bad = Some(error);
                    break;
                }
            }
        }
        if let Some(error) = bad {
            let rest = &bytes[at..];
            let why = format!("an unreadable record ({error})");
            if torn.is_some() || good_record_in(&rest[1..]) || !looks_unfinished(rest, at, &error) {
                return Err(damaged(at, why));
            }
            found.torn_bytes += rest.len() as u64;
            torn = Some((path.clone(), at as u64, why));
        }
    }
    (found.records, found.entries_after_snapshot, found.bytes_after_snapshot) = walk.counts();
    (found.end, found.contradiction) = (walk.end(), walk.contradiction());
    match (walk.finish(), &torn, &mark) {
        // The end of the log is missing, which matters more than the place where it is torn.
        (Err(why), Some((path, offset, _)), _) => {
            return Err(LogError::Damaged { path: path.clone(), offset: *offset, why });
        }
        (Err(why), None, _) => return Err(LogError::Missing { dir: dir.into(), why }),
        (Ok(()), Some((path, offset, why)), SavedMark::Missing) => {
            let why = format!("{why}, and {}, which says how much was synced, is missing", mark::path(dir).display());
            return Err(LogError::Damaged { path: path.clone(), offset: *offset, why });
        }
        (Ok(()), Some((path, offset, why)), SavedMark::Unreadable(mark)) => {
            return Err(LogError::Damaged { path: path.clone(), offset: *offset, why: format!("{why}, and {mark}") });
        }
        (Ok(()), Some((path, offset, why)), SavedMark::Synced(_)) if found.contradiction.is_some() => {
            // A build that left such a mark had synced all of the log before.
            return Err(LogError::Damaged {
                path: path.clone(),
                offset: *offset,
                why: format!("{why}, and the sync marker claims more than was synced"),
            });
        }
        (Ok(()), None, SavedMark::Unreadable(mark)) => {
            tracing::warn!("{mark}; the log is intact, so the sync marker is recreated")
        }
        (Ok(()), ..) => {}
    }
    if let Some((path, offset, why)) = torn {
        tracing::warn!(path = %path.display(), offset, bytes = found.torn_bytes, why, "an unfinished write at the end of the log, never acknowledged");
        if repair {
            crate::base::failpoint::pass("repair_before_cut");
            cut(&path, offset).map_err(|error| LogError::Io { path, error })?;
            crate::base::failpoint::pass("repair_after_cut");
        }
    }
    if let Some(why) = &found.contradiction {
        tracing::warn!(dir = %dir.display(), "{why}: continuing from there");
    }
    if repair {
        let synced = if let SavedMark::Synced(mark) = mark { mark.end } else { 0 };
        for (start, path) in files {
            rewrite_from(&path, synced.saturating_sub(start)).map_err(|error| LogError::Io { path, error })?;
        }
    }
    Ok(found)
}

/// Writes the content of a file from `from` on again, and syncs it. After a process was killed, that content may be
/// only in the kernel's memory, and from now on it counts as acknowledged. If it was an fsync that failed, the kernel
/// considers the lost pages written, so another fsync alone would do nothing.
fn rewrite_from(path: &Path, from: u64) -> io::Result<()> {
    let file = OpenOptions::new().read(true).write(true).open(path)?;
    let length = file.metadata()?.len();
    if from >= length {
        return Ok(());
    }
    let mut bytes = vec![0; usize::try_from(length - from).map_err(io::Error::other)?];
    file.read_exact_at(&mut bytes, from)?;
    file.write_all_at(&bytes, from)?;
    file.sync_all()
}

fn decode(bytes: &[u8]) -> io::Result<(DiskRecord, usize)> {
    let mut rest = bytes;
    let record = DiskRecord::decode(&mut rest)?;
    Ok((record, bytes.len() - rest.len()))
}

/// Tells whether a good record starts anywhere in `bytes`.
fn good_record_in(bytes: &[u8]) -> bool {
    // A record begins with its type, 0 to 5, in big endian. That rules out most positions without a checksum.
    (0..bytes.len().saturating_sub(7))
        .any(|at| bytes[at..at + 3] == [0, 0, 0] && bytes[at + 3] <= 5 && decode(&bytes[at..]).is_ok())
}

/// Tells whether a bad record looks like a write that power loss interrupted. Such a write is short, or has zeros where
/// whole sectors never reached the disk. Bytes that are all there and yet wrong were written once, and changed since.
fn looks_unfinished(rest: &[u8], offset: usize, error: &io::Error) -> bool {
    const SECTOR: usize = 512;
    if error.kind() == io::ErrorKind::UnexpectedEof {
        return true;
    }
    let first = SECTOR - offset % SECTOR;
    let (head, tail) = rest.split_at(first.min(rest.len()));
    let zero = |part: &[u8]| part.iter().all(|byte| *byte == 0);
    zero(head) || tail.chunks(SECTOR).any(zero)
}

fn cut(path: &Path, length: u64) -> io::Result<()> {
    let file = OpenOptions::new().write(true).open(path)?;
    file.set_len(length)?;
    file.sync_all()?;
    File::open(path.parent().unwrap_or(Path::new(".")))?.sync_all()
}

/// Returns the start and the path of each log file, in order.
fn files(dir: &Path) -> io::Result<Vec<(u64, PathBuf)>> {
    let mut files = Vec::new();
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        if let Some(start) =
            entry.file_name().to_str().and_then(|name| chunked_wal::Config::parse_chunk_file_name(name).ok())
        {
            files.push((start, entry.path()));
        }
    }
    files.sort();
    Ok(files)
}
