//! What revocations and forced deletes mean for each hold. Most of them give nobody a right to the lease: only a holder
//! that is declared dead is not waited for.

use super::{
    Hold, Op,
    holds::{Holds, hold, keep_earliest},
    namespace,
};
use crate::history::{Call, EndReason, Outcome, QUARANTINE_HOLDER, ReleaseOutcome};

pub(super) fn learn<'h>(holds: &mut Holds<'h>, ops: &[Op<'h>]) {
    for op in ops.iter().filter(|op| !matches!(op.outcome, Some(Outcome::Refused { .. }))) {
        match &op.invoke.call {
            Call::Revoke { lease, token, holder_is_dead } => {
                learn_from_revoke(holds, op, lease, *token, *holder_is_dead)
            }
            Call::Delete { lease, force: true } => {
                for hold in met_by(holds, lease, op) {
                    keep_earliest(&mut hold.delete_requested, op.sent);
                    if is_identity(lease, hold.holder) {
                        keep_earliest(&mut hold.declared_dead, op.sent);
                    }
                }
            }
            _ => {}
        }
    }
    // A revoked hold needs no force to be deleted, and its deadline outlives that delete too.
    for op in ops.iter().filter(|op| !matches!(op.outcome, Some(Outcome::Refused { .. }))) {
        if let Call::Delete { lease, force: false } = &op.invoke.call {
            for hold in met_by(holds, lease, op).filter(|hold| hold.revoked_before.is_some()) {
                keep_earliest(&mut hold.delete_requested, op.sent);
            }
        }
    }
    for of_lease in holds.values_mut() {
        // A stand-in and a reclaim inherit the deadline of the hold before them, which ends with theirs.
        let mut next: Option<(&str, u64)> = None;
        for hold in of_lease.values_mut().rev() {
            if let Some((heir, declared)) = next
                && matches!(hold.reason, None | Some(EndReason::Revoked | EndReason::Reclaimed))
                && (heir == QUARANTINE_HOLDER || heir == hold.holder)
            {
                keep_earliest(&mut hold.declared_dead, declared);
            }
            next = hold.declared_dead.map(|declared| (hold.holder, declared));
        }
    }
}

fn learn_from_revoke<'h>(holds: &mut Holds<'h>, op: &Op<'h>, lease: &'h str, token: u64, holder_is_dead: bool) {
    let declare = |hold: &mut Hold<'_>| {
        if holder_is_dead || is_identity(lease, hold.holder) {
            keep_earliest(&mut hold.declared_dead, op.sent);
        }
    };
    if token == 0 {
        return met_by(holds, lease, op).for_each(declare);
    }
    let this = hold(holds, lease, token);
    declare(this);
    match op.outcome {
        Some(Outcome::Released { did: ReleaseOutcome::Released, .. }) if !holder_is_dead => {
            keep_earliest(&mut this.revoked_before, op.answered);
        }
        Some(Outcome::Released { .. }) => keep_earliest(&mut this.ended_before, op.answered),
        _ => {}
    }
}

/// Returns the holds that a call without a token may have met: those that were not granted after its answer.
fn met_by<'a, 'h>(holds: &'a mut Holds<'h>, lease: &str, op: &Op<'_>) -> impl Iterator<Item = &'a mut Hold<'h>> {
    let newest = if op.revision() == 0 { u64::MAX } else { op.revision() };
    holds.get_mut(lease).into_iter().flat_map(move |of_lease| of_lease.range_mut(..=newest).map(|(_, hold)| hold))
}

/// Tells whether a lease only shows that a node is alive. Such a lease excludes nobody, and is taken away at once. A
/// history has no labels, so it cannot show the identity lease of a kube-apiserver.
fn is_identity(lease: &str, holder: &str) -> bool {
    namespace(lease) == "kube-node-lease" || lease.strip_prefix("nodes/") == Some(holder)
}
