//! One watch: its bounded queue, and the table's tail of recent events, from which it catches up at its start, after
//! its queue was full, or after a snapshot.

use std::{
    collections::VecDeque,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
};

use parking_lot::Mutex;
use tenure_lease::{Compacted, EventView, LeaseTable, Scope, bug};
use tokio::sync::Notify;

use super::{Delivery, Filter, MAX_QUEUED, Shared, WatchHub};
use crate::{ports::admission::Source, replica::applied::AppliedState};

/// The key under which the hub finds a watch.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum WatchKey {
    All,
    Namespace(Arc<str>),
    Lease(Arc<str>, Arc<str>),
}

impl WatchKey {
    fn of(filter: &Filter) -> Self {
        match (&filter.scope, &filter.name) {
            (Scope::Namespace(namespace), Some(name)) => Self::Lease(namespace.clone(), name.clone()),
            (Scope::Namespace(namespace), None) => Self::Namespace(namespace.clone()),
            (Scope::All, _) => Self::All,
        }
    }
}

/// The number of events that a watch can always take from the tail at a time, even if the queues of all watches
/// together are full.
const MIN_CATCH_UP: usize = 16;

/// The queue between the hub and the stream of one watch.
pub(super) struct Inbox {
    filter: Filter,
    /// The largest number of events in the queue.
    limit: usize,
    state: Mutex<State>,
    ready: Notify,
}

struct State {
    queue: VecDeque<Delivery>,
    /// The newest change that was looked at for this watch. A watch that was behind can find a change in the tail
    /// before the hub offers it.
    seen: u64,
    /// `Some(revision)`: the queue has every matching event up to that change and none later. The rest must come from
    /// the tail.
    behind: Option<u64>,
}

impl Inbox {
    /// Takes the events that this watch wants and has not seen. `queued` counts the events in all queues.
    pub(super) fn offer(&self, events: &[EventView], queued: &AtomicUsize) {
        let has_news = {
            let mut state = self.state.lock();
            if state.behind.is_some() {
                return;
            }
            let before = state.queue.len();
            for event in events {
                if event.revision <= state.seen {
                    continue;
                }
                if let Some(delivery) = self.filter.delivery(event) {
                    if state.queue.len() < self.limit && queued.load(Ordering::Relaxed) < MAX_QUEUED {
                        state.queue.push_back(delivery);
                        queued.fetch_add(1, Ordering::Relaxed);
                    } else if !bug!("bug_watch_drops") {
                        state.behind = Some(event.revision - 1);
                        break;
                    }
                    // bug_watch_drops: events that do not fit are left out without an error (etcd#17529).
                }
                state.seen = event.revision;
            }
            state.queue.len() > before || state.behind.is_some()
        };
        if has_news {
            self.ready.notify_one();
        }
    }

    /// Makes the watch catch up from the tail, because the next changes did not come as events. Everything up to
    /// `dispatched` is in the queue.
    pub(super) fn fall_back(&self, dispatched: u64) {
        {
            let mut state = self.state.lock();
            let seen = state.seen.max(dispatched);
            state.behind.get_or_insert(seen);
        }
        self.ready.notify_one();
    }
}

/// The first change that a watch shows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Start {
    /// The first change from now on.
    Now,
    /// The first change after this revision.
    After(u64),
}

/// The reason for which a watch did not start.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum WatchError {
    /// The table no longer keeps all changes after the revision.
    Compacted(Compacted),
    /// The replica has not applied this revision yet.
    Future(u64),
    /// There are too many watches.
    LimitReached(WatchLimit),
}

/// A limit on the number of watches that leaves no room for another one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct WatchLimit {
    pub(crate) limit: usize,
    /// True if the limit is for watches that want the renewals of many leases.
    pub(crate) renewals: bool,
    /// True if the limit is for the watches of one source address.
    pub(crate) per_source: bool,
}

/// Events in their order.
#[derive(Debug, Default)]
pub(crate) struct Batch {
    pub(crate) deliveries: Vec<Delivery>,
    /// The change up to which the watcher has seen everything, once it has these events.
    pub(crate) bookmark: u64,
}

/// The renewals after one change and up to another, which a watch has not seen, because the tail has none. All other
/// changes up to `through` came before this.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct MissedRenewals {
    pub(crate) after: u64,
    pub(crate) through: u64,
}

/// An open watch, which is closed by dropping it.
pub(crate) struct Subscription {
    hub: Arc<Shared>,
    id: u64,
    source: Option<Source>,
    inbox: Arc<Inbox>,
    /// The newest bookmark, which never goes back.
    bookmark: u64,
    /// The renewals that were missed since [`Self::next_with_missed`] returned some.
    missed: Option<MissedRenewals>,
}

impl WatchHub {
    /// Opens a watch, and fixes its first change in the same step. `source` is the address that the watch counts for,
    /// if it is known.
    pub(crate) fn watch(
        &self,
        applied_state: &AppliedState,
        filter: Filter,
        start: Start,
        source: Option<Source>,
    ) -> Result<Subscription, WatchError> {
        // No change is applied while the table is held.
        let table = applied_state.table.read();
        let (behind, bookmark) = match start {
            Start::Now => (None, table.revision()),
            Start::After(revision) if revision < table.watch_floor() => {
                return Err(WatchError::Compacted(Compacted { floor: table.watch_floor() }));
            }
            Start::After(revision) if revision > table.revision() => return Err(WatchError::Future(revision)),
            Start::After(revision) => ((revision < table.revision()).then_some(revision), revision),
        };
        let key = WatchKey::of(&filter);
        let (renewals, limit) = (filter.renewals, self.shared.queue_limit);
        let state = State { queue: VecDeque::new(), seen: bookmark, behind };
        let inbox = Arc::new(Inbox { filter, limit, state: Mutex::new(state), ready: Notify::new() });
        let id = {
            let mut registry = self.shared.registry.lock();
            let of_source = source.as_ref().map(|source| registry.by_source.get(source).copied().unwrap_or_default());
            let renewals_of_many = inbox.filter.wants_renewals_of_many();
            if let Some(limit) = registry.counts.limit_reached(of_source, renewals_of_many) {
                return Err(WatchError::LimitReached(limit));
            }
            registry.counts.add(renewals_of_many);
            if let Some(source) = &source {
                registry.by_source.entry(source.clone()).or_default().add(renewals_of_many);
            }
            self.shared.open.fetch_add(1, Ordering::Relaxed);
            self.shared.renewals.fetch_add(usize::from(renewals), Ordering::Relaxed);
            let id = registry.next_id;
            registry.next_id += 1;
            registry.by_key.entry(key).or_default().insert(id, inbox.clone());
            id
        };
        Ok(Subscription { hub: self.shared.clone(), id, source, inbox, bookmark, missed: None })
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        let (key, renewals) = (WatchKey::of(&self.inbox.filter), usize::from(self.inbox.filter.renewals));
        let mut registry = self.hub.registry.lock();
        if let Some(inboxes) = registry.by_key.get_mut(&key) {
            inboxes.remove(&self.id);
            if inboxes.is_empty() {
                registry.by_key.remove(&key);
            }
        }
        let renewals_of_many = self.inbox.filter.wants_renewals_of_many();
        registry.counts.remove(renewals_of_many);
        if let Some(source) = &self.source
            && let Some(of_source) = registry.by_source.get_mut(source)
        {
            of_source.remove(renewals_of_many);
            if of_source.all == 0 {
                registry.by_source.remove(source);
            }
        }
        self.hub.open.fetch_sub(1, Ordering::Relaxed);
        self.hub.renewals.fetch_sub(renewals, Ordering::Relaxed);
        drop(registry);
        // The hub may still offer events to this queue. A watch that is behind takes none.
        let mut state = self.inbox.state.lock();
        state.behind = Some(u64::MAX);
        self.hub.queued.fetch_sub(std::mem::take(&mut state.queue).len(), Ordering::Relaxed);
    }
}

impl Subscription {
    /// Returns the change after which the watch shows everything. Call this before the first event is taken.
    pub(crate) const fn begins_after(&self) -> u64 {
        self.bookmark
    }

    /// Returns the change up to which nothing is missing, once every event that was taken is sent.
    pub(crate) fn bookmark(&mut self) -> u64 {
        // This number is read before the queue is looked at: see `Shared::dispatch`.
        let dispatched = self.hub.dispatched();
        let state = self.inbox.state.lock();
        if state.queue.is_empty() && state.behind.is_none() {
            self.bookmark = self.bookmark.max(dispatched);
        }
        self.bookmark
    }

    /// Waits until there is at least one event, and takes up to `limit`. The future can be dropped at any time: it
    /// takes nothing before it returns.
    pub(crate) async fn next(&mut self, applied_state: &AppliedState, limit: usize) -> Result<Batch, Compacted> {
        loop {
            if let Some(batch) = self.take(applied_state, limit)? {
                return Ok(batch);
            }
            self.inbox.ready.notified().await;
        }
    }

    /// Waits until there is at least one event, or until renewals were missed, and takes all that there are. The events
    /// after the missed renewals are in the batch, too. The future can be dropped at any time.
    pub(crate) async fn next_with_missed(
        &mut self,
        applied_state: &AppliedState,
    ) -> Result<(Batch, Option<MissedRenewals>), Compacted> {
        loop {
            let batch = self.take(applied_state, usize::MAX)?;
            let missed = self.missed.take();
            if batch.is_some() || missed.is_some() {
                return Ok((batch.unwrap_or_default(), missed));
            }
            self.inbox.ready.notified().await;
        }
    }

    /// Takes up to `limit` events without waiting. `None`: there are none now.
    pub(crate) fn take(&mut self, applied_state: &AppliedState, limit: usize) -> Result<Option<Batch>, Compacted> {
        let catch_up = {
            let state = self.inbox.state.lock();
            state.queue.is_empty() && state.behind.is_some()
        };
        if catch_up {
            self.catch_up(&applied_state.table.read())?;
        }
        let deliveries: Vec<Delivery> = {
            let mut state = self.inbox.state.lock();
            let n = state.queue.len().min(limit);
            self.hub.queued.fetch_sub(n, Ordering::Relaxed);
            state.queue.drain(..n).collect()
        };
        let Some(last) = deliveries.last() else { return Ok(None) };
        // Revisions only grow, also in the tail that comes with a snapshot.
        self.bookmark = self.bookmark.max(last.event.revision);
        let bookmark = self.bookmark();
        Ok(Some(Batch { deliveries, bookmark }))
    }

    /// Fills the empty queue from the tail. The caller holds the table, so that no change is applied in between.
    fn catch_up(&mut self, table: &LeaseTable) -> Result<(), Compacted> {
        let mut state = self.inbox.state.lock();
        let Some(seen) = state.behind else { return Ok(()) };
        let after = self.missed.map_or(seen, |missed| missed.after);
        for event in table.events_after(seen)? {
            let Some(delivery) = self.inbox.filter.delivery(&event) else { continue };
            // However full the queues of other watches are, this watch can go on.
            if state.queue.len() == self.inbox.limit
                || (state.queue.len() >= MIN_CATCH_UP && self.hub.queued.load(Ordering::Relaxed) >= MAX_QUEUED)
            {
                state.behind = Some(event.revision - 1);
                self.missed = Some(MissedRenewals { after, through: event.revision - 1 });
                return Ok(());
            }
            state.queue.push_back(delivery);
            self.hub.queued.fetch_add(1, Ordering::Relaxed);
        }
        state.behind = None;
        state.seen = state.seen.max(table.revision());
        self.missed = Some(MissedRenewals { after, through: table.revision() });
        Ok(())
    }
}
