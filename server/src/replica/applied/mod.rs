//! The applied state of one replica: the lease table, how far the log has been applied to it, and the listeners that
//! hear of each change.

mod hashes;

use std::{
    io::{self, Read},
    sync::Arc,
};

use bytes::Bytes;
use parking_lot::{Mutex, RwLock};
use tenure_lease::{Applied, Entry, LeaseTable, LeaseTime, RaftLeaderId};
use tokio::sync::watch;

pub(crate) use self::hashes::hash_tables;
use crate::{
    base::{clock::Moment, telemetry::Durations},
    cluster::consensus::{Effects, Recovered, Replicated, SnapshotError, SnapshotFile, SnapshotWriter},
    replica::endings::{AppliedEntry, Endings, Tracker},
    storage::wire::{
        entry::decode_with_remarks,
        format::{FIRST_REMEMBERED_VERSION, FIRST_VERSION, OLDEST_SERVED},
        remarks::Remark,
    },
};

/// The applied state of this replica. Only consensus writes to it, through [`Replicated`]; every other part reads it.
pub(crate) struct AppliedState {
    /// The lease table. Hold the lock briefly, and never across an await.
    pub(crate) table: RwLock<LeaseTable>,
    progress: watch::Sender<Progress>,
    listeners: Vec<Box<dyn OnApplied>>,
    observer: Option<Arc<dyn ApplyObserver>>,
    /// The time that each entry with a stamp took to apply.
    pub(crate) applies: Durations,
    /// The deadline of the first hold that the last such entry has expired.
    first_expired: Mutex<Option<LeaseTime>>,
    next_hash: hashes::NextHash,
    /// Never lock the table while you hold this lock.
    pub(crate) endings: Mutex<Tracker>,
}

/// The progress of this replica in applying the log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Progress {
    /// The index of the last applied entry.
    pub(crate) index: u64,
    /// The leader id of the last applied entry.
    pub(crate) leader: RaftLeaderId,
    /// The number of the newest change.
    pub(crate) revision: u64,
    /// The lease clock.
    pub(crate) clock: LeaseTime,
}

/// A listener that receives every change in the order of the log. It is called under the table's write lock, so it must
/// only pass the change on and return: it never blocks and never awaits.
pub(crate) trait OnApplied: Send + Sync {
    /// Tells whether somebody wants [`tenure_lease::EventKind::Renewed`] events at present.
    fn wants_renewals(&self) -> bool {
        false
    }
    /// Receives the effects of one applied entry. `applied.outcomes` is empty here.
    fn applied(&self, table: &LeaseTable, applied: &Applied, endings: &Endings);
    /// Learns that a snapshot has replaced the whole table, so that there is a gap in the events.
    fn replaced(&self, table: &LeaseTable);
}

/// An observer of everything that a replica applies, as it happens. A simulation judges a replica with it. It is called
/// under the table's lock, and never blocks and never awaits.
pub trait ApplyObserver: Send + Sync {
    /// Receives the effects of the applied entry at `index` of the log. Renewals are among the events.
    fn applied(&self, index: u64, committed_by: RaftLeaderId, table: &LeaseTable, applied: &Applied);
    /// Learns that a snapshot of this index has replaced the whole table, or was the start of it.
    fn replaced(&self, index: u64, table: &LeaseTable);
    /// Sets bounds of a table before anything is applied to it, so that a short run reaches them.
    fn prepare(&self, _table: &mut LeaseTable) {}
}

impl AppliedState {
    /// Creates the state. `listeners` and `observer` must know `table` already.
    pub(crate) fn new(
        mut table: LeaseTable,
        progress: Progress,
        listeners: Vec<Box<dyn OnApplied>>,
        observer: Option<Arc<dyn ApplyObserver>>,
    ) -> Arc<Self> {
        if let Some(observer) = &observer {
            observer.prepare(&mut table);
        }
        Arc::new(Self {
            table: RwLock::new(table),
            progress: watch::Sender::new(progress),
            listeners,
            observer,
            applies: Durations::default(),
            first_expired: Mutex::default(),
            next_hash: hashes::NextHash::default(),
            endings: Mutex::default(),
        })
    }

    /// Applies one committed entry and tells every listener.
    pub(crate) fn apply(&self, index: u64, committed_by: RaftLeaderId, entry: Option<Entry>) -> Effects {
        self.apply_with_remarks(index, committed_by, entry, Vec::new())
    }

    fn apply_with_remarks(
        &self,
        index: u64,
        committed_by: RaftLeaderId,
        entry: Option<Entry>,
        remarks: Vec<Remark>,
    ) -> Effects {
        let mut table = self.table.write();
        let mut effects = Effects::default();
        if let Some(entry) = entry {
            let want_renewals =
                self.observer.is_some() || self.listeners.iter().any(|listener| listener.wants_renewals());
            let before = table.clock();
            let noted = AppliedEntry { index, proposer: committed_by, wall: entry.wall, remarks };
            let is_inert = entry.proposer != committed_by;
            let mut applied = table.apply(committed_by, entry, want_renewals);
            self.next_hash.offer(index, before, &table);
            if let Some(observer) = &self.observer {
                observer.applied(index, committed_by, &table, &applied);
            }
            *self.first_expired.lock() = applied.first_expired;
            let has_events_without_commands = applied.outcomes.is_empty() && !applied.events.is_empty();
            effects = Effects {
                outcomes: std::mem::take(&mut applied.outcomes),
                awaited: has_events_without_commands || !applied.notices.is_empty(),
            };
            let endings =
                if is_inert { Endings::default() } else { self.endings.lock().observe(noted, &table, &applied) };
            for listener in &self.listeners {
                listener.applied(&table, &applied, &endings);
            }
        }
        self.publish(Progress { index, leader: committed_by, revision: table.revision(), clock: table.clock() });
        effects
    }

    /// Replaces the whole table by one from a snapshot.
    pub(crate) fn replace(&self, index: u64, leader: RaftLeaderId, new: LeaseTable) {
        let mut table = self.table.write();
        *table = new;
        self.endings.lock().skip_to_snapshot();
        for listener in &self.listeners {
            listener.replaced(&table);
        }
        if let Some(observer) = &self.observer {
            observer.prepare(&mut table);
            observer.replaced(index, &table);
        }
        self.publish(Progress { index, leader, revision: table.revision(), clock: table.clock() });
    }

    fn publish(&self, progress: Progress) {
        self.progress.send_replace(progress);
    }

    pub(crate) fn progress(&self) -> Progress {
        *self.progress.borrow()
    }

    /// Returns the deadline of the first hold that the last entry with a stamp has expired, if it has expired one.
    pub(crate) fn first_expired(&self) -> Option<LeaseTime> {
        *self.first_expired.lock()
    }

    /// Returns the cluster version, as far as the applied entries tell. It is 0 for an empty table, and before 6.
    pub(crate) fn version(&self) -> u32 {
        self.table.read().version()
    }

    /// Tells whether this build serves that version. Below it, this replica only replays the log.
    pub(crate) fn is_served(&self) -> bool {
        self.version() >= OLDEST_SERVED
    }

    /// Waits until [`Self::is_served`].
    pub(crate) async fn until_served(&self) {
        let mut progress = self.watch_progress();
        while !self.is_served() && progress.changed().await.is_ok() {}
    }

    /// Returns the cluster version, or `None` before the bootstrap, from which there is no way back to lose.
    pub(crate) fn founded_version(&self) -> Option<u32> {
        let table = self.table.read();
        table.is_bootstrapped().then(|| table.version())
    }

    /// Logs if the entry or the snapshot at this index has ended the way back to earlier programs.
    fn report_version(&self, before: Option<u32>, index: u64) {
        let version = self.version();
        if let Some(before) = before.filter(|before| *before < version) {
            tracing::warn!(
                before,
                index,
                "the cluster uses version {version}: no member can be downgraded to a release that does not support it"
            );
        }
    }

    pub(crate) fn watch_progress(&self) -> watch::Receiver<Progress> {
        self.progress.subscribe()
    }
}

impl Replicated for AppliedState {
    fn apply(&self, index: u64, committed_by: RaftLeaderId, entry: Option<&Bytes>) -> io::Result<Effects> {
        let Some(bytes) = entry else { return Ok(Self::apply(self, index, committed_by, None)) };
        let begun = Moment::now();
        let mut remarks = Vec::new();
        let (entry, version) = decode_with_remarks(bytes, &mut remarks).map_err(|error| {
            let why = format!(
                "entry {index} of the log cannot be decoded ({error}): it was written by a newer tenured, or is damaged"
            );
            io::Error::new(io::ErrorKind::InvalidData, why)
        })?;
        let before = self.founded_version();
        // An inert entry of a former raft leader must not bring the first rules back.
        let is_first = version == FIRST_VERSION;
        if !is_first || entry.proposer == committed_by {
            self.table.write().follow_first_rules(is_first);
        }
        if version >= FIRST_REMEMBERED_VERSION {
            self.table.write().use_version(version);
        }
        self.report_version(before, index);
        let effects = self.apply_with_remarks(index, committed_by, Some(entry), remarks);
        self.applies.ended(begun);
        Ok(effects)
    }

    fn freeze(&self) -> SnapshotWriter {
        let frozen = self.table.read().freeze();
        Box::new(move |out| frozen.write_to(out))
    }

    fn replace(&self, index: u64, leader: RaftLeaderId, body: &mut dyn Read) -> io::Result<()> {
        let table = LeaseTable::restore(body).map_err(io::Error::other)?;
        // The footer comes after the table. Only when it is read, all of the table is known to be right.
        io::copy(body, &mut io::sink())?;
        let before = self.founded_version();
        Self::replace(self, index, leader, table);
        self.report_version(before, index);
        Ok(())
    }
}

/// Restores the lease table from the newest snapshot, or begins with an empty one. Blocks the thread.
pub(crate) fn restore(recovered: &Recovered) -> Result<(LeaseTable, Progress), SnapshotError> {
    let Some(file) = recovered.newest() else {
        return Ok((LeaseTable::new(), Progress::default()));
    };
    let table = read_table(file)?;
    let progress = Progress {
        index: recovered.index().unwrap_or(0),
        leader: recovered.leader(),
        revision: table.revision(),
        clock: table.clock(),
    };
    tracing::info!(path = %file.path.display(), index = progress.index, revision = progress.revision, "snapshot loaded");
    Ok((table, progress))
}

/// Reads the lease table in a snapshot. Blocks the thread.
pub(crate) fn read_table(file: &SnapshotFile) -> Result<LeaseTable, SnapshotError> {
    LeaseTable::restore(&mut file.body()?).map_err(|error| file.unreadable(error))
}
