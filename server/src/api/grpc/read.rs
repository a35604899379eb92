//! `Get`, `List` and `History`: answered by this replica, after a read index unless the client accepts a stale answer.

use std::{sync::Arc, time::Duration};

use tenure_lease::{Hold, HoldFacts, LeaseKey, LeaseTable, engine::HoldNote};
use tenure_proto::v1;
use tonic::{Request, Status};

use super::{
    Service,
    call::{Call, of_lease},
    header::hold_to_wire,
    listing::{self, Listing, ListingError, PieceLimits},
    pages::{self, PageToken},
    status, validate,
};
use crate::{
    api::access::Verb,
    replica::history::{HistoryQuery, RecordedHolds},
    storage::wire::public::{duration_to_wire, judged_to_wire, share_to_wire, timestamp_to_wire},
};

/// The greatest number of leases in a scope that is listed on the thread of the clients. Larger scopes are listed on
/// the pool of threads.
const MAX_LISTED_AT_ONCE: u64 = 100;
/// The number of leases that are looked up in the table before renewals get their turn.
const MAX_LOOKED_UP_AT_ONCE: usize = 256;
/// The size at which a page ends, whatever its `page_size`: most gRPC clients accept messages of up to 4 MiB.
const MAX_PAGE_BYTES: usize = 3 << 20;
/// The greatest number of waiters that `Get` shows.
const MAX_WAITERS_SHOWN: usize = 100;

/// Waits until the table of this replica shows what the client asked for: everything committed before the call, unless
/// it accepts a stale answer, and at least `min_revision`.
async fn caught_up(service: &Service, min_revision: u64, stale: bool, timeout: Duration) -> Result<(), Status> {
    let reads = &service.parts.reads;
    let caught_up = if stale {
        reads.wait_for_revision(min_revision, timeout).await
    } else {
        reads.barrier(timeout).await.and_then(|()| reads.check_revision(min_revision))
    };
    caught_up.map_err(|error| status::read(&error))
}

pub(super) async fn get(service: &Service, request: Request<v1::GetRequest>) -> Result<v1::GetResponse, Status> {
    let Call { request, timeout, permissions, .. } = service.begin(request)?;
    let key = validate::get(&request)?;
    caught_up(service, request.min_revision, request.stale, timeout).await?;
    let (found, holds, queue, now, revision) = {
        let table = service.parts.applied_state.table.read();
        let shown = if request.include_queue { MAX_WAITERS_SHOWN } else { 0 };
        let queue = table.first_waiters(&key, shown).into_iter().zip(table.waiter_terms(&key, shown));
        let queue = queue.zip(table.are_left_out(&key, shown));
        (table.view_of(&key), recent_holds(&table, &key), queue, table.clock(), table.revision())
    };
    let found = found.ok_or_else(|| status::not_found(&format!("{}/{}", key.namespace, key.name)))?;
    let mut lease = judged_to_wire(&found, Some(now), service.wall());
    lease.recent_holds = holds.iter().map(|(hold, facts, note)| hold_to_wire(hold, *facts, note)).collect();
    if !permissions.allow(&of_lease(Verb::History, &key.namespace, &key.name)) {
        lease.recent_holds.iter_mut().filter(|hold| hold.end_revision != 0).for_each(|hold| hold.principal.clear());
    }
    let queue = queue.map(|((place, (terms, successor)), left_out)| v1::Waiter {
        left_out,
        holder: place.holder.to_string(),
        waited: place.waited_ms.map(duration_to_wire),
        detached: !place.is_attached,
        share: terms.share.map(share_to_wire),
        priority: terms.priority,
        successor,
        due_time: terms.due_time.map(timestamp_to_wire),
    });
    Ok(v1::GetResponse { header: service.headers.at(revision), lease: Some(lease), queue: queue.collect() })
}

pub(super) async fn list(
    service: &Arc<Service>,
    request: Request<v1::ListRequest>,
) -> Result<v1::ListResponse, Status> {
    let Call { request, timeout, source, .. } = service.begin(request)?;
    let (query, page_size) = validate::list(&request)?;
    let limits = PieceLimits { leases: page_size, bytes: MAX_PAGE_BYTES };
    let mut listing = if request.page_token.is_empty() {
        caught_up(service, request.min_revision, request.stale, timeout).await?;
        if let Some((mut leases, revision)) = listing::list_at_once(service, &query, limits, MAX_LISTED_AT_ONCE) {
            if request.include_release {
                add_releases(service, &mut leases).await;
            }
            return Ok(v1::ListResponse {
                header: service.headers.at(revision),
                leases,
                next_page_token: String::new(),
            });
        }
        Listing::new(service, query.clone(), source)
    } else {
        Listing::resume(service, query.clone(), source, &PageToken::for_call(&request.page_token, &query)?)
    };
    let mut leases = listing.next(limits).await.map_err(|error| match error {
        ListingError::TableGone => pages::expired(),
        ListingError::TooMany(error) => status::too_many_lists(error),
        ListingError::ShuttingDown => status::shutting_down(),
    })?;
    if request.include_release {
        add_releases(service, &mut leases).await;
    }
    let next_page_token = listing.rest().map(|token| token.to_string()).unwrap_or_default();
    Ok(v1::ListResponse { header: service.headers.at(listing.revision()), leases, next_page_token })
}

/// Adds the end of the last hold to the leases that were released, unless they have been deleted since the list began.
async fn add_releases(service: &Service, leases: &mut [v1::Lease]) {
    for some in leases.chunks_mut(MAX_LOOKED_UP_AT_ONCE) {
        {
            let table = service.parts.applied_state.table.read();
            for lease in some.iter_mut().filter(|lease| lease.state() == v1::lease::State::Free && lease.token != 0) {
                let key = LeaseKey::trusted(lease.namespace.as_str(), lease.name.as_str());
                let holds = recent_holds(&table, &key);
                let last = holds.iter().find(|(hold, ..)| hold.token == lease.token);
                let last = last.map(|(hold, facts, note)| hold_to_wire(hold, *facts, note));
                // Names are left out: the lease has the holder, and the principal needs another right.
                let end = last.map(|hold| v1::Hold { holder: String::new(), principal: String::new(), ..hold });
                lease.recent_holds.extend(end);
            }
        }
        tokio::task::yield_now().await;
    }
}

pub(super) async fn history(
    service: &Service,
    request: Request<v1::HistoryRequest>,
) -> Result<v1::HistoryResponse, Status> {
    let Call { request, timeout, .. } = service.begin(request)?;
    let (key, limit) = validate::history(request)?;
    caught_up(service, 0, false, timeout).await?;
    let Some(KnownHolds { holds, facts, notes, complete_since, revision }) = known_holds(service, &key, limit).await
    else {
        return Err(status::not_found(&format!("{}/{}", key.namespace, key.name)));
    };
    let holds =
        holds.iter().zip(facts).zip(&notes).map(|((hold, facts), note)| hold_to_wire(hold, facts, note)).collect();
    Ok(v1::HistoryResponse { header: service.headers.at(revision), holds, complete_since })
}

/// The holds of a lease as this replica knows them at one revision, the newest first.
pub(in crate::api) struct KnownHolds {
    pub(in crate::api) holds: Vec<Hold>,
    /// The facts about each of the holds.
    pub(in crate::api) facts: Vec<HoldFacts>,
    pub(in crate::api) notes: Vec<HoldNote>,
    complete_since: u64,
    revision: u64,
}

/// Returns the holds of a lease. `None`: it neither exists nor has a history.
pub(in crate::api) async fn known_holds(service: &Service, key: &LeaseKey, limit: usize) -> Option<KnownHolds> {
    let (recent, created, revision) = {
        let table = service.parts.applied_state.table.read();
        (recent_holds(&table, key), table.view_of(key).map(|lease| lease.create_revision), table.revision())
    };
    // Both stores answer as of that revision, whatever is applied in between.
    let (holds, complete_since) =
        match recorded(service, HistoryQuery { key: key.clone(), as_of: revision, limit }).await {
            Some(recorded) => {
                // The table also knows the last holds from before a snapshot or a restore, which were not recorded here.
                let oldest = recent.last().map_or(u64::MAX, |(hold, ..)| hold.token);
                let earlier = recorded
                    .holds
                    .into_iter()
                    .zip(recorded.facts)
                    .map(|(hold, (facts, note))| (hold, facts, note))
                    .filter(|(hold, ..)| hold.token < oldest);
                (recent.into_iter().chain(earlier).collect(), recorded.complete_since)
            }
            None => {
                let complete_since = recent_is_complete_since(&recent, created, revision);
                (recent, complete_since)
            }
        };
    let (holds, facts, notes): (Vec<_>, Vec<_>, Vec<_>) = Vec::into_iter(holds).take(limit).collect();
    (!holds.is_empty() || created.is_some()).then_some(KnownHolds { holds, facts, notes, complete_since, revision })
}

/// Returns the holds that the table remembers of a lease, each with its facts.
fn recent_holds(table: &LeaseTable, key: &LeaseKey) -> Vec<(Hold, HoldFacts, HoldNote)> {
    let with_facts = |hold: Hold| {
        let facts = table.hold_facts(key, hold.token);
        let note = table.hold_note(key, hold.token);
        (hold, facts, note)
    };
    table.recent_holds(key).into_iter().map(with_facts).collect()
}

/// Returns the recorded holds, or `None` if the history is off or cannot be read.
async fn recorded(service: &Service, query: HistoryQuery) -> Option<RecordedHolds> {
    let history = service.parts.history.as_ref()?;
    match history.holds(query).await {
        Ok(holds) => Some(holds),
        Err(error) => {
            tracing::warn!(
                error = format!("{error:#}"),
                "cannot read the history: answered with the last few holds of the lease"
            );
            None
        }
    }
}

/// Returns since which revision the recent holds are complete. The table keeps the last few holds of a lease, since it
/// was created.
fn recent_is_complete_since(recent: &[(Hold, HoldFacts, HoldNote)], created: Option<u64>, revision: u64) -> u64 {
    const RECENT_HOLDS: usize = 8;
    match created {
        None => revision,
        Some(created) if recent.len() < RECENT_HOLDS => created,
        Some(created) => recent.last().map_or(created, |(oldest, ..)| oldest.end_revision),
    }
}
