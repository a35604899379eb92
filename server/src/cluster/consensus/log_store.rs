//! The Raft log, the vote and the committed id, as openraft wants them, on top of a [`Log`].
//!
//! Nothing is reported as written before it was fsynced, except the committed id, which may be lost: it is synced
//! together with the next append.

use std::{
    fmt::Debug,
    io,
    ops::{Bound, RangeBounds},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use bytes::Bytes;
use futures::future::BoxFuture;
use openraft::{
    EntryPayload, OptionalSend, RaftLogReader,
    entry::RaftEntry as _,
    storage::{IOFlushed, LogState, RaftLogStorage},
    vote::{RaftLeaderId as _, RaftVote as _},
};
use parking_lot::Mutex;
use prost::Message as _;
use tenure_lease::bug;
use tenure_proto::peer::v1 as pb;
use tokio::sync::{Notify, oneshot};

use super::{
    types::{Blob, Entry, LeaderId, LogId, Payload, TypeConfig, Vote, log_id},
    wire,
};
use crate::{
    base::{clock::Moment, failpoint, telemetry::Durations},
    storage::{
        disk::{SharedDisk, run_blocking},
        log::{Log, LogPosition, OpenedLog, Record, RecordKind, SavedVote},
    },
};

/// The approximate size in bytes of the entries that one read returns for replication or apply.
const READ_BYTES: usize = 1 << 20;

/// The functions that consensus needs of a log storage beyond those that openraft asks for.
pub(crate) trait LogControl: Send + Sync + 'static {
    /// Returns the meter that counts the appended bytes.
    fn meter(&self) -> Arc<LogMeter>;
    /// Returns the durations of the syncs since the log was opened.
    fn syncs(&self) -> &Durations;
    /// See [`Log::writer_failure`].
    fn writer_failure(&self) -> Option<io::Error>;
    /// Writes out pending data and closes the files. Later calls fail.
    fn close(&self) -> BoxFuture<'static, ()>;
}

/// Counts the log bytes since the last snapshot, and reports when they are enough for another one.
#[derive(Debug)]
pub(crate) struct LogMeter {
    bytes: AtomicU64,
    limit: u64,
    full: Notify,
}

impl LogMeter {
    pub(crate) fn new(limit: u64) -> Arc<Self> {
        Arc::new(Self { bytes: AtomicU64::new(0), limit: limit.max(1), full: Notify::new() })
    }

    pub(crate) fn add(&self, bytes: u64) {
        let before = self.bytes.fetch_add(bytes, Ordering::Relaxed);
        if before < self.limit && before.saturating_add(bytes) >= self.limit {
            self.full.notify_one();
        }
    }

    /// Resolves when the limit has been passed, and resets the count.
    pub(crate) async fn filled(&self) {
        self.full.notified().await;
        self.bytes.store(0, Ordering::Relaxed);
    }
}

fn position(id: &LogId) -> LogPosition {
    let leader = id.committed_leader_id();
    LogPosition { term: leader.term, node: leader.node_id, index: id.index() }
}

fn log_id_at(at: LogPosition) -> LogId {
    log_id(at.term, at.node, at.index)
}

pub(super) fn entry_at(at: LogPosition, record: Record) -> io::Result<Entry> {
    Ok(Entry::new(log_id_at(at), payload_of(record)?))
}

fn record_of(payload: &Payload) -> Record {
    match payload {
        EntryPayload::Blank => Record::new(RecordKind::Blank, Bytes::new()),
        EntryPayload::Normal(blob) => Record::new(RecordKind::Normal, blob.0.clone()),
        EntryPayload::Membership(membership) => {
            Record::new(RecordKind::Membership, wire::membership_to(membership).encode_to_vec().into())
        }
    }
}

pub(super) fn payload_of(record: Record) -> io::Result<Payload> {
    Ok(match record.into_parts() {
        (RecordKind::Blank, _) => EntryPayload::Blank,
        (RecordKind::Normal, body) => EntryPayload::Normal(Blob(body)),
        (RecordKind::Membership, body) => {
            let decoded = pb::Membership::decode(body).map_err(io::Error::other)?;
            EntryPayload::Membership(wire::membership_from(decoded).map_err(io::Error::other)?)
        }
    })
}

/// The log. All clones use the same one.
#[derive(Clone)]
pub(crate) struct LogStore {
    /// The log, or `None` once it is closed.
    log: Arc<Mutex<Option<Box<dyn Log>>>>,
    meter: Arc<LogMeter>,
    syncs: Durations,
    disk: SharedDisk,
}

impl LogStore {
    /// Puts an opened log behind openraft's interface. `counted` is the number of bytes that the meter starts with,
    /// besides those of the entries after the snapshot.
    pub(crate) fn new(disk: SharedDisk, opened: OpenedLog, snapshot_log_bytes: u64, counted: u64) -> Self {
        let meter = LogMeter::new(snapshot_log_bytes);
        meter.add(opened.bytes_after_snapshot + counted);
        Self { log: Arc::new(Mutex::new(Some(opened.log))), meter, syncs: Durations::default(), disk }
    }

    fn with<T>(&self, f: impl FnOnce(&mut dyn Log) -> io::Result<T>) -> io::Result<T> {
        f(self.log.lock().as_deref_mut().ok_or_else(|| io::Error::other("the log is closed"))?)
    }

    /// Syncs everything written so far, and then calls `done`.
    fn flush(&self, log: &mut dyn Log, done: impl FnOnce(io::Result<()>) + Send + 'static) -> io::Result<()> {
        let (syncs, begun) = (self.syncs.clone(), Moment::now());
        log.flush(Box::new(move |result| {
            syncs.ended(begun);
            done(result);
        }))
    }

    /// Runs one operation on the log and waits for its fsync.
    async fn synced(&self, f: impl FnOnce(&mut dyn Log) -> io::Result<()>) -> io::Result<()> {
        let (done, wait) = oneshot::channel();
        self.with(|log| {
            f(log)?;
            // A caller that has gone away needs no answer.
            self.flush(log, move |result| drop(done.send(result)))
        })?;
        wait.await.map_err(|_| io::Error::other("the log's writer has stopped"))?
    }
}

impl LogControl for LogStore {
    fn meter(&self) -> Arc<LogMeter> {
        Arc::clone(&self.meter)
    }

    fn syncs(&self) -> &Durations {
        &self.syncs
    }

    fn writer_failure(&self) -> Option<io::Error> {
        self.log.lock().as_ref()?.writer_failure()
    }

    fn close(&self) -> BoxFuture<'static, ()> {
        let (log, disk) = (Arc::clone(&self.log), Arc::clone(&self.disk));
        Box::pin(async move {
            // Dropping the log writes and fsyncs pending data, and joins the writer thread.
            let closed = run_blocking(&*disk, move || drop(log.lock().take())).await;
            if let Err(error) = closed {
                tracing::error!(%error, "closing the log panicked");
            }
        })
    }
}

impl RaftLogReader<TypeConfig> for LogStore {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> io::Result<Vec<Entry>> {
        let from = match range.start_bound() {
            Bound::Included(index) => *index,
            Bound::Excluded(index) => index.saturating_add(1),
            Bound::Unbounded => 0,
        };
        let to = match range.end_bound() {
            Bound::Included(index) => index.saturating_add(1),
            Bound::Excluded(index) => *index,
            Bound::Unbounded => u64::MAX,
        };
        if from >= to {
            return Ok(Vec::new());
        }
        self.with(|log| {
            let mut entries = Vec::new();
            log.read(from, to, &mut |at, record| {
                entries.push(entry_at(at, record)?);
                Ok(true)
            })?;
            Ok(entries)
        })
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        if start >= end {
            return Ok(Vec::new());
        }
        self.with(|log| {
            let (mut entries, mut bytes) = (Vec::new(), 0);
            log.read(start, end, &mut |at, record| {
                bytes += record.len() + 64;
                entries.push(entry_at(at, record)?);
                Ok(bytes < READ_BYTES)
            })?;
            // Entries that follow a purged beginning are no answer to a reader that wants the beginning. openraft sends
            // a heartbeat if it gets no entries; see `network`.
            Ok(if entries.first().is_some_and(|entry| entry.index() == start) { entries } else { Vec::new() })
        })
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        let vote = self.with(|log| Ok(log.head().vote))?;
        Ok(vote.map(|vote| Vote::from_leader_id(LeaderId::new(vote.term, vote.node), vote.committed)))
    }
}

impl RaftLogStorage<TypeConfig> for LogStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<TypeConfig>> {
        let head = self.with(|log| Ok(log.head()))?;
        Ok(LogState {
            last_purged_log_id: head.purged.map(log_id_at),
            last_log_id: head.last.or(head.purged).map(log_id_at),
        })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        let leader = vote.leader_id();
        let vote = SavedVote { term: leader.term, node: leader.node_id, committed: vote.is_committed() };
        if bug!("bug_vote_unsynced") {
            // The vote is reported before it is on disk, so that a crash forgets it and the replica votes again
            // (etcd#14370's kind; Raft's first rule of storage).
            return self.with(|log| log.save_vote(vote));
        }
        failpoint::pass("vote_before_save");
        self.synced(|log| log.save_vote(vote)).await?;
        failpoint::pass("vote_after_save");
        Ok(())
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        let Some(committed) = committed else { return Ok(()) };
        self.with(|log| log.save_committed(position(&committed)))
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        self.with(|log| Ok(log.head().committed.map(log_id_at)))
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let mut bytes = 0;
        failpoint::pass("log_before_append");
        self.with(|log| {
            log.append(&mut entries.into_iter().map(|entry| {
                let record = record_of(&entry.payload);
                bytes += record.cost();
                (position(&entry.log_id()), record)
            }))?;
            if bug!("bug_ack_unsynced") {
                // Written data is taken for durable and acknowledged (etcd#14370, #13766; every database that was run
                // on LazyFS).
                callback.io_completed(Ok(()));
                return self.flush(log, drop);
            }
            failpoint::pass("log_before_fsync");
            self.flush(log, move |result| {
                failpoint::pass("log_after_fsync");
                callback.io_completed(result);
            })
        })?;
        self.meter.add(bytes);
        Ok(())
    }

    async fn truncate_after(&mut self, last_kept: Option<LogId>) -> io::Result<()> {
        // The index of a log is emptied first, and a log refuses to truncate at an index that it does not have.
        let from = last_kept.map_or(0, |id| id.index() + 1);
        let next = self.with(|log| Ok(log.head().last.map_or(0, |last| last.index + 1)))?;
        if from >= next {
            return Ok(());
        }
        failpoint::pass("truncate_before");
        self.synced(|log| log.truncate(from)).await?;
        failpoint::pass("truncate_after");
        Ok(())
    }

    async fn purge(&mut self, upto: LogId) -> io::Result<()> {
        failpoint::pass("purge_before");
        self.synced(|log| log.purge(position(&upto))).await?;
        failpoint::pass("purge_after");
        Ok(())
    }
}
