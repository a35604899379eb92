//! Brings each request to its page, and adds the headers that every response has.

use std::{sync::Arc, time::Duration};

use axum::{
    body::Body,
    extract::Request,
    response::{IntoResponse as _, Redirect, Response},
};
use bytes::Bytes;
use http::{HeaderValue, Method, header, request::Parts};
use tonic::{Code, Status};

use crate::{
    Console, Right,
    actions::Action,
    live,
    page::Page,
    screen::{self, Screen},
    session,
    verb::{JobVerb, Verb},
};

/// The bytes that every request counts for. They cover an asset, and limit requests to about a thousand a second.
const REQUEST_BYTES: usize = 16 << 10;
/// The greatest size of a form, and the time in which it must arrive.
const MAX_FORM_BYTES: usize = 16 << 10;
const FORM_TIMEOUT: Duration = Duration::from_secs(5);

/// The name, the media type and the content of each file that pages refer to.
const ASSETS: [(&str, &str, &str); 3] = [
    ("console.css", "text/css", include_str!("../assets/console.css")),
    ("console.js", "text/javascript", include_str!("../assets/console.js")),
    ("icon.svg", "image/svg+xml", include_str!("../assets/icon.svg")),
];

pub(crate) async fn answer(console: Arc<Console>, request: Request) -> Response {
    console.traffic.send(REQUEST_BYTES).await;
    let (head, body) = request.into_parts();
    let mut page = Page { console: &console, head: &head, viewer: None, origins: Vec::new(), namespaces: Vec::new() };
    let mut response = match route(&mut page, body).await {
        Ok(response) => response,
        Err(refusal) if refusal.code() == Code::Unauthenticated => session::form(&page, &refusal),
        Err(refusal) => page.refusal(&refusal),
    };
    // The script asks the other replicas whether they run, when this one has stopped.
    let policy = format!(
        "default-src 'self'; connect-src 'self' {}; base-uri 'none'; form-action 'self'; frame-ancestors 'none'",
        page.origins.join(" ")
    );
    let policy = policy.try_into().unwrap_or(HeaderValue::from_static("default-src 'self'"));
    response.headers_mut().extend([
        (header::CONTENT_SECURITY_POLICY, policy),
        (header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff")),
        (header::REFERRER_POLICY, HeaderValue::from_static("same-origin")),
        (header::CACHE_CONTROL, HeaderValue::from_static("no-store")),
    ]);
    response
}

async fn route(page: &mut Page<'_>, body: Body) -> Result<Response, Status> {
    let (console, head) = (page.console, page.head);
    let segments: Vec<&str> = head.uri.path().split('/').filter(|segment| !segment.is_empty()).skip(1).collect();
    if let Some((_, media_type, content)) = ASSETS.iter().find(|(name, ..)| segments == [*name]) {
        return Ok(([(header::CONTENT_TYPE, *media_type)], *content).into_response());
    }
    let form = read_form(head, body).await?;
    match (&segments[..], &form) {
        (["sign-in"], Some(form)) => return session::sign_in(page, form),
        (["sign-out"], Some(_)) => return Ok(session::sign_out()),
        _ => {}
    }
    let viewer = session::viewer(page)?;
    (page.viewer, page.origins) = (Some(Arc::clone(&viewer)), console.replica.origins());
    if let ["leases", namespace, name, last] = segments[..]
        && let Some(verb) = Verb::ALL.into_iter().find(|verb| verb.segment() == last)
    {
        return Action { page, viewer: &*viewer, verb, key: screen::key(namespace, name)? }.answer(form).await;
    }
    if let ["leases", namespace, name, last] = segments[..]
        && let Some(verb) = JobVerb::ALL.into_iter().find(|verb| verb.segment == last)
    {
        return verb.answer(page, &*viewer, screen::key(namespace, name)?, form).await;
    }
    let screen = Screen::parse(&segments, head.uri.query().unwrap_or_default())?;
    let is_stream = head.headers.get(header::ACCEPT).is_some_and(|accept| accept == "text/event-stream");
    if let (Screen::Overview(filter), false) = (&screen, is_stream) {
        let all = console.views.namespaces().await?;
        page.namespaces = all.iter().filter(|name| viewer.may(Right::List, Some(name), None)).cloned().collect();
        // Whoever may not see all namespaces begins with the first of their own.
        if let Some(own) = page.namespaces.first()
            && filter.namespace.is_empty()
            && !screen.allows(&*viewer, Right::List)
        {
            return Ok(Redirect::to(&format!("/ui/overview?namespace={own}")).into_response());
        }
    }
    if let Err(refusal) = screen.check(&*viewer) {
        return Ok(page.refused_screen(&screen, &refusal));
    }
    if is_stream {
        return Ok(live::response(Arc::clone(console), viewer, screen));
    }
    let view = console.views.of(&screen).await?;
    console.traffic.send(view.parts.iter().map(|part| part.html.len()).sum()).await;
    Ok(page.screen(&screen, &view, &*viewer))
}

/// Returns the form of a POST, which must come from a page of this console. Other requests change nothing.
async fn read_form(head: &Parts, body: Body) -> Result<Option<Bytes>, Status> {
    if head.method != Method::POST {
        return Ok(None);
    }
    let origin = session::header(head, header::ORIGIN).split_once("://");
    if origin.is_none_or(|(_, host)| host != session::header(head, header::HOST)) {
        return Err(Status::permission_denied("cross-origin form rejected: the Origin and Host headers differ"));
    }
    match tokio::time::timeout(FORM_TIMEOUT, axum::body::to_bytes(body, MAX_FORM_BYTES)).await {
        Ok(Ok(form)) => Ok(Some(form)),
        _ => Err(Status::invalid_argument("the form is too long, or did not arrive in time")),
    }
}
