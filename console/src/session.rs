//! Signing in and out.
//!
//! The session cookie is the token itself, and every request is authenticated anew. So a replica keeps no sessions, and
//! a token that expires or is withdrawn ends its sessions at once.

use std::{net::IpAddr, sync::Arc};

use axum::response::{IntoResponse as _, Redirect, Response};
use http::{HeaderMap, HeaderName, Method, StatusCode, header, request::Parts, uri::Authority};
use maud::html;
use tonic::Status;

use crate::{Viewer, page::Page, screen::field, text};

const COOKIE: &str = "tenure_session=";
const COOKIE_RULES: &str = "Path=/ui; HttpOnly; SameSite=Lax";
/// The longest token that every browser keeps in a cookie.
const MAX_TOKEN_BYTES: usize = 4_000;

/// Returns a header of a request, or an empty text.
pub(crate) fn header(head: &Parts, name: HeaderName) -> &str {
    head.headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
}

/// Returns the token in the session cookie.
pub(crate) fn token(head: &Parts) -> Option<&str> {
    header(head, header::COOKIE).split(';').find_map(|cookie| cookie.trim().strip_prefix(COOKIE))
}

/// Returns the address that the browser has called, if it has used none of DNS.
fn called_address(head: &Parts) -> Option<IpAddr> {
    match header(head, header::HOST).parse::<Authority>().ok()?.host() {
        "localhost" => Some([127, 0, 0, 1].into()),
        host => host.trim_matches(['[', ']']).parse().ok(),
    }
}

fn is_known_origin(page: &Page<'_>, scheme: &str) -> bool {
    page.console.replica.origins().contains(&format!("{scheme}://{}", header(page.head, header::HOST)))
}

/// Tells whether the browser speaks TLS, to this replica or to a proxy before it.
fn is_encrypted(page: &Page<'_>) -> bool {
    page.console.settings.has_tls || is_known_origin(page, "https")
}

/// Tells whether the browser can send a token without others reading it.
fn is_confidential(page: &Page<'_>) -> bool {
    is_encrypted(page) || called_address(page.head).is_some_and(|address| address.is_loopback())
}

fn admit(page: &Page<'_>, token: &str) -> Result<Arc<dyn Viewer>, Status> {
    let fits = token.len() <= MAX_TOKEN_BYTES && token.bytes().all(|byte| byte.is_ascii_graphic() && byte != b';');
    let value = format!("Bearer {token}").try_into().ok().filter(|_| fits).ok_or_else(|| {
        Status::unauthenticated(format!("a token is one word of at most {MAX_TOKEN_BYTES} characters"))
    })?;
    page.console.replica.admit(&HeaderMap::from_iter([(header::AUTHORIZATION, value)]), &page.head.extensions)
}

/// Authenticates a request by its cookie, its header `authorization` or its certificate.
pub(crate) fn viewer(page: &Page<'_>) -> Result<Arc<dyn Viewer>, Status> {
    let head = page.head;
    let viewer = match token(head) {
        Some(token) => admit(page, token)?,
        None => page.console.replica.admit(&head.headers, &head.extensions)?,
    };
    // Any site can point its own name at this replica, and then read it through the browser of a visitor.
    if viewer.name().is_none()
        && called_address(head).is_none()
        && !is_encrypted(page)
        && !is_known_origin(page, "http")
    {
        return Err(Status::permission_denied(
            "the host name in this URL is not allowed: use an IP address, or add the URL to console.urls",
        ));
    }
    Ok(viewer)
}

/// Returns the page that asks for a token.
pub(crate) fn form(page: &Page<'_>, refusal: &Status) -> Response {
    let was_sent = page.head.method == Method::POST;
    let next = page.head.uri.path_and_query().filter(|_| !was_sent).map_or("/ui", |path| path.as_str());
    let content = html! {
        @if was_sent || token(page.head).is_some() { p.problem role="alert" { (text::sentence(refusal.message())) } }
        @if is_confidential(page) {
            form.card.dialog method="post" action="/ui/sign-in" {
                p { "Enter your access token. An operator can create one with "
                    code { "tenured token" } "." }
                input type="hidden" name="next" value=(next);
                label { "Token" input name="token" type="password" required autofocus autocomplete="off"; }
                button.primary { "Sign in" }
            }
        } @else {
            p.problem {
                "Sign-in is disabled because this connection is not encrypted. Configure TLS in "
                code { "[security.http]" } ", or connect through a tunnel to localhost."
            }
        }
    };
    page.plain(StatusCode::UNAUTHORIZED, "Sign in", &content)
}

pub(crate) fn sign_in(page: &Page<'_>, form: &[u8]) -> Result<Response, Status> {
    if !is_confidential(page) {
        return Err(Status::unauthenticated("the token was not checked"));
    }
    let (token, next) = (field(form, "token"), field(form, "next"));
    admit(page, &token)?;
    let is_ours = next.starts_with("/ui") && next.bytes().all(|byte| byte.is_ascii_graphic());
    let cookie = format!("{COOKIE}{token}; {COOKIE_RULES}{}", if is_encrypted(page) { "; Secure" } else { "" });
    Ok(([(header::SET_COOKIE, cookie)], Redirect::to(if is_ours { &next } else { "/ui" })).into_response())
}

pub(crate) fn sign_out() -> Response {
    ([(header::SET_COOKIE, format!("{COOKIE}; {COOKIE_RULES}; Max-Age=0"))], Redirect::to("/ui")).into_response()
}
