//! Releases and revokes holds. The address names the token, so only the hold that the viewer has seen can end.

use axum::response::{IntoResponse as _, Redirect, Response};
use bytes::Bytes;
use http::StatusCode;
use maud::html;
use tenure_lease::LeaseKey;
use tonic::Status;

use crate::{
    Ending, Right, Viewer,
    page::Page,
    screen::{Screen, field},
    text,
};

impl Ending {
    pub(crate) const fn label(self) -> &'static str {
        match self {
            Self::Release => "Release",
            Self::Revoke => "Revoke",
        }
    }

    pub(crate) const fn right(self) -> Right {
        match self {
            Self::Release => Right::Acquire,
            Self::Revoke => Right::Revoke,
        }
    }
}

/// A request to end a hold.
pub(crate) struct Action<'a> {
    pub(crate) page: &'a Page<'a>,
    pub(crate) viewer: &'a dyn Viewer,
    pub(crate) ending: Ending,
    pub(crate) key: LeaseKey,
}

impl Action<'_> {
    /// Ends the hold if the form has the name of the lease, and asks for that name otherwise.
    pub(crate) async fn answer(self, form: Option<Bytes>) -> Result<Response, Status> {
        let Self { page, viewer, ending, key } = &self;
        if !page.console.settings.is_writable {
            return Err(Status::permission_denied("this console only reads: console.mode is not \"write\""));
        }
        for right in [Right::Get, ending.right()] {
            viewer.check(right, Some(&key.namespace), Some(&key.name))?;
        }
        let token = field(page.head.uri.query().unwrap_or_default().as_bytes(), "token").parse().unwrap_or(0);
        let lease = page.console.replica.lease(key, 0).map(|report| report.lease).filter(|lease| lease.token == token);
        let Some(holder) = lease.and_then(|lease| lease.holder.clone()) else {
            return Err(Status::aborted("this hold is over already, so nothing was changed"));
        };
        if form.as_ref().is_none_or(|form| field(form, "name") != *key.name) {
            return Ok(self.question(&holder, token, form.is_some()));
        }
        if !viewer.end_hold(*ending, key, token).await? {
            return Err(Status::aborted("the hold is over already, or it belongs to another user and must be revoked"));
        }
        page.console.views.forget(&Screen::Lease(key.clone()));
        Ok(Redirect::to(&text::path(&key.namespace, &key.name)).into_response())
    }

    fn question(&self, holder: &str, token: u64, was_mistyped: bool) -> Response {
        let (LeaseKey { namespace, name }, label) = (&self.key, self.ending.label());
        let content = html! {
            @if was_mistyped { p.problem role="alert" { "That is not the name of the lease, so nothing was changed." } }
            form.card.dialog method="post" {
                p { "This ends the hold of " strong { (text::shown(holder)) } " with token " code { (token) }
                    ". The next waiter gets the lease at once." }
                p { "The holder learns of it only at its next renewal. Until then two processes may act as the holder, "
                    "and only the fencing token protects what they write to." }
                label { span { "Type " code { (name) } " to confirm" }
                    input name="name" required autofocus autocomplete="off"; }
                button.danger { (label) } " " a.button href=(text::path(namespace, name)) { "Cancel" }
            }
        };
        let code = if was_mistyped { StatusCode::BAD_REQUEST } else { StatusCode::OK };
        self.page.plain(code, &format!("{label} {namespace}/{name}"), &content)
    }
}
