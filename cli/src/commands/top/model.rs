//! The state that `top` shows.
//!
//! **Invariant**: its size is bounded, whatever the number and the size of the leases.

use std::collections::{BTreeMap, VecDeque};

use jiff::Timestamp;
use tenure_client::v1::{self, event::Type, hold::EndReason, lease::State};

use crate::{
    base::text::{duration, timestamp},
    output::view,
};

/// The number of leases and of changes that are kept, which is more than a screen has lines.
pub(super) const MAX_ROWS: usize = 200;
pub(super) const MAX_NODES: usize = 10_000;
/// The number of shared leases whose holders are counted. Each costs a call every second.
pub(super) const MAX_COUNTED: usize = 20;
/// The holder of a lease while its subleases are held.
pub(super) const SHARED_HOLDER: &str = "tenure.dev/shared";

#[derive(Default)]
pub(super) struct Model {
    /// The leases that the user has asked for.
    pub(super) scope: v1::ListRequest,
    pub(super) status: Source<v1::StatusResponse>,
    pub(super) leases: Source<Leases>,
    pub(super) nodes: Source<Nodes>,
    /// The lease that the user has moved to. It stays selected while the rows change their order.
    pub(super) selected: Option<Key>,
    /// The selected lease in detail; `None` unless the user has opened it.
    pub(super) detail: Option<Source<Detail>>,
}

/// The namespace and the name of a lease.
pub(super) type Key = (String, String);

impl Model {
    /// Returns the place of the selected lease among the rows.
    pub(super) fn selected_row(&self) -> Option<usize> {
        let (rows, key) = (&self.leases.data.as_ref()?.recent, self.selected.as_ref()?);
        rows.iter().position(|lease| lease.has_key(key))
    }

    /// Moves the selection by so many rows. Without a selection it goes to the first row.
    pub(super) fn select(&mut self, step: isize) {
        let row = self.selected_row().map_or(0, |row| row.saturating_add_signed(step));
        if let Some(lease) = self.leases.data.as_ref().and_then(|leases| leases.recent.get(row)) {
            self.selected = Some(lease.key());
        }
    }
}

/// One lease with its queue and its subleases.
#[derive(Default)]
pub(super) struct Detail {
    pub(super) lease: Lease,
    /// The number of waiters, of which `queue` has the first ones.
    pub(super) waiters: u32,
    pub(super) queue: Vec<v1::Waiter>,
    /// The held subleases with the lowest numbers.
    pub(super) subleases: Vec<Lease>,
    /// The sum of the weights of all subleases, and the smallest limit among them.
    pub(super) used: u64,
    pub(super) limit: Option<u32>,
    /// Set if there are subleases that were not read, so that `used` may be too small.
    pub(super) partial: bool,
}

impl Detail {
    pub(super) fn new(answer: v1::GetResponse, now: Timestamp) -> Self {
        let lease = answer.lease.unwrap_or_default();
        Self { waiters: lease.waiters, lease: Lease::new(lease, now), queue: answer.queue, ..Self::default() }
    }

    /// Takes a page of subleases, after which there may be `more`.
    pub(super) fn add_page(&mut self, subleases: Vec<v1::Lease>, more: bool, now: Timestamp) {
        for sublease in subleases.into_iter().filter(|sublease| sublease.state() == State::Held) {
            let share = sublease.share.unwrap_or_default();
            self.used += u64::from(share.weight);
            self.limit = self.limit.into_iter().chain([share.limit]).filter(|limit| *limit > 0).min();
            self.subleases.push(Lease::new(sublease, now));
        }
        self.subleases.sort_by_key(|sublease| sublease.number);
        self.subleases.truncate(MAX_ROWS);
        self.partial = more;
    }
}

/// The answers to one kind of call.
#[derive(Default)]
pub(super) struct Source<T> {
    pub(super) data: Option<T>,
    /// The reason why the data is missing or old.
    pub(super) trouble: Option<String>,
}

impl<T: Follower> Source<T> {
    pub(super) fn replace(&mut self, mut listed: T, now: Timestamp) {
        if let Some(before) = self.data.take() {
            listed.inherit(before, now);
        }
        *self = Self { data: Some(listed), trouble: None };
    }
}

/// A state that begins with a list and goes on with events.
pub(super) trait Follower: Default {
    const PAGE_SIZE: u32;

    /// Takes a page, after which there may be `more`. Tells whether the next one is wanted.
    fn add_page(&mut self, leases: Vec<v1::Lease>, more: bool, now: Timestamp) -> bool;

    fn apply(&mut self, event: v1::Event, now: Timestamp);

    /// Takes over what a list does not bring from the state before a watch broke.
    fn inherit(&mut self, _before: Self, _now: Timestamp) {}
}

/// The parts of a lease that are shown.
#[derive(Clone, Default)]
pub(super) struct Lease {
    pub(super) namespace: String,
    pub(super) name: String,
    pub(super) state: State,
    pub(super) holder: String,
    pub(super) token: u64,
    /// The time at which the hold began or ran out; `None` for a free lease.
    pub(super) since: Option<Timestamp>,
    /// The number of held subleases; 0 if there are none, or if it is not known.
    pub(super) subleases: u32,
    /// The number and the weight of a sublease.
    pub(super) number: u32,
    pub(super) weight: u32,
    pub(super) priority: i64,
    /// The times, by the clock of this machine, at which the drain time ends and at which the hold would run out. The
    /// latter is right only for a moment, because renewals are not followed.
    pub(super) yield_at: Option<Timestamp>,
    pub(super) expires_at: Option<Timestamp>,
}

impl Lease {
    /// Keeps what is shown of a lease that has arrived `now`.
    pub(super) fn new(lease: v1::Lease, now: Timestamp) -> Self {
        let after = |time: Option<&prost_types::Duration>| now.checked_add(duration(time)?).ok();
        let state = lease.state();
        let ran_out = || timestamp(lease.renew_time.as_ref())?.checked_add(duration(lease.duration.as_ref())?).ok();
        let since = match state {
            State::Held => timestamp(lease.acquire_time.as_ref()),
            State::Expired => ran_out(),
            State::Free | State::Unspecified => None,
        };
        Self {
            state,
            token: lease.token,
            since,
            subleases: lease.subleases,
            number: lease.number.unwrap_or(0),
            weight: lease.share.map_or(0, |share| share.weight),
            priority: lease.priority,
            yield_at: after(lease.yield_in.as_ref()),
            expires_at: after(lease.expires_in.as_ref()),
            namespace: lease.namespace,
            name: lease.name,
            holder: lease.holder,
        }
    }

    pub(super) fn is_shared(&self) -> bool {
        self.holder == SHARED_HOLDER
    }

    pub(super) fn key(&self) -> Key {
        (self.namespace.clone(), self.name.clone())
    }

    fn has_key(&self, (namespace, name): &Key) -> bool {
        self.name == *name && self.namespace == *namespace
    }
}

pub(super) enum Change {
    /// A hold began or ended, or both. The lease has the next holder.
    Holder { lease: Box<Lease>, from: String, reason: EndReason },
    /// The watch broke, so changes may be missing here.
    Gap,
}

#[derive(Default)]
pub(super) struct Leases {
    /// The leases that changed last, the newest first.
    pub(super) recent: VecDeque<Lease>,
    /// Set if the scope has leases that are not kept.
    pub(super) partial: bool,
    /// The changes, the newest first.
    pub(super) changes: VecDeque<(Timestamp, Change)>,
}

impl Leases {
    /// Returns the first shared leases, whose holders are to be counted. It forgets the counts of the others, because
    /// no event would correct them.
    pub(super) fn shared_to_count(&mut self) -> Vec<Key> {
        let mut shared = self.recent.iter_mut().filter(|lease| lease.is_shared());
        let first = shared.by_ref().take(MAX_COUNTED).map(|lease| lease.key()).collect();
        shared.for_each(|lease| lease.subleases = 0);
        first
    }

    pub(super) fn set_count(&mut self, key: &Key, subleases: u32) {
        if let Some(lease) = self.recent.iter_mut().find(|lease| lease.has_key(key)) {
            lease.subleases = subleases;
        }
    }

    fn record(&mut self, time: Timestamp, change: Change) {
        self.changes.push_front((time, change));
        self.changes.truncate(MAX_ROWS);
    }
}

impl Follower for Leases {
    const PAGE_SIZE: u32 = MAX_ROWS as u32;

    fn add_page(&mut self, mut leases: Vec<v1::Lease>, more: bool, now: Timestamp) -> bool {
        leases.sort_by_key(|lease| lease.revision);
        (self.recent, self.partial) = (leases.into_iter().rev().map(|lease| Lease::new(lease, now)).collect(), more);
        false
    }

    fn apply(&mut self, event: v1::Event, now: Timestamp) {
        let (kind, reason, time) = (event.r#type(), event.reason(), view::happened(&event, now));
        let Some(mut lease) = event.lease.map(|lease| Lease::new(lease, now)) else { return };
        self.recent.retain(|known| known.name != lease.name || known.namespace != lease.namespace);
        if kind == Type::Deleted {
            lease.holder.clear();
        } else {
            self.recent.push_front(lease.clone());
            self.partial |= self.recent.len() > MAX_ROWS;
            self.recent.truncate(MAX_ROWS);
        }
        if kind == Type::Acquired || reason != EndReason::Unspecified {
            self.record(time, Change::Holder { lease: Box::new(lease), from: event.previous_holder, reason });
        }
    }

    fn inherit(&mut self, before: Self, now: Timestamp) {
        self.changes = before.changes;
        if !matches!(self.changes.front(), Some((_, Change::Gap))) {
            self.record(now, Change::Gap);
        }
    }
}

#[derive(Default)]
pub(super) struct Nodes {
    /// The state of each node by its name, with the time at which that began.
    pub(super) known: BTreeMap<String, (State, Option<Timestamp>)>,
    /// Set if there are nodes that are not kept.
    pub(super) partial: bool,
}

impl Nodes {
    fn insert(&mut self, lease: Lease) {
        if self.known.len() < MAX_NODES || self.known.contains_key(&lease.name) {
            self.known.insert(lease.name, (lease.state, lease.since));
        } else {
            self.partial = true;
        }
    }
}

impl Follower for Nodes {
    const PAGE_SIZE: u32 = 1_000;

    fn add_page(&mut self, leases: Vec<v1::Lease>, more: bool, now: Timestamp) -> bool {
        leases.into_iter().for_each(|lease| self.insert(Lease::new(lease, now)));
        more && !self.partial
    }

    fn apply(&mut self, event: v1::Event, now: Timestamp) {
        match (event.r#type(), event.lease) {
            (Type::Deleted, Some(lease)) => {
                self.known.remove(&lease.name);
            }
            (_, Some(lease)) => self.insert(Lease::new(lease, now)),
            (_, None) => {}
        }
    }
}
