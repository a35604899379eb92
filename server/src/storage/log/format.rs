//! The types that the raft-log library reads and writes, and their conversion to and from those of [`super::Log`].

use std::io;

use raft_log::{Callback, RaftLogRecord, RaftWalTypes, Types, WalTypes};

use super::{Flushed, LogPosition, Record, SavedVote};

/// The caller of an fsync, until it got its answer.
pub(crate) struct Synced(pub(super) Option<Flushed>);

impl Callback for Synced {
    fn send(mut self, result: io::Result<()>) {
        if let Some(done) = self.0.take() {
            done(result);
        }
    }
}

impl Drop for Synced {
    /// Answers with an error. A writer of raft-log that fails at anything else than an fsync, for example at removing a
    /// file, forgets the callers that wait for one.
    fn drop(&mut self) {
        if let Some(done) = self.0.take() {
            done(Err(io::Error::other("the log's writer has stopped")));
        }
    }
}

/// A log id on disk: `(term, (node, index))`.
pub(super) type DiskLogId = (u64, (u64, u64));
/// A vote on disk: `((term, node), committed)`.
pub(super) type DiskVote = ((u64, u64), u64);
/// The state of the log as the first record of each file repeats it.
pub(super) type DiskState = <RaftWalTypes<DiskTypes> as WalTypes>::Checkpoint;
/// One record of a log file.
pub(super) type DiskRecord = RaftLogRecord<DiskTypes>;

/// The type parameters of raft-log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct DiskTypes;

impl Types for DiskTypes {
    type LogId = DiskLogId;
    type LogPayload = Record;
    type Vote = DiskVote;
    type Callback = Synced;
    type UserData = ();

    fn log_index(id: &DiskLogId) -> u64 {
        id.1.1
    }
    fn payload_size(payload: &Record) -> u64 {
        payload.cost()
    }
}

pub(super) fn to_disk(at: LogPosition) -> DiskLogId {
    (at.term, (at.node, at.index))
}

pub(super) fn from_disk(id: &DiskLogId) -> LogPosition {
    LogPosition { term: id.0, node: id.1.0, index: id.1.1 }
}

pub(super) fn saved_vote(((term, node), committed): DiskVote) -> SavedVote {
    SavedVote { term, node, committed: committed == 1 }
}
