//! `Release`, `Report`, `Revoke`, `Yield`, `Complete`, `Put` and `Delete`: each asks for one change and returns its outcome.

use std::{mem::take, time::Duration};

use tenure_lease::{Refusal, quoted};
use tenure_proto::{
    peer::v1::{Key, Outcome, ReleasedOutcome, command::Kind as CommandKind, outcome::Kind as OutcomeKind},
    v1,
};
use tonic::{Request, Status};
use tonic_types::FieldViolation;

use super::{
    Change, NoOutcome, Service, call::ChangeCall, change::interrupted_token, lease_name, reports, status, validate,
};
use crate::storage::wire::{outcome::refusal_from_wire, public::duration_to_wire};

/// Returns the outcome of a change, or the error if it has none or was refused. The text names the lease as `lease`
/// does.
pub(super) fn accepted(outcome: Result<Outcome, NoOutcome>, lease: &str) -> Result<OutcomeKind, Status> {
    match outcome.map_err(|none| none.into_status(lease))?.kind {
        Some(OutcomeKind::Refused(refusal)) => Err(status::refused(refusal, lease)),
        kind => kind.ok_or_else(status::unknown_answer),
    }
}

/// Returns the outcome of a change that ends the hold of anybody, like [`accepted`]. Only a placeholder withstands it.
fn ended_by_others(outcome: Result<Outcome, NoOutcome>, lease: &str) -> Result<OutcomeKind, Status> {
    if let Ok(Outcome { kind: Some(OutcomeKind::Refused(refusal)) }) = &outcome
        && let Some(Refusal::HeldByAnother { .. }) = refusal_from_wire(refusal.clone())
    {
        let text =
            format!("nothing was changed: lease {lease} is shared; list its subleases, and specify each of them");
        return Err(status::LEASE_IS_SHARED.status(text));
    }
    accepted(outcome, lease)
}

/// Returns the token, or for 0 that of the present hold. A command always names one, so that sending it twice cannot hit
/// the next hold.
async fn token_or_present(service: &Service, token: u64, key: &Option<Key>, timeout: Duration) -> Result<u64, Status> {
    if token != 0 {
        return Ok(token);
    }
    service.parts.reads.barrier(timeout).await.map_err(|error| status::read(&error))?;
    let lease = service.parts.applied_state.table.read().get(&validate::trusted(key.clone().unwrap_or_default()));
    Ok(lease.filter(|lease| lease.holder.is_some()).map_or(0, |lease| lease.token))
}

/// Returns the token that a revocation or a yield has hit, or 0. `named` is that of the request, and `sent` that of the
/// command. The table cannot compare the tokens of two copies, because it does not know which of them were looked up.
fn token_hit(answer: &ReleasedOutcome, named: u64, sent: u64, lease: &str) -> Result<u64, Status> {
    match interrupted_token(answer, sent) {
        hit if hit == 0 || named == 0 || hit == named => Ok(hit),
        _ => Err(status::refusal_status(Refusal::RequestMismatch, lease)),
    }
}

pub(in crate::api) async fn release(
    service: &Service,
    mut request: Request<v1::ReleaseRequest>,
) -> Result<v1::ReleaseResponse, Status> {
    request.get_mut().report = request.get_mut().report.take().or_else(|| reports::from_header(request.metadata()));
    let ChangeCall { command, by, timeout } = service.begin_change(request, validate::release)?;
    let (token, lease) = (command.token, lease_name(command.key.as_ref()));
    let outcome = accepted(service.change(&by, CommandKind::Release(command).into(), timeout).await, &lease)?;
    let OutcomeKind::Released(released) = outcome else { return Err(status::unknown_answer()) };
    let mut released_ago = None;
    if token != 0 && released.outcome() == v1::release_response::Outcome::AlreadyReleased {
        // This replica may not have applied the first release yet.
        service.parts.reads.barrier(timeout).await.map_err(|error| status::read(&error))?;
        released_ago = service.parts.applied_state.table.read().released_ago_ms(token).map(duration_to_wire);
    }
    let header = service.header_showing(released.lease.as_ref());
    Ok(v1::ReleaseResponse { header, outcome: released.outcome, lease: released.lease, released_ago })
}

pub(super) async fn report(
    service: &Service,
    request: Request<v1::ReportRequest>,
) -> Result<v1::ReportResponse, Status> {
    let ChangeCall { command, by, timeout } = service.begin_change(request, validate::report)?;
    let lease = lease_name(command.key.as_ref());
    accepted(service.change(&by, CommandKind::Report(command).into(), timeout).await, &lease)?;
    Ok(v1::ReportResponse { header: service.header() })
}

pub(in crate::api) async fn revoke(
    service: &Service,
    mut request: Request<v1::RevokeRequest>,
) -> Result<v1::RevokeResponse, Status> {
    let request_id = take(&mut request.get_mut().request_id);
    let ChangeCall { mut command, by, timeout } = service.begin_change(request, validate::revoke)?;
    let named = command.token;
    command.token = token_or_present(service, named, &command.key, timeout).await?;
    let (token, lease) = (command.token, lease_name(command.key.as_ref()));
    let change = Change::once(CommandKind::Revoke(command), request_id);
    match ended_by_others(service.change(&by, change, timeout).await, &lease)? {
        OutcomeKind::Released(answer) => Ok(v1::RevokeResponse {
            header: service.header_showing(answer.lease.as_ref()),
            revoked_token: token_hit(&answer, named, token, &lease)?,
            lease: answer.lease,
        }),
        _ => Err(status::unknown_answer()),
    }
}

pub(in crate::api) async fn request_yield(
    service: &Service,
    mut request: Request<v1::YieldRequest>,
) -> Result<v1::YieldResponse, Status> {
    let request_id = take(&mut request.get_mut().request_id);
    let ChangeCall { mut command, by, timeout } = service.begin_change(request, validate::ask_to_yield)?;
    let named = command.token;
    command.token = token_or_present(service, named, &command.key, timeout).await?;
    let (token, successor, lease) = (command.token, command.successor.clone(), lease_name(command.key.as_ref()));
    let change = Change::once(CommandKind::Yield(command), request_id);
    match ended_by_others(service.change(&by, change, timeout).await, &lease)? {
        OutcomeKind::Released(answer) => Ok(v1::YieldResponse {
            header: service.header_showing(answer.lease.as_ref()),
            yielding_token: token_hit(&answer, named, token, &lease)?,
            lease: answer.lease,
        }),
        OutcomeKind::Denied(shard) if shard.shards != 0 => {
            let rule = "successor must be empty for a shard, because its group chooses the next worker";
            Err(status::invalid(vec![FieldViolation::new("successor", rule)]))
        }
        OutcomeKind::Denied(_) => Err(status::NO_SUCH_WAITER.with(
            format!(
                "nothing was changed: successor {} is not waiting for lease {lease}, or several users are waiting \
                 under that name",
                quoted(&successor)
            ),
            [("successor", successor)],
        )),
        _ => Err(status::unknown_answer()),
    }
}

pub(super) async fn complete(
    service: &Service,
    request: Request<v1::CompleteRequest>,
) -> Result<v1::CompleteResponse, Status> {
    let ChangeCall { command, by, timeout } = service.begin_change(request, validate::complete)?;
    let lease = lease_name(command.key.as_ref());
    match accepted(service.change(&by, CommandKind::Complete(command).into(), timeout).await, &lease)? {
        OutcomeKind::Put(lease) => {
            Ok(v1::CompleteResponse { header: service.header_showing(Some(&lease)), lease: Some(lease) })
        }
        OutcomeKind::Ended(ended) => {
            let (token, reason) = (ended.token, ended.reason().as_str_name());
            Err(status::HOLD_ENDED.with(
                format!("the run was not completed: token {token} does not hold lease {lease} ({reason})"),
                [("token", token.to_string()), ("reason", reason.to_owned())],
            ))
        }
        OutcomeKind::Denied(_) => {
            let rule =
                "token belongs to a grant without a scheduled time: acquire the lease with due_time to start a run";
            Err(status::invalid(vec![FieldViolation::new("token", rule)]))
        }
        _ => Err(status::unknown_answer()),
    }
}

pub(super) async fn put(service: &Service, mut request: Request<v1::PutRequest>) -> Result<v1::PutResponse, Status> {
    let request_id = take(&mut request.get_mut().request_id);
    let dry_run = request.get_ref().validate_only;
    let convert = |request| validate::put(request, &service.parts.config.limits);
    let ChangeCall { mut command, by, timeout } = service.begin_change(request, convert)?;
    if let Some(hold) = command.hold.as_mut().filter(|hold| hold.request_id.is_empty()) {
        hold.request_id = if request_id.is_empty() { service.mint_request_id() } else { request_id.clone() };
    }
    let lease = lease_name(command.key.as_ref());
    let outcome =
        service.change(&by, Change { dry_run, ..Change::once(CommandKind::Put(command), request_id) }, timeout).await;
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

pub(in crate::api) async fn delete(
    service: &Service,
    mut request: Request<v1::DeleteRequest>,
) -> Result<v1::DeleteResponse, Status> {
    let request_id = take(&mut request.get_mut().request_id);
    let ChangeCall { command, by, timeout } = service.begin_change(request, validate::delete)?;
    let lease = lease_name(command.key.as_ref());
    let change = Change::once(CommandKind::Delete(command), request_id);
    match ended_by_others(service.change(&by, change, timeout).await, &lease)? {
        OutcomeKind::Deleted(lease) => {
            Ok(v1::DeleteResponse { header: service.header_showing(Some(&lease)), lease: Some(lease) })
        }
        _ => Err(status::unknown_answer()),
    }
}
