//! `Abandon`: ends the requests of a process that has died.

use tenure_lease::RequestKey;
use tenure_proto::{
    peer::v1::{self as peer, command::Kind as CommandKind, outcome::Kind as OutcomeKind},
    v1,
};
use tonic::{Request, Status};

use super::{
    Author, Change, Service,
    call::{Call, Guarded, of_lease},
    status, validate,
    write::accepted,
};
use crate::api::access::{Need, Permissions, Verb};

impl Guarded for v1::AbandonRequest {
    fn check(&self, permissions: &Permissions) -> Result<(), Status> {
        self.items
            .iter()
            .try_for_each(|item| permissions.refuse_early(&of_lease(Verb::Acquire, &item.namespace, &item.name)))
    }
}

pub(super) async fn abandon(
    service: &Service,
    request: Request<v1::AbandonRequest>,
) -> Result<v1::AbandonResponse, Status> {
    let Call { request, timeout, router, permissions, .. } = service.begin(request)?;
    let command = validate::abandon(request)?;
    if command.items.is_empty() {
        return Ok(v1::AbandonResponse { header: service.header(), ..Default::default() });
    }
    let keys: Vec<peer::Key> = command.items.iter().filter_map(|item| item.key.clone()).collect();
    let needs: Vec<Need<'_>> = keys.iter().map(|key| of_lease(Verb::Acquire, &key.namespace, &key.name)).collect();
    let principal = permissions.principal().map(|principal| &principal.name);
    let key_of = |item: &peer::abandon::Item| {
        let key = validate::trusted(item.key.clone().unwrap_or_default());
        (RequestKey::of(&key, &item.holder, &item.request_id, principal), key.namespace)
    };
    let requests: Vec<_> = command.items.iter().map(key_of).collect();
    let by = Author { permissions, router, caller: None };
    let change = Change { needs: &needs, ..CommandKind::Abandon(command).into() };
    let OutcomeKind::Abandoned(mut abandoned) = accepted(service.change(&by, change, timeout).await, "")? else {
        return Err(status::unknown_answer());
    };
    // The leases are handed over already, so this read delays nobody.
    if service.parts.reads.barrier(timeout).await.is_ok() {
        let table = service.parts.applied_state.table.read();
        abandoned.never_granted =
            requests.iter().map(|(request, namespace)| table.has_ended_ungranted(namespace, *request)).collect();
    }
    Ok(v1::AbandonResponse { header: service.header(), ..abandoned })
}
