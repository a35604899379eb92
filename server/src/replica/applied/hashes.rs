//! Hashes the lease table from time to time, so that the replicas can compare theirs.
//!
//! Hashes can be compared only at one index. So every replica takes the entry with which the lease clock passes a
//! multiple of one interval, and the last entry of a log that stands still. That needs no entry of its own.

use std::{sync::Arc, time::Duration};

use parking_lot::Mutex;
use tenure_lease::{Frozen, LeaseTable, LeaseTime};
use tokio::sync::oneshot;

use super::AppliedState;
use crate::{
    base::clock::Clock,
    cluster::members::Members,
    storage::disk::{SharedDisk, run_blocking},
};

/// The shortest interval, in milliseconds.
const MIN_INTERVAL_MS: u64 = 2_048;
/// The factor by which the pause after a hash is longer than the hash took, however large clients make their leases.
const PAUSE_FACTOR: u32 = 50;

/// Returns the milliseconds between two hashes: at least one for each thing in the table. It is a power of two, so that
/// it seldom changes.
fn interval_ms(table: &LeaseTable) -> u64 {
    let totals = table.totals();
    (totals.leases + totals.waiters + totals.ended).max(MIN_INTERVAL_MS).next_power_of_two()
}

/// The wish for a copy of the table after the next entry that all replicas hash.
#[derive(Default)]
pub(super) struct NextHash(Mutex<Option<oneshot::Sender<(u64, Frozen)>>>);

impl NextHash {
    /// Fulfils the wish if the entry at `index`, before which the lease clock showed `before`, is such an entry.
    pub(super) fn offer(&self, index: u64, before: LeaseTime, table: &LeaseTable) {
        let passes = |interval| before.0 / interval != table.clock().0 / interval;
        if passes(MIN_INTERVAL_MS)
            && passes(interval_ms(table))
            && table.has_comparable_hash()
            && let Some(wish) = self.0.lock().take()
        {
            // Nobody waits if the replica shuts down.
            let _ = wish.send((index, table.freeze()));
        }
    }
}

/// Gives hashes of the table to `members`. Spawn it once, on the thread that applies entries.
pub(crate) async fn hash_tables(state: Arc<AppliedState>, members: Members, disk: SharedDisk, clock: Arc<dyn Clock>) {
    let mut hashed = 0;
    loop {
        let (wish, copy) = oneshot::channel();
        *state.next_hash.0.lock() = Some(wish);
        let before = state.progress().index;
        let (index, frozen) = match tokio::time::timeout(Duration::from_millis(MIN_INTERVAL_MS), copy).await {
            Ok(Ok(copy)) => copy,
            _ => {
                let table = state.table.read();
                if state.progress().index != before || before == hashed || !table.has_comparable_hash() {
                    continue;
                }
                (before, table.freeze())
            }
        };
        let clock = Arc::clone(&clock);
        let hashing = move || {
            let begun = clock.readings();
            (frozen.state_hash(), Duration::from_nanos(clock.readings().elapsed_min(begun)))
        };
        let Ok((hash, took)) = run_blocking(&*disk, hashing).await else { return };
        members.note_hash(index, hash);
        hashed = index;
        tokio::time::sleep(PAUSE_FACTOR * took).await;
    }
}
