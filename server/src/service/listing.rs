//! Lists leases piece by piece: the pages of `List`, and the leases that a watch begins with.
//!
//! Each piece is made on the pool of threads, in a slot of [`super::list_slots`], and looks at a bounded number of
//! leases. Only that piece is collected. Between two pieces a list keeps nothing but a place in a frozen table, which
//! many lists share.

use std::sync::Arc;

use prost::Message as _;
use tenure_lease::{Lease, LeaseTime, Leases};
use tenure_proto::v1;

use super::{
    Service,
    list_slots::TooManyLists,
    pages::{Arrival, PageId, PageToken},
    validate::Query,
};
use crate::{admission::Source, disk::run_blocking, wire::public::lease_to_wire};

/// The greatest number of leases in a scope that is listed from the live table, if all that match fit into one piece.
/// For larger scopes the whole table is frozen and sorted.
const MAX_LISTED_AT_ONCE: u64 = 5_000;
/// The greatest number of leases that one piece looks at.
const LEASES_PER_PIECE: usize = 20_000;

/// A list that is read piece by piece.
pub(crate) struct Listing {
    service: Arc<Service>,
    query: Arc<Query>,
    source: Option<Source>,
    cursor: Cursor,
    revision: u64,
    /// The number of leases of the scope behind the last visit.
    left: usize,
}

/// Leases that are shown in a visit, with the point at which they are listed.
pub(crate) struct Visit<'a> {
    pub(crate) revision: u64,
    pub(crate) clock: LeaseTime,
    pub(crate) leases: &'a mut dyn Iterator<Item = Arc<Lease>>,
}

/// The place where the next piece begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Cursor {
    /// The first lease, in a table that is frozen after this arrival.
    Start(Arrival),
    Place(PageId, usize),
    End,
}

/// The limits of one piece.
#[derive(Clone, Copy, Debug)]
pub(super) struct PieceLimits {
    pub(super) leases: usize,
    /// The size of the leases on the wire. A piece has at least one lease, however large it is.
    pub(super) bytes: usize,
}

/// The reason why a list cannot go on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ListingError {
    /// The frozen table of this list is not kept any more.
    TableGone,
    TooMany(TooManyLists),
    ShuttingDown,
}

struct Piece {
    leases: Vec<v1::Lease>,
    cursor: Cursor,
    /// The next lease does not fit into this piece.
    full: bool,
    revision: u64,
}

impl Listing {
    /// Begins a list that shows everything applied so far.
    pub(crate) fn new(service: &Arc<Service>, query: Query, source: Option<Source>) -> Self {
        Self {
            service: Arc::clone(service),
            query: Arc::new(query),
            source,
            cursor: Cursor::Start(service.pages.arrival()),
            revision: 0,
            left: 0,
        }
    }

    /// Resumes the list that a page token belongs to.
    pub(crate) fn resume(service: &Arc<Service>, query: Query, source: Option<Source>, token: &PageToken) -> Self {
        Self {
            service: Arc::clone(service),
            query: Arc::new(query),
            source,
            cursor: Cursor::Place(token.id, token.place),
            revision: 0,
            left: 0,
        }
    }

    /// Returns the revision of the table that the last piece was taken from.
    pub(super) const fn revision(&self) -> u64 {
        self.revision
    }

    /// Returns the token of the next piece, or `None` if the list is complete.
    pub(crate) fn rest(&self) -> Option<PageToken> {
        match self.cursor {
            Cursor::Place(id, place) => Some(PageToken::new(id, place, &self.query)),
            Cursor::Start(_) | Cursor::End => None,
        }
    }

    /// Returns the next leases, as many as the limits allow. With limits of 0 it only determines which table is listed,
    /// and whether any lease is in it.
    pub(super) async fn next(&mut self, limits: PieceLimits) -> Result<Vec<v1::Lease>, ListingError> {
        let (mut leases, mut left) = (Vec::new(), limits);
        loop {
            let piece = self.piece(left).await?;
            (self.cursor, self.revision) = (piece.cursor, piece.revision);
            let full = piece.full || self.cursor == Cursor::End;
            left.leases -= piece.leases.len();
            left.bytes = left.bytes.saturating_sub(piece.leases.iter().map(v1::Lease::encoded_len).sum());
            leases.extend(piece.leases);
            if full {
                return Ok(leases);
            }
        }
    }

    async fn piece(&self, limits: PieceLimits) -> Result<Piece, ListingError> {
        self.in_slot(move |service, query, source, cursor| piece(service, query, source, cursor, limits)).await
    }

    /// Calls `work` with the next leases that match and have changed after a revision. It takes as many as it wants, and
    /// the next visit goes on behind the last one that it took. A visit looks at a limited number of leases, so there
    /// may be more as long as [`Self::rest`] returns something.
    pub(crate) async fn visit<T: Send + 'static>(
        &mut self,
        changed_after: u64,
        work: impl FnOnce(Visit<'_>) -> T + Send + 'static,
    ) -> Result<T, ListingError> {
        let visit = move |service: &Service, query: &Query, source: Option<&Source>, cursor| {
            visit(service, query, source, cursor, changed_after, work)
        };
        let result;
        (result, self.cursor, self.left) = self.in_slot(visit).await?;
        Ok(result)
    }

    /// Calls `work` with a frozen table that shows everything that was applied before this list began.
    pub(crate) async fn frozen<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Leases) -> T + Send + 'static,
    ) -> Result<T, ListingError> {
        let in_slot = self.in_slot(|service, _, _, cursor| match cursor {
            Cursor::Start(arrival) => Ok(work(&service.pages.frozen_after(arrival, &service.parts.applied_state))),
            Cursor::Place(..) | Cursor::End => Err(ListingError::TableGone),
        });
        in_slot.await
    }

    pub(crate) fn service(&self) -> &Service {
        &self.service
    }

    /// Returns the number of leases of the scope behind the last visit.
    pub(crate) const fn left(&self) -> usize {
        self.left
    }

    /// Does some work on the pool of threads, when the list has a slot.
    async fn in_slot<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Service, &Query, Option<&Source>, Cursor) -> Result<T, ListingError> + Send + 'static,
    ) -> Result<T, ListingError> {
        let begun = !matches!(self.cursor, Cursor::Start(_));
        let (service, query, source, cursor) =
            (Arc::clone(&self.service), Arc::clone(&self.query), self.source.clone(), self.cursor);
        let work = move || work(&service, &query, source.as_ref(), cursor);
        self.service.in_list_slot(self.source.as_ref(), begun, work).await?
    }
}

impl Service {
    /// Does some work on the pool of threads, when its source has a slot. Work for a list that has `begun` is never
    /// refused.
    pub(crate) async fn in_list_slot<T: Send + 'static>(
        &self,
        source: Option<&Source>,
        begun: bool,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, ListingError> {
        let slot = self.list_slots.acquire(source, begun).await.map_err(ListingError::TooMany)?;
        let work = move || {
            let done = work();
            drop(slot);
            done
        };
        run_blocking(&*self.parts.disk, work).await.map_err(|_| ListingError::ShuttingDown)
    }
}

/// Returns all leases that match and their revision, if the scope has no more than `max_in_scope` leases and those that
/// match are within the limits. Otherwise returns `None`.
pub(super) fn list_at_once(
    service: &Service,
    query: &Query,
    limits: PieceLimits,
    max_in_scope: u64,
) -> Option<(Vec<v1::Lease>, u64)> {
    let (leases, now, revision) = {
        let table = service.parts.applied_state.table.read();
        if table.count(&query.scope) > max_in_scope {
            return None;
        }
        (table.list(&query.scope, &query.selector), table.clock(), table.revision())
    };
    if leases.len() > limits.leases {
        return None;
    }
    let leases: Vec<v1::Lease> = leases.iter().map(|lease| lease_to_wire(lease, Some(now))).collect();
    (leases.iter().map(v1::Lease::encoded_len).sum::<usize>() <= limits.bytes).then_some((leases, revision))
}

fn piece(
    service: &Service,
    query: &Query,
    source: Option<&Source>,
    cursor: Cursor,
    limits: PieceLimits,
) -> Result<Piece, ListingError> {
    let pages = &service.pages;
    let (table, from) = match cursor {
        Cursor::Start(arrival) => {
            if let Some((leases, revision)) = list_at_once(service, query, limits, MAX_LISTED_AT_ONCE) {
                return Ok(Piece { leases, cursor: Cursor::End, full: false, revision });
            }
            (pages.frozen_after(arrival, &service.parts.applied_state), 0)
        }
        Cursor::Place(id, place) => (pages.find(id, source).ok_or(ListingError::TableGone)?, place),
        Cursor::End => unreachable!("a list that has ended is not continued"),
    };
    let places = table.places(&query.scope);
    let from = places.start.max(from);
    let to = places.end.min(from + LEASES_PER_PIECE);
    let (mut leases, mut bytes, mut next, mut full) = (Vec::new(), 0, to, false);
    for (place, lease) in table.matching(from..to, &query.selector) {
        let lease = (leases.len() < limits.leases).then(|| lease_to_wire(&lease, Some(table.clock())));
        let lease = lease.filter(|lease| {
            bytes += lease.encoded_len();
            bytes <= limits.bytes || leases.is_empty()
        });
        let Some(lease) = lease else {
            (next, full) = (place, true);
            break;
        };
        leases.push(lease);
    }
    let cursor = if next < places.end { Cursor::Place(pages.keep(&table, source), next) } else { Cursor::End };
    Ok(Piece { leases, cursor, full, revision: table.revision() })
}

/// Shows the leases at a cursor to `work`. Returns its result, the next cursor, and the number of leases behind that.
fn visit<T>(
    service: &Service,
    query: &Query,
    source: Option<&Source>,
    cursor: Cursor,
    changed_after: u64,
    work: impl FnOnce(Visit<'_>) -> T,
) -> Result<(T, Cursor, usize), ListingError> {
    let pages = &service.pages;
    let has_changed = |lease: &Arc<Lease>| lease.renew_revision > changed_after;
    let (table, from) = match cursor {
        Cursor::Start(arrival) => match few(service, query) {
            Some((leases, table)) => {
                let mut leases = leases.into_iter().filter(has_changed);
                let (revision, clock) = (table.revision(), table.clock());
                let result = work(Visit { revision, clock, leases: &mut leases });
                let Some(next) = leases.next() else { return Ok((result, Cursor::End, 0)) };
                // Only a list that goes on needs the order of all leases, which may take long.
                let places = table.places(&query.scope);
                let mut there = table.matching(places.clone(), &query.selector);
                let place = there.find(|(_, lease)| lease.uid == next.uid).map_or(places.end, |(place, _)| place);
                drop(there);
                let cursor = Cursor::Place(pages.keep(&Arc::new(table), source), place);
                return Ok((result, cursor, places.end - place));
            }
            None => (pages.frozen_after(arrival, &service.parts.applied_state), 0),
        },
        Cursor::Place(id, place) => (pages.find(id, source).ok_or(ListingError::TableGone)?, place),
        Cursor::End => return Err(ListingError::TableGone),
    };
    let places = table.places(&query.scope);
    let from = places.start.max(from);
    let to = places.end.min(from + LEASES_PER_PIECE);
    let mut next = to;
    let matching = table.matching(from..to, &query.selector).filter(|(_, lease)| has_changed(lease));
    let mut matching = matching.peekable();
    let (revision, clock) = (table.revision(), table.clock());
    let result = work(Visit { revision, clock, leases: &mut matching.by_ref().map(|(_, lease)| lease) });
    if let Some((place, _)) = matching.peek() {
        next = *place;
    }
    let cursor = if next < places.end { Cursor::Place(pages.keep(&table, source), next) } else { Cursor::End };
    Ok((result, cursor, places.end - next))
}

/// Returns the leases that match, with the whole table at that revision, if the scope is small.
fn few(service: &Service, query: &Query) -> Option<(Vec<Arc<Lease>>, Leases)> {
    let table = service.parts.applied_state.table.read();
    (table.count(&query.scope) <= MAX_LISTED_AT_ONCE)
        .then(|| (table.list(&query.scope, &query.selector), table.leases()))
}
