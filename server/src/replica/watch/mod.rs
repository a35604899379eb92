//! Watches bring events from apply to streams: in order and without gaps or repeats, or they end with an error.
//!
//! Apply hands its events to the [`WatchHub`] under the table's write lock, whatever the number of watches. The hub
//! ([`WatchHub::run`]), which runs where clients are served, puts them into the bounded queues of the watchers that
//! match. It serves some watchers at a time, so that other calls have their turn in between. A full queue does not
//! grow: its watcher falls back to the recent events that the table keeps (their tail). If that does not reach back far
//! enough, the watcher's stream ends with an error that says so. Nothing here may block apply, and a watcher that does
//! not read may cost no more than its queue.
//!
//! **Invariant:** a thread that needs two locks takes the table's first, and never holds two of the others.

mod filter;
mod subscription;
#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, HashMap},
    ops::Bound,
    sync::{
        Arc,
        atomic::{AtomicU64, AtomicUsize, Ordering},
    },
};

use parking_lot::Mutex;
use tenure_lease::{Applied, EventKind, EventView, LeaseTable};
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use crate::{
    ports::admission::Source,
    replica::{applied::OnApplied, endings::Endings},
};

pub(crate) use filter::{Delivery, Filter};
pub(crate) use subscription::{Batch, MissedRenewals, Start, Subscription, WatchError, WatchLimit};
use subscription::{Inbox, WatchKey};

/// The largest number of watches at one replica.
const MAX_WATCHES: usize = 65_536;
/// The largest number of watches that want the renewals of many leases. Every held lease is renewed every few seconds,
/// and each renewal goes to each of these watches.
const MAX_RENEWAL_WATCHES: usize = MAX_WATCHES / 16;
/// The limits for one source address are the limits above divided by this number.
const SOURCE_SHARE: usize = 4;
/// The number of watches that a source may have although others have reached a limit, until there is a quarter more. So
/// a few users cannot keep the controllers of a Kubernetes cluster from starting.
const FEW_WATCHES: usize = 16;
/// The largest number of events in the queues of all watches together. Beyond it, a watch that does not read falls back
/// to the tail at once.
const MAX_QUEUED: usize = 1 << 20;
/// The largest number of events that wait for the hub. There are more only while clients keep its thread busy; then all
/// watches fall back to the tail.
const MAX_PENDING: usize = 32_768;
/// The number of watches that get their events before other calls have their turn.
const DISPATCH_BATCH: usize = 256;

/// Dispatches events to the watchers that match. Cheap to clone.
#[derive(Clone)]
pub(crate) struct WatchHub {
    shared: Arc<Shared>,
}

struct Shared {
    /// The largest number of events in the queue of one watch.
    queue_limit: usize,
    pending: Mutex<Pending>,
    arrived: Notify,
    registry: Mutex<Registry>,
    /// The newest change of which every event, and every earlier one, is in its queues.
    dispatched: AtomicU64,
    /// The number of open watches.
    open: AtomicUsize,
    /// The number of open watches that want renewals.
    renewals: AtomicUsize,
    /// The number of events in all queues.
    queued: AtomicUsize,
}

/// Events that apply has handed over and that are in no queue yet.
#[derive(Default)]
struct Pending {
    events: Vec<EventView>,
    /// The revision of the table after the newest of these events.
    through: u64,
    /// True if events are missing here, so that watches must look into the tail.
    has_gap: bool,
    /// True while earlier events are on their way into the queues.
    dispatching: bool,
}

impl Pending {
    fn is_empty(&self) -> bool {
        self.events.is_empty() && !self.has_gap
    }
}

#[derive(Default)]
struct Registry {
    next_id: u64,
    by_key: HashMap<WatchKey, BTreeMap<u64, Arc<Inbox>>>,
    by_source: BTreeMap<Source, WatchCounts>,
    counts: WatchCounts,
}

/// The numbers of open watches: of all, and of those that want the renewals of many leases.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct WatchCounts {
    all: usize,
    renewals: usize,
}

impl WatchCounts {
    /// Returns the limit that one more watch of a source would exceed, if these are the numbers of all sources.
    fn limit_reached(self, of_source: Option<Self>, renewals: bool) -> Option<WatchLimit> {
        let own = of_source.unwrap_or_default();
        let kinds = [(self.all, own.all, MAX_WATCHES, false), (self.renewals, own.renewals, MAX_RENEWAL_WATCHES, true)];
        kinds.into_iter().take(1 + usize::from(renewals)).find_map(|(all, own, limit, renewals)| {
            let reserve = if of_source.is_some() && own < FEW_WATCHES { limit / SOURCE_SHARE } else { 0 };
            if all >= limit + reserve {
                return Some(WatchLimit { limit, renewals, per_source: false });
            }
            let limit = limit / SOURCE_SHARE;
            (own >= limit).then_some(WatchLimit { limit, renewals, per_source: true })
        })
    }

    fn add(&mut self, renewals: bool) {
        *self = Self { all: self.all + 1, renewals: self.renewals + usize::from(renewals) };
    }

    fn remove(&mut self, renewals: bool) {
        *self = Self { all: self.all - 1, renewals: self.renewals - usize::from(renewals) };
    }
}

impl Registry {
    /// Returns the next watches of a key, in the order of their ids.
    fn batch_after(&self, key: &WatchKey, after: Option<u64>) -> Vec<(u64, Arc<Inbox>)> {
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        let inboxes = self.by_key.get(key).into_iter().flat_map(|inboxes| inboxes.range((from, Bound::Unbounded)));
        inboxes.take(DISPATCH_BATCH).map(|(id, inbox)| (*id, Arc::clone(inbox))).collect()
    }
}

impl WatchHub {
    /// Makes a hub. `queue_limit` bounds the events that wait for the stream of one watch.
    pub(crate) fn new(queue_limit: usize) -> Self {
        let shared = Shared {
            queue_limit,
            pending: Mutex::default(),
            arrived: Notify::new(),
            registry: Mutex::default(),
            dispatched: AtomicU64::new(0),
            open: AtomicUsize::new(0),
            renewals: AtomicUsize::new(0),
            queued: AtomicUsize::new(0),
        };
        Self { shared: Arc::new(shared) }
    }

    /// Returns the number of open watches.
    pub(crate) fn open_watches(&self) -> usize {
        self.shared.open.load(Ordering::Relaxed)
    }

    /// Puts applied events into the queues, until `stopping`; spawn it once, where clients are served.
    pub(crate) async fn run(&self, stopping: CancellationToken) {
        let dispatch = async {
            loop {
                self.shared.arrived.notified().await;
                while self.shared.dispatch().await {}
            }
        };
        tokio::select! {
            () = dispatch => {}
            () = stopping.cancelled() => {}
        }
    }
}

impl Shared {
    fn dispatched(&self) -> u64 {
        self.dispatched.load(Ordering::Acquire)
    }

    /// Puts all pending events into the queues. Returns `false` if there were none. A future that is dropped before its
    /// end leaves some watches without their events.
    async fn dispatch(&self) -> bool {
        let (events, through, has_gap) = {
            let mut pending = self.pending.lock();
            if pending.is_empty() {
                return false;
            }
            pending.dispatching = true;
            (std::mem::take(&mut pending.events), pending.through, std::mem::take(&mut pending.has_gap))
        };
        if has_gap {
            // The events from before the gap are in the tail as well.
            let dispatched = self.dispatched();
            let keys: Vec<WatchKey> = self.registry.lock().by_key.keys().cloned().collect();
            for key in keys {
                self.for_each(&key, |inbox| inbox.fall_back(dispatched)).await;
            }
        } else {
            for (key, events) in self.by_key(&events) {
                self.for_each(&key, |inbox| inbox.offer(&events, &self.queued)).await;
            }
        }
        let mut pending = self.pending.lock();
        pending.dispatching = false;
        // This number changes after the queues. So a watch that reads it, and then finds its queue empty, has seen
        // everything up to it.
        self.dispatched.store(if pending.is_empty() { pending.through } else { through }, Ordering::Release);
        true
    }

    /// Sorts events by the keys of the watches that may want them. Keys without a watch are left out.
    fn by_key(&self, events: &[EventView]) -> HashMap<WatchKey, Vec<EventView>> {
        let registry = self.registry.lock();
        let mut by_key: HashMap<WatchKey, Vec<EventView>> = HashMap::new();
        for event in events {
            let lease = &event.lease;
            for key in [
                WatchKey::All,
                WatchKey::Namespace(lease.namespace.clone()),
                WatchKey::Lease(lease.namespace.clone(), lease.name.clone()),
            ] {
                if registry.by_key.contains_key(&key) {
                    by_key.entry(key).or_default().push(event.clone());
                }
            }
        }
        by_key
    }

    /// Calls `action` for every watch of a key, and gives other calls their turn after each batch.
    async fn for_each(&self, key: &WatchKey, action: impl Fn(&Inbox)) {
        let mut after = None;
        loop {
            let batch = self.registry.lock().batch_after(key, after);
            batch.iter().for_each(|(_, inbox)| action(inbox));
            if batch.len() < DISPATCH_BATCH {
                return;
            }
            after = batch.last().map(|(id, _)| *id);
            tokio::task::yield_now().await;
        }
    }
}

impl OnApplied for WatchHub {
    fn wants_renewals(&self) -> bool {
        self.shared.renewals.load(Ordering::Relaxed) > 0
    }

    fn applied(&self, table: &LeaseTable, applied: &Applied, _: &Endings) {
        // A watch that is opened from now on begins after this change.
        if self.open_watches() == 0 {
            return;
        }
        let mut pending = self.shared.pending.lock();
        pending.through = table.revision();
        if pending.events.len() + applied.events.len() > MAX_PENDING {
            pending.events.clear();
            pending.has_gap = true;
        } else if !pending.has_gap {
            pending.events.extend(applied.events.iter().cloned());
        }
        if !pending.is_empty() {
            drop(pending);
            self.shared.arrived.notify_one();
        } else if !pending.dispatching {
            // No watch wants this change, and all earlier events are in their queues.
            self.shared.dispatched.store(table.revision(), Ordering::Release);
        }
    }

    fn replaced(&self, table: &LeaseTable) {
        let mut pending = self.shared.pending.lock();
        pending.events.clear();
        pending.through = table.revision();
        // bug_watch_misses_snapshot: changes that came in a snapshot instead of entries are not shown (etcd#15271,
        // #18667: watches around a restore).
        pending.has_gap = !tenure_lease::bug!("bug_watch_misses_snapshot");
        drop(pending);
        self.shared.arrived.notify_one();
    }
}

/// Tells whether only watches that want renewals see this kind of event.
pub(crate) fn is_renewal(kind: EventKind) -> bool {
    kind == EventKind::Renewed
}
