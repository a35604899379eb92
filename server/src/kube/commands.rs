//! The commands of the Kubernetes API, on the same way to the raft leader as all others.

use std::sync::Arc;

use tenure_kube::store::{RequestKind, StoreError};
use tenure_lease::{Command, HoldChange, Lease, LeaseKey, Outcome, Replace};

use super::{errors, replica::Caller};
use crate::{
    access::{Need, Permissions, Verb},
    service::{DEFAULT_TIMEOUT, Service},
    wire::whole::{command_to_wire, outcome_from_wire},
    write::rules,
};

/// Has a command replicated, and records what it has changed.
pub(super) async fn submit(service: &Arc<Service>, caller: &Caller, command: Command) -> Result<Outcome, StoreError> {
    let call = &caller.0;
    let renews = matches!(&command, Command::Replace(replace) if only_renews(service, replace));
    if !renews {
        call.permissions.check_audit().map_err(|status| errors::refusal(&status))?;
        // An update was admitted as a renewal, because only its body tells what it is.
        if call.kind == RequestKind::Update {
            call.permissions.count_request().map_err(|status| errors::refusal(&status))?;
        }
    }
    let wire = command_to_wire(&command).ok_or_else(|| StoreError::Invalid("no such command".to_owned()))?;
    rules::check(&wire, &service.parts.config.limits).map_err(|violations| {
        let broken: Vec<String> = violations.into_iter().map(|violation| violation.description).collect();
        StoreError::Invalid(broken.join("; "))
    })?;
    let outcome = call.router.submit(wire, DEFAULT_TIMEOUT).await.map_err(|error| errors::submit(&error))?;
    let outcome = outcome_from_wire(outcome).ok_or_else(|| {
        StoreError::Unknown("the raft leader answered something that this replica does not understand".to_owned())
    })?;
    if let Outcome::Put { lease } | Outcome::Deleted { lease } = &outcome {
        if renews {
            call.permissions.count_renewals(1);
        } else {
            record(&call.permissions, &command, lease);
        }
    }
    Ok(outcome)
}

/// Tells whether a write renews a hold and leaves the labels and the annotations as they are.
fn only_renews(service: &Service, replace: &Replace) -> bool {
    let is_unedited = |lease: Arc<Lease>| lease.labels == replace.labels && lease.annotations == replace.annotations;
    matches!(replace.hold, HoldChange::Renew { .. })
        && service.parts.applied_state.table.read().get(&replace.key).is_some_and(is_unedited)
}

/// Writes a change into the audit, in the words of the gRPC API.
fn record(permissions: &Permissions, command: &Command, lease: &Lease) {
    let (key, verb, outcome) = match command {
        Command::Replace(replace) => match &replace.hold {
            HoldChange::Grant { .. } => (&replace.key, Verb::Acquire, "GRANTED"),
            HoldChange::Release => (&replace.key, Verb::Acquire, "RELEASED"),
            HoldChange::Keep | HoldChange::Renew { .. } => (&replace.key, Verb::Put, "PUT"),
        },
        Command::Delete(delete) => (&delete.key, if delete.force { Verb::Revoke } else { Verb::Delete }, "DELETED"),
        _ => return,
    };
    let LeaseKey { namespace, name } = key;
    let holder = lease.holder.as_deref().filter(|_| outcome == "GRANTED");
    let need = Need { verb, namespace: Some(namespace), name: Some(name), holder };
    permissions.record_change(&need, outcome, |record| {
        record.revision = Some(lease.renew_revision);
        record.token = holder.map(|_| lease.token);
    });
}
