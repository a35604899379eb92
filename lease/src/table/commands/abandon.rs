//! The abandon command, which ends the requests of a process that has died.
//!
//! **Invariant**: it ends only what was granted to the requests that it names. Another process with the same holder
//! name may be alive.

use std::{ops::Bound, sync::Arc};

use crate::{
    EndReason, ReleaseOutcome, WaiterId,
    engine::{AbandonedRequest, HoldResult, Outcome, PROCESS_DIED},
    table::{ApplyContext, LeaseTable, index::slots::Slot, index::workers::Owner, requests::RequestKey},
};

/// Limits the work of one command on shards. The remaining shards expire at their deadlines.
struct ShardBudget {
    examined: usize,
    ended: usize,
}

const SHARD_BUDGET: ShardBudget = ShardBudget { examined: 131_072, ended: 4_096 };

/// A worker that has been removed from its group.
struct DeadWorker {
    id: WaiterId,
    owner: Owner,
}

impl LeaseTable {
    pub(in crate::table) fn abandon(&mut self, requests: &[AbandonedRequest], context: &mut ApplyContext) -> Outcome {
        let principal = context.sender.principal.clone();
        let key_of = |it: &AbandonedRequest| RequestKey::of(&it.key, &it.holder, &it.request_id, principal.as_ref());
        // All waiters leave before anything is granted, so that nothing passes from the dead process to itself.
        let waiters: Vec<_> = requests.iter().map(|it| self.remove_dead_waiter(it, key_of(it), context)).collect();
        let mut budget = SHARD_BUDGET;
        let mut outcomes = Vec::with_capacity(requests.len());
        for (request, waiter) in requests.iter().zip(waiters) {
            let Some((slot, worker)) = waiter else {
                outcomes.push(self.abandon_hold(request, key_of(request), context));
                continue;
            };
            if let Some(worker) = worker {
                self.abandon_shards(slot, &worker, &mut budget, context);
            }
            self.settle(slot, None, context);
            outcomes.push(ReleaseOutcome::Released);
        }
        Outcome::Abandoned(outcomes)
    }

    /// Removes a request from its queue, if it waits. The caller must settle the returned slot.
    fn remove_dead_waiter(
        &mut self,
        abandoned: &AbandonedRequest,
        request: RequestKey,
        context: &mut ApplyContext,
    ) -> Option<(Slot, Option<DeadWorker>)> {
        let (id, slot) = self.requests.get(&request).copied()?;
        let waiter = self.release_waiter(&abandoned.key, slot, id, context);
        Some((slot, (waiter.bid.terms.shards != 0).then(|| DeadWorker { id, owner: waiter.owner() })))
    }

    fn abandon_hold(
        &mut self,
        abandoned: &AbandonedRequest,
        request: RequestKey,
        context: &mut ApplyContext,
    ) -> ReleaseOutcome {
        // bug_abandon_ends_restarted: a late call ends the hold of the restarted process, which has the same name.
        let by_name = || {
            let slot = self.slot(&abandoned.key).filter(|_| crate::bug!("bug_abandon_ends_restarted"));
            slot.filter(|slot| self.is_held_by(*slot, &abandoned.holder, context))
        };
        match self.held_by_request(&abandoned.key, request).or_else(by_name) {
            Some(slot) => self.expire_for_death(slot, context),
            None => self.bar_request(&abandoned.key, request),
        }
    }

    fn abandon_shards(
        &mut self,
        group: Slot,
        worker: &DeadWorker,
        budget: &mut ShardBudget,
        context: &mut ApplyContext,
    ) {
        let key = self.key_of(group);
        // The character after the colon is the semicolon.
        let first = format!("{}:", key.name);
        let end = format!("{};", key.name);
        let subleases = self.names[&key.namespace].range::<str, _>((Bound::Included(&*first), Bound::Excluded(&*end)));
        let mut shards = Vec::new();
        for (_, &shard) in subleases.take(budget.examined) {
            budget.examined -= 1;
            if shards.len() < budget.ended && self.was_granted_to(shard, worker) {
                shards.push(shard);
            }
        }
        budget.ended -= shards.len();
        for shard in shards {
            self.expire_for_death(shard, context);
        }
    }

    /// Tells whether a shard is held under a grant to this worker. An owner has one place in a group at a time, and
    /// waiter ids and tokens come from one counter. So a lower token was granted to an earlier worker of the same name.
    fn was_granted_to(&self, shard: Slot, worker: &DeadWorker) -> bool {
        let hot = self.slots.hot(shard);
        // bug_abandon_by_holder_name: a worker's death also frees the shards of a living worker with the same name.
        let is_newer = hot.token > worker.id.0 || crate::bug!("bug_abandon_by_holder_name");
        hot.held && is_newer && self.as_shard(shard).is_some_and(|(_, owner)| owner == worker.owner)
    }

    fn expire_for_death(&mut self, slot: Slot, context: &mut ApplyContext) -> ReleaseOutcome {
        let token = self.slots.hot(slot).token;
        if self.may_be_late_reclaim(token) {
            return ReleaseOutcome::NotHolder;
        }
        self.note_death(slot, HoldResult::failure(PROCESS_DIED), context);
        context.dead_token = token;
        self.end_hold(slot, EndReason::Expired, true, context);
        ReleaseOutcome::Released
    }

    /// Records the failure in the history. Only runs and shards count it, because the holders of other leases report no
    /// success that would reset the count.
    fn note_death(&mut self, slot: Slot, failure: Arc<HoldResult>, context: &ApplyContext) {
        let bid = self.slots.cold(slot).rare().bid;
        if bid.is_run() || bid.terms.shards != 0 {
            self.note_result(slot, failure, context);
        } else {
            self.change_note(slot, |note| note.result = note.result.take().or(Some(failure)));
        }
    }
}
