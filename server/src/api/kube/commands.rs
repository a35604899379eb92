//! The changes of the Kubernetes API, translated for the function that decides those of all APIs.

use tenure_kube::store::{self, Decision, StoreError};
use tenure_lease::Outcome;

use super::{
    errors,
    replica::{Caller, right},
};
use crate::{
    api::grpc::{Change, DEFAULT_TIMEOUT, NoOutcome, Service},
    storage::wire::whole::{command_to_wire, outcome_from_wire},
};

/// Has a change decided, and replicated unless it is a dry run.
pub(super) async fn change(
    service: &Service,
    caller: &Caller,
    change: store::Change<'_>,
) -> Result<Decision, StoreError> {
    service.check_serving().map_err(|status| errors::refusal(&status))?;
    let command = command_to_wire(&change.command).ok_or_else(|| StoreError::Invalid("no such command".to_owned()))?;
    let needs: Vec<_> = change.needs.iter().map(right).collect();
    let change = Change { command, needs: &needs, edits_hold: change.edits_hold, dry_run: change.dry_run };
    match service.change(&caller.0.by, change, DEFAULT_TIMEOUT).await {
        Ok(outcome) => outcome_from_wire(outcome).map(Decision::Outcome).ok_or_else(|| {
            StoreError::Unknown("the Raft leader sent a response that this replica does not understand".to_owned())
        }),
        Err(NoOutcome::RightMissing(need, status)) => {
            Ok(Decision::RightMissing { need, missing: status.message().to_owned() })
        }
        Err(NoOutcome::OnlyTried) => Ok(Decision::OnlyTried),
        Err(NoOutcome::Refused(refusal)) => Ok(Decision::Outcome(Outcome::Refused(refusal))),
        Err(NoOutcome::Busy(status)) => Err(errors::refusal(&status)),
        Err(NoOutcome::Submit(error)) => Err(errors::submit(&error)),
    }
}
