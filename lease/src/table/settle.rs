//! The one decision on who holds a lease next.
//!
//! **Invariant**: whatever ends a hold, or adds, removes, moves, detaches or attaches a waiter, calls
//! [`LeaseTable::settle`] afterwards. So between commands a lease has nothing left to do, or a timer that does it.

use std::collections::BTreeSet;

use super::{
    ApplyContext, LeaseTable,
    index::slots::{Mark, Slot},
    timers::{Kind, Timer},
};
use crate::{EndReason, EventKind, Hold, LeaseTime, Share, WaiterId};

/// A hold that has ended in a change whose event is not recorded yet. A grant becomes part of that change.
#[derive(Debug)]
pub(super) struct Ending {
    pub(super) hold: Hold,
    /// True if the deadline has passed.
    pub(super) expired: bool,
}

/// The next thing that must happen to a lease.
#[derive(Clone, Copy, Debug)]
enum Step {
    Grant(WaiterId),
    EndPlaceholder,
    /// The holder is asked to yield once the lease clock has reached this time.
    Preempt(LeaseTime),
}

impl LeaseTable {
    /// Tells whether the holds of a lease leave room for a request with this share, or for one without.
    pub(super) fn has_room_for(&self, slot: Slot, share: Option<Share>) -> bool {
        let hot = self.slots.hot(slot);
        let fits = |share| self.subleases.groups.get(&slot).is_none_or(|group| group.has_room_for(share));
        !hot.held || (hot.is_placeholder() && share.is_some_and(fits))
    }

    fn next_step(&self, slot: Slot) -> Option<Step> {
        let first = self.first_attached(slot);
        if let Some((id, _)) = first.filter(|(_, waiter)| self.has_room_for(slot, waiter.bid.terms.share)) {
            return Some(Step::Grant(id));
        }
        match self.slots.hot(slot).mark {
            Mark::Placeholder => (!self.subleases.groups.contains_key(&slot)).then_some(Step::EndPlaceholder),
            Mark::Yields => None,
            Mark::Plain => {
                let ((_, waiter), holder) = (first?, self.slots.cold(slot).rare().bid);
                // bug_yields_without_consent: priority takes the lease from a holder that cannot know what a yield is.
                let agrees = holder.terms.drain_ms.is_some() || crate::bug!("bug_yields_without_consent");
                let at = waiter.since?.after(waiter.bid.terms.preempt_after_ms?.into());
                (agrees && waiter.bid.rank() > holder.rank()).then_some(Step::Preempt(at))
            }
        }
    }

    /// Grants, ends the placeholder and asks for a yield, until nothing is left to do or the entry has done enough. The
    /// first grant is always made, so that a free lease never has attached waiters.
    pub(super) fn settle(&mut self, slot: Slot, mut ending: Option<Ending>, context: &mut ApplyContext) {
        let mut has_granted = false;
        while let Some(step) = self.next_step(slot) {
            match step {
                Step::Grant(_) if has_granted && context.steps_left == 0 => {
                    context.applied.more_expiries = true;
                    break;
                }
                Step::Grant(id) => {
                    context.steps_left -= usize::from(std::mem::replace(&mut has_granted, true));
                    let ended = ending.take().map(|ending| ending.hold);
                    let revision = ended.as_ref().map_or_else(|| self.next_revision(), |hold| hold.end_revision);
                    self.grant_waiter(slot, id, revision, ended, true, context);
                }
                Step::EndPlaceholder => {
                    let revision = self.next_revision();
                    let hold = self.close_hold(slot, EndReason::Released, revision, context);
                    ending = Some(Ending { hold, expired: false });
                }
                Step::Preempt(at) if at > self.clock => break,
                Step::Preempt(_) => {
                    self.counts.preemptions += 1;
                    self.begin_yield(slot, None, context);
                }
            }
        }
        if let Some(Ending { hold, expired }) = ending {
            self.slots.hot_mut(slot).expired = expired;
            self.arm_retention(slot);
            let kind = if expired { EventKind::Expired } else { EventKind::Released };
            self.record(context, kind, self.view(slot), Some(hold));
        }
        self.arm_settling(slot);
    }

    /// Settles the leases of these waiters, each once. The order is that of the waiters, because the order of slots
    /// differs between replicas.
    pub(super) fn settle_all(
        &mut self,
        waiters: impl IntoIterator<Item = (WaiterId, Slot)>,
        context: &mut ApplyContext,
    ) {
        let mut settled = BTreeSet::new();
        for (_, slot) in waiters.into_iter().filter(|(_, slot)| settled.insert(*slot)) {
            self.settle(slot, None, context);
        }
    }

    /// Gives a lease the timer that [`Self::settling_timer`] asks for, in place of the one that it had.
    pub(crate) fn arm_settling(&mut self, slot: Slot) {
        if let Some(timer) = self.settling.remove(&slot) {
            self.timers.remove(&timer);
        }
        if let Some(timer) = self.settling_timer(slot) {
            self.settling.insert(slot, timer);
            self.timers.insert(timer, slot);
        }
    }

    /// Returns the timer at which a lease must be settled again, in its present state.
    pub(super) fn settling_timer(&self, slot: Slot) -> Option<Timer> {
        let at = match self.next_step(slot)? {
            Step::Grant(_) | Step::EndPlaceholder => 0,
            // A timer runs once the clock is past its time.
            Step::Preempt(at) => at.0.saturating_sub(1),
        };
        Some(Timer { at: LeaseTime(at), kind: Kind::Settle, id: self.slots.cold(slot).create_revision })
    }
}
