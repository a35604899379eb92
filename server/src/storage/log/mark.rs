//! The mark beside the Raft log, which says how far the log was synced. Everything before that point may have been
//! acknowledged.
//!
//! Without it, a log that ends too early could be either: its last write never reached the disk and was never
//! acknowledged, or it was there and is gone. So `raft-log.synced` is overwritten in place after each fsync of the log,
//! before anything is acknowledged. The mark itself is not synced, which would cost a second fsync for each entry: if
//! the process dies, the kernel has it; if the power fails, it may be some seconds old. It may say less than is true,
//! and never says more.

use std::{
    ffi::OsString,
    fs::File,
    io::{self, Read as _},
    os::unix::fs::FileExt as _,
    path::{Path, PathBuf},
    sync::atomic::{AtomicBool, Ordering},
};

use super::{LogPosition, Mark, Marks, SavedVote};

const MAGIC: [u8; 8] = *b"TNRSYNC\n";
const FORMAT: u64 = 1;
/// The length of a mark: magic, nine numbers, and a checksum of both.
const LENGTH: usize = 8 + 9 * 8 + 4;

/// The mark of a log as it was found when the log was opened.
#[derive(Debug)]
pub(crate) enum SavedMark {
    /// There is no mark. It is written before the first entry, so a log without one has lost it.
    Missing,
    /// The mark cannot be trusted.
    Unreadable(String),
    Synced(Mark),
}

/// Returns the path of the mark for the log in `dir`.
pub(crate) fn path(dir: &Path) -> PathBuf {
    let mut name = dir.file_name().map_or_else(OsString::new, OsString::from);
    name.push(".synced");
    dir.with_file_name(name)
}

/// Reads the mark of a log.
pub(crate) fn read(path: &Path) -> io::Result<SavedMark> {
    let mut bytes = Vec::new();
    match File::open(path) {
        // One byte more than a mark has is read, so that a file that is too long is noticed.
        Ok(file) => file.take(LENGTH as u64 + 1).read_to_end(&mut bytes)?,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(SavedMark::Missing),
        Err(error) => return Err(error),
    };
    Ok(match decode(&bytes) {
        Some(mark) => SavedMark::Synced(mark),
        None => SavedMark::Unreadable(format!("{} is damaged", path.display())),
    })
}

fn encode(mark: &Mark) -> [u8; LENGTH] {
    let vote = mark.vote.unwrap_or(SavedVote { term: 0, node: 0, committed: false });
    let last = mark.last.unwrap_or_default();
    // 0 stands for no vote.
    let vote_kind = mark.vote.map_or(0, |vote| 1 + u64::from(vote.committed));
    let numbers = [
        FORMAT,
        mark.end,
        vote_kind,
        vote.term,
        vote.node,
        u64::from(mark.last.is_some()),
        last.term,
        last.node,
        last.index,
    ];
    let mut bytes = [0; LENGTH];
    bytes[..8].copy_from_slice(&MAGIC);
    for (at, number) in numbers.into_iter().enumerate() {
        bytes[8 + at * 8..16 + at * 8].copy_from_slice(&number.to_le_bytes());
    }
    let checksum = crc32c::crc32c(&bytes[..LENGTH - 4]);
    bytes[LENGTH - 4..].copy_from_slice(&checksum.to_le_bytes());
    bytes
}

fn decode(bytes: &[u8]) -> Option<Mark> {
    let bytes: &[u8; LENGTH] = bytes.try_into().ok()?;
    let number = |at: usize| bytes[8 + at * 8..16 + at * 8].try_into().map_or(0, u64::from_le_bytes);
    let vote = SavedVote { term: number(3), node: number(4), committed: number(2) == 2 };
    let last = LogPosition { term: number(6), node: number(7), index: number(8) };
    let mark = Mark { end: number(1), vote: (number(2) > 0).then_some(vote), last: (number(5) > 0).then_some(last) };
    // The comparison covers magic, format and checksum too.
    (encode(&mark) == *bytes).then_some(mark)
}

/// The file that holds the mark of an open log.
#[derive(Debug)]
pub(super) struct MarkFile {
    file: File,
    /// True if the last write failed and a warning was logged.
    failing: AtomicBool,
}

impl MarkFile {
    /// Writes the first mark and syncs it.
    pub(super) fn begin(path: &Path, mark: &Mark) -> io::Result<Self> {
        let file = File::options().create(true).truncate(false).write(true).open(path)?;
        let marker = Self { file, failing: AtomicBool::new(false) };
        marker.write(mark)?;
        marker.file.set_len(LENGTH as u64)?;
        marker.file.sync_all()?;
        File::open(path.parent().unwrap_or(Path::new(".")))?.sync_all()?;
        Ok(marker)
    }

    fn write(&self, mark: &Mark) -> io::Result<()> {
        self.file.write_all_at(&encode(mark), 0)
    }
}

impl Marks for MarkFile {
    fn reached(&self, mark: &Mark) {
        match self.write(mark) {
            Ok(()) => self.failing.store(false, Ordering::Relaxed),
            // Only the first of several failures in a row is logged, not one for each entry.
            Err(error) if !self.failing.swap(true, Ordering::Relaxed) => {
                tracing::warn!(%error,
                    "cannot record how far the log was synced; nothing is lost, but a truncated log would not be \
                     detected"
                );
            }
            Err(_) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mark_survives_the_disk_and_any_flipped_bit_makes_it_unreadable() {
        let dir = tempfile::tempdir().expect("a temporary folder");
        let path = path(&dir.path().join("raft-log"));
        assert!(matches!(read(&path), Ok(SavedMark::Missing)));
        let vote = SavedVote { term: 7, node: 2, committed: true };
        let marks = [
            Mark::default(),
            Mark { end: 700, vote: Some(vote), last: Some(LogPosition { term: 6, node: 3, index: 99 }) },
            Mark { end: 701, vote: Some(SavedVote { committed: false, ..vote }), last: None },
        ];
        for mark in marks {
            MarkFile::begin(&path, &mark).expect("written");
            assert!(matches!(read(&path), Ok(SavedMark::Synced(known)) if known == mark), "{mark:?}");
        }
        let whole = std::fs::read(&path).expect("readable");
        for bit in 0..whole.len() * 8 {
            let mut flipped = whole.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert!(decode(&flipped).is_none(), "bit {bit}");
        }
        for length in 0..whole.len() {
            assert!(decode(&whole[..length]).is_none(), "{length} bytes");
        }
    }
}
