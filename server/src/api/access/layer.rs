//! The layer that every call of the client port passes through before its handler.

use std::{
    convert::Infallible,
    sync::Arc,
    task::{Context, Poll},
};

use futures::future::{self, Either, Ready};
use http::{HeaderMap, Request, Response, header::AUTHORIZATION};
use tonic::{Status, body::Body};
use tower::{Layer, Service};

use super::{
    Access, Need, Permissions, Record,
    permissions::Authenticated,
    usage::{CallKind, Usage},
    verb::{Entry, entry},
};
use crate::ports::{admission::Caller, reasons};

/// Authenticates calls, and adds [`Permissions`] to them. Without access control, calls pass unchanged.
#[derive(Clone, Debug)]
pub(crate) struct AccessLayer(pub(crate) Option<Access>);

/// The service that [`AccessLayer`] makes.
#[derive(Clone, Debug)]
pub(crate) struct Checked<S> {
    inner: S,
    access: Option<Access>,
}

impl<S> Layer<S> for AccessLayer {
    type Service = Checked<S>;

    fn layer(&self, inner: S) -> Checked<S> {
        Checked { inner, access: self.0.clone() }
    }
}

impl<S> Service<Request<Body>> for Checked<S>
where
    S: Service<Request<Body>, Response = Response<Body>, Error = Infallible>,
{
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = Either<S::Future, Ready<Result<Response<Body>, Infallible>>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, mut request: Request<Body>) -> Self::Future {
        if let Some(access) = &self.access {
            let caller = request.extensions().get::<Caller>();
            match access.admit(request.uri().path(), request.headers(), caller) {
                Ok(permissions) => drop(request.extensions_mut().insert(permissions)),
                Err(refusal) => return Either::Right(future::ready(Ok(refusal.into_http()))),
            }
        }
        Either::Left(self.inner.call(request))
    }
}

impl Access {
    /// Authenticates a call, and checks the right that its method needs.
    ///
    /// # Errors
    /// The status with which to refuse the call.
    pub(crate) fn admit(
        &self,
        path: &str,
        headers: &HeaderMap,
        caller: Option<&Caller>,
    ) -> Result<Permissions, Status> {
        self.admit_as(CallKind::of(path), path, headers, caller)
    }

    /// Does the same as [`Self::admit`] for a call whose path does not tell its kind.
    pub(crate) fn admit_as(
        &self,
        kind: CallKind,
        path: &str,
        headers: &HeaderMap,
        caller: Option<&Caller>,
    ) -> Result<Permissions, Status> {
        let entry = entry(path);
        if entry == Entry::Open {
            return Ok(Permissions::default());
        }
        let source = source_of(caller);
        let authenticated = self.authenticate(caller, headers).and_then(|principal| match principal {
            Some(principal) => Ok(Some(principal)),
            None if self.accepts_all() => Ok(None),
            None => Err(reasons::CREDENTIALS_MISSING.status(
                "this replica requires authentication: present a client certificate, or send a token (authorization: \
                 Bearer ...)",
            )),
        });
        let principal = match authenticated {
            Ok(Some(principal)) => principal,
            Ok(None) => {
                if let Some(times) = self.0.refusals.record() {
                    tracing::warn!(
                        source,
                        path,
                        times,
                        "a call without credentials would be rejected if security.client.mode were \"require\""
                    );
                }
                return Ok(Permissions::default());
            }
            Err(refusal) => {
                self.record_refused_stranger(path, caller, &refusal);
                return Err(refusal);
            }
        };
        let loaded = self.loaded();
        let rights = loaded.policy.rights_of(&principal);
        let usage = self.0.callers.usage_of(&principal.name);
        let now = self.0.clock.readings().monotonic_raw_ns;
        // The connections of a front proxy belong to none of its users.
        let connection = caller.filter(|_| principal.front_proxy().is_none());
        let call = usage.begin_call(&principal.name, connection, kind, &rights.quota, now).inspect_err(|refusal| {
            self.record_refusal(&usage, || Record {
                principal: &principal.name,
                credential: principal.credential.as_str(),
                ..refused_call(path, &source, refusal)
            });
        })?;
        let began_at = self.now();
        let caller = Authenticated { access: self.clone(), principal, source, began_at, loaded, rights, usage, call };
        let permissions = Permissions(Some(Arc::new(caller)));
        if let Entry::Needs(verb) = entry {
            let need = Need { verb, namespace: None, name: None, holder: None };
            permissions.check(&need)?;
            if verb.is_change() {
                permissions.check_audit()?;
            }
        }
        Ok(permissions)
    }

    /// Records the refusal of a call that is not authenticated.
    pub(crate) fn record_refused_stranger(&self, path: &str, caller: Option<&Caller>, refusal: &Status) {
        if let Some(audit) = &self.0.audit {
            audit.record(&refused_call(path, &source_of(caller), refusal));
        }
    }

    /// Records a refusal of the caller with this usage.
    pub(super) fn record_refusal<'a>(&self, usage: &Usage, record: impl FnOnce() -> Record<'a>) {
        if let Some(audit) = &self.0.audit
            && usage.may_record_refusal(self.0.clock.readings().monotonic_raw_ns)
        {
            audit.record(&record());
        }
    }
}

fn source_of(caller: Option<&Caller>) -> String {
    caller.and_then(Caller::source).map(|source| source.to_string()).unwrap_or_default()
}

/// Returns the record of a call that is refused before its message is read.
fn refused_call<'a>(path: &str, source: &'a str, refusal: &Status) -> Record<'a> {
    let verb = path.rsplit('/').next().unwrap_or_default().to_owned();
    Record { source, verb, missing: Some(refusal.message().to_owned()), ..Record::default() }
}

/// Returns the token of a call, if it has one.
pub(super) fn bearer(headers: &HeaderMap) -> Result<Option<&str>, Status> {
    let mut values = headers.get_all(AUTHORIZATION).iter();
    let Some(value) = values.next() else { return Ok(None) };
    let token = value.to_str().ok().filter(|_| values.next().is_none()).and_then(|value| {
        let (scheme, token) = value.split_once(' ')?;
        scheme.eq_ignore_ascii_case("bearer").then(|| token.trim())
    });
    token.map(Some).ok_or_else(|| {
        reasons::CREDENTIALS_INVALID
            .status("the header authorization must occur once, as \"Bearer \" followed by a token")
    })
}
