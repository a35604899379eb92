//! The completion of a run. Like a renewal or a release, it takes effect before the expiries of its entry.
//!
//! **Invariant**: `done_until` never falls, and only a live token raises it. So a grant alone never uses a run up.

use crate::{
    EndReason, EventKind, Outcome, Refusal, Revoke,
    table::{ApplyContext, LeaseTable},
};

impl LeaseTable {
    pub(in crate::table) fn complete(&mut self, hold: &Revoke, context: &mut ApplyContext) -> Outcome {
        let Some(slot) = self.slot_for(&hold.key, hold.token) else { return Outcome::Refused(Refusal::NotFound) };
        // A repeat gets the same answer as the first command, even after the end of the hold.
        if self.hold_facts(&hold.key, hold.token).is_done {
            return Outcome::Put { lease: self.view(slot) };
        }
        let principal = context.sender.principal.as_ref();
        if self.tokens.get(hold.token, &self.slots) != Some(slot) || !self.may_use_hold(slot, principal) {
            let lost = self.lost(hold.token, Some(&hold.key), principal);
            return Outcome::Ended {
                token: hold.token,
                reason: lost.map_or(EndReason::WrongLease, |lost| lost.reason),
            };
        }
        let Some(due_time) = self.slots.cold(slot).rare().bid.terms.due_time else {
            return Outcome::Denied { lease: self.view(slot) };
        };
        let revision = self.next_revision();
        self.slots.hot_mut(slot).renew_revision = revision;
        let cold = self.slots.cold_mut(slot);
        cold.revision = revision;
        cold.change_rare(|rare| rare.complete(due_time));
        self.counts.completions += 1;
        self.record(context, EventKind::Updated, self.view(slot), None);
        self.settle(slot, None, context);
        Outcome::Put { lease: self.view(slot) }
    }
}
