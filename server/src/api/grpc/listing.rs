//! Lists leases piece by piece: the pages of `List`, and the leases that a watch begins with.
//!
//! Each piece is made on the pool of threads, in a slot of [`super::list_slots`], and looks at a bounded number of
//! leases. Only that piece is collected. Between two pieces a list keeps nothing but a place in a frozen table, which
//! many lists share. That table may be at another replica (`remote_pages.rs`).

use std::sync::Arc;

use prost::Message as _;
use tenure_lease::{LeaseTime, LeaseView, Leases};
use tenure_proto::v1;

use super::{
    Service,
    list_slots::TooManyLists,
    pages::{Arrival, PageId, PageToken},
    remote_pages::Fetched,
    validate::Query,
};
use crate::{
    ports::admission::Source,
    storage::{disk::run_blocking, wire::public::judged_to_wire},
};

/// The greatest number of leases in a scope that is listed from the live table, if all that match fit into one piece.
/// For larger scopes the whole table is frozen and sorted.
const MAX_LISTED_AT_ONCE: u64 = 5_000;
/// The greatest number of leases that one piece looks at.
pub(super) const LEASES_PER_PIECE: usize = 20_000;

/// The number of leases that a visit fetches from another replica. Kubernetes clients ask for pages of 500.
const FETCHED_PER_VISIT: usize = 512;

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
    pub(crate) leases: &'a mut dyn Iterator<Item = LeaseView>,
}

/// The place where the next piece begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Cursor {
    /// The first lease, in a table that is frozen after this arrival.
    Start(Arrival),
    /// A place in a table that the replica with this node id keeps.
    Place(u64, PageId, usize),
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

/// Everything that one step of a list works with.
struct Reading<'a> {
    service: &'a Service,
    query: &'a Query,
    source: Option<&'a Source>,
    cursor: Cursor,
    /// The leases at the cursor, if another replica keeps the table.
    fetched: Option<Fetched>,
}

/// The leases that one step of a list looks at.
struct Stretch<'a> {
    revision: u64,
    clock: LeaseTime,
    /// The leases that match, each with its place.
    leases: &'a mut dyn Iterator<Item = (usize, LeaseView)>,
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
            cursor: Cursor::Place(token.node, token.id, token.place),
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
            Cursor::Place(node, id, place) => Some(PageToken::new(node, id, place, &self.query)),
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
        // One more lease tells whether the piece is full.
        self.in_slot(limits.leases + 1, move |reading| piece(reading, limits)).await
    }

    /// Calls `work` with the next leases that match and have changed after a revision. It takes as many as it wants, and
    /// the next visit goes on behind the last one that it took. A visit looks at a limited number of leases, so there
    /// may be more as long as [`Self::rest`] returns something.
    pub(crate) async fn visit<T: Send + 'static>(
        &mut self,
        changed_after: u64,
        work: impl FnOnce(Visit<'_>) -> T + Send + 'static,
    ) -> Result<T, ListingError> {
        let result;
        (result, self.cursor, self.left) =
            self.in_slot(FETCHED_PER_VISIT, move |reading| visit(reading, changed_after, work)).await?;
        Ok(result)
    }

    /// Calls `work` with a frozen table that shows everything that was applied before this list began.
    pub(crate) async fn frozen<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Leases) -> T + Send + 'static,
    ) -> Result<T, ListingError> {
        let in_slot = self.in_slot(0, |Reading { service, cursor, .. }| match cursor {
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

    /// Does some work on the pool of threads, when the list has a slot. If another replica keeps the table, the work gets
    /// up to `max_fetched` leases from there.
    async fn in_slot<T: Send + 'static>(
        &self,
        max_fetched: usize,
        work: impl FnOnce(Reading<'_>) -> Result<T, ListingError> + Send + 'static,
    ) -> Result<T, ListingError> {
        let begun = !matches!(self.cursor, Cursor::Start(_));
        let (service, query, source, cursor) =
            (Arc::clone(&self.service), Arc::clone(&self.query), self.source.clone(), self.cursor);
        let (_turn, fetched) = match cursor {
            Cursor::Place(node, id, place) if node != service.parts.config.node_id => {
                let turn = self.service.remote_pages.turn(self.source.as_ref()).await?;
                (Some(turn), Some(service.fetch_page((node, id, place), &query, max_fetched).await?))
            }
            _ => (None, None),
        };
        let work = move || work(Reading { service: &service, query: &query, source: source.as_ref(), cursor, fetched });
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
    let wall = service.wall();
    let leases: Vec<v1::Lease> = leases.iter().map(|lease| judged_to_wire(lease, Some(now), wall)).collect();
    (leases.iter().map(v1::Lease::encoded_len).sum::<usize>() <= limits.bytes).then_some((leases, revision))
}

impl Reading<'_> {
    /// Shows the leases at the cursor to `work`, which returns its result and the place of the first lease that it has not
    /// taken. Returns that result, the next cursor, and the number of leases behind that.
    fn stretch<T>(
        self,
        work: impl FnOnce(Stretch<'_>) -> (T, Option<usize>),
    ) -> Result<(T, Cursor, usize), ListingError> {
        let Self { service, query, .. } = self;
        let (table, from) = match (self.cursor, &self.fetched) {
            (Cursor::Place(node, id, _), Some(fetched)) => {
                let leases = &mut fetched.leases().ok_or(ListingError::TableGone)?.into_iter();
                let (result, next) = work(Stretch { revision: fetched.revision(), clock: fetched.clock(), leases });
                let (to, end) = fetched.ends();
                let next = next.unwrap_or(to);
                let cursor = if next < end { Cursor::Place(node, id, next) } else { Cursor::End };
                return Ok((result, cursor, end.saturating_sub(next)));
            }
            (Cursor::Place(_, id, place), None) => (service.pages.find(id).ok_or(ListingError::TableGone)?, place),
            (Cursor::Start(arrival), _) => (service.pages.frozen_after(arrival, &service.parts.applied_state), 0),
            (Cursor::End, _) => return Err(ListingError::TableGone),
        };
        let places = table.places(&query.scope);
        let from = from.clamp(places.start, places.end);
        let to = places.end.min(from + LEASES_PER_PIECE);
        let leases = &mut table.matching(from..to, &query.selector);
        let (result, next) = work(Stretch { revision: table.revision(), clock: table.clock(), leases });
        let next = next.unwrap_or(to);
        Ok((result, if next < places.end { self.keep(&table, next) } else { Cursor::End }, places.end - next))
    }

    /// Keeps a table of this replica for the next piece, and returns the cursor for a place in it.
    fn keep(&self, table: &Arc<Leases>, place: usize) -> Cursor {
        Cursor::Place(self.service.parts.config.node_id, self.service.pages.keep(table, self.source), place)
    }
}

fn piece(reading: Reading<'_>, limits: PieceLimits) -> Result<Piece, ListingError> {
    if matches!(reading.cursor, Cursor::Start(_))
        && let Some((leases, revision)) = list_at_once(reading.service, reading.query, limits, MAX_LISTED_AT_ONCE)
    {
        return Ok(Piece { leases, cursor: Cursor::End, full: false, revision });
    }
    let wall = reading.service.wall();
    let (piece, cursor, _) = reading.stretch(|Stretch { revision, clock, leases: matching }| {
        let (mut leases, mut bytes, mut next) = (Vec::new(), 0, None);
        for (place, lease) in matching {
            let lease = (leases.len() < limits.leases).then(|| judged_to_wire(&lease, Some(clock), wall));
            let lease = lease.filter(|lease| {
                bytes += lease.encoded_len();
                bytes <= limits.bytes || leases.is_empty()
            });
            let Some(lease) = lease else {
                next = Some(place);
                break;
            };
            leases.push(lease);
        }
        (Piece { leases, cursor: Cursor::End, full: next.is_some(), revision }, next)
    })?;
    Ok(Piece { cursor, ..piece })
}

/// Shows the leases at a cursor to `work`. Returns its result, the next cursor, and the number of leases behind that.
fn visit<T>(
    reading: Reading<'_>,
    changed_after: u64,
    work: impl FnOnce(Visit<'_>) -> T,
) -> Result<(T, Cursor, usize), ListingError> {
    let has_changed = |lease: &LeaseView| lease.renew_revision > changed_after;
    if matches!(reading.cursor, Cursor::Start(_))
        && let Some((leases, table)) = few(reading.service, reading.query)
    {
        let mut leases = leases.into_iter().filter(has_changed);
        let (revision, clock) = (table.revision(), table.clock());
        let result = work(Visit { revision, clock, leases: &mut leases });
        let Some(next) = leases.next() else { return Ok((result, Cursor::End, 0)) };
        // Only a list that goes on needs the order of all leases, which may take long.
        let places = table.places(&reading.query.scope);
        let mut there = table.matching(places.clone(), &reading.query.selector);
        let place = there.find(|(_, lease)| lease.uid == next.uid).map_or(places.end, |(place, _)| place);
        drop(there);
        return Ok((result, reading.keep(&Arc::new(table), place), places.end - place));
    }
    reading.stretch(|Stretch { revision, clock, leases }| {
        let mut matching = leases.filter(|(_, lease)| has_changed(lease)).peekable();
        let result = work(Visit { revision, clock, leases: &mut matching.by_ref().map(|(_, lease)| lease) });
        (result, matching.peek().map(|(place, _)| *place))
    })
}

/// Returns the leases that match, with the whole table at that revision, if the scope is small.
fn few(service: &Service, query: &Query) -> Option<(Vec<LeaseView>, Leases)> {
    let table = service.parts.applied_state.table.read();
    (table.count(&query.scope) <= MAX_LISTED_AT_ONCE)
        .then(|| (table.list(&query.scope, &query.selector), table.leases()))
}
