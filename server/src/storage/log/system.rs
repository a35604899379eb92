//! The Raft log on the machine's disk, written by the raft-log library.
//!
//! Opening it never drops a record that may have been acknowledged: `check.rs` looks first, and raft-log's own
//! truncation is switched off.

use std::{io, path::Path, sync::Arc, time::Duration};

use anyhow::Context as _;
use raft_log::{RaftLog, Segment, api::raft_log_writer::RaftLogWriter as _};

use super::{
    Expected, Flushed, Journal, LogHead, LogPosition, MarkedLog, OpenedLog, Record, SavedVote, check,
    format::{DiskTypes, Synced, from_disk, saved_vote, to_disk},
    mark::{self, MarkFile},
    record::ENTRY_OVERHEAD,
};

/// The largest size of a log file. Entries of the file that is being written stay in memory, so this bounds memory as
/// well.
const CHUNK_BYTES: u64 = 16 << 20;
/// The number of files between two snapshots. A file is deleted when a snapshot covers all of it, so there should be
/// several, unless that makes them tiny.
const CHUNKS_PER_SNAPSHOT: u64 = 4;
const MIN_CHUNK_BYTES: u64 = 16 << 10;
const CHUNK_RECORDS: usize = 64 << 10;
const CACHE_BYTES: usize = 16 << 20;

/// Opens the log in `dir` after checking all of it. Blocks the thread.
pub(crate) fn open(dir: &Path, expected: Expected) -> anyhow::Result<OpenedLog> {
    let made = || {
        std::fs::create_dir_all(dir)?;
        // raft-log fsyncs its own directory, but not the parent directory, which has the name of the new one.
        dir.parent().map_or(Ok(()), |parent| std::fs::File::open(parent)?.sync_all())
    };
    made().with_context(|| format!("cannot open the Raft log in {}", dir.display()))?;
    let found = check::verify(dir, expected)?;
    // The mark is written before the first record, so that every log with records has a mark.
    let marker = MarkFile::begin(&mark::path(dir), &found.end())
        .with_context(|| format!("cannot write {}", mark::path(dir).display()))?;
    let bytes_after_snapshot = found.bytes_after_snapshot + found.entries_after_snapshot * ENTRY_OVERHEAD;

    let mut config = raft_log::Config::new(dir.display());
    // An fsync waits for nothing: many commands share an entry already.
    config.wal.flush_batch_wait = Some(Duration::ZERO);
    config.wal.read_buffer_size = Some(1 << 20);
    let chunk_bytes =
        if expected.snapshot_log_bytes == 0 { CHUNK_BYTES } else { expected.snapshot_log_bytes / CHUNKS_PER_SNAPSHOT };
    let chunk_bytes = chunk_bytes.clamp(MIN_CHUNK_BYTES, CHUNK_BYTES);
    config.wal.chunk_max_size = Some(usize::try_from(chunk_bytes)?);
    config.wal.chunk_max_records = Some(CHUNK_RECORDS);
    config.wal.truncate_incomplete_record = Some(false);
    config.log_cache_capacity = Some(CACHE_BYTES);
    config.log_cache_max_items = Some(CHUNK_RECORDS);
    let log = RaftLog::open(Arc::new(config))
        .map_err(|error| anyhow::anyhow!("cannot open the Raft log in {}: {error}", dir.display()))?;
    let log = SystemLog { log, chunk_bytes, room: 0, in_memory_from: u64::MAX };
    let log = MarkedLog::new(log, Arc::new(marker), found.end().end);
    Ok(OpenedLog { log: Box::new(log), bytes_after_snapshot })
}

struct SystemLog {
    log: RaftLog<DiskTypes>,
    chunk_bytes: u64,
    /// The cost of the records for which the present file surely has room. raft-log creates the next file, and syncs its
    /// directory, in the call that fills this one.
    room: u64,
    /// The index of the first entry in the present file.
    in_memory_from: u64,
}

fn end(written: Segment) -> u64 {
    written.offset + written.size
}

impl Journal for SystemLog {
    fn head(&self) -> LogHead {
        let state = self.log.log_state();
        LogHead {
            vote: state.vote().copied().map(saved_vote),
            purged: state.purged().map(from_disk),
            last: state.last().map(from_disk),
            committed: state.committed().map(from_disk),
        }
    }

    fn read(
        &self,
        from: u64,
        to: u64,
        each: &mut dyn FnMut(LogPosition, Record) -> io::Result<bool>,
    ) -> io::Result<()> {
        for item in self.log.read(from, to) {
            let (id, record) = item?;
            if !each(from_disk(&id), record)? {
                break;
            }
        }
        Ok(())
    }

    fn append(&mut self, entries: &mut dyn Iterator<Item = (LogPosition, Record)>) -> io::Result<u64> {
        self.log.append(entries.map(|(at, record)| (to_disk(at), record))).map(end)
    }

    fn save_vote(&mut self, vote: SavedVote) -> io::Result<u64> {
        self.log.save_vote(((vote.term, vote.node), u64::from(vote.committed))).map(end)
    }

    fn save_committed(&mut self, committed: LogPosition) -> io::Result<u64> {
        self.log.commit(to_disk(committed)).map(end)
    }

    fn truncate(&mut self, from: u64) -> io::Result<u64> {
        self.log.truncate(from).map(end)
    }

    fn purge(&mut self, upto: LogPosition) -> io::Result<u64> {
        self.log.purge(to_disk(upto)).map(end)
    }

    fn writer_failure(&self) -> Option<io::Error> {
        self.log.wait_worker_idle().err()
    }

    fn read_may_block(&self, from: u64) -> bool {
        from < self.in_memory_from
    }

    fn write_may_block(&mut self, cost: u64) -> bool {
        let cost = cost.max(ENTRY_OVERHEAD);
        if self.room <= cost {
            let stat = self.log.stat();
            let records = (CHUNK_RECORDS as u64).saturating_sub(stat.open_chunk.records_count);
            self.room = self.chunk_bytes.saturating_sub(stat.open_chunk.size).min(records * ENTRY_OVERHEAD);
            let closed = stat.closed_chunks.last().and_then(|chunk| chunk.log_state.last());
            self.in_memory_from = closed.map_or(0, |last| from_disk(last).index + 1);
        }
        self.room = self.room.saturating_sub(cost);
        self.room == 0
    }

    fn flush(&mut self, done: Flushed) -> io::Result<()> {
        self.log.flush(true, Some(Synced(Some(done))))
    }
}
