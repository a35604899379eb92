//! The Raft log on a simulated disk, with the mark that says how far it is synced. Opening the log checks that the mark
//! is true.

use std::{collections::BTreeMap, io, sync::Arc, time::Duration};

use rand::RngExt as _;
use tenure_proto::peer::v1::Membership;
use tenure_server::disk::{
    EntryVisitor, Expected, Flushed, Journal, LogHead, LogPosition, Mark, MarkedLog, Marks, OpenedLog, Record,
    SavedVote,
};
use tokio::{sync::mpsc, time::sleep};

use super::{Failure, SimDisk, State, Watched};
use crate::durability::{Change, Owner, PURGE};

/// The changes to the log in order, the part of them that is durable, and the part that the replica knows to be
/// durable.
#[derive(Default)]
pub(super) struct Written {
    changes: Vec<Change>,
    durable: usize,
    mark: Mark,
    exists: bool,
}

impl Written {
    /// Returns the number of changes that are not durable.
    pub(super) fn pending(&self) -> usize {
        self.changes.len() - self.durable
    }

    fn end(&self) -> u64 {
        self.changes.len() as u64
    }
}

impl State {
    /// Keeps only the first `pending` changes of the log that were not durable, and makes them durable.
    pub(super) fn keep_pending(&mut self, pending: usize) {
        let end = self.volume.log.durable + pending;
        self.volume.log.changes.truncate(end);
        self.sync_log(end);
    }

    fn owner(&self) -> &Owner {
        self.volume.owner.as_ref().expect("a replica joins a cluster before it writes to its log")
    }

    /// Makes the first `end` changes of the log durable.
    fn sync_log(&mut self, end: usize) {
        while self.volume.log.durable < end {
            self.durability.synced(self.owner(), &self.volume.log.changes[self.volume.log.durable]);
            self.volume.log.durable += 1;
        }
    }

    /// Has a change checked that the replica writes to a log that ends at `last`.
    fn check_change(&self, last: Option<LogPosition>, change: &Change) {
        match change {
            Change::Append(at, record) => self.durability.appends(self.owner(), last, *at, record),
            Change::Vote(vote) => self.durability.votes(self.owner(), last, *vote),
            Change::Purge(upto) => {
                self.durability.relies_on_snapshot(PURGE, self.node, upto.index, self.durable_snapshot());
            }
            Change::Committed(_) | Change::Truncate(_) => {}
        }
    }
}

impl SimDisk {
    /// Returns the index of the entry that was appended last.
    pub(crate) fn last_index(&self) -> u64 {
        let index = |change: &Change| if let Change::Append(at, _) = change { Some(at.index) } else { None };
        self.state.lock().volume.log.changes.iter().rev().find_map(index).unwrap_or(0)
    }

    /// Returns the position at which the log ends.
    pub(crate) fn log_end(&self) -> Option<LogPosition> {
        self.view().head.last
    }

    fn view(&self) -> View {
        let mut view = View::default();
        self.state.lock().volume.log.changes.iter().for_each(|change| view.take(change.clone()));
        view
    }

    /// Returns the membership that was appended last, with its index.
    pub(crate) fn last_membership(&self) -> Option<(u64, Membership)> {
        self.state.lock().volume.log.changes.iter().rev().find_map(|change| match change {
            Change::Append(at, record) => Some((at.index, record.membership()?)),
            _ => None,
        })
    }
}

/// Reads the entries after the snapshot without opening the log.
pub(super) fn read(disk: &SimDisk, expected: Expected, each: &mut EntryVisitor<'_>) -> io::Result<()> {
    let after = expected.snapshot_index.map_or(0, |index| index + 1);
    for (at, record) in disk.view().entries.split_off(&after).into_values() {
        if !each(at, record)? {
            break;
        }
    }
    Ok(())
}

/// Opens the log. Everything that is in it counts as durable from then on.
pub(super) fn open(disk: &SimDisk, expected: Expected) -> anyhow::Result<OpenedLog> {
    let mut state = disk.state.lock();
    let boot = state.boot;
    let log = &mut state.volume.log;
    anyhow::ensure!(log.exists || !expected.member, "the Raft log is gone although this replica belongs to a cluster");
    log.exists = true;
    let mut view = View::default();
    let mut at_mark = LogHead::default();
    for (at, change) in log.changes.iter().enumerate() {
        view.take(change.clone());
        if at as u64 + 1 == log.mark.end {
            at_mark = view.head;
        }
    }
    // A replica that finds a wrong mark refuses to start, or takes its log for one that an earlier version damaged. So
    // no replica may write such a mark.
    let mark = log.mark;
    assert!(
        mark.end <= log.end() && (mark.vote, mark.last) == (at_mark.vote, at_mark.last),
        "the log says {at_mark:?} where it is marked with {mark:?}"
    );
    log.mark = Mark { end: log.end(), vote: view.head.vote, last: view.head.last };
    let end = log.end();
    let pending = log.pending();
    state.keep_pending(pending);
    drop(state);

    let after = expected.snapshot_index.map_or(0, |index| index + 1);
    let bytes_after_snapshot = view.entries.range(after..).count() as u64 * 300;
    let (flushes, asked) = mpsc::unbounded_channel();
    tokio::spawn(sync(disk.clone(), boot, asked));
    let journal = SimJournal { disk: disk.clone(), boot, view, flushes };
    let marks = Arc::new(SimMarks { disk: disk.clone(), boot });
    Ok(OpenedLog { log: Box::new(MarkedLog::new(journal, marks, end)), bytes_after_snapshot })
}

/// The log as its replica reads it.
#[derive(Default)]
struct View {
    head: LogHead,
    entries: BTreeMap<u64, (LogPosition, Record)>,
}

impl View {
    fn take(&mut self, change: Change) {
        match change {
            Change::Append(at, record) => {
                assert!(
                    self.head.last.or(self.head.purged).is_none_or(|last| last.index + 1 == at.index),
                    "the log has no gaps"
                );
                self.entries.insert(at.index, (at, record));
            }
            Change::Vote(vote) => self.head.vote = Some(vote),
            Change::Committed(at) => self.head.committed = Some(at),
            Change::Truncate(from) => drop(self.entries.split_off(&from)),
            Change::Purge(upto) => {
                self.entries = self.entries.split_off(&(upto.index + 1));
                self.head.purged = self.head.purged.max(Some(upto));
            }
        }
        self.head.last = self.entries.last_key_value().map(|(_, (at, _))| *at).or(self.head.purged);
    }
}

struct SimMarks {
    disk: SimDisk,
    boot: u64,
}

impl Marks for SimMarks {
    fn reached(&self, mark: &Mark) {
        let mut state = self.disk.state.lock();
        if state.boot == self.boot {
            state.volume.log.mark = *mark;
        }
    }
}

struct SimJournal {
    disk: SimDisk,
    boot: u64,
    view: View,
    flushes: mpsc::UnboundedSender<(usize, Flushed)>,
}

impl SimJournal {
    fn write(&mut self, change: Change) -> io::Result<u64> {
        let mut state = self.disk.state.lock();
        if state.boot != self.boot {
            // The replica has crashed since it opened the log, so the write goes nowhere.
            self.view.take(change);
            return Ok(0);
        }
        state.check_change(self.view.head.last, &change);
        state.may(Failure::Write)?;
        if matches!(&change, Change::Append(_, record) if record.membership().is_some()) {
            state.milestones += 1;
        }
        state.volume.log.changes.push(change.clone());
        self.view.take(change);
        state.may(Failure::NextFile)?;
        Ok(state.volume.log.end())
    }
}

impl Journal for SimJournal {
    fn head(&self) -> LogHead {
        self.view.head
    }

    fn read(
        &self,
        from: u64,
        to: u64,
        each: &mut dyn FnMut(LogPosition, Record) -> io::Result<bool>,
    ) -> io::Result<()> {
        for (at, record) in self.view.entries.range(from..to.max(from)).map(|(_, entry)| entry.clone()) {
            if !each(at, record)? {
                break;
            }
        }
        Ok(())
    }

    fn append(&mut self, entries: &mut dyn Iterator<Item = (LogPosition, Record)>) -> io::Result<u64> {
        let mut end = self.disk.state.lock().volume.log.end();
        for (at, record) in entries {
            end = self.write(Change::Append(at, record))?;
        }
        Ok(end)
    }

    fn save_vote(&mut self, vote: SavedVote) -> io::Result<u64> {
        let end = self.write(Change::Vote(vote))?;
        let mut state = self.disk.state.lock();
        if matches!(state.vote, Watched::Yes) && !vote.committed && vote.node != state.node {
            state.vote = Watched::Voted(vote.node);
        }
        Ok(end)
    }

    fn save_committed(&mut self, committed: LogPosition) -> io::Result<u64> {
        self.write(Change::Committed(committed))
    }

    fn truncate(&mut self, from: u64) -> io::Result<u64> {
        self.write(Change::Truncate(from))
    }

    fn purge(&mut self, upto: LogPosition) -> io::Result<u64> {
        self.write(Change::Purge(upto))
    }

    fn flush(&mut self, done: Flushed) -> io::Result<()> {
        let mut state = self.disk.state.lock();
        let upto = state.volume.log.changes.len();
        if state.working && state.boot == self.boot {
            // Closing the log waits for the disk.
            state.sync_log(upto);
            drop(state);
            done(Ok(()));
            return Ok(());
        }
        drop(state);
        self.flushes.send((upto, done)).map_err(|_| io::Error::other("the disk is gone"))
    }
}

/// Runs the syncs one after the other.
async fn sync(disk: SimDisk, boot: u64, mut asked: mpsc::UnboundedReceiver<(usize, Flushed)>) {
    while let Some((upto, done)) = asked.recv().await {
        // One sync serves all requests that have arrived by now, as on a real disk.
        let mut all = vec![(upto, done)];
        while let Ok(another) = asked.try_recv() {
            all.push(another);
        }
        let length = {
            let mut state = disk.state.lock();
            let slowest = u64::try_from(state.slowest_sync.as_micros()).unwrap_or(0);
            state.sync_delay + Duration::from_micros(state.rng.random_range(0..=slowest))
        };
        sleep(length).await;
        while disk.state.lock().stuck {
            sleep(Duration::from_millis(1)).await;
        }
        let failed = {
            let mut state = disk.state.lock();
            if state.boot != boot {
                return;
            }
            let failed = state.may(Failure::Sync).is_err();
            if !failed && let Some((upto, _)) = all.last() {
                state.sync_log(*upto);
            }
            failed
        };
        for (_, done) in all {
            done(if failed { Err(io::Error::other("the disk failed")) } else { Ok(()) });
        }
    }
}
