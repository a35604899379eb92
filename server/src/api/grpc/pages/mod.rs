//! Keeps the frozen tables that paged lists read: all pages of a list show the revision of the first, whatever was
//! applied since.
//!
//! A table is frozen once for all lists that wait for one, and kept for a minute after its last use. The number of
//! tables is limited, in all and for each source address, and so is the memory that they hold. Beyond a limit the
//! tables that have not been used for longest go, and their lists have to begin anew.
//!
//! A page token names a replica, a table there, a place in it, and the query. The name of the table is 128 random bits,
//! so a client can neither guess the token of another nor learn from its own which other random numbers this replica has
//! generated. It is valid from every address, because a balancer has several. Rights are checked for each page.

use std::{
    fmt,
    ops::Range,
    sync::{
        Arc, Weak,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use parking_lot::Mutex;
use tenure_lease::{Leases, Scope};
use tokio::sync::Notify;
use tonic::Status;

use super::{random_ids::RandomIds, status, validate::Query};
use crate::{
    ports::admission::Source,
    replica::applied::AppliedState,
    storage::disk::{Disk, run_blocking},
};

/// The time for which a table is kept after its last use.
const MAX_IDLE_SECONDS: u64 = 60;
/// The greatest number of tables that are kept.
const MAX_TABLES: usize = 64;
/// The greatest number of them that lists of one source address read.
const MAX_TABLES_OF_SOURCE: usize = MAX_TABLES / 4;
/// The greatest amount of memory that all of them hold and the live table does not. It is checked once a second.
const MAX_BYTES: usize = 256 << 20;

/// The name under which a table is kept for one source address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct PageId(pub(super) u128);

/// The number of tables that had been frozen when a list arrived. A table with a higher number shows everything that
/// was applied before.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Arrival(u64);

/// The frozen tables of a replica.
#[derive(Debug)]
pub(super) struct Pages {
    ids: Arc<RandomIds>,
    /// The number of tables frozen so far, each counted before it is frozen.
    frozen: AtomicU64,
    /// The newest table, with its number.
    newest: Mutex<(u64, Weak<Leases>)>,
    kept: Mutex<KeptTables>,
    /// A signal that there is a table that may have to be dropped.
    filled: Notify,
}

#[derive(Debug, Default)]
struct KeptTables {
    tables: Vec<KeptTable>,
    /// The number of uses so far, by which the last use of each table is known.
    uses: u64,
    seconds: u64,
}

#[derive(Debug)]
struct KeptTable {
    leases: Arc<Leases>,
    readers: Vec<Reader>,
}

/// A source address whose lists read a table.
#[derive(Debug)]
struct Reader {
    id: PageId,
    /// `None` if the source address is not known.
    source: Option<Source>,
    used: u64,
    second: u64,
}

impl KeptTable {
    fn last_used(&self) -> u64 {
        self.readers.iter().map(|reader| reader.used).max().unwrap_or(0)
    }
}

impl KeptTables {
    /// Removes the table that has not been used for longest.
    fn pop_oldest(&mut self) -> Option<KeptTable> {
        let oldest = (0..self.tables.len()).min_by_key(|at| self.tables[*at].last_used())?;
        Some(self.tables.swap_remove(oldest))
    }

    /// Returns the indexes of each table that this source reads and of its reader there, the one with the oldest use
    /// first.
    fn read_by(&self, source: Option<&Source>) -> Vec<(usize, usize)> {
        let reader = |table: &KeptTable| table.readers.iter().position(|reader| reader.source.as_ref() == source);
        let mut its: Vec<(usize, usize)> =
            self.tables.iter().enumerate().filter_map(|(at, table)| Some((at, reader(table)?))).collect();
        its.sort_by_key(|(table, reader)| self.tables[*table].readers[*reader].used);
        its
    }
}

impl Pages {
    pub(super) fn new(ids: Arc<RandomIds>) -> Self {
        Self { ids, frozen: AtomicU64::new(0), newest: Mutex::default(), kept: Mutex::default(), filled: Notify::new() }
    }

    /// Records that a list arrives. Call this once everything that the list has to show is applied.
    pub(super) fn arrival(&self) -> Arrival {
        Arrival(self.frozen.load(Ordering::SeqCst))
    }

    /// Returns a frozen table with everything that was applied when the list arrived. With a million leases this takes
    /// milliseconds, so it is not for a thread that serves clients.
    pub(super) fn frozen_after(&self, arrival: Arrival, applied_state: &AppliedState) -> Arc<Leases> {
        let mut newest = self.newest.lock();
        if let Some(leases) = newest.1.upgrade()
            && Arrival(newest.0) > arrival
        {
            return leases;
        }
        let number = self.frozen.fetch_add(1, Ordering::SeqCst) + 1;
        let leases = Arc::new(applied_state.table.read().leases());
        *newest = (number, Arc::downgrade(&leases));
        leases
    }

    /// Keeps a table for the next pages of a list from this source. This may free much memory, so it is not for a
    /// thread that serves clients.
    pub(super) fn keep(&self, leases: &Arc<Leases>, source: Option<&Source>) -> PageId {
        let mut crowded_out = Vec::new();
        let mut kept = self.kept.lock();
        kept.uses += 1;
        let (used, second) = (kept.uses, kept.seconds);
        let at = kept.tables.iter().position(|table| Arc::ptr_eq(&table.leases, leases)).unwrap_or_else(|| {
            kept.tables.push(KeptTable { leases: Arc::clone(leases), readers: Vec::new() });
            kept.tables.len() - 1
        });
        let readers = &mut kept.tables[at].readers;
        if let Some(reader) = readers.iter_mut().find(|reader| reader.source.as_ref() == source) {
            (reader.used, reader.second) = (used, second);
            return reader.id;
        }
        let id = PageId(self.ids.next());
        readers.push(Reader { id, source: source.cloned(), used, second });
        let its = kept.read_by(source);
        if its.len() > MAX_TABLES_OF_SOURCE {
            let (table, reader) = its[0];
            kept.tables[table].readers.swap_remove(reader);
            if kept.tables[table].readers.is_empty() {
                crowded_out.push(kept.tables.swap_remove(table));
            }
        }
        if kept.tables.len() > MAX_TABLES {
            crowded_out.extend(kept.pop_oldest());
        }
        drop(kept);
        self.filled.notify_one();
        id
    }

    /// Returns the table with this id, if it is still kept.
    pub(super) fn find(&self, id: PageId) -> Option<Arc<Leases>> {
        let mut kept = self.kept.lock();
        kept.uses += 1;
        let (used, second) = (kept.uses, kept.seconds);
        kept.tables.iter_mut().find_map(|table| {
            let reader = table.readers.iter_mut().find(|reader| reader.id == id)?;
            (reader.used, reader.second) = (used, second);
            Some(Arc::clone(&table.leases))
        })
    }

    /// Drops tables that nobody uses and tables that take too much memory, as long as the replica runs.
    pub(super) async fn drop_unused(self: &Arc<Self>, applied_state: &Arc<AppliedState>, disk: &dyn Disk) {
        loop {
            if self.kept.lock().tables.is_empty() {
                self.filled.notified().await;
            }
            tokio::time::sleep(Duration::from_secs(1)).await;
            let (pages, applied_state) = (Arc::clone(self), Arc::clone(applied_state));
            let measure = move || {
                // The lock of the table ends with this statement, so that Raft does not wait for the measurement.
                let leases = applied_state.table.read().leases();
                pages.drop_unused_once(&leases, MAX_BYTES);
            };
            // This fails only when the runtime is shutting down.
            let _ = run_blocking(disk, measure).await;
        }
    }

    fn drop_unused_once(&self, now: &Leases, max_bytes: usize) {
        let (mut dropped, leases): (Vec<KeptTable>, Vec<Arc<Leases>>) = {
            let mut kept = self.kept.lock();
            kept.seconds += 1;
            let seconds = kept.seconds;
            for table in &mut kept.tables {
                table.readers.retain(|reader| seconds - reader.second <= MAX_IDLE_SECONDS);
            }
            (
                kept.tables.extract_if(.., |table| table.readers.is_empty()).collect(),
                kept.tables.iter().map(|table| Arc::clone(&table.leases)).collect(),
            )
        };
        // The lock is not held here, because this looks at everything that has changed since.
        let mut bytes: usize = leases.iter().map(|leases| leases.bytes_not_shared_with(now)).sum();
        while bytes > max_bytes
            && let Some(table) = self.kept.lock().pop_oldest()
        {
            bytes = bytes.saturating_sub(table.leases.bytes_not_shared_with(now));
            dropped.push(table);
        }
    }
}

/// The token with which a client asks for the next page. Clients treat it as opaque.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct PageToken {
    /// The node id of the replica that keeps the table.
    pub(super) node: u64,
    pub(super) id: PageId,
    /// The place of the next lease in the table.
    pub(super) place: usize,
    /// A digest of the query, which has to be the same for each page. It is no secret.
    query: u32,
}

impl PageToken {
    pub(super) fn new(node: u64, id: PageId, place: usize, query: &Query) -> Self {
        // Replicas of other builds must compute the same.
        let lease = query.selector.subleases_of().map(|lease| format!(":{lease}")).unwrap_or_default();
        let kind = query.selector.kind().map(|kind| format!("/{}", kind as i32)).unwrap_or_default();
        let query =
            crc32c::crc32c(format!("{}{lease}{kind} {}", namespace_of(&query.scope), query.selector).as_bytes());
        Self { node, id, place, query }
    }

    /// Parses a token in exactly the form in which it was written: a sign or a capital letter makes it invalid.
    pub(super) fn parse(token: &str) -> Option<Self> {
        let whole = token.len() == 64 && is_lower_hex(token);
        let part = |range: Range<usize>| token.get(range).filter(|_| whole);
        Some(Self {
            id: PageId(u128::from_str_radix(part(0..32)?, 16).ok()?),
            place: usize::from_str_radix(part(32..40)?, 16).ok()?,
            query: u32::from_str_radix(part(40..48)?, 16).ok()?,
            node: u64::from_str_radix(part(48..64)?, 16).ok()?,
        })
    }

    /// Parses the token of a call and checks that it belongs to the query of that call.
    pub(crate) fn for_call(token: &str, query: &Query) -> Result<Self, Status> {
        let invalid = |problem: &str| status::invalid(vec![tonic_types::FieldViolation::new("page_token", problem)]);
        let read = Self::parse(token).ok_or_else(|| invalid("page_token must be a next_page_token, unchanged"))?;
        if read != Self::new(read.node, read.id, read.place, query) {
            return Err(invalid(
                "page_token belongs to a list with a different namespace or label_selector, or a different \
                 subleases_of or kind; every field but page_size must be the same as in the first call",
            ));
        }
        Ok(read)
    }
}

impl fmt::Display for PageToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}{:08x}{:08x}{:016x}", self.id.0, self.place, self.query, self.node)
    }
}

/// Returns the namespace of a scope, which is empty for all namespaces.
pub(super) fn namespace_of(scope: &Scope) -> &str {
    match scope {
        Scope::All => "",
        Scope::Namespace(namespace) => namespace,
    }
}

fn is_lower_hex(token: &str) -> bool {
    token.bytes().all(|byte| byte.is_ascii_digit() || (b'a'..=b'f').contains(&byte))
}

pub(super) fn expired() -> Status {
    status::PAGE_TOKEN_EXPIRED.status(
        "the pages of this list are no longer stored, or the replica that stores them does not respond; list again \
         from the first page",
    )
}

#[cfg(test)]
mod tests;
