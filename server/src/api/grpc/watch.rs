//! `Watch`: sends the events of a subscription in batches, with bookmarks.

use std::{collections::VecDeque, pin::Pin, sync::Arc, time::Duration};

use futures::stream::{self, BoxStream, StreamExt};
use prost::Message;
use tenure_lease::{EventKind, LeaseKey, Scope, bug};
use tenure_proto::v1;
use tokio::time::{Sleep, sleep};
use tonic::{Request, Status};

use super::{
    Service,
    call::{Call, of_scope, watched_name},
    header::event_to_wire,
    listing::{Listing, ListingError, PieceLimits},
    status,
    validate::{self, Query},
};
use crate::{
    api::access::{Permissions, Verb},
    cluster::shedding::STALE_WATCH_TIME,
    ports::admission::{Caller, Source},
    replica::watch::{Delivery, Filter, Start, Subscription},
    storage::wire::public::judged_to_wire,
};

/// The limits of one response: the number of its events, and the size at which no more are added. A stream keeps a
/// buffer as large as its largest response.
const MAX_EVENTS: usize = 500;
const MAX_BYTES: usize = 32 << 10;
/// The longest time for which a stream is silent before it sends a bookmark. The SDKs give up after 8 s.
const BOOKMARK_INTERVAL_MS: u64 = 5_000;
/// The number of moments within that time at which bookmarks are sent. All streams of a connection have the same one, so
/// that their bookmarks share a packet.
const BOOKMARK_PHASES: u64 = 20;

/// The time that opening a watch may take. The call has no deadline, and clients wait 3 s for an endpoint, so less than
/// that lets them receive the error.
const OPEN_TIMEOUT: Duration = Duration::from_secs(2);

type ResponseStream = BoxStream<'static, Result<v1::WatchResponse, Status>>;

pub(super) async fn watch(
    service: &Arc<Service>,
    request: Request<v1::WatchRequest>,
) -> Result<ResponseStream, Status> {
    let connection = request.extensions().get::<Caller>().map_or(0, Caller::connection_id);
    let Call { request, timeout, source, permissions, .. } = service.begin(request)?;
    let is_shedding = service.parts.shedding.is_on();
    // A replica that sheds its clients will not catch up soon.
    let timeout = if is_shedding { Duration::ZERO } else { timeout.min(OPEN_TIMEOUT) };
    let scope = (request.all_namespaces, request.namespace.clone(), watched_name(&request).to_owned());
    let (filter, start, send_initial) = validate::watch(request)?;
    let parts = &service.parts;
    match start {
        // This needs no raft leader once that revision is applied: the watch shows what follows it, whenever this
        // replica applies it.
        Start::After(after) => parts.reads.wait_for_known_revision(after, timeout).await,
        Start::Now => parts.reads.barrier(timeout).await,
    }
    .map_err(|error| status::read(&error))?;
    let (initial, start) = if send_initial {
        let (initial, revision) = Initial::begin(service, &filter, source.clone()).await.map_err(listing_failed)?;
        (initial, Start::After(revision))
    } else {
        (Initial::default(), start)
    };
    let subscription = parts.watches.watch(&parts.applied_state, filter, start, source).map_err(status::watch)?;
    let watch = OpenWatch {
        service: service.clone(),
        permissions,
        scope,
        subscription,
        initial,
        pending: VecDeque::new(),
        bookmark: 0,
        phase_ms: connection % BOOKMARK_PHASES * (BOOKMARK_INTERVAL_MS / BOOKMARK_PHASES),
        begun: false,
        last_status: None,
        grace: is_shedding.then(|| Box::pin(sleep(STALE_WATCH_TIME))),
    };
    let responses = stream::unfold(Some(watch), |watch| async move {
        let mut watch = watch?;
        match watch.next().await {
            Ok(response) => Some((Ok(response), Some(watch))),
            Err(error) => Some((Err(error), None)),
        }
    });
    Ok(responses.boxed())
}

fn listing_failed(error: ListingError) -> Status {
    match error {
        ListingError::TableGone => status::beginning_gone(),
        ListingError::TooMany(error) => status::too_many_lists(error),
        ListingError::ShuttingDown => status::shutting_down(),
    }
}

/// The leases that a watch shows before the changes, as far as they have not been sent.
#[derive(Default)]
enum Initial {
    #[default]
    Nothing,
    Lease(Box<v1::Lease>),
    Leases(Box<Listing>),
}

impl Initial {
    /// Returns the leases with their revision. The watch then shows the changes after that revision.
    async fn begin(
        service: &Arc<Service>,
        filter: &Filter,
        source: Option<Source>,
    ) -> Result<(Self, u64), ListingError> {
        if let (Scope::Namespace(namespace), Some(name)) = (&filter.scope, &filter.name) {
            let table = service.parts.applied_state.table.read();
            let lease = table
                .get(&LeaseKey::trusted(namespace.clone(), name.clone()))
                .filter(|lease| filter.selector.matches(&lease.labels));
            return Ok((
                lease
                    .map_or(Self::Nothing, |lease| Self::Lease(Box::new(judged_to_wire(&lease, None, service.wall())))),
                table.revision(),
            ));
        }
        let query = Query { scope: filter.scope.clone(), selector: filter.selector.clone() };
        let mut listing = Listing::new(service, query, source);
        // No lease is listed before the client reads. Until then the list costs no more than a place in a table.
        listing.next(PieceLimits { leases: 0, bytes: 0 }).await?;
        let revision = listing.revision();
        Ok((Self::Leases(Box::new(listing)), revision))
    }

    /// Returns as many leases as fit into a response.
    async fn take(&mut self) -> Result<Vec<v1::Lease>, ListingError> {
        match std::mem::take(self) {
            Self::Nothing => Ok(Vec::new()),
            Self::Lease(lease) => Ok(vec![*lease]),
            Self::Leases(mut listing) => {
                let leases = if listing.rest().is_some() {
                    listing.next(PieceLimits { leases: MAX_EVENTS, bytes: MAX_BYTES }).await?
                } else {
                    Vec::new()
                };
                if listing.rest().is_some() {
                    *self = Self::Leases(listing);
                }
                Ok(leases)
            }
        }
    }
}

struct OpenWatch {
    service: Arc<Service>,
    permissions: Permissions,
    /// The leases that the client watches: all namespaces or one, and one name or (if empty) all.
    scope: (bool, String, String),
    subscription: Subscription,
    initial: Initial,
    /// Events that were taken from the subscription and did not fit into the last response.
    pending: VecDeque<Delivery>,
    /// The bookmark to send once `pending` is empty.
    bookmark: u64,
    /// The time within each interval at which a bookmark is due.
    phase_ms: u64,
    begun: bool,
    /// The status that ends the watch next.
    last_status: Option<Status>,
    /// The time for which the watch lasts, if it has resumed while the replica was shedding its clients.
    grace: Option<Pin<Box<Sleep>>>,
}

/// Waits until the replica sheds the watch. Returns the status that ends it.
async fn shed(service: &Service, grace: Option<&mut Pin<Box<Sleep>>>) -> Status {
    if let Some(grace) = grace {
        grace.await;
    }
    service.shed().await
}

/// Waits until the watch must end. Returns the status that ends it.
async fn ended(service: &Service, permissions: &Permissions, scope: &(bool, String, String)) -> Status {
    let (all_namespaces, namespace, name) = scope;
    service.stream_ended(permissions, Some(of_scope(Verb::Watch, *all_namespaces, namespace, name))).await
}

/// Returns the time until the interval is over. A timer that has just fired may have been a little ahead of the clock, and
/// the next bookmark is then that of the following interval.
fn until_bookmark(into_interval_ms: u64) -> Duration {
    let left_ms = BOOKMARK_INTERVAL_MS - into_interval_ms;
    Duration::from_millis(if left_ms < 50 { left_ms + BOOKMARK_INTERVAL_MS } else { left_ms })
}

impl OpenWatch {
    async fn next(&mut self) -> Result<v1::WatchResponse, Status> {
        if let Some(status) = self.last_status.take() {
            return Err(status);
        }
        if !self.begun {
            return self.begin().await;
        }
        if self.pending.is_empty() {
            let parts = &self.service.parts;
            let into_interval =
                (parts.clock.readings().monotonic_raw_ns / 1_000_000 + self.phase_ms) % BOOKMARK_INTERVAL_MS;
            let until_bookmark = until_bookmark(into_interval);
            let batch = tokio::select! {
                biased;
                why = ended(&self.service, &self.permissions, &self.scope) => return Err(why),
                why = shed(&self.service, self.grace.as_mut()), if !bug!("bug_keeps_watches") => {
                    // The SDKs of 0.1.6 count their time to resume from the last response, so a bookmark goes first.
                    self.last_status = Some(why);
                    None
                }
                batch = self.subscription.next(&parts.applied_state, MAX_EVENTS) => Some(batch.map_err(status::compacted)?),
                () = sleep(until_bookmark) => None,
            };
            let Some(batch) = batch else {
                let bookmark = self.subscription.bookmark();
                return Ok(self.response(Vec::new(), bookmark));
            };
            self.pending = batch.deliveries.into();
            self.bookmark = batch.bookmark;
        }
        Ok(self.next_pending())
    }

    /// Sends leases that existed when the watch began. The last such response, which may be empty, has the first
    /// bookmark.
    async fn begin(&mut self) -> Result<v1::WatchResponse, Status> {
        let leases = tokio::select! {
            biased;
            why = ended(&self.service, &self.permissions, &self.scope) => return Err(why),
            leases = self.initial.take() => leases.map_err(listing_failed)?,
        };
        let events = leases.into_iter().map(|lease| v1::Event {
            r#type: EventKind::Created as i32,
            revision: lease.revision,
            lease: Some(v1::Lease { expires_in: None, ..lease }),
            ..v1::Event::default()
        });
        self.begun = matches!(self.initial, Initial::Nothing);
        let bookmark = if self.begun { self.subscription.begins_after() } else { 0 };
        Ok(self.response(events.collect(), bookmark))
    }

    fn next_pending(&mut self) -> v1::WatchResponse {
        let mut events = Vec::with_capacity(self.pending.len().min(MAX_EVENTS));
        let (mut bytes, wall) = (0, self.service.wall());
        let mut bookmark = self.bookmark;
        while bytes < MAX_BYTES
            && let Some(delivery) = self.pending.pop_front()
        {
            let event = event_to_wire(&delivery, wall);
            bytes += event.encoded_len();
            bookmark = if self.pending.is_empty() { self.bookmark } else { event.revision };
            events.push(event);
        }
        self.response(events, bookmark)
    }

    fn response(&self, events: Vec<v1::Event>, bookmark: u64) -> v1::WatchResponse {
        // An event can arrive here before the replica's progress says that it was applied. A header is never older than
        // the events that come with it.
        let shown = events.last().map_or(bookmark, |event| event.revision.max(bookmark));
        let stale = self.service.parts.shedding.is_stale() && !bug!("bug_keeps_watches");
        v1::WatchResponse { header: self.service.header_at_least(shown), events, bookmark, stale }
    }
}
