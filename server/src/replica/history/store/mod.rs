//! The layout of the history in sled. There is one tree, so that a batch is written whole or not at all. Keys follow
//! from the log, and entries that [`Marks::through`] covers are not recorded again.
//!
//! Many holds are one value, because a key for each of them cost ten times as much. The keys are:
//! - `b end-revision-of-the-last` → a block of holds, in the order in which they ended
//! - `l namespace 0 name 0 end-revision-of-the-last` → nothing; that block has holds of this lease
//! - `m` → the numbers in [`Marks`]
//!
//! Earlier builds wrote `h namespace 0 name 0 token` → a hold, and `r end-revision` → the key of that hold. Those are
//! older than every block, and are still read and pruned.

mod search;

use std::{
    collections::{BTreeMap, BTreeSet, btree_map::Entry},
    panic::{self, AssertUnwindSafe},
    path::Path,
    sync::Arc,
    time::Duration,
};

use anyhow::{Context, anyhow, bail};
use prost::Message;
use tenure_lease::{EndReason, Hold, HoldFacts, HoldNote, LeaseKey, UnixMillis};
use tenure_proto::v1;

pub(crate) use self::search::Reader;
use crate::storage::wire::{
    public::{hold_end_to_wire, timestamp_to_wire},
    remarks::Report,
    work::{result_from_wire, result_to_wire},
};

/// The version of the format of values. A value of another version is refused, not guessed at.
const FORMAT: u8 = 1;
/// The number of holds that are kept. The oldest are pruned first.
pub(super) const KEPT_HOLDS: u64 = 4_000_000;
/// About how many holds are pruned at a time.
const PRUNE_BATCH_HOLDS: u64 = 1_024;
/// The number of late reports whose blocks are in memory at a time.
const MAX_REPORTS_PER_BATCH: usize = 128;
const CACHE_BYTES: u64 = 8 << 20;
const FLUSH_INTERVAL_MS: u64 = 500;
/// The pause between two tries to lock the database, and the number of retries. Together they make 5 s.
const LOCK_RETRY_DELAY: Duration = Duration::from_millis(10);
const LOCK_RETRIES: usize = 500;
const MARKS: &[u8] = b"m";
const PANICKED: &str = "sled panicked";

pub(super) struct Store {
    db: sled::Db,
    pub(super) marks: Marks,
}

/// The marks that say what the database covers.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub(super) struct Marks {
    /// No hold that ended after this revision is missing, unless it ended after `through`.
    #[prost(uint64, tag = "1")]
    pub(super) complete_since: u64,
    /// Holds that ended up to this revision are recorded.
    #[prost(uint64, tag = "2")]
    pub(super) through: u64,
    #[prost(uint64, tag = "3")]
    pub(super) holds: u64,
}

/// A hold with everything that is known about it.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct RecordedHold {
    pub(crate) hold: Hold,
    pub(crate) facts: HoldFacts,
    pub(crate) note: HoldNote,
    /// The recorded facts about its end. Releases before 0.1.6 recorded none, and the lease table keeps none.
    pub(crate) ending: Option<v1::Ending>,
}

impl RecordedHold {
    pub(crate) const fn token(&self) -> u64 {
        self.hold.token
    }

    pub(crate) fn to_wire(&self) -> v1::Hold {
        let Self { hold, facts, note, ending } = self;
        v1::Hold {
            holder: hold.holder.as_ref().to_owned(),
            principal: hold.principal.as_deref().unwrap_or_default().to_owned(),
            token: hold.token,
            acquire_time: Some(timestamp_to_wire(hold.acquire_time)),
            end_time: hold.end_time.map(timestamp_to_wire),
            end_reason: hold_end_to_wire(hold).into(),
            end_revision: hold.end_revision,
            due_time: facts.due_time.map(timestamp_to_wire),
            done: facts.is_done || note.is_done,
            result: note.result.as_deref().map(result_to_wire),
            attempt: note.attempt,
            request: note.request,
            renew_time: facts.renew_time.map(timestamp_to_wire),
            ending: ending.clone().map(Box::new),
        }
    }
}

/// A hold on disk. This format is permanent: fields may be added and never changed.
#[derive(Clone, PartialEq, Message)]
struct Record {
    #[prost(string, tag = "1")]
    holder: String,
    #[prost(uint64, tag = "2")]
    token: u64,
    #[prost(uint64, tag = "3")]
    acquire_unix_ms: u64,
    #[prost(uint64, optional, tag = "4")]
    end_unix_ms: Option<u64>,
    #[prost(uint32, tag = "5")]
    end_reason: u32,
    #[prost(uint64, tag = "6")]
    end_revision: u64,
    /// The namespace and the name are set only in a block.
    #[prost(string, tag = "7")]
    namespace: String,
    #[prost(string, tag = "8")]
    name: String,
    #[prost(string, tag = "9")]
    principal: String,
    #[prost(uint64, optional, tag = "10")]
    due_unix_ms: Option<u64>,
    #[prost(bool, tag = "11")]
    is_done: bool,
    #[prost(uint64, optional, tag = "12")]
    renew_unix_ms: Option<u64>,
    #[prost(message, optional, tag = "13")]
    result: Option<v1::HoldResult>,
    #[prost(uint32, tag = "14")]
    attempt: u32,
    #[prost(uint64, tag = "15")]
    request: u64,
    #[prost(message, optional, tag = "16")]
    ending: Option<v1::Ending>,
}

/// Holds that ended one after the other, of any lease.
#[derive(Clone, PartialEq, Message)]
struct Block {
    #[prost(message, repeated, tag = "1")]
    holds: Vec<Record>,
}

/// Runs `work` and turns a panic into an error, because sled 0.34 panics on some damage and on some disk errors instead
/// of reporting them.
pub(super) fn catch_panic<T>(work: impl FnOnce() -> anyhow::Result<T>) -> anyhow::Result<T> {
    panic::catch_unwind(AssertUnwindSafe(work)).unwrap_or_else(|panic| {
        let why = panic
            .downcast_ref::<String>()
            .map(String::as_str)
            .or_else(|| panic.downcast_ref::<&str>().copied())
            .unwrap_or_default();
        Err(anyhow!("{PANICKED}: {why}"))
    })
}

/// Tells whether an error came from the operating system, so that it says nothing about the data on disk. sled may pass
/// such an error on as text.
pub(super) fn is_disk_error(error: &anyhow::Error) -> bool {
    let text = format!("{error:#}");
    text.contains("(os error ") || text.contains("Os { code: ")
}

/// Tells whether an error shows that stored bytes have changed. A record of a newer format does not.
pub(super) fn is_corruption(error: &anyhow::Error) -> bool {
    !is_disk_error(error) && error.chain().any(|cause| cause.is::<sled::Error>() || cause.is::<prost::DecodeError>())
}

/// Tells whether a write has failed because of damage, which sled also reports by panicking.
pub(super) fn is_damage(error: &anyhow::Error) -> bool {
    is_corruption(error) || !is_disk_error(error) && format!("{error:#}").contains(PANICKED)
}

/// Opens sled, and waits a limited time for its lock. sled's background threads keep the file, and with it the lock, for
/// a moment after this process has closed the database.
fn open_when_unlocked(config: &sled::Config) -> sled::Result<sled::Db> {
    for _ in 0..LOCK_RETRIES {
        match config.open() {
            Err(sled::Error::Io(error)) if error.to_string().starts_with("could not acquire lock") => {}
            opened => return opened,
        }
        std::thread::sleep(LOCK_RETRY_DELAY);
    }
    config.open()
}

impl Store {
    pub(super) fn open(dir: &Path) -> anyhow::Result<Self> {
        let config = sled::Config::new()
            .path(dir)
            .cache_capacity(CACHE_BYTES)
            .flush_every_ms(Some(FLUSH_INTERVAL_MS))
            .mode(sled::Mode::LowSpace);
        let db = catch_panic(|| Ok(open_when_unlocked(&config)?))
            .with_context(|| format!("cannot open {}", dir.display()))?;
        let marks = match db.get(MARKS)? {
            Some(value) => Marks::decode(versioned(&value)?).context("the history's marks")?,
            None if db.is_empty() => Marks::default(),
            None => bail!("the history has records but no marks"),
        };
        Ok(Self { db, marks })
    }

    /// Records these holds as one block together with the marks, all or nothing.
    pub(super) fn record(
        &mut self,
        ended: impl Iterator<Item = (LeaseKey, RecordedHold)>,
        marks: Marks,
    ) -> anyhow::Result<()> {
        let mut batch = sled::Batch::default();
        let mut marks = marks;
        let block = Block { holds: ended.map(|(lease, hold)| Record::of(&lease, hold)).collect() };
        if let Some(last) = block.holds.last() {
            marks.holds += block.holds.len() as u64;
            for lease in block.leases() {
                batch.insert(index_key(lease, last.end_revision), &[]);
            }
            batch.insert(revision_key(b"b", last.end_revision), value(&block));
        }
        batch.insert(MARKS, value(&marks));
        self.db.apply_batch(batch)?;
        self.marks = marks;
        Ok(())
    }

    /// Removes the oldest holds while at least `kept` remain, a bounded number at a time.
    pub(super) fn prune(&mut self, kept: u64) -> anyhow::Result<()> {
        let excess = self.marks.holds.saturating_sub(kept).min(PRUNE_BATCH_HOLDS);
        if excess == 0 {
            return Ok(());
        }
        let mut batch = sled::Batch::default();
        let mut marks = self.marks;
        let mut dropped = 0;
        for entry in self.db.scan_prefix(b"r").take(usize::try_from(excess)?) {
            let (key, hold) = entry?;
            marks.complete_since = marks.complete_since.max(revision_of(&key));
            dropped += 1;
            batch.remove(key);
            batch.remove(hold);
        }
        for entry in self.db.scan_prefix(b"b") {
            let (key, block) = entry?;
            let block = Block::decode(versioned(&block)?)?;
            if dropped + block.holds.len() as u64 > excess {
                break;
            }
            let revision = revision_of(&key);
            marks.complete_since = marks.complete_since.max(revision);
            dropped += block.holds.len() as u64;
            for lease in block.leases() {
                batch.remove(index_key(lease, revision));
            }
            batch.remove(key);
        }
        if dropped == 0 {
            return Ok(());
        }
        marks.holds -= dropped;
        batch.insert(MARKS, value(&marks));
        self.db.apply_batch(batch)?;
        self.marks = marks;
        Ok(())
    }

    /// Adds reports to holds that are recorded without one. Any other report is ignored.
    pub(super) fn add_reports(&self, reports: Vec<Report>) -> anyhow::Result<()> {
        for reports in reports.chunks(MAX_REPORTS_PER_BATCH) {
            // Many reports follow one outage, and their holds share a few blocks.
            let mut blocks = BTreeMap::new();
            let mut changed = BTreeSet::new();
            for report in reports {
                // A hold ends after its token. The first such block may have only the hold before it.
                for revision in self.blocks_of(&report.key, report.token..=u64::MAX).take(2) {
                    let revision = revision?;
                    let block = match blocks.entry(revision) {
                        Entry::Occupied(known) => known.into_mut(),
                        Entry::Vacant(unknown) => unknown.insert(self.block(revision)?),
                    };
                    if block.add_report(report) {
                        changed.insert(revision);
                    }
                }
            }
            for revision in changed {
                self.db.insert(revision_key(b"b", revision), value(&blocks[&revision]))?;
            }
        }
        Ok(())
    }

    /// Reads every page. Returns the number of holds, and the revision since which they are complete.
    pub(super) fn verify(&self) -> anyhow::Result<(u64, u64)> {
        for key in self.db.iter().keys() {
            key.context("a page is damaged")?;
        }
        let mut holds = 0;
        for value in self.db.scan_prefix(b"b").values() {
            for record in Block::decode(versioned(&value?)?).context("a block of ownership records")?.holds {
                record.hold()?;
                holds += 1;
            }
        }
        for value in self.db.scan_prefix(b"h").values() {
            Record::decode(versioned(&value?)?).context("an ownership record")?.hold()?;
            holds += 1;
        }
        Ok((holds, self.marks.complete_since))
    }

    pub(super) fn flush(&self) -> anyhow::Result<()> {
        self.db.flush()?;
        Ok(())
    }
}

impl Block {
    /// Gives a report to its hold. Returns false if this block has no such hold that lacks a report.
    fn add_report(&mut self, report: &Report) -> bool {
        let is_meant = |record: &&mut Record| {
            record.token == report.token && record.is_of(&report.key) && report.is_from(&record.principal)
        };
        let ending = self.holds.iter_mut().find(is_meant).and_then(|record| record.ending.as_mut());
        let Some(ending) = ending.filter(|ending| ending.report.is_none()) else { return false };
        ending.report = Some(report.report.clone());
        true
    }

    /// Returns the leases of this block, each once.
    fn leases(&self) -> BTreeSet<(&str, &str)> {
        self.holds.iter().map(|record| (&*record.namespace, &*record.name)).collect()
    }
}

impl Record {
    fn of(lease: &LeaseKey, RecordedHold { hold, facts, note, ending }: RecordedHold) -> Self {
        Self {
            namespace: lease.namespace.to_string(),
            name: lease.name.to_string(),
            holder: hold.holder.to_string(),
            principal: hold.principal.as_deref().unwrap_or_default().to_owned(),
            token: hold.token,
            acquire_unix_ms: hold.acquire_time.0,
            end_unix_ms: hold.end_time.map(|time| time.0),
            end_reason: hold.end_reason.map_or(0, |reason| reason.to_stored().into()),
            end_revision: hold.end_revision,
            due_unix_ms: facts.due_time.map(|time| time.0),
            is_done: facts.is_done || note.is_done,
            result: note.result.as_deref().map(result_to_wire),
            attempt: note.attempt,
            request: note.request,
            renew_unix_ms: facts.renew_time.map(|time| time.0),
            ending,
        }
    }

    fn is_of(&self, lease: &LeaseKey) -> bool {
        self.name == *lease.name && self.namespace == *lease.namespace
    }

    fn hold(self) -> anyhow::Result<RecordedHold> {
        let end_reason =
            u8::try_from(self.end_reason).ok().and_then(|number| EndReason::from_stored(number, self.token));
        let Some(end_reason) = end_reason else {
            bail!("the history has an end reason {} that this build does not know", self.end_reason)
        };
        let facts = HoldFacts {
            due_time: self.due_unix_ms.map(UnixMillis),
            is_done: self.is_done,
            renew_time: self.renew_unix_ms.map(UnixMillis),
        };
        let hold = Hold {
            holder: Arc::from(self.holder),
            principal: (!self.principal.is_empty()).then(|| Arc::from(self.principal)),
            token: self.token,
            acquire_time: UnixMillis(self.acquire_unix_ms),
            end_time: self.end_unix_ms.map(UnixMillis),
            end_reason: Some(end_reason),
            end_revision: self.end_revision,
        };
        let result = self.result.map(result_from_wire);
        let note =
            HoldNote { token: self.token, result, attempt: self.attempt, request: self.request, is_done: self.is_done };
        Ok(RecordedHold { hold, facts, note, ending: self.ending })
    }
}

/// Decodes a value as every reader of a hold does, and encodes it again. For the fuzz target.
#[cfg(feature = "fuzzing")]
pub(crate) fn reencode(bytes: &[u8]) -> anyhow::Result<Vec<u8>> {
    let record = Record::decode(versioned(bytes)?)?;
    let lease = LeaseKey { namespace: record.namespace.as_str().into(), name: record.name.as_str().into() };
    Ok(value(&Record::of(&lease, record.hold()?)))
}

fn value(message: &impl Message) -> Vec<u8> {
    let mut bytes = vec![FORMAT];
    message.encode(&mut bytes).expect("a vector has room");
    bytes
}

fn versioned(value: &[u8]) -> anyhow::Result<&[u8]> {
    match value.split_first() {
        Some((&FORMAT, rest)) => Ok(rest),
        other => bail!(
            "the history has a record of format {:?}; this build knows {FORMAT}",
            other.map(|(version, _)| version)
        ),
    }
}

/// Returns the beginning of the keys of one lease. Names contain no NUL, so it belongs to no other lease.
fn lease_prefix(kind: &[u8], namespace: &str, name: &str) -> Vec<u8> {
    [kind, namespace.as_bytes(), b"\0", name.as_bytes(), b"\0"].concat()
}

fn index_key((namespace, name): (&str, &str), revision: u64) -> Vec<u8> {
    let mut key = lease_prefix(b"l", namespace, name);
    key.extend(revision.to_be_bytes());
    key
}

fn revision_key(kind: &[u8], revision: u64) -> Vec<u8> {
    [kind, &revision.to_be_bytes()].concat()
}

/// Returns the revision that a key ends with.
fn revision_of(key: &[u8]) -> u64 {
    key.last_chunk().map_or(0, |bytes| u64::from_be_bytes(*bytes))
}

#[cfg(test)]
pub(super) mod tests;
