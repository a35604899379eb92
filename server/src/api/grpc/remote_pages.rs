//! Reads the frozen tables of other replicas, and shows them ours. So a list is whole and of one revision although a
//! balancer brings each of its pages to another replica.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use bytes::Bytes;
use parking_lot::Mutex;
use prost::Message as _;
use tenure_lease::{LeaseTime, LeaseView, Scope, Selector};
use tenure_proto::peer::v1::{PlacedLeases, ReadPageRequest, ReadPageResponse, WholeLease};
use tonic::Status;

use super::{
    Service,
    list_slots::{ListSlot, ListSlots},
    listing::{LEASES_PER_PIECE, ListingError},
    pages::{PageId, namespace_of},
    validate::Query,
};
use crate::{
    cluster::peer::{Node, PageClient},
    ports::admission::Source,
    storage::wire::{
        whole::{whole_lease_from_wire, whole_lease_to_wire},
        work::kind_from_wire,
    },
};

/// The size at which no more leases are added to an answer.
const MAX_BYTES: usize = 1 << 20;
/// The number of answers that this replica asks for, or works on, at a time. A source address has one of them.
const MAX_READS: usize = 16;
/// The time that the other replica has for an answer, which includes its wait for a slot.
const TIMEOUT: Duration = Duration::from_secs(3);

/// The connections to the replicas whose tables are read. They are not those of Raft, which pages must not delay.
#[derive(Debug)]
pub(super) struct RemotePages {
    clients: Mutex<BTreeMap<u64, (Node, PageClient)>>,
    turns: Arc<ListSlots>,
}

impl RemotePages {
    pub(super) fn new() -> Self {
        Self { clients: Mutex::default(), turns: ListSlots::with(MAX_READS) }
    }

    /// Waits until a list of this source may read at another replica.
    pub(super) async fn turn(&self, source: Option<&Source>) -> Result<ListSlot, ListingError> {
        self.turns.acquire(source, true).await.map_err(ListingError::TooMany)
    }
}

/// Leases of another replica's table.
pub(super) struct Fetched(ReadPageResponse);

impl Fetched {
    pub(super) const fn revision(&self) -> u64 {
        self.0.revision
    }

    pub(super) const fn clock(&self) -> LeaseTime {
        LeaseTime(self.0.clock_ms)
    }

    /// Returns the place behind the last lease that was looked at, and that behind the last lease of the scope.
    pub(super) fn ends(&self) -> (usize, usize) {
        (place(self.0.next), place(self.0.end))
    }

    /// Decodes the leases, each with its place. Returns `None` if one is damaged.
    pub(super) fn leases(&self) -> Option<Vec<(usize, LeaseView)>> {
        let PlacedLeases { leases, places } = PlacedLeases::decode(self.0.leases.clone()).ok()?;
        let placed = |(lease, at): (WholeLease, _)| {
            let work = lease.work.clone();
            Some((place(at), whole_lease_from_wire(lease)?.with_work_bytes(&work)?))
        };
        leases.into_iter().zip(places).map(placed).collect()
    }
}

fn place(number: u64) -> usize {
    usize::try_from(number).unwrap_or(usize::MAX)
}

impl Service {
    /// Reads up to `max_leases` from a place in the table of another replica.
    pub(super) async fn fetch_page(
        &self,
        (node, id, place): (u64, PageId, usize),
        query: &Query,
        max_leases: usize,
    ) -> Result<Fetched, ListingError> {
        let request = ReadPageRequest {
            table: Bytes::copy_from_slice(&id.0.to_be_bytes()),
            place: place as u64,
            namespace: namespace_of(&query.scope).to_owned(),
            label_selector: query.selector.to_string(),
            subleases_of: query.selector.subleases_of().unwrap_or_default().to_owned(),
            kind: query.selector.kind().map_or(0, |kind| kind as i32),
            max_leases: u32::try_from(max_leases).unwrap_or(u32::MAX),
        };
        let mut client = self.page_client(node).ok_or(ListingError::TableGone)?;
        match tokio::time::timeout(self.parts.peers.patience(TIMEOUT), client.read_page(request)).await {
            Ok(Ok(answer)) => Ok(Fetched(answer.into_inner())),
            failed => {
                tracing::debug!(node, error = ?failed.map(Result::err), "cannot read a page at another replica");
                Err(ListingError::TableGone)
            }
        }
    }

    fn page_client(&self, id: u64) -> Option<PageClient> {
        let known = self.headers.leadership.current();
        let mut clients = self.remote_pages.clients.lock();
        clients.retain(|id, (node, _)| known.nodes.get(id).is_some_and(|member| member.node == *node));
        let node = &known.nodes.get(&id)?.node;
        Some(clients.entry(id).or_insert_with(|| (node.clone(), self.parts.peers.dial_pages(id, node))).1.clone())
    }

    /// Answers another replica that reads a table of this one.
    pub(crate) async fn read_page(self: Arc<Self>, request: ReadPageRequest) -> Result<ReadPageResponse, Status> {
        let id = request.table[..].try_into().map_err(|_| Status::invalid_argument("table must have 16 bytes"))?;
        let mut selector: Selector =
            request.label_selector.parse().map_err(|_| Status::invalid_argument("the selector is invalid"))?;
        if !request.subleases_of.is_empty() {
            selector = selector.with_subleases_of(&request.subleases_of);
        }
        let table =
            self.pages.find(PageId(u128::from_be_bytes(id))).ok_or_else(|| Status::not_found("no such table"))?;
        let scope = if request.namespace.is_empty() { Scope::All } else { Scope::Namespace(request.namespace.into()) };
        let work = move || {
            let places = table.places(&scope);
            let from = place(request.place).clamp(places.start, places.end);
            let (mut found, mut bytes) = (PlacedLeases::default(), 0);
            let mut next = places.end.min(from + LEASES_PER_PIECE);
            for (at, lease) in table.matching(from..next, &selector.with_kind(kind_from_wire(request.kind))) {
                if found.leases.len() >= place(request.max_leases.max(1).into()) || bytes >= MAX_BYTES {
                    next = at;
                    break;
                }
                let lease = WholeLease { work: lease.work_bytes().into(), ..whole_lease_to_wire(&lease) };
                bytes += lease.encoded_len();
                found.leases.push(lease);
                found.places.push(at as u64);
            }
            let (revision, clock_ms, leases) = (table.revision(), table.clock().0, found.encode_to_vec().into());
            ReadPageResponse { revision, clock_ms, leases, next: next as u64, end: places.end as u64 }
        };
        // All replicas together count as one source, so the lists of this replica's own clients keep a slot.
        let replicas = Source::Name("replicas".to_owned());
        let answer = self.in_list_slot(Some(&replicas), false, work).await;
        answer.map_err(|error| Status::unavailable(format!("{error:?}")))
    }
}
