//! The beginning of every call about leases: who calls, what the message needs, and how long there is.
//!
//! A handler gets its message from a [`Call`], and only [`Service::begin`] makes one. So no message reaches a handler
//! before its caller's rights were checked.

use std::time::Duration;

use tenure_proto::v1;
use tonic::{Request, Status, Streaming};

use super::{Service, call_timeout, fields, status};
use crate::{
    access::{Need, Permissions, Verb},
    admission::{Caller, Source, SourceKey},
    write::Router,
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

/// A message that says which leases a call is about.
pub(super) trait Guarded {
    /// Checks that the caller may do what the message asks for.
    ///
    /// # Errors
    /// The status with which to refuse the call.
    fn check(&self, permissions: &Permissions) -> Result<(), Status>;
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
        let (router, source) = self.router_for(&permissions, request.extensions().get::<Caller>());
        let router = router.within(request.extensions().get().cloned());
        let timeout = call_timeout(request.metadata());
        Ok(Call { request: request.into_inner(), timeout, router, source, permissions })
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

fn namespace_of(given: &str) -> &str {
    if given.is_empty() { fields::DEFAULT_NAMESPACE } else { given }
}

impl Guarded for v1::AcquireRequest {
    fn check(&self, permissions: &Permissions) -> Result<(), Status> {
        let need = Need { holder: Some(&self.holder), ..of_lease(Verb::Acquire, &self.namespace, &self.name) };
        permissions.check_change(&need)
    }
}

/// Each message of the stream is checked on its own (`lost.rs`).
impl<T> Guarded for Streaming<T> {
    fn check(&self, _: &Permissions) -> Result<(), Status> {
        Ok(())
    }
}

impl Guarded for v1::ReleaseRequest {
    fn check(&self, permissions: &Permissions) -> Result<(), Status> {
        permissions.check(&of_lease(Verb::Acquire, &self.namespace, &self.name))
    }
}

impl Guarded for v1::RevokeRequest {
    fn check(&self, permissions: &Permissions) -> Result<(), Status> {
        permissions.check_change(&of_lease(Verb::Revoke, &self.namespace, &self.name))
    }
}

impl Guarded for v1::GetRequest {
    fn check(&self, permissions: &Permissions) -> Result<(), Status> {
        permissions.check(&of_lease(Verb::Get, &self.namespace, &self.name))
    }
}

impl Guarded for v1::ListRequest {
    fn check(&self, permissions: &Permissions) -> Result<(), Status> {
        permissions.check(&of_scope(Verb::List, self.all_namespaces, &self.namespace, ""))
    }
}

impl Guarded for v1::WatchRequest {
    fn check(&self, permissions: &Permissions) -> Result<(), Status> {
        permissions.check(&of_scope(Verb::Watch, self.all_namespaces, &self.namespace, &self.name))
    }
}

impl Guarded for v1::PutRequest {
    fn check(&self, permissions: &Permissions) -> Result<(), Status> {
        permissions.check_change(&of_lease(Verb::Put, &self.namespace, &self.name))?;
        let Some(hold) = &self.hold else { return Ok(()) };
        let need = Need { holder: Some(&hold.holder), ..of_lease(Verb::Acquire, &self.namespace, &self.name) };
        permissions.check(&need)
    }
}

impl Guarded for v1::DeleteRequest {
    fn check(&self, permissions: &Permissions) -> Result<(), Status> {
        let verb = if self.force { Verb::Revoke } else { Verb::Delete };
        permissions.check_change(&of_lease(verb, &self.namespace, &self.name))
    }
}

impl Guarded for v1::HistoryRequest {
    fn check(&self, permissions: &Permissions) -> Result<(), Status> {
        permissions.check(&of_lease(Verb::History, &self.namespace, &self.name))
    }
}
