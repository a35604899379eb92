//! Frozen tables and their versioned file format. The format is little-endian and written by hand; equal tables give
//! equal bytes.

mod read;
mod reader;
mod work;
mod write;

use std::{
    collections::BTreeMap,
    io::{self, Write as _},
    sync::Arc,
};

use crate::{
    index::{
        ended::FrozenEnded,
        queue::Queue,
        session::Session,
        slots::{Slot, Slots},
        tail::Tail,
    },
    jobs::DeletedPause,
    shards::GroupHealth,
    table::LeaseTable,
    types::{LeaseTime, Limits, SessionId, digest::Digest},
};

/// The format of tables without principals. The first release reads no other.
const FORMAT_WITHOUT_PRINCIPALS: u32 = 1;
/// The format of tables in which a principal has ever done anything, but no lease has had an attachment.
const FORMAT_WITHOUT_ATTACHMENTS: u32 = 2;
/// The format of tables in which a lease has ever had an attachment, but that know no cluster version.
const FORMAT_WITHOUT_VERSION: u32 = 3;
/// The format of tables that know their cluster version, since when each waiter waits, and the order of holder data.
const FORMAT_WITHOUT_NUMBERS: u32 = 4;
/// The format of tables that tell numbered requests from others, and have subleases, yields, shards and runs.
const FORMAT_WITH_TERMS: u32 = 5;
/// The format of tables that have results, job records and the health of groups.
const FORMAT_WITH_WORK: u32 = 6;
/// The format of tables whose jobs have accounts.
const FORMAT_WITH_ACCOUNTS: u32 = 7;
/// The format of tables that have provisional accounts and the pauses of deleted jobs.
const FORMAT_WITH_RELAXED_JOBS: u32 = 8;
/// The format of tables of cluster version 11. Its layout is that of format 8, but earlier releases must not load it.
const FORMAT_OF_VERSION_11: u32 = 9;
/// The newest format.
const FORMAT: u32 = FORMAT_OF_VERSION_11;
/// The mark that follows the table, and again the additions. Without it, a file that lost its end could be read as a
/// smaller table.
const END: u32 = 0x454e_4454;
/// The byte that begins the additions: the data after the first [`END`], which early versions of Tenure do not know.
/// They stop reading at that mark, and their snapshots end there. So do those of a table that follows their rules.
const ADDITIONS: u8 = 1;

/// A table at one revision. [`LeaseTable::freeze`] makes it cheaply; writing it is slow and meant for another thread.
#[derive(Debug)]
pub struct Frozen {
    /// The version of the format in which this table is written. It follows from the table, so that equal tables have
    /// equal hashes whatever build they are in.
    format: u32,
    version: u32,
    first_rules: bool,
    bootstrapped: bool,
    clock: LeaseTime,
    counter: u64,
    limits: Limits,
    slots: Slots,
    queues: BTreeMap<Slot, Arc<Queue>>,
    health: BTreeMap<Slot, Arc<GroupHealth>>,
    deleted_pauses: Vec<DeletedPause>,
    /// The sessions without their waiters, which are in `queues`.
    sessions: Vec<(SessionId, Session)>,
    ended: FrozenEnded,
    tail: Tail,
}

impl Frozen {
    /// Returns a hash that is equal for equal tables, whatever their histories. It reads every lease.
    #[must_use]
    pub fn state_hash(&self) -> u64 {
        let mut hash = Hashing(Digest::new(4));
        let mut w = io::BufWriter::with_capacity(4096, &mut hash);
        let written = write::table(self, &mut w).and_then(|()| w.flush());
        assert!(written.is_ok(), "hashing cannot fail");
        drop(w);
        let mut digest = hash.0;
        digest.number(self.tail.floor());
        digest.number(self.tail.newest().unwrap_or(0));
        digest.finish().0
    }

    /// Returns the number of the newest change that the table includes.
    #[must_use]
    pub const fn revision(&self) -> u64 {
        self.counter
    }

    /// Writes the table, beginning with the format version. The caller adds a checksum.
    ///
    /// # Errors
    /// Returns the errors of the writer.
    pub fn write_to(&self, w: &mut dyn io::Write) -> io::Result<()> {
        // The format has many small fields, and a call of `w` for each would cost more than encoding it.
        let mut w = io::BufWriter::with_capacity(64 * 1024, w);
        write::table(self, &mut w)?;
        write::tail(self, &mut w)?;
        if !self.first_rules {
            write::additions(self, &mut w)?;
        }
        w.flush()
    }
}

/// The reasons for which a table cannot be restored.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    /// The reader failed, or the data ended early.
    #[error("cannot read the snapshot: {0}")]
    Io(#[from] io::Error),
    /// The format is newer than this build. The fields are the format of the snapshot and the newest known one.
    #[error("the snapshot has format {0}, but this build reads only formats up to {1}: use a newer tenured")]
    Version(u32, u32),
    /// The data was not written by [`Frozen::write_to`], or has changed since.
    #[error("the snapshot is damaged: {0}")]
    Damaged(&'static str),
}

impl LeaseTable {
    /// Returns a copy of the table that later entries do not change. This takes far less time than copying the leases,
    /// because the copy shares its memory with the table until a lease changes.
    #[must_use]
    pub fn freeze(&self) -> Frozen {
        let store = &self.store;
        let format = match store.rules.snapshot_format {
            Some(format) => format,
            None if store.has_attachments => FORMAT_WITHOUT_VERSION,
            None if store.has_principals => FORMAT_WITHOUT_ATTACHMENTS,
            None => FORMAT_WITHOUT_PRINCIPALS,
        };
        let without_waiters = |session: &Session| Session { waiters: BTreeMap::new(), ..*session };
        Frozen {
            format,
            version: store.rules.version,
            first_rules: store.follows_first_rules(),
            bootstrapped: store.bootstrapped,
            clock: store.clock,
            counter: store.counter,
            limits: store.limits,
            slots: store.slots.share(),
            queues: store.queues().clone(),
            health: self.extensions.shards.freeze(),
            deleted_pauses: self.extensions.jobs.freeze(),
            sessions: store.sessions().iter().map(|(id, session)| (*id, without_waiters(session))).collect(),
            ended: store.ended.freeze(),
            tail: store.tail.clone(),
        }
    }

    /// Returns a hash that is equal for equal tables, whatever their histories. It reads every lease.
    #[must_use]
    pub fn state_hash(&self) -> u64 {
        self.freeze().state_hash()
    }

    /// Tells whether a difference in [`Self::state_hash`] proves a fault. It does not while the table remembers requests of
    /// the first release, whose order depends on the snapshot from which a replica has started.
    #[doc(hidden)]
    #[must_use]
    pub fn has_comparable_hash(&self) -> bool {
        self.store.ended.knows_all_namespaces()
    }

    /// Reads a table that [`Frozen::write_to`] wrote. It never panics, whatever the bytes are, and allocates no more
    /// than a small multiple of what it has read.
    ///
    /// # Errors
    /// Returns an error if reading fails, the format is unknown, or the data contradicts itself.
    pub fn restore(r: &mut dyn io::Read) -> Result<Self, RestoreError> {
        read::table(r)
    }
}

struct Hashing(Digest);

impl io::Write for Hashing {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.raw(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
