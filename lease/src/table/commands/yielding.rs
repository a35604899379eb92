//! Yields: a time after which a hold is not renewed any more.
//!
//! **Invariant**: a yield neither ends a hold nor moves its deadline, so it is safe for a holder that never hears of it.

use crate::{
    EventKind, LeaseTime, Refusal, ReleaseOutcome,
    engine::{Command, Outcome, Yield},
    table::{
        ApplyContext, LeaseTable,
        index::slots::{Mark, Slot},
    },
};

impl LeaseTable {
    pub(in crate::table) fn ask_to_yield(&mut self, hold: &Yield, context: &mut ApplyContext) -> Outcome {
        let Some(slot) = self.slot_for(&hold.key, hold.token) else { return Outcome::Refused(Refusal::NotFound) };
        self.expire_on_touch(slot, context);
        if let Some(refusal) = self.placeholder_stays(slot, hold.token) {
            return Outcome::Refused(refusal);
        }
        if self.tokens.get(hold.token, &self.slots) != Some(slot) {
            return Outcome::Released { outcome: ReleaseOutcome::NotHolder, lease: Some(self.view(slot)) };
        }
        let queue = self.granted_by(slot);
        if hold.successor.as_deref().is_some_and(|successor| !self.name_successor(slot, successor)) {
            return Outcome::NoSuchWaiter { lease: self.view(slot) };
        }
        self.begin_yield(slot, hold.drain_ms, context);
        self.settle(queue, None, context);
        Outcome::Yielding { lease: self.view(slot) }
    }

    /// Makes a hold yield after the drain time, as a change of its own, unless it yields by then already. Without a
    /// drain time, that of the holder counts, or else its duration, within which it has renewed and so heard of it.
    pub(in crate::table) fn begin_yield(&mut self, slot: Slot, drain_ms: Option<u32>, context: &mut ApplyContext) {
        let rare = *self.slots.cold(slot).rare();
        let drain_ms = drain_ms.or(rare.bid.terms.drain_ms).unwrap_or(self.slots.hot(slot).duration_ms);
        let at = self.clock.after(drain_ms.into());
        if rare.yield_at.is_some_and(|present| present <= at) {
            return;
        }
        if rare.yield_at.is_none() {
            self.yielding += 1;
            self.counts.yields += 1;
        }
        let revision = self.next_revision();
        let hot = self.slots.hot_mut(slot);
        (hot.mark, hot.renew_revision) = (Mark::Yields, revision);
        let cold = self.slots.cold_mut(slot);
        cold.revision = revision;
        cold.change_rare(|rare| rare.yield_at = Some(at));
        self.reindex_shard(slot);
        #[cfg(tenure_bugs)]
        self.bug_yield_shortens(slot, at);
        self.record(context, EventKind::Updated, self.view(slot), None);
    }

    /// Tells whether the hold in a slot yields, and can no longer be renewed or reclaimed.
    pub(in crate::table) fn is_preempted(&self, slot: Slot) -> bool {
        self.slots.hot(slot).mark == Mark::Yields
            && self.slots.cold(slot).rare().yield_at.is_some_and(|at| self.clock > at)
            // bug_renews_after_yield: a holder that ignores the yield keeps the lease for ever.
            && !crate::bug!("bug_renews_after_yield")
    }

    /// Adds to the outcomes of renewals which of their holds yield. A later command of their entry may have asked for that.
    pub(in crate::table) fn tell_yields(&self, commands: &[Command], outcomes: &mut [Outcome]) {
        for pair in commands.iter().zip(outcomes).take_while(|_| self.has_yields()) {
            if let (Command::Renew(renew), Outcome::Renewed { yields, .. }) = pair {
                let items = (0..).zip(&renew.items);
                *yields = Some(items.filter_map(|(at, item)| Some((at, self.yield_at(item.token)?))).collect());
            }
        }
    }

    /// Tells whether [`Self::yield_at`] has a time for any token.
    #[must_use]
    pub const fn has_yields(&self) -> bool {
        self.yielding > 0
    }

    /// Returns the time after which a live token is not renewed any more, if its holder was asked to yield.
    #[must_use]
    pub fn yield_at(&self, token: u64) -> Option<LeaseTime> {
        let slot = self.tokens.get(token, &self.slots).filter(|slot| self.slots.hot(*slot).mark == Mark::Yields)?;
        self.slots.cold(slot).rare().yield_at
    }
}
