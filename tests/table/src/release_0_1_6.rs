//! Gives the table of 0.1.6 the present names. That release had two sets of types, of which `engine` is today's.

use std::{
    io::Read,
    ops::{Deref, DerefMut},
    sync::Arc,
};

pub(crate) use tenure_lease::engine::{Applied, Command, Entry, Lost, NoticeKind, Outcome};
pub(crate) use tenure_lease::{engine::*, *};

pub(crate) struct LeaseTable(tenure_lease::LeaseTable);

#[derive(Debug)]
#[expect(dead_code, reason = "the transcript prints the fields")]
pub(crate) struct QueuePlace {
    holder: Arc<str>,
    waited_ms: Option<u64>,
    is_attached: bool,
    terms: Terms,
    is_successor: bool,
    is_left_out: bool,
}

impl LeaseTable {
    pub(crate) fn new() -> Self {
        Self(tenure_lease::LeaseTable::new())
    }

    pub(crate) fn restore(r: &mut dyn Read) -> Result<Self, RestoreError> {
        tenure_lease::LeaseTable::restore(r).map(Self)
    }

    pub(crate) fn apply(&mut self, committed_by: RaftLeaderId, entry: Entry, want_renewals: bool) -> Applied {
        self.execute(committed_by, entry, want_renewals)
    }

    pub(crate) fn get(&self, key: &LeaseKey) -> Option<LeaseView> {
        self.view_of(key)
    }

    pub(crate) fn events_after(&self, revision: u64) -> Result<Vec<EventView>, Compacted> {
        self.event_views_after(revision)
    }

    pub(crate) fn lost(&self, token: u64, key: Option<&LeaseKey>, principal: Option<&Arc<str>>) -> Option<Lost> {
        self.loss(token, key, principal)
    }

    pub(crate) fn first_waiters(&self, key: &LeaseKey, limit: usize) -> Vec<QueuePlace> {
        let (terms, left_out) = (self.waiter_terms(key, limit), self.are_left_out(key, limit));
        let place = |(at, tenure_lease::QueuePlace { holder, waited_ms, is_attached }): (usize, _)| {
            let ((terms, is_successor), is_left_out) = (terms[at], left_out[at]);
            QueuePlace { holder, waited_ms, is_attached, terms, is_successor, is_left_out }
        };
        self.0.first_waiters(key, limit).into_iter().enumerate().map(place).collect()
    }
}

impl Deref for LeaseTable {
    type Target = tenure_lease::LeaseTable;

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

impl DerefMut for LeaseTable {
    fn deref_mut(&mut self) -> &mut Self::Target {
        &mut self.0
    }
}
