//! Acts on jobs, and deletes jobs and groups.

use axum::response::{IntoResponse as _, Redirect, Response};
use bytes::Bytes;
use http::StatusCode;
use maud::html;
use tenure_lease::LeaseKey;
use tenure_proto::v1::update_job_request::Action;
use tonic::Status;

use crate::{
    Right, Viewer, actions,
    page::Page,
    screen::{Screen, field},
    text,
    verb::JobVerb,
};

impl JobVerb {
    /// Acts if there is a form, and asks for one otherwise.
    pub(crate) async fn answer(
        &self,
        page: &Page<'_>,
        viewer: &dyn Viewer,
        key: LeaseKey,
        form: Option<Bytes>,
    ) -> Result<Response, Status> {
        let right = if self.action.is_some() { Right::Revoke } else { Right::Delete };
        let token = actions::admit(page, viewer, right, &key)?;
        let report =
            page.console.replica.lease(&key, 0).ok_or_else(|| Status::not_found("this lease does not exist"))?;
        if self.is_final() && report.lease.token != token {
            return Err(Status::aborted(
                "the lease was acquired again in the meantime, so nothing was changed: go back to its page",
            ));
        }
        let Some(form) = form else { return Ok(self.question(page, &key, false)) };
        if self.is_final() && field(&form, "name") != *key.name {
            return Ok(self.question(page, &key, true));
        }
        match self.action {
            None => viewer.delete(&key).await?,
            Some(action) => {
                if !viewer.update_job(&key, action).await? && action == Action::Cancel {
                    return Err(Status::aborted("no run is in progress, so nothing was changed"));
                }
            }
        }
        let target = text::path(&key.namespace, &key.name);
        page.console.views.forget(&Screen::Lease(key));
        Ok(Redirect::to(&target).into_response())
    }

    fn question(&self, page: &Page<'_>, LeaseKey { namespace, name }: &LeaseKey, has_wrong_name: bool) -> Response {
        let content = html! {
            @if has_wrong_name { p.problem role="alert" { (actions::WRONG_NAME) } }
            form.card.dialog method="post" {
                p { (self.effect) }
                @if self.is_final() { (actions::name_field(name)) button.danger { (self.label) } }
                @else { button.primary autofocus { (self.label) } }
                " " a.button href=(text::path(namespace, name)) { "Back" }
            }
        };
        let code = if has_wrong_name { StatusCode::BAD_REQUEST } else { StatusCode::OK };
        page.plain(code, &format!("{}: {namespace}/{name}", self.label), &content)
    }
}
