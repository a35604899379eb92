//! The one decision on who holds a lease next.
//!
//! **Invariant**: whatever ends a hold, or adds, removes, moves, detaches or attaches a waiter, calls
//! [`LeaseTable::settle`] afterwards. So between commands a lease has nothing left to do, or a timer that does it.

use std::collections::BTreeSet;

use super::{
    ApplyContext, LeaseTable,
    index::slots::{Mark, Slot},
    shards::ShardStep,
    timers::{Kind, Timer},
};
use crate::{EndReason, EventKind, Hold, LeaseTime, Share, WaiterId, engine::NoticeKind};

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
    /// A waiter leaves the queue, because its due time is done.
    EndDone(WaiterId),
    EndPlaceholder,
    /// The holder is asked to yield.
    Preempt,
    Shard(ShardStep),
}

/// The time of a step that need not wait.
const AT_ONCE: LeaseTime = LeaseTime(0);

impl LeaseTable {
    /// Tells whether the holds of a lease leave room for a request with this share, or for one without.
    pub(super) fn has_room_for(&self, slot: Slot, share: Option<Share>) -> bool {
        let hot = self.slots.hot(slot);
        let fits = |share| self.subleases.groups.get(&slot).is_none_or(|group| group.has_room_for(share));
        !hot.held || (hot.is_placeholder() && share.is_some_and(fits))
    }

    /// Returns the next step of a lease, and the time of the lease clock from which it may be taken.
    fn next_step(&self, slot: Slot) -> Option<(Step, LeaseTime)> {
        if let Some(id) = self.first_done(slot) {
            return Some((Step::EndDone(id), AT_ONCE));
        }
        let first = self.first_attached(slot);
        if let Some((id, _)) = first.filter(|(_, waiter)| self.has_room_for(slot, waiter.bid.terms.share)) {
            return Some((Step::Grant(id), AT_ONCE));
        }
        match self.slots.hot(slot).mark {
            Mark::Placeholder if self.subleases.workers.contains_key(&slot) => {
                self.next_shard_step(slot).map(|(step, at)| (Step::Shard(step), at))
            }
            Mark::Placeholder => {
                (!self.subleases.groups.contains_key(&slot)).then_some((Step::EndPlaceholder, AT_ONCE))
            }
            Mark::Yields => None,
            Mark::Plain => {
                let ((_, waiter), holder) = (first?, self.slots.cold(slot).rare().bid);
                // bug_yields_without_consent: priority takes the lease from a holder that cannot know what a yield is.
                let agrees = holder.terms.drain_ms.is_some() || crate::bug!("bug_yields_without_consent");
                let at = waiter.since?.after(waiter.bid.terms.preempt_after_ms?.into());
                // A successor was named to follow one hold, and has only its priority against a later one.
                let rank = (waiter.bid.is_successor && !self.has_safeguards(), waiter.bid.terms.priority);
                (agrees && rank > holder.rank()).then_some((Step::Preempt, at))
            }
        }
    }

    /// Grants, ends waits and the placeholder, and asks for yields, until nothing is left to do or the entry has done
    /// enough. The first step and those of a free lease are always taken, so that no free lease has attached waiters.
    pub(super) fn settle(&mut self, slot: Slot, mut ending: Option<Ending>, context: &mut ApplyContext) {
        let mut has_begun = false;
        while let Some((step, _)) = self.next_step(slot).filter(|(_, at)| *at <= self.clock) {
            if !matches!(step, Step::EndPlaceholder | Step::Preempt) && std::mem::replace(&mut has_begun, true) {
                if context.steps_left == 0 && self.slots.hot(slot).held {
                    context.applied.more_expiries = true;
                    break;
                }
                context.steps_left = context.steps_left.saturating_sub(1);
            }
            self.take_step(slot, step, &mut ending, context);
        }
        if let Some(Ending { hold, expired }) = ending {
            self.slots.hot_mut(slot).expired = expired;
            self.arm_retention(slot);
            let kind = if expired { EventKind::Expired } else { EventKind::Released };
            self.record(context, kind, self.view(slot), Some(hold));
        }
        self.arm_settling(slot);
    }

    fn take_step(&mut self, slot: Slot, step: Step, ending: &mut Option<Ending>, context: &mut ApplyContext) {
        match step {
            Step::Grant(id) => {
                let ended = ending.take().map(|ending| ending.hold);
                let revision = self.revision_after(ended.as_ref());
                match self.waiter(slot, id).filter(|waiter| waiter.bid.terms.shards != 0) {
                    Some(worker) => {
                        let first = (worker.principal.clone(), worker.duration_ms, worker.bid.terms.shards);
                        self.begin_group(slot, first, revision, ended, context);
                    }
                    None => drop(self.grant_waiter(slot, id, revision, ended, true, context)),
                }
            }
            Step::EndDone(id) => {
                // While a hold is ending, the waiter leaves in that change.
                let waiter = if ending.is_some() { self.take_waiter(slot, id) } else { self.drop_waiter(slot, id) };
                context.notify(waiter.session, id, NoticeKind::AlreadyDone);
            }
            Step::EndPlaceholder => {
                let revision = self.next_revision();
                let hold = self.close_hold(slot, EndReason::Released, revision, context);
                *ending = Some(Ending { hold, expired: false });
            }
            Step::Preempt => {
                self.counts.preemptions += 1;
                if let Some((_, waiter)) = self.first_attached(slot) {
                    context.applied.preemptions.push((self.slots.hot(slot).token, waiter.holder.clone()));
                }
                self.begin_yield(slot, None, context);
            }
            Step::Shard(step) => self.take_shard_step(slot, step, context),
        }
    }

    /// Returns the number of the change that makes a grant: that which has just ended a hold, or else a new one.
    fn revision_after(&mut self, ended: Option<&Hold>) -> u64 {
        ended.map_or_else(|| self.next_revision(), |hold| hold.end_revision)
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
        // A timer runs once the clock is past its time.
        let at = self.next_step(slot)?.1.0.saturating_sub(1);
        Some(Timer { at: LeaseTime(at), kind: Kind::Settle, id: self.slots.cold(slot).create_revision })
    }
}
