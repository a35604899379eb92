//! The tools that only read: `who`, `wait` and `list`.
//!
//! They show no token, because a model that sees the token of another agent may renew or release that agent's claim.

use std::time::Duration;

use jiff::Timestamp;
use serde_json::{Value, json};
use tenure_client::{Error, EventKind, LeaseEvent, LeaseInfo, LeaseState, safe_name, v1::ListRequest};

use super::{
    claims::{KIND_LABEL, RESOURCE_ANNOTATION, Session},
    tools::{self, Resource},
};
use crate::base::fail::Failed;

/// The default time of `wait`. Many hosts cancel a call after a minute.
const DEFAULT_WAIT: Duration = Duration::from_secs(30);
/// The number of claims in one answer, which must fit into the context of a model.
const MAX_LISTED: usize = 100;
/// The number of pages, of 1,000 leases each, in which `list` looks for held ones.
const MAX_PAGES: usize = 10;

/// Adds the due times of a lease that has scheduled runs.
fn with_runs(mut answer: Value, lease: &LeaseInfo) -> Value {
    for (key, time) in [("due_time", lease.due_time), ("done_until", lease.done_until)] {
        if let Some(time) = time.and_then(|time| Timestamp::try_from(time).ok()) {
            answer[key] = time.to_string().into();
        }
    }
    answer
}

impl Session {
    pub(super) fn describe(&self, lease: &LeaseInfo) -> Value {
        // Others can edit the annotation, so it counts only if it fits the name.
        let original = lease.annotations.get(RESOURCE_ANNOTATION).filter(|text| safe_name(text) == lease.name);
        let resource = original.unwrap_or(&lease.name);
        if lease.state != LeaseState::Held {
            let reason = lease.recent_holds.first().and_then(|hold| hold.end_reason).map(|reason| reason.to_string());
            let answer =
                json!({"resource": resource, "held": false, "last_holder": lease.last_holder, "ended": reason});
            return with_runs(answer, lease);
        }
        let mut labels = lease.labels.clone();
        labels.remove(KIND_LABEL);
        let mut answer = json!({
            "resource": resource,
            "held": true,
            "holder": lease.holder,
            "this_session": self.holds(lease.token),
            "note": String::from_utf8_lossy(&lease.data),
            "labels": labels,
            "waiters": lease.waiters,
        });
        if lease.revoked {
            answer["revoked"] = true.into();
        }
        if lease.subleases > 0 {
            answer["subleases"] = lease.subleases.into();
        }
        if lease.shards > 0 {
            answer["shards"] = lease.shards.into();
        }
        if lease.priority != 0 {
            answer["priority"] = lease.priority.into();
        }
        if let Some(left) = lease.yield_in {
            answer["yield_in_seconds"] = left.as_secs().into();
        }
        with_runs(answer, lease)
    }

    pub(super) async fn who(&self, resource: &Resource) -> Result<Value, Failed> {
        match self.client.get(&resource.lease).namespace(&self.namespace).include_queue(true).await {
            Ok(lease) => {
                let mut answer = self.describe(&lease);
                answer["resource"] = resource.text.as_str().into();
                answer["queue"] = lease.queue.into_iter().map(|waiter| waiter.holder).collect();
                Ok(answer)
            }
            Err(error) if error.reason() == Some("LEASE_NOT_FOUND") => {
                Ok(json!({"resource": resource.text, "held": false}))
            }
            Err(error) => Err(error.into()),
        }
    }

    pub(super) async fn wait(&self, args: tools::Wait) -> Result<Value, Failed> {
        let limit = args.wait_seconds.map_or(DEFAULT_WAIT, |wait| wait.0);
        match tokio::time::timeout(limit, self.until_free(&args.resource)).await {
            Ok(Err(Failed::Client(Error::Relist(_)))) | Err(_) => self.who(&args.resource).await,
            Ok(answer) => answer,
        }
    }

    async fn until_free(&self, resource: &Resource) -> Result<Value, Failed> {
        // The watch begins before the read, so that no end between them is missed.
        let mut watch = self.client.watch().namespace(&self.namespace).name(&resource.lease).await?;
        let frees = |event: &LeaseEvent| event.kind == EventKind::Deleted || event.lease.state != LeaseState::Held;
        loop {
            let answer = self.who(resource).await?;
            if answer["held"] == false {
                return Ok(answer);
            }
            loop {
                match watch.next().await {
                    Ok(events) if events.iter().any(frees) => break,
                    Err(error) if !error.is_retryable() => return Err(error.into()),
                    Ok(_) | Err(_) => {}
                }
            }
        }
    }

    pub(super) async fn list(&self, args: tools::List) -> Result<Value, Failed> {
        let (namespace, label_selector) = (self.namespace.clone(), args.selector.unwrap_or_default());
        let mut request = ListRequest { namespace, label_selector, ..ListRequest::default() };
        let mut held = Vec::new();
        for _ in 0..MAX_PAGES {
            let page = self.client.raw().list(request.clone()).await?;
            held.extend(page.leases.into_iter().map(LeaseInfo::from).filter(|lease| lease.state == LeaseState::Held));
            request.page_token = page.next_page_token;
            if request.page_token.is_empty() || held.len() > MAX_LISTED {
                break;
            }
        }
        let claims: Value = held.iter().take(MAX_LISTED).map(|lease| self.describe(lease)).collect();
        Ok(json!({"claims": claims, "complete": request.page_token.is_empty() && held.len() <= MAX_LISTED}))
    }
}
