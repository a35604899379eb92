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

#[derive(Default)]
pub(super) struct Model {
    /// The leases that the user has asked for.
    pub(super) scope: v1::ListRequest,
    pub(super) status: Source<v1::StatusResponse>,
    pub(super) leases: Source<Leases>,
    pub(super) nodes: Source<Nodes>,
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
    fn add_page(&mut self, leases: Vec<v1::Lease>, more: bool) -> bool;

    fn apply(&mut self, event: v1::Event, now: Timestamp);

    /// Takes over what a list does not bring from the state before a watch broke.
    fn inherit(&mut self, _before: Self, _now: Timestamp) {}
}

/// The parts of a lease that are shown.
#[derive(Clone)]
pub(super) struct Lease {
    pub(super) namespace: String,
    pub(super) name: String,
    pub(super) state: State,
    pub(super) holder: String,
    pub(super) token: u64,
    /// The time at which the hold began or ran out; `None` for a free lease.
    pub(super) since: Option<Timestamp>,
}

impl From<v1::Lease> for Lease {
    fn from(lease: v1::Lease) -> Self {
        let state = lease.state();
        let ran_out = || timestamp(lease.renew_time.as_ref())?.checked_add(duration(lease.duration.as_ref())?).ok();
        let since = match state {
            State::Held => timestamp(lease.acquire_time.as_ref()),
            State::Expired => ran_out(),
            State::Free | State::Unspecified => None,
        };
        Self { namespace: lease.namespace, name: lease.name, state, holder: lease.holder, token: lease.token, since }
    }
}

pub(super) enum Change {
    /// A hold began or ended, or both. The lease has the next holder.
    Holder { lease: Lease, from: String, reason: EndReason },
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
    fn record(&mut self, time: Timestamp, change: Change) {
        self.changes.push_front((time, change));
        self.changes.truncate(MAX_ROWS);
    }
}

impl Follower for Leases {
    const PAGE_SIZE: u32 = MAX_ROWS as u32;

    fn add_page(&mut self, mut leases: Vec<v1::Lease>, more: bool) -> bool {
        leases.sort_by_key(|lease| lease.revision);
        (self.recent, self.partial) = (leases.into_iter().rev().map(Lease::from).collect(), more);
        false
    }

    fn apply(&mut self, event: v1::Event, now: Timestamp) {
        let (kind, reason, time) = (event.r#type(), event.reason(), view::happened(&event, now));
        let Some(mut lease) = event.lease.map(Lease::from) else { return };
        self.recent.retain(|known| known.name != lease.name || known.namespace != lease.namespace);
        if kind == Type::Deleted {
            lease.holder.clear();
        } else {
            self.recent.push_front(lease.clone());
            self.partial |= self.recent.len() > MAX_ROWS;
            self.recent.truncate(MAX_ROWS);
        }
        if kind == Type::Acquired || reason != EndReason::Unspecified {
            self.record(time, Change::Holder { lease, from: event.previous_holder, reason });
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

    fn add_page(&mut self, leases: Vec<v1::Lease>, more: bool) -> bool {
        leases.into_iter().for_each(|lease| self.insert(lease.into()));
        more && !self.partial
    }

    fn apply(&mut self, event: v1::Event, _now: Timestamp) {
        match (event.r#type(), event.lease) {
            (Type::Deleted, Some(lease)) => {
                self.known.remove(&lease.name);
            }
            (_, Some(lease)) => self.insert(lease.into()),
            (_, None) => {}
        }
    }
}
