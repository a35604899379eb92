//! `Get` and `List`: answered by this replica, after a read index unless the client accepts a stale answer.

use std::{sync::Arc, time::Duration};

use tenure_lease::{LeaseKey, PROCESS_DIED};
use tenure_proto::v1;
use tonic::{Request, Status};

use super::{
    Service,
    call::{Call, of_lease},
    history::recent_holds,
    listing::{self, Listing, ListingError, PieceLimits},
    pages::{self, PageToken},
    status, validate,
};
use crate::{
    api::access::Verb,
    replica::history::RecordedHold,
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
pub(super) async fn caught_up(
    service: &Service,
    min_revision: u64,
    stale: bool,
    timeout: Duration,
) -> Result<(), Status> {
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
        let queue = table.first_waiters(&key, shown);
        (table.get(&key), recent_holds(&table, &key), queue, table.clock(), table.revision())
    };
    let found = found.ok_or_else(|| status::not_found(&format!("{}/{}", key.namespace, key.name)))?;
    let mut lease = judged_to_wire(&found, Some(now), service.wall());
    lease.recent_holds = holds.iter().map(RecordedHold::to_wire).collect();
    if !permissions.allow(&of_lease(Verb::History, &key.namespace, &key.name)) {
        lease.recent_holds.iter_mut().filter(|hold| hold.end_revision != 0).for_each(|hold| hold.principal.clear());
    }
    let queue = queue.into_iter().map(|place| v1::Waiter {
        left_out: place.is_left_out,
        holder: place.holder.to_string(),
        waited: place.waited_ms.map(duration_to_wire),
        detached: !place.is_attached,
        share: place.terms.share.map(share_to_wire),
        priority: place.terms.priority,
        successor: place.is_successor,
        due_time: place.terms.due_time.map(timestamp_to_wire),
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

/// Adds the end of the last hold to the leases that were released or abandoned, unless they have been deleted since the
/// list began.
async fn add_releases(service: &Service, leases: &mut [v1::Lease]) {
    for some in leases.chunks_mut(MAX_LOOKED_UP_AT_ONCE) {
        {
            let table = service.parts.applied_state.table.read();
            for lease in some.iter_mut().filter(|lease| lease.state() != v1::lease::State::Held && lease.token != 0) {
                let key = LeaseKey::trusted(lease.namespace.as_str(), lease.name.as_str());
                let holds = recent_holds(&table, &key);
                let last = holds.iter().find(|hold| hold.token() == lease.token).map(RecordedHold::to_wire);
                let has_died = |hold: &v1::Hold| hold.result.as_ref().is_some_and(|it| it.message == PROCESS_DIED);
                let last = last.filter(|hold| lease.state() == v1::lease::State::Free || has_died(hold));
                // Names are left out: the lease has the holder, and the principal needs another right.
                let end = last.map(|hold| v1::Hold { holder: String::new(), principal: String::new(), ..hold });
                lease.recent_holds.extend(end);
            }
        }
        tokio::task::yield_now().await;
    }
}
