//! A replica as the Kubernetes API uses it.

use std::{future::Future, sync::Arc};

use http::request::Parts;
use tenure_kube::{
    store::{
        Change, Decision, Filter, Freshness, LeaseRead, Need, Query, RequestKind, Store, StoreError, User, Verb,
        lease_of,
    },
    table::Now,
};
use tenure_lease::{LeaseKey, UnixMillis};

use super::{errors, listing::Leases, unsent::WatchAccount, watching::Changes};
use crate::{
    api::{
        access::{self, CallKind, Permissions},
        grpc::{Author, DEFAULT_TIMEOUT, Service, status},
    },
    cluster::shedding::STALE_WATCH_TIME,
    ports::admission::{self, CallUnderWay, CountedMemory, Source},
};

/// The name of this API in the audit. It is no path of a request, because some paths of the gRPC API need no credentials.
pub(super) const API: &str = "/kubernetes";

/// The memory for requests under way and for answers that are not read yet. One source address may have a quarter of it,
/// and the last quarter is for updates, by which clients renew.
const MAX_MEMORY: usize = 384 << 20;

/// The state of this replica, which it shares with the gRPC API.
pub(super) struct Replica(pub(super) Arc<Service>);

/// The caller of a request.
#[derive(Clone)]
pub(super) struct Caller(pub(super) Arc<Call>);

/// A request under way, and the watch or list that it began.
pub(super) struct Call {
    pub(super) by: Author,
    /// The source by which the caller's work is counted.
    pub(super) source: Option<Source>,
    /// Keeps the connection from being idle. `None` in tests without a port.
    _under_way: Option<CallUnderWay>,
    memory: Option<CountedMemory>,
    kind: RequestKind,
    /// What a front proxy says about the process of the caller, which may be nothing. `None`: there is no front proxy.
    process: Option<String>,
}

/// Returns the right of Tenure's own that a request needs.
pub(super) fn right<'a>(need: &Need<'a>) -> access::Need<'a> {
    let verb = match need.verb {
        Verb::Get => access::Verb::Get,
        Verb::List => access::Verb::List,
        Verb::Watch => access::Verb::Watch,
        Verb::Acquire => access::Verb::Acquire,
        Verb::Put => access::Verb::Put,
        Verb::Delete => access::Verb::Delete,
        Verb::Revoke => access::Verb::Revoke,
    };
    access::Need { verb, namespace: need.namespace, name: need.name, holder: need.holder }
}

impl Store for Replica {
    type Caller = Caller;
    type Listing = Leases;
    type Subscription = Changes;

    fn authenticate(&self, request: &Parts, kind: RequestKind) -> Result<Caller, StoreError> {
        let parts = &self.0.parts;
        if parts.consensus.leadership().current().removed {
            return Err(errors::refusal(&status::removed()));
        }
        let connection = request.extensions.get::<admission::Caller>();
        let permissions = match &parts.access {
            None => Permissions::default(),
            Some(access) => {
                let kind = match kind {
                    RequestKind::Update => CallKind::Renewal,
                    RequestKind::Watch => CallKind::Watch,
                    RequestKind::Other => CallKind::Other,
                };
                access.admit_as(kind, API, &request.headers, connection).map_err(|status| errors::refusal(&status))?
            }
        };
        if parts.shedding.is_on() {
            connection.into_iter().for_each(admission::Caller::dismiss);
        }
        let (router, source) = self.0.router_for(&permissions, connection);
        let connection = connection.map(|connection| permissions.on(connection));
        let under_way = match &connection {
            None => None,
            // Most updates renew a lease, and must not fail because others do much.
            Some(connection) => Some(connection.begin_call(kind == RequestKind::Update).ok_or_else(|| {
                errors::refusal(&status::TOO_MANY_CALLS.status("too many requests from your address are in progress"))
            })?),
        };
        if let Some(holder) = connection.as_ref().filter(|_| kind == RequestKind::Update) {
            holder.note_holder();
        }
        if kind == RequestKind::Watch
            && let (Some(connection), Some(account)) = (&connection, request.extensions.get::<WatchAccount>())
        {
            account.open(connection);
        }
        let is_forwarded = permissions.principal().is_some_and(|principal| principal.front_proxy().is_some());
        let process = is_forwarded.then(|| access::process_of(&request.headers).unwrap_or_default().to_owned());
        let (by, memory) =
            (Author { permissions, router, caller: connection.clone() }, connection.map(CountedMemory::new));
        Ok(Caller(Arc::new(Call { by, source, _under_way: under_way, memory, kind, process })))
    }

    fn count_memory(&self, caller: &Caller, bytes: usize) -> Result<(), StoreError> {
        let limit = if caller.0.kind == RequestKind::Update { MAX_MEMORY } else { MAX_MEMORY / 4 * 3 };
        if caller.0.memory.as_ref().is_none_or(|memory| memory.add(bytes, limit)) {
            return Ok(());
        }
        Err(errors::refusal(&status::TOO_MANY_CALLS.status(
            "requests from your address and their responses use too much memory; send fewer at a time, or use \
             pagination",
        )))
    }

    async fn compute<T: Send + 'static>(
        &self,
        caller: &Caller,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, StoreError> {
        let done = self.0.in_list_slot(caller.0.source.as_ref(), true, work).await;
        done.map_err(|error| super::listing::failed(&self.0, error))
    }

    fn user(&self, caller: &Caller) -> User {
        caller.0.by.permissions.principal().map_or_else(User::default, |principal| User {
            name: principal.name.as_ref().to_owned(),
            groups: principal.groups.iter().map(|group| group.as_ref().to_owned()).collect(),
        })
    }

    fn origin(&self, caller: &Caller) -> String {
        format!("{}\n{}", self.user(caller).name, caller.0.process.as_deref().unwrap_or_default())
    }

    fn is_forwarded(&self, caller: &Caller) -> bool {
        caller.0.process.is_some()
    }

    fn explain(&self, caller: &Caller, need: &Need<'_>) -> Result<String, String> {
        let (permissions, need) = (&caller.0.by.permissions, right(need));
        match permissions.explain(&need) {
            Err(missing) if permissions.allow(&need) => {
                Ok(format!("{missing}, but this replica does not enforce permissions yet"))
            }
            explained => explained,
        }
    }

    fn check(&self, caller: &Caller, need: &Need<'_>) -> Result<(), String> {
        caller.0.by.permissions.check(&right(need)).map_err(|status| status.message().to_owned())
    }

    async fn caught_up(&self, freshness: Freshness) -> Result<(), StoreError> {
        let reads = &self.0.parts.reads;
        if !matches!(freshness, Freshness::AtLeast(revision) if reads.check_revision(revision).is_ok()) {
            self.0.check_serving().map_err(|status| errors::refusal(&status))?;
        }
        match freshness {
            Freshness::Linearizable => reads.barrier(DEFAULT_TIMEOUT).await,
            Freshness::AtLeast(revision) => reads.wait_for_known_revision(revision, DEFAULT_TIMEOUT).await,
        }
        .map_err(|error| errors::read(&error))
    }

    fn read(&self, key: &LeaseKey) -> LeaseRead {
        let table = self.0.parts.applied_state.table.read();
        // Kubernetes knows no subleases, and no names with a colon.
        let lease = table.get(key).filter(|lease| lease.number().is_none()).map(lease_of);
        LeaseRead { lease, revision: table.revision(), clock: table.clock() }
    }

    fn list(&self, caller: &Caller, query: Query) -> Leases {
        Leases::begin(&self.0, caller, query)
    }

    fn resume(&self, caller: &Caller, query: Query, page_token: &str) -> Result<Leases, StoreError> {
        Leases::resume(&self.0, caller, query, page_token)
    }

    async fn namespaces(&self, caller: &Caller) -> Result<(Vec<Arc<str>>, u64), StoreError> {
        super::listing::namespaces(&self.0, caller).await
    }

    fn change(&self, caller: &Caller, change: Change<'_>) -> impl Future<Output = Result<Decision, StoreError>> + Send {
        super::commands::change(&self.0, caller, change)
    }

    fn watch(&self, caller: &Caller, filter: Filter, after: Option<u64>) -> Result<Changes, StoreError> {
        Changes::after(&self.0, caller, filter, after)
    }

    async fn stream_ended(&self, caller: &Caller, need: &Need<'_>) {
        // Some clients open the next watch without a pause.
        let shed = async {
            self.0.parts.shedding.begun().await;
            tokio::time::sleep(STALE_WATCH_TIME).await;
        };
        // The next request of the client gets the reason.
        tokio::select! {
            biased;
            _ = self.0.stream_ended(&caller.0.by.permissions, Some(right(need))) => {}
            () = shed => {}
        }
    }

    fn now(&self) -> Now {
        let parts = &self.0.parts;
        Now { wall_clock: UnixMillis(parts.clock.wall_unix_ms()), lease_clock: parts.applied_state.progress().clock }
    }

    fn random(&self) -> u64 {
        u64::try_from(self.0.random() >> 64).expect("64 bits are left")
    }
}
