//! The one way of a caller's change of a lease, whichever API has brought it: gRPC, JSON, Kubernetes or the console.
//!
//! An API only translates. [`Service::change`] checks rights, owner, limits and quotas, submits the command, and writes
//! the audit. Renewals by token have a shorter way (`renew.rs`), because one message has thousands of them.

use std::{sync::Arc, time::Duration};

use futures::{FutureExt as _, TryFutureExt as _};
use serde_json::json;
use tenure_lease::{EndReason, Refusal};
use tenure_proto::{
    peer::v1::{self as peer, Command, Outcome, command::Kind, outcome::Kind as OutcomeKind, replace::Hold},
    v1::{self, release_response::Outcome as Released},
};
use tonic::Status;

use super::{
    Service,
    call::{of_job, of_lease},
    lease_name, status, unfinished_upgrade, validate,
};
use crate::{
    api::access::{Need, Permissions, Verb},
    ports::admission::Caller,
    replica::write::{Router, SubmitError, rules},
    storage::wire::{format::WITH_WAITING, nature::Nature, outcome::refusal_from_wire},
};

/// The reason in the audit for a caller that has tried to use the hold of another.
pub(super) const HOLD_OF_ANOTHER: &str = "the lease is held by another user";

/// The caller in whose name commands are sent.
#[derive(Clone)]
pub(crate) struct Author {
    pub(crate) permissions: Permissions,
    pub(crate) router: Router,
    /// The connection, whose address the history records for a revocation or a yield request.
    pub(crate) caller: Option<Caller>,
}

/// A change that a caller asks for.
pub(crate) struct Change<'a> {
    pub(crate) command: Command,
    /// The rights that it needs, of which the first names it in the audit. If there are none, the command tells them.
    pub(crate) needs: &'a [Need<'a>],
    /// True if only the owner of the present hold may make it, although the lease table would let anybody.
    pub(crate) edits_hold: bool,
    /// True if it is only checked.
    pub(crate) dry_run: bool,
}

impl From<Kind> for Change<'_> {
    fn from(kind: Kind) -> Self {
        Self { command: kind.into(), needs: &[], edits_hold: false, dry_run: false }
    }
}

impl Change<'_> {
    /// Returns a change of which a copy with the same request id changes nothing. An empty id is none.
    pub(super) fn once(kind: Kind, request_id: String) -> Self {
        Self { command: Command { request_id, ..kind.into() }, needs: &[], edits_hold: false, dry_run: false }
    }
}

/// The reason for which a change has no outcome.
#[derive(Debug)]
pub(crate) enum NoOutcome {
    /// The caller lacks the right at this place among the needs.
    RightMissing(usize, Status),
    /// The change is a dry run, and nothing stands in its way.
    OnlyTried,
    /// The hold belongs to another user.
    Refused(Refusal),
    /// The caller sends too much, or the audit has no room.
    Busy(Status),
    Submit(SubmitError),
}

impl NoOutcome {
    /// Returns the error of the gRPC API. The text names the lease as `lease` does.
    pub(super) fn into_status(self, lease: &str) -> Status {
        match self {
            Self::RightMissing(_, status) | Self::Busy(status) => status,
            Self::OnlyTried => status::unknown_answer(),
            Self::Refused(refusal) => status::refusal_status(refusal, lease),
            Self::Submit(error) => status::submit(&error),
        }
    }
}

impl Service {
    /// Decides on a change, has it replicated, and records what came of it.
    pub(crate) async fn change(
        &self,
        by: &Author,
        mut change: Change<'_>,
        timeout: Duration,
    ) -> Result<Outcome, NoOutcome> {
        if interrupts_holder(&change.command) {
            let address = by.caller.as_ref().and_then(Caller::source).map(|source| source.to_string());
            change.command.client_address = address.unwrap_or_default();
        }
        let partner = self.partner_with_hold(&by.permissions, &change.command);
        self.admit(&by.permissions, &change, partner.is_some())?;
        if change.dry_run {
            return Err(NoOutcome::OnlyTried);
        }
        let audited = by.permissions.are_audited().then(|| Box::new(change.command.clone()));
        if !by.router.is_in_use(WITH_WAITING) {
            // The box keeps the future of every other change small.
            Box::pin(self.adapt_to_unfinished_upgrade(&mut change.command, timeout)).await?;
        }
        let as_partner = partner.map(|owner| by.router.in_the_name_of(&owner));
        let outcome = as_partner.as_ref().unwrap_or(&by.router).submit(change.command, timeout).await;
        if let Some(command) = audited {
            match Needs::of(&command, change.needs).iter().next() {
                Some(need) if self.uses_token_of_another(&by.permissions, &command) => {
                    by.permissions.record_refusal(need, HOLD_OF_ANOTHER);
                }
                _ => record(&by.permissions, &command, change.needs, &outcome),
            }
        }
        outcome.map_err(NoOutcome::Submit)
    }

    async fn adapt_to_unfinished_upgrade(&self, command: &mut Command, timeout: Duration) -> Result<(), NoOutcome> {
        if unfinished_upgrade::takes_away(command) || !command.request_id.is_empty() {
            // A replica that is only behind must not drop the id. A new cluster serves reads before it has a version.
            let current =
                self.parts.reads.barrier(timeout).and_then(|_| self.parts.applied_state.until_served().map(Ok));
            if !matches!(tokio::time::timeout(timeout, current).await, Ok(Ok(()))) {
                return Err(NoOutcome::Submit(SubmitError::NoLeader(timeout)));
            }
        }
        let table = self.parts.applied_state.table.read();
        if table.version() >= WITH_WAITING {
            return Ok(());
        }
        unfinished_upgrade::adapt(command, &table).map_err(NoOutcome::Submit)
    }

    /// Tells whether a command names a token that only another user may use. The lease table answers it much like a token
    /// that has ended, so the outcome does not tell.
    fn uses_token_of_another(&self, permissions: &Permissions, command: &Command) -> bool {
        let Some(
            Kind::Release(peer::Release { key: Some(key), token, .. })
            | Kind::Complete(peer::Complete { key: Some(key), token, .. }),
        ) = &command.kind
        else {
            return false;
        };
        let (key, table) = (validate::trusted(key.clone()), self.parts.applied_state.table.read());
        permissions.principal().is_some_and(|principal| table.is_of_another(&key, *token, &principal.name))
    }

    /// Checks everything that this replica decides by itself, and records a refusal.
    fn admit(&self, permissions: &Permissions, change: &Change<'_>, shares_hold: bool) -> Result<(), NoOutcome> {
        let needs = Needs::of(&change.command, change.needs);
        for (place, need) in needs.iter().enumerate() {
            permissions.check(need).map_err(|status| NoOutcome::RightMissing(place, status))?;
        }
        let refuse = |why: &str| needs.iter().take(1).for_each(|need| permissions.record_refusal(need, why));
        if !only_keeps_or_ends_hold(&change.command, &needs) {
            permissions.check_audit().map_err(NoOutcome::Busy)?;
            permissions.count_request().inspect_err(|status| refuse(status.message())).map_err(NoOutcome::Busy)?;
        }
        if let Err(violations) = rules::check(&change.command, &self.parts.config.limits) {
            let error = SubmitError::Invalid(violations);
            refuse(status::submit(&error).message());
            return Err(NoOutcome::Submit(error));
        }
        // A dry run does not reach the lease table, which would refuse the same.
        let uses_hold = change.edits_hold
            || (change.dry_run && !matches!(hold_change(&change.command), None | Some(Hold::Keep(_))));
        if uses_hold
            && !shares_hold
            && let Some(refusal) = self.hold_of_another(permissions, &change.command)
        {
            refuse(HOLD_OF_ANOTHER);
            return Err(NoOutcome::Refused(refusal));
        }
        Ok(())
    }

    /// Returns the user who has the live hold of a command's lease, if that is another one behind the caller's front
    /// proxy. These share their holds, because in a coordinated election one grants and another renews. The command has
    /// no effect if the hold changes after this look.
    fn partner_with_hold(&self, permissions: &Permissions, command: &Command) -> Option<Arc<str>> {
        let caller = permissions.principal().filter(|_| hold_change(command).is_some())?;
        let partners = caller.front_proxy()?;
        let Refusal::HeldByAnother { token, .. } = self.hold_of_another(permissions, command)? else { return None };
        let key = validate::trusted(Nature::of(command).key?.clone());
        let holds = self.parts.applied_state.table.read().recent_holds(&key);
        holds.into_iter().find(|hold| hold.token == token)?.principal.filter(|owner| owner.starts_with(partners))
    }

    /// Returns the refusal for a command about a lease whose live hold belongs to another user. The command names the
    /// revision of the lease that it was made for, so it has no effect if the hold changes after this look.
    fn hold_of_another(&self, permissions: &Permissions, command: &Command) -> Option<Refusal> {
        let (principal, key) = (&permissions.principal()?.name, validate::trusted(Nature::of(command).key?.clone()));
        let table = self.parts.applied_state.table.read();
        let lease = table.get(&key)?;
        let left_ms = lease.deadline.filter(|deadline| *deadline >= table.clock())?.remaining_at(table.clock());
        let lost = table.lost(lease.token, None, Some(principal));
        lost.filter(|lost| !matches!(lost.reason, EndReason::Preempted | EndReason::Revoked))?;
        Some(Refusal::HeldByAnother { holder: lease.holder.clone()?, token: lease.token, left_ms })
    }
}

/// The rights that a change needs.
enum Needs<'a> {
    Given(&'a [Need<'a>]),
    OfCommand([Option<Need<'a>>; 2]),
}

impl<'a> Needs<'a> {
    fn of(command: &'a Command, given: &'a [Need<'a>]) -> Self {
        if !given.is_empty() {
            return Self::Given(given);
        }
        let (namespace, name) = Nature::of(command).key.map_or(("", ""), |key| (&*key.namespace, &*key.name));
        let need = |verb| Some(of_lease(verb, namespace, name));
        let acquire = |holder: &'a str| Some(Need { holder: Some(holder), ..of_lease(Verb::Acquire, namespace, name) });
        Self::OfCommand(match &command.kind {
            Some(Kind::Acquire(it)) => [acquire(&it.holder), None],
            Some(Kind::Release(_) | Kind::Report(_) | Kind::SetData(_) | Kind::Complete(_)) => {
                [need(Verb::Acquire), None]
            }
            Some(Kind::Put(it)) => [need(Verb::Put), it.hold.as_ref().and_then(|hold| acquire(&hold.holder))],
            Some(Kind::Replace(peer::Replace { hold: Some(Hold::Grant(it)), .. })) => {
                [acquire(&it.holder), need(Verb::Put)]
            }
            Some(Kind::Replace(_)) => [need(Verb::Put), need(Verb::Acquire)],
            Some(Kind::Delete(it)) => [need(if it.force { Verb::Revoke } else { Verb::Delete }), None],
            Some(Kind::Revoke(_) | Kind::Yield(_)) => [need(Verb::Revoke), None],
            Some(Kind::UpdateJob(it)) => [Some(of_job(it.action(), namespace, name, &it.runner)), None],
            // No API sends these without their needs. They need the right of those who own the cluster, so that a mistake
            // opens nothing.
            Some(
                Kind::Renew(_)
                | Kind::Abandon(_)
                | Kind::Detach(_)
                | Kind::KeepSession(_)
                | Kind::SetLimits(_)
                | Kind::Bootstrap(_),
            )
            | None => [Some(Need { verb: Verb::Members, namespace: None, name: None, holder: None }), None],
        })
    }

    fn iter(&self) -> impl Iterator<Item = &Need<'a>> {
        let (given, derived) = match self {
            Self::Given(needs) => (*needs, &[][..]),
            Self::OfCommand(needs) => (&[][..], &needs[..]),
        };
        given.iter().chain(derived.iter().flatten())
    }
}

const fn interrupts_holder(command: &Command) -> bool {
    matches!(command.kind, Some(Kind::Revoke(_) | Kind::Yield(_) | Kind::Delete(peer::Delete { force: true, .. })))
}

/// Returns the token on which a revocation or a yield request has taken effect, or 0. `sent` is that of its command.
pub(super) fn interrupted_token(answer: &peer::ReleasedOutcome, sent: u64) -> u64 {
    match (answer.outcome(), answer.token) {
        (Released::Released, 0) => sent,
        (_, token) => token,
    }
}

fn hold_change(command: &Command) -> Option<&Hold> {
    if let Some(Kind::Replace(replace)) = &command.kind { replace.hold.as_ref() } else { None }
}

/// Tells whether a change renews, completes or releases a hold and does nothing else. Those are refused last.
fn only_keeps_or_ends_hold(command: &Command, needs: &Needs<'_>) -> bool {
    let keeps_or_ends = matches!(command.kind, Some(Kind::Release(_) | Kind::Abandon(_) | Kind::Complete(_)))
        || matches!(hold_change(command), Some(Hold::Renew(_) | Hold::Release(_)));
    keeps_or_ends && needs.iter().all(|need| need.verb == Verb::Acquire)
}

/// Records a grant, also one that came later from the queue.
pub(super) fn record_grant(permissions: &Permissions, need: &Need<'_>, token: u64, request_id: &str) {
    permissions
        .record_change(need, "GRANTED", |record| (record.token, record.request_id) = (Some(token), Some(request_id)));
}

/// Writes the outcome of a command into the audit.
fn record(permissions: &Permissions, command: &Command, needs: &[Need<'_>], outcome: &Result<Outcome, SubmitError>) {
    let needs = Needs::of(command, needs);
    let Some(need) = needs.iter().next() else { return };
    let outcome = match outcome {
        Ok(Outcome { kind: Some(outcome) }) => outcome,
        Err(error @ SubmitError::Invalid(_)) => {
            return permissions.record_refusal(need, status::submit(error).message());
        }
        Ok(_) | Err(_) => return,
    };
    let OutcomeKind::Refused(refusal) = outcome else { return record_effect(permissions, command, &needs, outcome) };
    if let Some(refusal) = refusal_from_wire(refusal.clone()).filter(stops_the_caller) {
        permissions
            .record_refusal(need, status::refusal_status(refusal, &lease_name(Nature::of(command).key)).message());
    }
}

fn record_effect(permissions: &Permissions, command: &Command, needs: &Needs<'_>, outcome: &OutcomeKind) {
    let (Some(need), Some(kind)) = (needs.iter().next(), &command.kind) else { return };
    let result = match kind {
        Kind::Release(peer::Release { result, .. }) | Kind::Complete(peer::Complete { result, .. }) => result.as_ref(),
        _ => None,
    };
    let changed = |outcome: &str, token: Option<u64>, revision: Option<u64>| {
        permissions.record_change(need, outcome, |record| {
            (record.token, record.revision) = (token, revision);
            record.result = result.map(|it| json!({"failed": it.failed, "code": it.code, "message": it.message}));
        });
    };
    match (kind, outcome) {
        (Kind::Acquire(it), OutcomeKind::Granted(peer::LeaseOutcome { lease: Some(lease), .. })) => {
            record_grant(permissions, need, lease.token, &it.request_id);
        }
        (Kind::Acquire(it), OutcomeKind::Denied(lease)) if it.reclaim && lease.holder == it.holder => {
            permissions.record_refusal(need, HOLD_OF_ANOTHER);
        }
        (Kind::Release(it), OutcomeKind::Released(answer)) => {
            let lives = |lease: &v1::Lease| lease.token == it.token && lease.state() == v1::lease::State::Held;
            if answer.outcome() == Released::NotHolder && answer.lease.as_ref().is_some_and(lives) {
                return permissions.record_refusal(need, HOLD_OF_ANOTHER);
            }
            changed(answer.outcome().as_str_name(), Some(it.token).filter(|token| *token != 0), None);
        }
        (Kind::Abandon(it), OutcomeKind::Abandoned(response)) => {
            for ((need, item), outcome) in needs.iter().zip(&it.items).zip(response.outcomes()) {
                let outcome = if outcome == Released::Released { "ABANDONED" } else { outcome.as_str_name() };
                permissions.record_change(need, outcome, |record| record.request_id = Some(&item.request_id));
            }
        }
        (Kind::Revoke(it), OutcomeKind::Released(answer)) if answer.outcome() == Released::Released => {
            changed("REVOKED", Some(interrupted_token(answer, it.token)), None);
        }
        (Kind::Yield(it), OutcomeKind::Released(answer)) if answer.outcome() == Released::Released => {
            changed("ASKED_TO_YIELD", Some(interrupted_token(answer, it.token)), None);
        }
        (Kind::Revoke(_) | Kind::Yield(_), OutcomeKind::Released(_)) => changed("NOT_HOLDER", None, None),
        (Kind::Complete(it), OutcomeKind::Put(_)) => changed("COMPLETED", Some(it.token), None),
        (Kind::UpdateJob(it), OutcomeKind::Job(answer)) if answer.changed => {
            changed(
                &format!("JOB_{}", it.action().as_str_name()),
                None,
                answer.lease.as_ref().map(|lease| lease.revision),
            );
        }
        (Kind::SetData(it), OutcomeKind::Done(_)) => changed("DATA_SET", Some(it.token), None),
        (Kind::Put(it), OutcomeKind::Put(lease)) if it.hold.is_some() => {
            changed("GRANTED", Some(lease.token), Some(lease.revision));
        }
        (_, OutcomeKind::Put(lease)) => changed("PUT", None, Some(lease.revision)),
        (Kind::Replace(it), OutcomeKind::Replaced(lease)) => match it.hold {
            Some(Hold::Grant(_)) => changed("GRANTED", Some(lease.token), Some(lease.renew_revision)),
            Some(Hold::Release(_)) => changed("RELEASED", None, Some(lease.renew_revision)),
            _ if only_keeps_or_ends_hold(command, needs) => permissions.count_renewals(1),
            _ => changed("PUT", None, Some(lease.renew_revision)),
        },
        (_, OutcomeKind::Deleted(lease)) => changed("DELETED", None, Some(lease.revision)),
        (_, OutcomeKind::Removed(lease)) => changed("DELETED", None, Some(lease.renew_revision)),
        // A request that waits, finds the lease held or is repeated after its end has changed nothing.
        _ => {}
    }
}

/// Tells whether a limit or the hold of another has stopped a command. The other refusals say that a condition of the
/// caller's own is not met, or that it should send the command again.
const fn stops_the_caller(refusal: &Refusal) -> bool {
    match refusal {
        Refusal::QuotaExceeded { .. }
        | Refusal::NamespaceFull { .. }
        | Refusal::QueueFull { .. }
        | Refusal::TooManyEnded { .. }
        | Refusal::HeldByAnother { .. }
        | Refusal::WaitedFor { .. }
        | Refusal::InUse { .. } => true,
        Refusal::Inert
        | Refusal::NotBootstrapped
        | Refusal::NotFound
        | Refusal::AlreadyExists
        | Refusal::RevisionMismatch { .. }
        | Refusal::Changed { .. }
        | Refusal::RequestMismatch => false,
    }
}
