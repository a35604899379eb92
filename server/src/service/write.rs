//! `Release`, `Revoke`, `Put` and `Delete`: each submits one command and returns its outcome.

use tenure_proto::{
    peer::v1::{Key, Outcome, command::Kind as CommandKind, outcome::Kind as OutcomeKind},
    v1,
};
use tonic::{Request, Status};

use super::{
    Service,
    call::{Call, of_lease},
    lease_name, status, submit, validate,
};
use crate::access::{Need, Verb};

fn of_key(verb: Verb, key: &Key) -> Need<'_> {
    of_lease(verb, &key.namespace, &key.name)
}

pub(super) async fn release(
    service: &Service,
    request: Request<v1::ReleaseRequest>,
) -> Result<v1::ReleaseResponse, Status> {
    let Call { request, timeout, router, permissions, .. } = service.begin(request)?;
    let release = validate::release(request)?;
    let lease = lease_name(release.key.as_ref());
    let (key, token) = (release.key.clone().unwrap_or_default(), Some(release.token).filter(|token| *token != 0));
    let Outcome { kind } = submit(&router, validate::command(CommandKind::Release(release)), timeout).await?;
    match kind {
        Some(OutcomeKind::Released(released)) => {
            let need = of_key(Verb::Acquire, &key);
            permissions.record_change(&need, released.outcome().as_str_name(), |record| record.token = token);
            Ok(v1::ReleaseResponse {
                header: service.header_showing(released.lease.as_ref()),
                outcome: released.outcome,
                lease: released.lease,
            })
        }
        Some(OutcomeKind::Refused(refusal)) => Err(status::refused(refusal, &lease)),
        _ => Err(status::unknown_answer()),
    }
}

pub(super) async fn revoke(
    service: &Service,
    request: Request<v1::RevokeRequest>,
) -> Result<v1::RevokeResponse, Status> {
    let Call { request, timeout, router, permissions, .. } = service.begin(request)?;
    let mut revoke = validate::revoke(request)?;
    let key = revoke.key.clone().unwrap_or_default();
    if revoke.token == 0 {
        // The command always names a token, so that sending it twice cannot end the next hold.
        service.parts.reads.barrier(timeout).await.map_err(|error| status::read(&error))?;
        let lease = service.parts.applied_state.table.read().get(&validate::trusted(key.clone()));
        revoke.token = lease.filter(|lease| lease.holder.is_some()).map_or(0, |lease| lease.token);
    }
    let token = revoke.token;
    match submit(&router, validate::command(CommandKind::Revoke(revoke)), timeout).await?.kind {
        Some(OutcomeKind::Released(answer)) => {
            let revoked = (answer.outcome() == v1::release_response::Outcome::Released).then_some(token);
            let outcome = if revoked.is_some() { "REVOKED" } else { "NOT_HOLDER" };
            permissions.record_change(&of_key(Verb::Revoke, &key), outcome, |record| record.token = revoked);
            let header = service.header_showing(answer.lease.as_ref());
            Ok(v1::RevokeResponse { header, revoked_token: revoked.unwrap_or(0), lease: answer.lease })
        }
        Some(OutcomeKind::Refused(refusal)) => Err(status::refused(refusal, &lease_name(Some(&key)))),
        _ => Err(status::unknown_answer()),
    }
}

pub(super) async fn put(service: &Service, request: Request<v1::PutRequest>) -> Result<v1::PutResponse, Status> {
    let Call { request, timeout, router, permissions, .. } = service.begin(request)?;
    let validate_only = request.validate_only;
    let mut put = validate::put(request, &service.parts.config.limits)?;
    if validate_only {
        return Ok(v1::PutResponse { header: service.header(), lease: None });
    }
    if let Some(hold) = put.hold.as_mut().filter(|hold| hold.request_id.is_empty()) {
        hold.request_id = service.mint_request_id();
    }
    let lease = lease_name(put.key.as_ref());
    let key = put.key.clone().unwrap_or_default();
    let grants = put.hold.is_some();
    let Outcome { kind } = submit(&router, validate::command(CommandKind::Put(put)), timeout).await?;
    match kind {
        Some(OutcomeKind::Ended(ended)) => Err(status::hold_ended(&ended, &lease)),
        Some(OutcomeKind::Put(lease)) => {
            permissions.record_change(&of_key(Verb::Put, &key), if grants { "GRANTED" } else { "PUT" }, |record| {
                record.revision = Some(lease.revision);
                record.token = grants.then_some(lease.token);
            });
            Ok(v1::PutResponse { header: service.header_showing(Some(&lease)), lease: Some(lease) })
        }
        Some(OutcomeKind::Refused(refusal)) => Err(status::refused(refusal, &lease)),
        _ => Err(status::unknown_answer()),
    }
}

pub(super) async fn delete(
    service: &Service,
    request: Request<v1::DeleteRequest>,
) -> Result<v1::DeleteResponse, Status> {
    let Call { request, timeout, router, permissions, .. } = service.begin(request)?;
    let verb = if request.force { Verb::Revoke } else { Verb::Delete };
    let delete = validate::delete(request)?;
    let lease = lease_name(delete.key.as_ref());
    let key = delete.key.clone().unwrap_or_default();
    let Outcome { kind } = submit(&router, validate::command(CommandKind::Delete(delete)), timeout).await?;
    match kind {
        Some(OutcomeKind::Deleted(lease)) => {
            permissions.record_change(&of_key(verb, &key), "DELETED", |record| record.revision = Some(lease.revision));
            Ok(v1::DeleteResponse { header: service.header(), lease: Some(lease) })
        }
        Some(OutcomeKind::Refused(refusal)) => Err(status::refused(refusal, &lease)),
        _ => Err(status::unknown_answer()),
    }
}
