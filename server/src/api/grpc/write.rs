//! `Release`, `Revoke`, `Put` and `Delete`: each asks for one change and returns its outcome.

use tenure_proto::{
    peer::v1::{Outcome, command::Kind as CommandKind, outcome::Kind as OutcomeKind},
    v1,
};
use tonic::{Request, Status};

use super::{Change, NoOutcome, Service, call::ChangeCall, lease_name, status, validate};

/// Returns the outcome of a change, or the error if it has none or was refused. The text names the lease as `lease`
/// does.
pub(super) fn accepted(outcome: Result<Outcome, NoOutcome>, lease: &str) -> Result<OutcomeKind, Status> {
    match outcome.map_err(|none| none.into_status(lease))?.kind {
        Some(OutcomeKind::Refused(refusal)) => Err(status::refused(refusal, lease)),
        kind => kind.ok_or_else(status::unknown_answer),
    }
}

pub(in crate::api) async fn release(
    service: &Service,
    request: Request<v1::ReleaseRequest>,
) -> Result<v1::ReleaseResponse, Status> {
    let ChangeCall { command, by, timeout } = service.begin_change(request, validate::release)?;
    let lease = lease_name(command.key.as_ref());
    match accepted(service.change(&by, CommandKind::Release(command).into(), timeout).await, &lease)? {
        OutcomeKind::Released(released) => Ok(v1::ReleaseResponse {
            header: service.header_showing(released.lease.as_ref()),
            outcome: released.outcome,
            lease: released.lease,
        }),
        _ => Err(status::unknown_answer()),
    }
}

pub(in crate::api) async fn revoke(
    service: &Service,
    request: Request<v1::RevokeRequest>,
) -> Result<v1::RevokeResponse, Status> {
    let ChangeCall { mut command, by, timeout } = service.begin_change(request, validate::revoke)?;
    if command.token == 0 {
        // The command always names a token, so that sending it twice cannot end the next hold.
        service.parts.reads.barrier(timeout).await.map_err(|error| status::read(&error))?;
        let key = validate::trusted(command.key.clone().unwrap_or_default());
        let lease = service.parts.applied_state.table.read().get(&key);
        command.token = lease.filter(|lease| lease.holder.is_some()).map_or(0, |lease| lease.token);
    }
    let (token, lease) = (command.token, lease_name(command.key.as_ref()));
    match accepted(service.change(&by, CommandKind::Revoke(command).into(), timeout).await, &lease)? {
        OutcomeKind::Released(answer) => {
            let revoked_token = if answer.outcome() == v1::release_response::Outcome::Released { token } else { 0 };
            Ok(v1::RevokeResponse {
                header: service.header_showing(answer.lease.as_ref()),
                revoked_token,
                lease: answer.lease,
            })
        }
        _ => Err(status::unknown_answer()),
    }
}

pub(super) async fn put(service: &Service, request: Request<v1::PutRequest>) -> Result<v1::PutResponse, Status> {
    let dry_run = request.get_ref().validate_only;
    let convert = |request| validate::put(request, &service.parts.config.limits);
    let ChangeCall { mut command, by, timeout } = service.begin_change(request, convert)?;
    if let Some(hold) = command.hold.as_mut().filter(|hold| hold.request_id.is_empty()) {
        hold.request_id = service.mint_request_id();
    }
    let lease = lease_name(command.key.as_ref());
    let outcome = service.change(&by, Change { dry_run, ..CommandKind::Put(command).into() }, timeout).await;
    if matches!(outcome, Err(NoOutcome::OnlyTried)) {
        return Ok(v1::PutResponse { header: service.header(), lease: None });
    }
    match accepted(outcome, &lease)? {
        OutcomeKind::Ended(ended) => Err(status::hold_ended(&ended, &lease)),
        OutcomeKind::Put(lease) => {
            Ok(v1::PutResponse { header: service.header_showing(Some(&lease)), lease: Some(lease) })
        }
        _ => Err(status::unknown_answer()),
    }
}

pub(super) async fn delete(
    service: &Service,
    request: Request<v1::DeleteRequest>,
) -> Result<v1::DeleteResponse, Status> {
    let ChangeCall { command, by, timeout } = service.begin_change(request, validate::delete)?;
    let lease = lease_name(command.key.as_ref());
    match accepted(service.change(&by, CommandKind::Delete(command).into(), timeout).await, &lease)? {
        OutcomeKind::Deleted(lease) => Ok(v1::DeleteResponse { header: service.header(), lease: Some(lease) }),
        _ => Err(status::unknown_answer()),
    }
}
