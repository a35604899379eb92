//! The HTTP side of the API: from a request to the handler that answers it.

mod answer;
mod body;
mod call;
mod deletes;
mod documents;
mod lists;
pub(crate) mod names;
mod namespaces;
mod patches;
mod path;
mod query;
mod reads;
mod reviews;
mod writes;

use std::{
    convert::Infallible,
    sync::Arc,
    task::{Context, Poll},
};

use futures::future::BoxFuture;
use http::{
    HeaderMap, HeaderName, HeaderValue, Method, Request, Response, StatusCode,
    header::{ACCEPT, ACCEPT_ENCODING, CACHE_CONTROL, USER_AGENT},
    request::Parts,
};
use tenure_lease::LeaseKey;

pub use self::body::{Body, BodyError};
use self::{
    answer::{Answer, Wishes, failed, with_type},
    call::Call,
    path::Target,
    query::Query,
};
use crate::{
    Failure, errors,
    media::{self, Offer},
    object::ExpiredHolder,
    selection::Selection,
    size,
    store::{Freshness, RequestKind, Store},
    table::IncludeObject,
    view::View,
    write::Turns,
};

/// The settings of the API.
#[derive(Clone, Copy, Debug, Default)]
pub struct Settings {
    /// The holder that is shown for a lease whose last hold expired.
    pub expired_holder: ExpiredHolder,
}

/// The Kubernetes API of one server, as a [`tower::Service`]. Cheap to clone.
///
/// The server limits connections, the time of requests, and how many there are at a time. This limits the size of their
/// bodies.
#[derive(Debug)]
pub struct Api<S> {
    store: Arc<S>,
    settings: Settings,
    turns: Arc<Turns>,
}

impl<S> Clone for Api<S> {
    fn clone(&self) -> Self {
        Self { store: Arc::clone(&self.store), settings: self.settings, turns: Arc::clone(&self.turns) }
    }
}

impl<S: Store> Api<S> {
    /// Creates the API of a server.
    #[must_use]
    pub fn new(store: S, settings: Settings) -> Self {
        Self { store: Arc::new(store), settings, turns: Arc::default() }
    }

    /// Answers one request.
    pub async fn answer<B>(&self, request: Request<B>) -> Response<Body>
    where
        B: http_body::Body,
        B::Error: Into<BodyError>,
    {
        let (head, body) = request.into_parts();
        let mut response = self.respond(&head, body).await.unwrap_or_else(|failure| failed_request(&head, &failure));
        let headers = response.headers_mut();
        headers.entry(CACHE_CONTROL).or_insert(HeaderValue::from_static("no-cache, private"));
        headers.insert(HeaderName::from_static("audit-id"), self.audit_id(&head.headers));
        response
    }

    /// Returns the id by which a request is found in logs: the client's own, or a new one.
    fn audit_id(&self, headers: &HeaderMap) -> HeaderValue {
        headers.get("audit-id").cloned().unwrap_or_else(|| {
            let id = names::uuid([self.store.random(), self.store.random()]);
            HeaderValue::from_str(&id).unwrap_or(HeaderValue::from_static(""))
        })
    }

    async fn respond<B>(&self, head: &Parts, body: B) -> Result<Response<Body>, Failure>
    where
        B: http_body::Body,
        B::Error: Into<BodyError>,
    {
        if head.uri.path().starts_with("//") {
            let mut response = with_type(body::whole("404 page not found\n"), "text/plain; charset=utf-8", false);
            *response.status_mut() = StatusCode::NOT_FOUND;
            return Ok(response);
        }
        let query = Query::parse(head.uri.query());
        let target = path::parse(head.uri.path()).ok_or_else(errors::unknown_resource)?;
        if let Target::Health { readiness } = target {
            let verbose = query.is_on("verbose").then(|| head.uri.path().split('/').nth(1)).flatten();
            return Ok(self.health(readiness, verbose).await);
        }
        let caller = self.store.authenticate(head, kind(head, &query, &target))?;
        let served = self.serve(head, query, target, caller.clone(), body).await;
        let response = served.unwrap_or_else(|failure| failed_request(head, &failure));
        let bytes = http_body::Body::size_hint(response.body()).lower();
        let counted = self.store.count_memory(&caller, usize::try_from(bytes).unwrap_or_default());
        // A write may have taken effect, and its client must learn that.
        if head.method == Method::GET {
            counted?;
        }
        Ok(response.map(|body| body::keeping(body, caller)))
    }

    /// Answers the request of an authenticated caller.
    async fn serve<B>(
        &self,
        head: &Parts,
        query: Query,
        target: Target,
        caller: S::Caller,
        body: B,
    ) -> Result<Response<Body>, Failure>
    where
        B: http_body::Body,
        B::Error: Into<BodyError>,
    {
        let body = body::read(body).await?;
        self.store.count_memory(&caller, size::memory_of_request(body.len()))?;
        if target == Target::Document {
            let document = documents::document(head, &query)?;
            return if head.method == Method::GET { Ok(document) } else { Err(errors::method_not_allowed()) };
        }
        let wishes = self.wishes(head, &query, &target)?;
        let (store, turns) = (Arc::clone(&self.store), Arc::clone(&self.turns));
        let call = Call { store, turns, caller, headers: head.headers.clone(), query, wishes, body };
        Ok(call.dispatch(&head.method, target).await?.into_response(&wishes, self.store.now()))
    }

    /// Returns the form in which a client wants its answer. A request that cannot be answered so is refused before it
    /// has any effect.
    fn wishes(&self, head: &Parts, query: &Query, target: &Target) -> Result<Wishes, Failure> {
        let offer = match target {
            _ if kind(head, query, target) == RequestKind::Watch => Offer::Watch,
            Target::Review(_) => Offer::Document,
            _ => Offer::Objects,
        };
        let media = media::negotiate(text(&head.headers, &ACCEPT), offer)?;
        let include = IncludeObject::parse(query.get("includeObject"))?;
        let accepts_gzip = |header: &str| header.split(',').any(|coding| coding.trim().starts_with("gzip"));
        Ok(Wishes {
            view: View { media, include, expired_holder: self.settings.expired_holder },
            pretty: is_pretty(head, query),
            gzip: text(&head.headers, &ACCEPT_ENCODING).is_some_and(accepts_gzip),
        })
    }

    /// Tells whether the server runs, or whether it can also serve clients. `verbose` is the name of the check, if
    /// the client wants its parts.
    async fn health(&self, readiness: bool, verbose: Option<&str>) -> Response<Body> {
        let problem = if readiness { self.store.caught_up(Freshness::Linearizable).await.err() } else { None };
        let text = match (&problem, verbose) {
            (Some(problem), _) => format!("not ready: {problem}\n"),
            (None, Some(check)) => format!("[+]{} ok\n{check} check passed\n", if readiness { "raft" } else { "ping" }),
            (None, None) => "ok".to_owned(),
        };
        let mut response = with_type(body::whole(text), "text/plain; charset=utf-8", false);
        if problem.is_some() {
            *response.status_mut() = StatusCode::INTERNAL_SERVER_ERROR;
        }
        response
    }
}

impl<S: Store> Call<S> {
    /// Has a request answered by its handler.
    async fn dispatch(&self, method: &Method, target: Target) -> Result<Answer, Failure> {
        match (method.as_str(), target) {
            ("GET", Target::Leases { namespace, watch }) if watch || self.query.is_on("watch") => {
                self.watch(self.selection(namespace.as_deref())?).await
            }
            ("GET", Target::Leases { namespace, .. }) => self.list(namespace.as_deref()).await,
            ("POST", Target::Leases { namespace: Some(namespace), watch: false }) => self.create(&namespace).await,
            ("DELETE", Target::Leases { namespace: Some(namespace), watch: false }) => {
                self.delete_collection(&namespace).await
            }
            (method, Target::Lease { namespace, name, watch }) => {
                let key = LeaseKey::trusted(namespace, name);
                match method {
                    "GET" if watch => self.watch(Selection::one(&key)).await,
                    "GET" => self.get(&key).await,
                    "PUT" if !watch => self.update(&key).await,
                    "PATCH" if !watch => self.patch(&key).await,
                    "DELETE" if !watch => self.delete(&key).await,
                    _ => Err(errors::method_not_allowed()),
                }
            }
            ("GET", Target::Namespaces { watch: false }) if !self.query.is_on("watch") => self.namespaces().await,
            ("GET", Target::Namespace { name }) => self.namespace(&name).await,
            ("POST", Target::Review(review)) => self.review(review),
            _ => Err(errors::method_not_allowed()),
        }
    }
}

fn kind(head: &Parts, query: &Query, target: &Target) -> RequestKind {
    match (head.method.as_str(), target) {
        (_, Target::Leases { watch: true, .. } | Target::Lease { watch: true, .. }) => RequestKind::Watch,
        ("GET", Target::Leases { .. }) if query.is_on("watch") => RequestKind::Watch,
        ("PUT" | "PATCH", Target::Lease { .. }) => RequestKind::Update,
        _ => RequestKind::Other,
    }
}

/// Returns the answer to a request that failed, in a format that its client accepts.
fn failed_request(head: &Parts, failure: &Failure) -> Response<Body> {
    let format = media::error_format(text(&head.headers, &ACCEPT));
    failed(failure, format, is_pretty(head, &Query::parse(head.uri.query())))
}

/// Returns the answer to a request with these headers that a server refuses before this API gets it.
#[must_use]
pub fn refusal(headers: &HeaderMap, failure: &Failure) -> Response<Body> {
    failed(failure, media::error_format(text(headers, &ACCEPT)), false)
}

fn text<'a>(headers: &'a HeaderMap, name: &HeaderName) -> Option<&'a str> {
    headers.get(name).and_then(|value| value.to_str().ok())
}

fn is_pretty(head: &Parts, query: &Query) -> bool {
    media::is_pretty(query.get("pretty"), text(&head.headers, &USER_AGENT))
}

impl<S, B> tower::Service<Request<B>> for Api<S>
where
    S: Store,
    B: http_body::Body + Send + 'static,
    B::Data: Send,
    B::Error: Into<BodyError>,
{
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Response<Body>, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<B>) -> Self::Future {
        let api = self.clone();
        Box::pin(async move { Ok(api.answer(request).await) })
    }
}
