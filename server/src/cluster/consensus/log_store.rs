//! The Raft log, the vote and the committed id, as openraft wants them, on top of a [`Log`].
//!
//! Nothing is reported as written before it was fsynced, except what may be lost: the committed id, a purge, and the
//! news that a saved vote has won. Raft sends no heartbeat while it waits for one of these calls.

use std::{
    fmt::Debug,
    io,
    ops::{Bound, RangeBounds},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use openraft::{
    EntryPayload, OptionalSend, RaftLogReader,
    alias::InstantOf,
    async_runtime::Instant as _,
    entry::RaftEntry as _,
    storage::{IOFlushed, LogState, RaftLogStorage},
    type_config::TypeConfigExt as _,
    vote::{RaftLeaderId as _, RaftVote as _},
};
use parking_lot::Mutex;
use prost::Message as _;
use tenure_lease::bug;
use tenure_proto::peer::v1 as pb;
use tokio::sync::Notify;

use super::{
    log_access::LogAccess,
    types::{Blob, Entry, LeaderId, LogId, Payload, TypeConfig, Vote, log_id},
    wire,
};
use crate::{
    base::failpoint,
    storage::{
        disk::SharedDisk,
        log::{Log, LogHead, LogPosition, OpenedLog, Record, RecordKind, SavedVote},
    },
};

/// The approximate size in bytes of the entries that one read returns for replication or apply.
const READ_BYTES: usize = 1 << 20;

/// The time for saving a vote from which the log says that the disk delays elections.
const SLOW_VOTE: Duration = Duration::from_millis(150);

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

pub(super) fn position(id: &LogId) -> LogPosition {
    let leader = id.committed_leader_id();
    LogPosition { term: leader.term, node: leader.node_id, index: id.index() }
}

pub(super) fn log_id_at(at: LogPosition) -> LogId {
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
    pub(super) access: LogAccess,
    pub(super) meter: Arc<LogMeter>,
    /// The candidate of the newest vote, which may not be on disk yet, and the time at which a vote was last saved.
    voted: Arc<Mutex<(Option<LeaderId>, InstantOf<TypeConfig>)>>,
    /// The index of the last entry when the log was opened, or 0.
    pub(crate) opened_at: u64,
}

impl LogStore {
    /// Puts an opened log behind openraft's interface. `counted` is the number of bytes that the meter starts with,
    /// besides those of the entries after the snapshot.
    pub(crate) fn new(disk: SharedDisk, opened: OpenedLog, snapshot_log_bytes: u64, counted: u64) -> Self {
        let meter = LogMeter::new(snapshot_log_bytes);
        meter.add(opened.bytes_after_snapshot + counted);
        let candidate = opened.log.head().vote.map(|vote| LeaderId::new(vote.term, vote.node));
        let voted = Arc::new(Mutex::new((candidate, TypeConfig::now())));
        let opened_at = opened.log.head().last.map_or(0, |last| last.index);
        Self { access: LogAccess::new(disk, opened.log), meter, voted, opened_at }
    }

    /// Tells whether this replica has given a later vote than this one. It knows that before anybody hears of the vote.
    pub(super) fn has_voted_after(&self, vote: &Vote) -> bool {
        self.voted.lock().0.as_ref() > Some(vote.leader_id())
    }

    /// Returns the time since a vote was last saved.
    pub(super) fn since_vote(&self) -> Duration {
        self.voted.lock().1.elapsed()
    }

    async fn head(&self) -> io::Result<LogHead> {
        self.access.with(|_| false, |log| Ok(log.head())).await
    }

    /// Writes to the log, without a sync. `cost` is that of the entries, if there are any.
    async fn write(
        &self,
        cost: u64,
        write: impl FnOnce(&mut dyn Log) -> io::Result<()> + Send + 'static,
    ) -> io::Result<()> {
        self.access.with(move |log| log.write_may_block(cost), write).await
    }

    /// Returns the entries with an index in `from..to`, or the first ones of them that have `max_bytes`.
    async fn read(&self, from: u64, to: u64, max_bytes: usize) -> io::Result<Vec<Entry>> {
        if from >= to {
            return Ok(Vec::new());
        }
        let read = move |log: &mut dyn Log| {
            let (mut entries, mut bytes) = (Vec::new(), 0);
            log.read(from, to, &mut |at, record| {
                bytes += record.len() + 64;
                entries.push(entry_at(at, record)?);
                Ok(bytes < max_bytes)
            })?;
            Ok(entries)
        };
        self.access.with(move |log| log.read_may_block(from), read).await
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
        self.read(from, to, usize::MAX).await
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        let entries = self.read(start, end, READ_BYTES).await?;
        // Entries that follow a purged beginning are no answer to a reader that wants the beginning. openraft sends
        // a heartbeat if it gets no entries; see `network`.
        Ok(if entries.first().is_some_and(|entry| entry.index() == start) { entries } else { Vec::new() })
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        let vote = self.head().await?.vote;
        Ok(vote.map(|vote| Vote::from_leader_id(LeaderId::new(vote.term, vote.node), vote.committed)))
    }
}

impl RaftLogStorage<TypeConfig> for LogStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<TypeConfig>> {
        if bug!("bug_tail_dropped")
            && let Some(committed) = self.head().await?.committed
        {
            // A replica that starts drops the entries that it does not know to be committed, although it has
            // acknowledged them (Kafka's truncation to the high watermark, before KIP-101).
            self.truncate_after(Some(log_id_at(committed))).await?;
        }
        let head = self.head().await?;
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
        let is_saved = self.voted.lock().0.replace(*leader) == Some(*leader);
        failpoint::pass("vote_before_save");
        self.write(0, move |log| log.save_vote(vote)).await?;
        if bug!("bug_vote_unsynced") {
            // The vote is reported before it is on disk, so that a crash forgets it and the replica votes again
            // (etcd#14370's kind; Raft's first rule of storage).
            return Ok(());
        }
        if !is_saved {
            self.access.synced().await?;
            let took = self.access.state().last;
            if took > SLOW_VOTE {
                tracing::warn!(?took, "the disk of this replica was slow to save a vote, which delays the election");
            }
        }
        self.voted.lock().1 = TypeConfig::now();
        failpoint::pass("vote_after_save");
        Ok(())
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        let Some(committed) = committed else { return Ok(()) };
        self.write(0, move |log| log.save_committed(position(&committed))).await
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        Ok(self.head().await?.committed.map(log_id_at))
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let records = Vec::from_iter(entries.into_iter().map(|it| (position(&it.log_id()), record_of(&it.payload))));
        let cost = records.iter().map(|(_, record)| record.cost()).sum();
        failpoint::pass("log_before_append");
        self.write(cost, |log| log.append(&mut records.into_iter())).await?;
        self.meter.add(cost);
        if bug!("bug_ack_unsynced") {
            // Written data is taken for durable and acknowledged (etcd#14370, #13766; every database that was run
            // on LazyFS).
            callback.io_completed(Ok(()));
            self.access.flush(drop);
            return Ok(());
        }
        failpoint::pass("log_before_fsync");
        self.access.flush(move |result| {
            failpoint::pass("log_after_fsync");
            callback.io_completed(result);
        });
        Ok(())
    }

    async fn truncate_after(&mut self, last_kept: Option<LogId>) -> io::Result<()> {
        // The index of a log is emptied first, and a log refuses to truncate at an index that it does not have.
        let from = last_kept.map_or(0, |id| id.index() + 1);
        let next = self.head().await?.last.map_or(0, |last| last.index + 1);
        if from >= next {
            return Ok(());
        }
        failpoint::pass("truncate_before");
        self.write(0, move |log| log.truncate(from)).await?;
        self.access.synced().await?;
        failpoint::pass("truncate_after");
        Ok(())
    }

    async fn purge(&mut self, upto: LogId) -> io::Result<()> {
        failpoint::pass("purge_before");
        self.write(0, move |log| log.purge(position(&upto))).await?;
        self.access.flush(|_| failpoint::pass("purge_after"));
        Ok(())
    }
}
