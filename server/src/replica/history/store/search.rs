//! Finds holds by lease, by revision and by time.

use std::{collections::HashMap, ops::ControlFlow, rc::Rc};

use anyhow::Context as _;
use prost::Message as _;
use tenure_lease::{LeaseKey, UnixMillis};

use super::{Block, Record, RecordedHold, Store, index_key, lease_prefix, revision_key, revision_of, versioned};

/// The number of decoded blocks that one reader keeps.
const MAX_CACHED_BLOCKS: usize = 32;

/// Reads the database for one query.
pub(crate) struct Reader<'a> {
    store: &'a Store,
    /// No hold that ended after this revision is missing.
    pub(crate) complete_since: u64,
    blocks: HashMap<u64, Rc<Block>>,
}

impl<'a> Reader<'a> {
    pub(in crate::replica::history) fn new(store: &'a Store, complete_since: u64) -> Self {
        Self { store, complete_since, blocks: HashMap::new() }
    }

    /// Returns the newest holds of a lease that ended up to a revision, newest first. They include those before the
    /// lease was deleted and created again.
    pub(crate) fn holds_until(
        &mut self,
        lease: &LeaseKey,
        until: u64,
        limit: usize,
    ) -> anyhow::Result<Vec<RecordedHold>> {
        let store = self.store;
        let last_block = store.blocks_of(lease, until..=u64::MAX).next().transpose()?.unwrap_or(u64::MAX);
        let mut holds = Vec::new();
        for revision in store.blocks_of(lease, 0..=last_block).rev() {
            let block = self.block(revision?)?;
            let records = block.holds.iter().rev().filter(|record| record.is_of(lease) && record.end_revision <= until);
            for record in records.take(limit - holds.len()) {
                holds.push(record.clone().hold()?);
            }
            if holds.len() == limit {
                return Ok(holds);
            }
        }
        // Holds that an earlier build wrote ended before this build was started.
        let older = store.db.scan_prefix(lease_prefix(b"h", &lease.namespace, &lease.name)).values().rev();
        for value in older.take(limit - holds.len()) {
            holds.push(Record::decode(versioned(&value?)?)?.hold()?);
        }
        Ok(holds)
    }

    /// Returns the first holds of a lease that ended after a revision, oldest first.
    pub(crate) fn holds_after(
        &mut self,
        lease: &LeaseKey,
        after: u64,
        limit: usize,
    ) -> anyhow::Result<Vec<RecordedHold>> {
        let store = self.store;
        let mut holds = Vec::new();
        for revision in store.blocks_of(lease, after.saturating_add(1)..=u64::MAX) {
            let block = self.block(revision?)?;
            let records = block.holds.iter().filter(|record| record.is_of(lease) && record.end_revision > after);
            for record in records.take(limit - holds.len()) {
                holds.push(record.clone().hold()?);
            }
            if holds.len() == limit {
                break;
            }
        }
        Ok(holds)
    }

    /// Returns the revision of the last hold that had ended at a time, or 0. The result is approximate where the wall
    /// clocks of two Raft leaders disagreed.
    pub(crate) fn revision_at(&mut self, time: UnixMillis) -> anyhow::Result<u64> {
        let has_ended = |record: &&Record| record.end_unix_ms.is_some_and(|end_ms| end_ms <= time.0);
        let mut found = 0;
        let mut low = 0;
        let mut high = tenure_lease::COUNTER_END;
        while low < high {
            let middle = low.midpoint(high);
            let mut later = self.store.db.range(revision_key(b"b", middle)..revision_key(b"b", high)).keys();
            let Some(revision) = later.next().transpose()?.map(|key| revision_of(&key)) else {
                high = middle;
                continue;
            };
            match self.block(revision)?.holds.iter().rfind(has_ended) {
                Some(record) => {
                    found = record.end_revision;
                    low = revision + 1;
                }
                None => high = middle,
            }
        }
        Ok(found)
    }

    /// Visits the holds of all leases that ended up to a revision, newest first, until `visit` breaks.
    pub(crate) fn visit_until(
        &mut self,
        until: u64,
        mut visit: impl FnMut(LeaseKey, RecordedHold) -> ControlFlow<()>,
    ) -> anyhow::Result<()> {
        let db = &self.store.db;
        let mut later = db.range(revision_key(b"b", until)..=revision_key(b"b", u64::MAX)).keys();
        let last_block = later.next().transpose()?.map_or(u64::MAX, |key| revision_of(&key));
        for value in db.range(revision_key(b"b", 0)..=revision_key(b"b", last_block)).values().rev() {
            let records = Block::decode(versioned(&value?)?)?.holds;
            for record in records.into_iter().rev().filter(|record| record.end_revision <= until) {
                let key = LeaseKey::trusted(record.namespace.as_str(), record.name.as_str());
                if visit(key, record.hold()?).is_break() {
                    return Ok(());
                }
            }
        }
        for hold_key in db.range(revision_key(b"r", 0)..=revision_key(b"r", until)).values().rev() {
            let hold_key = hold_key?;
            let value = db.get(&hold_key)?.context("an ownership record is missing from the history")?;
            let mut names = hold_key.get(1..).unwrap_or_default().split(|byte| *byte == 0).map(String::from_utf8_lossy);
            let key = LeaseKey::trusted(names.next().unwrap_or_default(), names.next().unwrap_or_default());
            if visit(key, Record::decode(versioned(&value)?)?.hold()?).is_break() {
                break;
            }
        }
        Ok(())
    }

    fn block(&mut self, revision: u64) -> anyhow::Result<Rc<Block>> {
        if let Some(block) = self.blocks.get(&revision) {
            return Ok(Rc::clone(block));
        }
        if self.blocks.len() == MAX_CACHED_BLOCKS {
            self.blocks.clear();
        }
        let block = Rc::new(self.store.block(revision)?);
        self.blocks.insert(revision, Rc::clone(&block));
        Ok(block)
    }
}

impl Store {
    /// Returns the revisions, within a range, of the blocks that have holds of a lease.
    pub(super) fn blocks_of(
        &self,
        lease: &LeaseKey,
        revisions: std::ops::RangeInclusive<u64>,
    ) -> impl DoubleEndedIterator<Item = sled::Result<u64>> + use<> {
        let key = |revision| index_key((&lease.namespace, &lease.name), revision);
        self.db.range(key(*revisions.start())..=key(*revisions.end())).keys().map(|key| Ok(revision_of(&key?)))
    }

    pub(super) fn block(&self, revision: u64) -> anyhow::Result<Block> {
        let value = self.db.get(revision_key(b"b", revision))?.context("a block of the history is missing")?;
        Ok(Block::decode(versioned(&value)?)?)
    }
}
