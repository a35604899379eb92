//! Keeps the model up to date. Leases are listed once, up to a bound, and then watched without their renewals.
//! Waiters and the holders of a shared lease come and go without an event, so they are asked for, as earlier holds are.

use std::{cell::RefCell, convert::Infallible, pin::pin, time::Duration};

use tenure_client::{
    Client, Error,
    v1::{GetRequest, Lease, ListRequest, StatusRequest, WatchRequest, list_request::Kind},
};
use tokio::{
    sync::Notify,
    time::{sleep, timeout},
};

use super::model::{Detail, Follower, Key, Model, Source};
use crate::base::clock;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The time after which the rows are looked at again, if none had to be asked for.
const IDLE_INTERVAL: Duration = Duration::from_millis(250);
/// The time after which a status without an answer is shown as such. A replica waits 1 s for a silent member.
const MAX_SILENCE: Duration = Duration::from_secs(2);
/// The time between two lists of all jobs and groups.
const TROUBLE_INTERVAL: Duration = Duration::from_secs(15);
const RETRY_DELAY: Duration = Duration::from_secs(5);
/// The pause after a refusal, which lasts until somebody changes the policy, and which the audit log records.
const REFUSED_DELAY: Duration = Duration::from_secs(30);
/// The size of a page, and the number of pages that are read for one list or one detail.
const PAGE_SIZE: u32 = 1_000;
const MAX_PAGES: usize = 11;

pub(super) async fn poll_status(client: &Client, model: &RefCell<Model>) -> Infallible {
    loop {
        let request = StatusRequest { include_health: true, include_state_hash: false };
        let mut call = pin!(client.raw().cluster_status(request));
        let answer = match timeout(MAX_SILENCE, &mut call).await {
            Ok(answer) => answer,
            Err(_) => {
                model.borrow_mut().status.trouble.get_or_insert_with(|| "no replica has responded yet".into());
                call.await
            }
        };
        let pause = pause_after(&answer);
        model.borrow_mut().status = Source { trouble: answer.as_ref().err().map(trouble), data: answer.ok() };
        sleep(pause).await;
    }
}

/// Returns the time until a call is made again. A lease that was not found may exist at any moment.
fn pause_after<T>(answer: &Result<T, Error>) -> Duration {
    match answer {
        Err(error @ Error::Refused(_)) if error.reason() != Some("LEASE_NOT_FOUND") => REFUSED_DELAY,
        _ => POLL_INTERVAL,
    }
}

/// Asks for the leases of the rows in turn.
pub(super) async fn poll_rows(client: &Client, model: &RefCell<Model>) -> Infallible {
    loop {
        let keys = model.borrow_mut().leases.data.as_mut().map(|leases| leases.next_to_ask()).unwrap_or_default();
        // The pause is long only if no lease may be read.
        let mut pause = None;
        for key in keys {
            let answer = client.raw().get(get(&key)).await;
            pause = Some(pause_after(&answer).min(pause.unwrap_or(REFUSED_DELAY)));
            if let Some(leases) = &mut model.borrow_mut().leases.data {
                leases.learn(&key, answer.ok(), clock::now());
            }
        }
        sleep(pause.unwrap_or(IDLE_INTERVAL)).await;
    }
}

/// Looks for jobs and groups in trouble that have no row, because a scope can have more leases than are kept.
pub(super) async fn poll_trouble(client: &Client, model: &RefCell<Model>) -> Infallible {
    loop {
        if !model.borrow().leases.data.as_ref().is_some_and(|leases| leases.partial) {
            sleep(POLL_INTERVAL).await;
            continue;
        }
        for kind in [Kind::Job, Kind::Group] {
            // The list of all leases shows the error, if there is one.
            let _ = list_trouble(client, model, kind).await;
        }
        sleep(TROUBLE_INTERVAL).await;
    }
}

async fn list_trouble(client: &Client, model: &RefCell<Model>, kind: Kind) -> Result<(), Error> {
    let scope = model.borrow().scope.clone();
    let mut request = ListRequest { kind: kind.into(), stale: true, page_size: PAGE_SIZE, ..scope };
    for _ in 0..MAX_PAGES {
        let page = client.raw().list(request.clone()).await?;
        if let Some(leases) = &mut model.borrow_mut().leases.data {
            leases.add_trouble(page.leases, clock::now());
        }
        request.page_token = page.next_page_token;
        if request.page_token.is_empty() {
            break;
        }
    }
    Ok(())
}

/// Keeps the detail current while it is open. `opened` tells that the user has opened one.
pub(super) async fn poll_detail(client: &Client, model: &RefCell<Model>, opened: &Notify) -> Infallible {
    loop {
        tokio::select! {
            biased;
            // An answer about the lease before is dropped with its call.
            () = opened.notified() => {}
            () = refresh_detail(client, model) => {}
        }
    }
}

/// Reads the detail once if it is open, and pauses.
async fn refresh_detail(client: &Client, model: &RefCell<Model>) {
    let key = Some(model.borrow()).filter(|model| model.detail.is_some()).and_then(|model| model.selected.clone());
    let Some(key) = key else { return std::future::pending().await };
    let answer = read_detail(client, &key).await;
    let pause = pause_after(&answer);
    if let Some(detail) = &mut model.borrow_mut().detail {
        detail.trouble = answer.as_ref().err().map(trouble);
        detail.data = answer.ok().or(detail.data.take());
    }
    sleep(pause).await;
}

async fn read_detail(client: &Client, key: &Key) -> Result<Detail, Error> {
    let answer = client.raw().get(get(key)).await?;
    let mut detail = Detail::new(answer, clock::now());
    if !detail.lease.is_shared() {
        return Ok(detail);
    }
    let (namespace, subleases_of) = key.clone();
    let mut request = ListRequest { namespace, subleases_of, stale: true, page_size: PAGE_SIZE, ..Default::default() };
    for _ in 0..MAX_PAGES {
        let page = client.raw().list(request.clone()).await?;
        request.page_token = page.next_page_token;
        detail.add_page(page.leases, !request.page_token.is_empty(), clock::now());
        if !detail.partial {
            break;
        }
    }
    Ok(detail)
}

fn get((namespace, name): &Key) -> GetRequest {
    GetRequest {
        namespace: namespace.clone(),
        name: name.clone(),
        stale: true,
        include_queue: true,
        ..Default::default()
    }
}

/// Follows the leases of the model's scope, or those of `narrower` if the user may not list these. Returns only if the
/// request itself is wrong.
pub(super) async fn follow_leases(client: &Client, model: &RefCell<Model>, mut narrower: Option<ListRequest>) -> Error {
    loop {
        let scope = model.borrow().scope.clone();
        let without = scope.all_namespaces.then(|| model.borrow().nodes_namespace.clone());
        let Err(error) = list_and_watch(client, scope, without, model, |model| &mut model.leases).await;
        if let Some(scope) = narrower.take_if(|_| error.reason() == Some("RIGHT_MISSING")) {
            let mut model = model.borrow_mut();
            (model.scope, model.leases) = (scope, Source::default());
        } else if let Some(error) = endure(error, model, |model| &mut model.leases).await {
            return error;
        }
    }
}

/// Follows the nodes. Returns only if the request itself is wrong.
pub(super) async fn follow_nodes(client: &Client, model: &RefCell<Model>) -> Error {
    loop {
        let scope = ListRequest { namespace: model.borrow().nodes_namespace.clone(), ..Default::default() };
        let Err(error) = list_and_watch(client, scope, None, model, |model| &mut model.nodes).await;
        if let Some(error) = endure(error, model, |model| &mut model.nodes).await {
            return error;
        }
    }
}

/// Shows an error, and waits until the next attempt. Returns the error if there can be none.
async fn endure<T>(error: Error, model: &RefCell<Model>, part: fn(&mut Model) -> &mut Source<T>) -> Option<Error> {
    part(&mut model.borrow_mut()).trouble = Some(trouble(&error));
    match error {
        Error::Misuse(_) => return Some(error),
        Error::Refused(_) => sleep(REFUSED_DELAY).await,
        _ => sleep(RETRY_DELAY).await,
    }
    None
}

/// Follows the leases of a scope, `without` those of one namespace, into one part of the model.
async fn list_and_watch<T: Follower>(
    client: &Client,
    scope: ListRequest,
    without: Option<String>,
    model: &RefCell<Model>,
    part: fn(&mut Model) -> &mut Source<T>,
) -> Result<Infallible, Error> {
    // A stale list works without a majority, and the watch brings whatever it lacks.
    let mut request = ListRequest { stale: true, page_size: PAGE_SIZE, ..scope };
    let is_wanted = |lease: &Lease| Some(&lease.namespace) != without.as_ref();
    let (mut listed, mut after_revision) = (T::default(), 0);
    for _ in 0..MAX_PAGES {
        let mut page = client.raw().list(request.clone()).await?;
        (request.page_token, after_revision) = (page.next_page_token, page.header.unwrap_or_default().revision);
        page.leases.retain(is_wanted);
        if !listed.add_page(page.leases, !request.page_token.is_empty(), clock::now()) {
            break;
        }
    }
    part(&mut model.borrow_mut()).replace(listed, clock::now());
    let ListRequest { namespace, all_namespaces, label_selector, .. } = request;
    let request = WatchRequest { namespace, all_namespaces, label_selector, after_revision, ..Default::default() };
    let mut watch = client.raw().watch(request).await?;
    loop {
        let mut events = watch.next().await?.events;
        events.retain(|event| event.lease.as_ref().is_some_and(is_wanted));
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
