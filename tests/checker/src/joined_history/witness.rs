//! The witness: the committed changes in the order of their numbers, and the range of numbers that they cover.

use std::collections::HashMap;

use super::{namespace, sublease_number};
use crate::{
    history::{Committed, History, HistoryEvent, WitnessScope},
    spec::Lease,
};

/// The committed changes of a history. The witness is empty if the test recorded none.
#[derive(Debug, Default)]
pub struct Witness<'h> {
    /// The changes with their times, by number. A change that was recorded twice is here once, with its earliest time.
    pub changes: Vec<(u64, &'h Committed)>,
    /// The places in `changes` of each lease's changes.
    pub by_lease: HashMap<&'h str, Vec<usize>>,
    /// The numbers that were recorded twice with different contents, with the time of the second record.
    pub conflicts: Vec<(u64, &'h Committed, &'h Committed)>,
    /// The covered ranges, each with the time until which it is complete.
    scopes: Vec<(u64, WitnessScope)>,
    /// The places in `changes`, by revision.
    by_revision: HashMap<u64, usize>,
    /// True if any change is that of a sublease. A witness that comes from a watch of a namespace has none.
    has_subleases: bool,
}

impl<'h> Witness<'h> {
    pub(super) fn of(history: &'h History) -> Self {
        let mut witness = Self::default();
        for record in &history.records {
            match &record.event {
                HistoryEvent::Committed(committed) => witness.changes.push((record.at, committed)),
                HistoryEvent::Witness(scope) => witness.add_scope(record.at, scope),
                _ => {}
            }
        }
        witness.changes.sort_by_key(|(at, committed)| (committed.change.revision, *at));
        let mut kept: Vec<(u64, &Committed)> = Vec::with_capacity(witness.changes.len());
        for (at, committed) in std::mem::take(&mut witness.changes) {
            match kept.last() {
                Some((_, last)) if last.change.revision == committed.change.revision => {
                    if last.change != committed.change {
                        witness.conflicts.push((at, last, committed));
                    }
                }
                _ => kept.push((at, committed)),
            }
        }
        for (place, (_, committed)) in kept.iter().enumerate() {
            witness.by_lease.entry(&committed.change.lease).or_default().push(place);
            witness.by_revision.insert(committed.change.revision, place);
        }
        witness.has_subleases = witness.by_lease.keys().any(|lease| sublease_number(lease).is_some());
        witness.changes = kept;
        witness
    }

    /// Tells whether the history says what its witness covers. Without that, a missing change proves nothing.
    #[must_use]
    pub fn is_recorded(&self) -> bool {
        !self.scopes.is_empty()
    }

    /// Returns the change with this number.
    #[must_use]
    pub fn change(&self, revision: u64) -> Option<(u64, &'h Committed)> {
        self.by_revision.get(&revision).map(|place| self.changes[*place])
    }

    /// Returns the changes of a lease in order, with their times.
    pub fn of_lease(&self, lease: &str) -> impl DoubleEndedIterator<Item = (u64, &'h Committed)> {
        self.by_lease.get(lease).into_iter().flatten().map(|place| self.changes[*place])
    }

    /// Returns the changes with numbers in `(after, upto]`.
    #[must_use]
    pub fn between(&self, after: u64, upto: u64) -> &[(u64, &'h Committed)] {
        let from = self.changes.partition_point(|(_, committed)| committed.change.revision <= after);
        let to = self.changes.partition_point(|(_, committed)| committed.change.revision <= upto);
        self.changes.get(from..to).unwrap_or_default()
    }

    /// Returns the widest scope that covers the namespace of this lease.
    #[must_use]
    pub fn scope_of(&self, lease: &str) -> Option<&WitnessScope> {
        self.scope_of_namespace(Some(namespace(lease))).filter(|_| self.may_have(lease))
    }

    fn may_have(&self, lease: &str) -> bool {
        self.has_subleases || sublease_number(lease).is_none()
    }

    /// Returns the widest scope that covers a namespace, or all namespaces for `None`.
    #[must_use]
    pub fn scope_of_namespace(&self, wanted: Option<&str>) -> Option<&WitnessScope> {
        self.widest(wanted).map(|(_, scope)| scope)
    }

    fn widest(&self, wanted: Option<&str>) -> Option<&(u64, WitnessScope)> {
        let covers =
            |(_, scope): &&(u64, WitnessScope)| scope.namespace.is_none() || scope.namespace.as_deref() == wanted;
        self.scopes.iter().filter(covers).max_by_key(|(_, scope)| scope.upto.saturating_sub(scope.after))
    }

    /// Adds a scope. A scope that begins where another one ends extends it.
    fn add_scope(&mut self, at: u64, new: &WitnessScope) {
        let continues = |(_, scope): &&mut (u64, WitnessScope)| {
            scope.namespace == new.namespace
                && scope.renewals == new.renewals
                && scope.after <= new.after
                && new.after <= scope.upto
                && scope.upto <= new.upto
        };
        match self.scopes.iter_mut().find(continues) {
            Some((until, scope)) => (*until, scope.upto) = (at, new.upto),
            None => self.scopes.push((at, new.clone())),
        }
    }

    /// Tells whether the witness has everything that happened to this lease until a time.
    #[must_use]
    pub fn covers_until(&self, lease: &str, at: u64) -> bool {
        self.may_have(lease) && self.widest(Some(namespace(lease))).is_some_and(|(until, _)| at <= *until)
    }

    /// Tells whether the witness has the change with this number if it happened to this lease.
    #[must_use]
    pub fn covers(&self, lease: &str, revision: u64) -> bool {
        self.scope_of(lease).is_some_and(|scope| scope.after < revision && revision <= scope.upto)
    }

    /// Returns the state of a lease before its first change in the witness.
    #[must_use]
    pub fn before(&self, lease: &str) -> Lease {
        let first = self.of_lease(lease).next();
        let created = first.is_some_and(|(_, first)| first.change.create_revision == first.change.revision);
        let from_the_beginning = self.scope_of(lease).is_some_and(|scope| scope.after == 0);
        if created || from_the_beginning { Lease::absent() } else { Lease::default() }
    }
}
