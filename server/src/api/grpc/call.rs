//! The beginning of every call about leases: who calls, what the message needs, and how long there is.
//!
//! A handler gets its message from a [`Call`], and only [`Service::begin`] makes one. So no message reaches a handler
//! before its caller's rights were checked. A change is decided again, and for good, by its command (`change.rs`).

use std::time::Duration;

use tenure_proto::v1::{self, update_job_request::Action};
use tonic::{Request, Status, Streaming};

use super::{Author, Service, call_timeout, fields, status};
use crate::{
    api::access::{Need, Permissions, Verb},
    ports::admission::{Caller, Source, SourceKey},
    replica::write::Router,
    storage::wire::nature::is_of_runner,
};

/// A call whose caller may make it.
pub(super) struct Call<T> {
    pub(super) request: T,
    /// The time that the replica may work on it.
    pub(super) timeout: Duration,
    /// The router for commands in the caller's name.
    pub(super) router: Router,
    /// The source by which the caller's work is counted.
    pub(super) source: Option<Source>,
    pub(super) permissions: Permissions,
}

/// A call that changes a lease, with its command.
pub(super) struct ChangeCall<C> {
    pub(super) command: C,
    pub(super) by: Author,
    /// The time that the replica may work on it.
    pub(super) timeout: Duration,
}

/// A message that changes one lease.
pub(super) trait Changing {
    /// Returns the right that it needs in any case.
    fn need(&self) -> Need<'_>;
}

impl<T: Changing> Guarded for T {
    fn check(&self, permissions: &Permissions) -> Result<(), Status> {
        permissions.refuse_early(&self.need())
    }
}

/// A message that says which leases a call is about.
pub(super) trait Guarded {
    /// Checks that the caller may do what the message asks for.
    ///
    /// # Errors
    /// The status with which to refuse the call.
    fn check(&self, permissions: &Permissions) -> Result<(), Status>;

    fn while_shedding(&self) -> WhileShedding {
        WhileShedding::Reject
    }
}

/// What a replica that sheds its clients does with a call.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum WhileShedding {
    Serve,
    /// It serves the call, and closes the connection afterwards.
    ServeAndClose,
    /// It rejects the call, and closes the connection.
    Reject,
}

impl Service {
    /// Checks the rights of a caller, and returns its call.
    pub(super) fn begin<T: Guarded>(&self, request: Request<T>) -> Result<Call<T>, Status> {
        let permissions = match (request.extensions().get::<Permissions>(), &self.parts.access) {
            (Some(permissions), _) => permissions.clone(),
            (None, None) => Permissions::default(),
            (None, Some(_)) => return Err(status::CREDENTIALS_MISSING.status("the call was not authenticated")),
        };
        request.get_ref().check(&permissions)?;
        let treatment = request.get_ref().while_shedding();
        if treatment != WhileShedding::Serve
            && let Err(rejection) = self.check_serving()
        {
            request.extensions().get::<Caller>().into_iter().for_each(Caller::dismiss);
            if treatment == WhileShedding::Reject {
                return Err(rejection);
            }
        }
        let (router, source) = self.router_for(&permissions, request.extensions().get::<Caller>());
        let router = router.within(request.extensions().get().cloned());
        let timeout = call_timeout(request.metadata());
        Ok(Call { request: request.into_inner(), timeout, router, source, permissions })
    }

    /// Begins a call that changes a lease, and converts its message. A message that breaks a rule is a refusal in the
    /// audit.
    pub(super) fn begin_change<T: Changing, C>(
        &self,
        request: Request<T>,
        convert: impl FnOnce(T) -> Result<C, Status>,
    ) -> Result<ChangeCall<C>, Status> {
        let caller = request.extensions().get::<Caller>().cloned();
        let Call { request, timeout, router, permissions, .. } = self.begin(request)?;
        let audited = permissions.are_audited().then(|| {
            let Need { verb, namespace, name, .. } = request.need();
            (verb, namespace.map(str::to_owned), name.map(str::to_owned))
        });
        let command = convert(request).inspect_err(|invalid| {
            if let Some((verb, namespace, name)) = &audited {
                let need = Need { verb: *verb, namespace: namespace.as_deref(), name: name.as_deref(), holder: None };
                permissions.record_refusal(&need, invalid.message());
            }
        })?;
        Ok(ChangeCall { command, by: Author { permissions, router, caller }, timeout })
    }

    /// Returns the router for the commands of a caller, and the source by which the caller's work is counted.
    pub(crate) fn router_for(&self, permissions: &Permissions, caller: Option<&Caller>) -> (Router, Option<Source>) {
        let source = permissions.source().or_else(|| caller.and_then(Caller::source));
        let key = source.as_ref().map_or_else(SourceKey::default, Source::key);
        (self.parts.router.for_sender(key, permissions.sender()), source)
    }

    /// Waits until a stream must end: the replica serves no longer, or the caller lost its right. Returns the status.
    pub(crate) async fn stream_ended(&self, permissions: &Permissions, need: Option<Need<'_>>) -> Status {
        tokio::select! {
            biased;
            status = self.serving_ended() => status,
            status = permissions.ended(need) => status,
        }
    }
}

/// Returns the need of a call about one lease.
pub(super) fn of_lease<'a>(verb: Verb, namespace: &'a str, name: &'a str) -> Need<'a> {
    Need { verb, namespace: Some(namespace_of(namespace)), name: Some(name), holder: None }
}

/// Returns the need of a call about many leases. An empty name stands for every name.
pub(super) fn of_scope<'a>(verb: Verb, all_namespaces: bool, namespace: &'a str, name: &'a str) -> Need<'a> {
    let name = Some(name).filter(|name| !name.is_empty());
    Need { verb, namespace: (!all_namespaces).then(|| namespace_of(namespace)), name, holder: None }
}

/// Returns the name for which a watch needs its right. It is empty if the watch is of every name.
pub(super) fn watched_name(request: &v1::WatchRequest) -> &str {
    if request.name.is_empty() { &request.subleases_of } else { &request.name }
}

fn namespace_of(given: &str) -> &str {
    if given.is_empty() { fields::DEFAULT_NAMESPACE } else { given }
}

impl Changing for v1::AcquireRequest {
    fn need(&self) -> Need<'_> {
        Need { holder: Some(&self.holder), ..of_lease(Verb::Acquire, &self.namespace, &self.name) }
    }
}

/// Each message of the stream is checked on its own (`lost.rs`).
impl<T> Guarded for Streaming<T> {
    fn check(&self, _: &Permissions) -> Result<(), Status> {
        Ok(())
    }
}

impl Changing for v1::ReleaseRequest {
    fn need(&self) -> Need<'_> {
        of_lease(Verb::Acquire, &self.namespace, &self.name)
    }
}

impl Changing for v1::ReportRequest {
    fn need(&self) -> Need<'_> {
        of_lease(Verb::Acquire, &self.namespace, &self.name)
    }
}

impl Changing for v1::RevokeRequest {
    fn need(&self) -> Need<'_> {
        of_lease(Verb::Revoke, &self.namespace, &self.name)
    }
}

impl Changing for v1::YieldRequest {
    fn need(&self) -> Need<'_> {
        of_lease(Verb::Revoke, &self.namespace, &self.name)
    }
}

impl Changing for v1::CompleteRequest {
    fn need(&self) -> Need<'_> {
        of_lease(Verb::Acquire, &self.namespace, &self.name)
    }
}

impl Changing for v1::UpdateJobRequest {
    fn need(&self) -> Need<'_> {
        of_job(self.action(), &self.namespace, &self.name, &self.runner)
    }
}

/// Returns the need of a change of a job. A runner has that of its runs, so it fails at its start if they would.
pub(super) fn of_job<'a>(action: Action, namespace: &'a str, name: &'a str, runner: &'a str) -> Need<'a> {
    let need = of_lease(Verb::Revoke, namespace, name);
    if is_of_runner(action) { Need { verb: Verb::Acquire, holder: Some(runner), ..need } } else { need }
}

impl Changing for v1::PutRequest {
    fn need(&self) -> Need<'_> {
        of_lease(Verb::Put, &self.namespace, &self.name)
    }
}

impl Changing for v1::DeleteRequest {
    fn need(&self) -> Need<'_> {
        of_lease(if self.force { Verb::Revoke } else { Verb::Delete }, &self.namespace, &self.name)
    }
}

impl Guarded for v1::GetRequest {
    fn check(&self, permissions: &Permissions) -> Result<(), Status> {
        permissions.check(&of_lease(Verb::Get, &self.namespace, &self.name))
    }

    fn while_shedding(&self) -> WhileShedding {
        if self.stale { WhileShedding::Serve } else { WhileShedding::Reject }
    }
}

impl Guarded for v1::ListRequest {
    fn check(&self, permissions: &Permissions) -> Result<(), Status> {
        permissions.check(&of_scope(Verb::List, self.all_namespaces, &self.namespace, &self.subleases_of))
    }

    fn while_shedding(&self) -> WhileShedding {
        if self.stale || !self.page_token.is_empty() { WhileShedding::Serve } else { WhileShedding::Reject }
    }
}

impl Guarded for v1::WatchRequest {
    fn check(&self, permissions: &Permissions) -> Result<(), Status> {
        permissions.check(&of_scope(Verb::Watch, self.all_namespaces, &self.namespace, watched_name(self)))
    }

    fn while_shedding(&self) -> WhileShedding {
        // The SDKs of 0.1.6 give a watch up if no replica accepts it for 10 s, and they must outlast a lost quorum.
        if self.after_revision == 0 { WhileShedding::Reject } else { WhileShedding::ServeAndClose }
    }
}

impl Guarded for v1::HistoryRequest {
    fn check(&self, permissions: &Permissions) -> Result<(), Status> {
        permissions.check(&of_lease(Verb::History, &self.namespace, &self.name))
    }
}

impl Guarded for v1::ExplainRequest {
    fn check(&self, permissions: &Permissions) -> Result<(), Status> {
        permissions.check(&of_lease(Verb::History, &self.namespace, &self.name))
    }
}

impl Guarded for v1::ListEndedRequest {
    fn check(&self, permissions: &Permissions) -> Result<(), Status> {
        permissions.check(&of_scope(Verb::History, self.all_namespaces, &self.namespace, ""))
    }
}
