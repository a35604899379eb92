//! Keeps the model up to date. Leases are listed once, up to a bound, and then watched without their renewals.

use std::{cell::RefCell, convert::Infallible, pin::pin, time::Duration};

use tenure_client::{
    Client, Error,
    v1::{ListRequest, StatusRequest, WatchRequest},
};
use tokio::time::{sleep, timeout};

use super::model::{Follower, Model, Source};
use crate::base::clock;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The time after which a status without an answer is shown as such. A replica waits 1 s for a silent member.
const MAX_SILENCE: Duration = Duration::from_secs(2);
const RETRY_DELAY: Duration = Duration::from_secs(5);
/// The pause after a refusal, which lasts until somebody changes the policy, and which the audit log records.
const REFUSED_DELAY: Duration = Duration::from_secs(30);

pub(super) async fn poll_status(client: &Client, model: &RefCell<Model>) -> Infallible {
    loop {
        let request = StatusRequest { include_health: true, include_state_hash: false };
        let mut call = pin!(client.raw().cluster_status(request));
        let answer = match timeout(MAX_SILENCE, &mut call).await {
            Ok(answer) => answer,
            Err(_) => {
                model.borrow_mut().status.trouble.get_or_insert_with(|| "no replica has answered yet".into());
                call.await
            }
        };
        let pause = if matches!(answer, Err(Error::Refused(_))) { REFUSED_DELAY } else { POLL_INTERVAL };
        model.borrow_mut().status = Source { trouble: answer.as_ref().err().map(trouble), data: answer.ok() };
        sleep(pause).await;
    }
}

/// Follows the leases of a scope into one part of the model. Returns only if the request itself is wrong.
pub(super) async fn follow<T: Follower>(
    client: &Client,
    scope: ListRequest,
    model: &RefCell<Model>,
    part: fn(&mut Model) -> &mut Source<T>,
) -> Error {
    loop {
        let Err(error) = list_and_watch(client, scope.clone(), model, part).await;
        part(&mut model.borrow_mut()).trouble = Some(trouble(&error));
        match error {
            Error::Misuse(_) => return error,
            Error::Refused(_) => sleep(REFUSED_DELAY).await,
            _ => sleep(RETRY_DELAY).await,
        }
    }
}

async fn list_and_watch<T: Follower>(
    client: &Client,
    scope: ListRequest,
    model: &RefCell<Model>,
    part: fn(&mut Model) -> &mut Source<T>,
) -> Result<Infallible, Error> {
    // A stale list works without a majority, and the watch brings whatever it lacks.
    let mut request = ListRequest { stale: true, page_size: T::PAGE_SIZE, ..scope };
    let mut listed = T::default();
    let after_revision = loop {
        let page = client.raw().list(request.clone()).await?;
        request.page_token = page.next_page_token;
        if !listed.add_page(page.leases, !request.page_token.is_empty()) {
            break page.header.unwrap_or_default().revision;
        }
    };
    part(&mut model.borrow_mut()).replace(listed, clock::now());
    let ListRequest { namespace, all_namespaces, label_selector, .. } = request;
    let request = WatchRequest { namespace, all_namespaces, label_selector, after_revision, ..Default::default() };
    let mut watch = client.raw().watch(request).await?;
    loop {
        let events = watch.next().await?.events;
        if let Some(data) = &mut part(&mut model.borrow_mut()).data {
            events.into_iter().for_each(|event| data.apply(event, clock::now()));
        }
    }
}

/// Returns the cause of an error without the call and the endpoints, so that it fits into a line.
fn trouble(error: &Error) -> String {
    let reason = error.reason().map(|reason| format!(" [{reason}]")).unwrap_or_default();
    format!("{}{reason}", error.failure().message)
}
