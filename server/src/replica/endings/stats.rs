//! The numbers behind the metrics of grants and endings.

use std::collections::{BTreeMap, VecDeque};

use prometheus_client::metrics::histogram::Histogram;
use tenure_lease::{EventKind, EventView, Hold, LeaseKey, LeaseTable, SHARED_HOLDER, UnixMillis};
use tenure_proto::v1::{self, ending::Cause};

use super::{LeaseUse, cause::Period, key_of};
use crate::storage::wire::public::hold_end_to_wire;

/// The time for which an election's changes of leader count as recent.
const RECENT_MS: u64 = 10 * 60 * 1_000;
/// The greatest number of recent changes that are remembered for one election.
const MAX_CHANGES: usize = 32;
/// The greatest number of leases in each of the maps.
const MAX_LEASES: usize = 10_000;
const GAP_BUCKETS: [f64; 12] = [0.01, 0.05, 0.25, 1.0, 2.5, 5.0, 10.0, 20.0, 45.0, 120.0, 600.0, 3_600.0];

/// The counters for one use of leases.
#[derive(Clone, Debug)]
pub(crate) struct Counters {
    pub(crate) grants: u64,
    pub(crate) ends: BTreeMap<Cause, u64>,
    /// The seconds from when one holder stopped until the next grant.
    pub(crate) gaps: Histogram,
}

impl Default for Counters {
    fn default() -> Self {
        // An alert on an increase misses the first event of a series that did not exist before.
        let causes = (1..).map_while(|number| Cause::try_from(number).ok());
        Self { grants: 0, ends: causes.map(|cause| (cause, 0)).collect(), gaps: Histogram::new(GAP_BUCKETS) }
    }
}

/// The number of times that an election has recently lost its leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RecentChanges {
    pub(crate) key: LeaseKey,
    pub(crate) planned: u32,
    pub(crate) unplanned: u32,
}

#[derive(Clone, Copy, Debug)]
struct Change {
    at: UnixMillis,
    is_planned: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Stats {
    counters: [Counters; LeaseUse::ALL.len()],
    /// When the last holder stopped, for free leases whose end time in the table is later than that.
    stopped: BTreeMap<LeaseKey, u64>,
    changes: BTreeMap<LeaseKey, VecDeque<Change>>,
    changes_pruned_at: UnixMillis,
}

impl Stats {
    pub(crate) fn counters(&self, usage: LeaseUse) -> &Counters {
        &self.counters[usage as usize]
    }

    /// Returns the elections that have lost a leader in the ten minutes before `now`.
    pub(crate) fn recent_changes(&self, now: UnixMillis) -> Vec<RecentChanges> {
        let mut elections = Vec::new();
        for (key, changes) in &self.changes {
            let mut election = RecentChanges { key: key.clone(), planned: 0, unplanned: 0 };
            for change in changes.iter().filter(|change| is_recent(change, now)) {
                *(if change.is_planned { &mut election.planned } else { &mut election.unplanned }) += 1;
            }
            if election.planned + election.unplanned > 0 {
                elections.push(election);
            }
        }
        elections
    }

    pub(super) fn skip_to_snapshot(&mut self) {
        self.stopped.clear();
    }

    /// Adds one change of a lease. Every replica keeps track of it, but only one counts it.
    pub(super) fn add(&mut self, event: &EventView, ending: Option<&v1::Ending>, table: &LeaseTable, is_counted: bool) {
        let is_grant = event.kind == EventKind::Acquired && event.lease.holder.as_deref() != Some(SHARED_HOLDER);
        let ended = event.ended.as_ref().zip(ending).filter(|(hold, _)| &*hold.holder != SHARED_HOLDER);
        let ended = ended.map(|(hold, ending)| period(hold, ending));
        let usage = LeaseUse::of(&event.lease);
        if is_counted {
            let counters = &mut self.counters[usage as usize];
            counters.grants += u64::from(is_grant);
            if let Some(ended) = ended {
                *counters.ends.entry(ended.verdict().cause).or_default() += 1;
            }
        }
        // A lock without a holder is only unused.
        if usage == LeaseUse::Other {
            return;
        }
        let key = key_of(&event.lease);
        if let Some(ended) = ended.filter(|_| usage == LeaseUse::Election) {
            self.add_change(&key, Change { at: UnixMillis(ended.end_ms), is_planned: ended.is_planned() });
        }
        let stopped_ms = ended.map(|ended| ended.stop().at_ms);
        if is_grant {
            let stopped_ms = self.stopped.remove(&key).or(stopped_ms).or_else(|| last_sign_ms(table, &key, event));
            if let Some((stopped_ms, granted)) = stopped_ms.zip(event.time()).filter(|_| is_counted) {
                self.counters[usage as usize].gaps.observe(granted.0.saturating_sub(stopped_ms) as f64 / 1_000.0);
            }
        } else if event.kind == EventKind::Deleted {
            self.stopped.remove(&key);
        } else if let Some(stopped_ms) = stopped_ms
            && event.kind == EventKind::Released
            && event.time().is_some_and(|end| stopped_ms < end.0)
            && self.stopped.len() < MAX_LEASES
        {
            self.stopped.insert(key, stopped_ms);
        }
    }

    fn add_change(&mut self, key: &LeaseKey, change: Change) {
        if change.at.0.abs_diff(self.changes_pruned_at.0) > RECENT_MS / 10 {
            self.changes.retain(|_, changes| changes.back().is_some_and(|last| is_recent(last, change.at)));
            self.changes_pruned_at = change.at;
        }
        if self.changes.len() >= MAX_LEASES && !self.changes.contains_key(key) {
            return;
        }
        let changes = self.changes.entry(key.clone()).or_default();
        if changes.len() == MAX_CHANGES {
            changes.pop_front();
        }
        changes.push_back(change);
    }
}

fn is_recent(change: &Change, now: UnixMillis) -> bool {
    now.0.saturating_sub(change.at.0) < RECENT_MS
}

fn period<'a>(hold: &Hold, ending: &'a v1::Ending) -> Period<'a> {
    let end = hold.end_time.unwrap_or(hold.acquire_time);
    Period { reason: hold_end_to_wire(hold), acquire_ms: hold.acquire_time.0, end_ms: end.0, ending }
}

/// Returns the last time at which the holder before a grant is known to have been there.
fn last_sign_ms(table: &LeaseTable, key: &LeaseKey, grant: &EventView) -> Option<u64> {
    let previous = table.recent_holds(key).into_iter().find(|hold| hold.token < grant.lease.token)?;
    Some(table.hold_facts(key, previous.token).renew_time.or(previous.end_time)?.0)
}
