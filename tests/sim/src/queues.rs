//! Records the queues after each log entry, so that the checker can judge the order of grants and what an entry leaves
//! undone. It records who waits, and not on which terms: those come from the clients.

use std::collections::BTreeMap;

use tenure_checker::{
    history::{Place, Queue},
    joined_history::parent,
};
use tenure_lease::{Applied, LeaseKey, LeaseTable, Outcome, Scope, Selector};

/// The queues before the next entry.
#[derive(Default)]
pub(crate) struct Queues {
    revision: u64,
    waiters: BTreeMap<String, Vec<Place>>,
}

impl Queues {
    /// Returns the records for the next entry in the order of the log.
    pub(crate) fn next(&mut self, entry: u64, table: &LeaseTable, applied: &Applied) -> Vec<Queue> {
        let waited_for = table.list(&Scope::All, &Selector::default()).into_iter().filter(|lease| lease.waiters > 0);
        let keys = waited_for.map(|lease| LeaseKey::trusted(lease.namespace.clone(), lease.name.clone()));
        let now = keys.map(|key| (format!("{}/{}", key.namespace, key.name), places(table, &key))).collect();
        let before = std::mem::replace(&mut self.waiters, now);
        let (after, upto) = (std::mem::replace(&mut self.revision, table.revision()), table.revision());
        // An acquire attaches its own waiter again, and those of a session that had lapsed.
        let may_reattach = applied
            .outcomes
            .iter()
            .any(|outcome| matches!(outcome, Outcome::Queued { .. } | Outcome::Granted { must_renew: true, .. }));
        let changed: Vec<String> = applied
            .events
            .iter()
            .map(|event| format!("{}/{}", event.lease.namespace, parent(&event.lease.name)))
            .collect();
        let joined: Vec<String> = applied.outcomes.iter().filter_map(|outcome| new_place(outcome, after)).collect();
        let leases = self.waiters.keys().chain(before.keys().filter(|lease| !self.waiters.contains_key(*lease)));
        let leases = leases.filter(|lease| {
            changed.contains(lease) || joined.contains(lease) || before.get(*lease) != self.waiters.get(*lease)
        });
        let record = |lease: &String| {
            let waiters = self.waiters.get(lease).cloned().unwrap_or_default();
            let (clock_ms, has_new_place) = (table.clock().0, joined.contains(lease));
            Queue { lease: lease.clone(), entry, after, upto, clock_ms, may_reattach, has_new_place, waiters }
        };
        leases.map(record).collect()
    }
}

/// Returns the lease in whose queue an outcome has a place that is newer than this revision.
fn new_place(outcome: &Outcome, after: u64) -> Option<String> {
    let Outcome::Queued { waiter, lease, .. } = outcome else { return None };
    (waiter.0 > after).then(|| format!("{}/{}", lease.namespace, lease.name))
}

fn places(table: &LeaseTable, key: &LeaseKey) -> Vec<Place> {
    let waiters = table.first_waiters(key, usize::MAX);
    let places = table.queue(key).into_iter().zip(waiters).map(|((id, attached), place)| Place {
        waiter: id.0,
        holder: place.holder.to_string(),
        since_ms: place.waited_ms.map(|waited| table.clock().0 - waited),
        attached,
        successor: place.is_successor,
    });
    places.collect()
}
