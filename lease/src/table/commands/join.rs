//! The acquire command of a new worker, which gets a place in its group.

use std::sync::Arc;

use crate::{
    Acquire, EndReason, Refusal, SHARED_HOLDER, WaiterId,
    engine::{NoticeKind, Outcome},
    table::{
        ApplyContext, LeaseTable,
        hold::Grant,
        index::{ended::Ended, slots::Slot},
        usage::{Usage, bytes_of, holder_bytes},
    },
};

/// The most bytes that a number adds to the name of a shard, with its colon.
const NUMBER_BYTES: u64 = 7;

impl LeaseTable {
    pub(in crate::table) fn join(&mut self, acquire: &Acquire, grant: Grant, context: &mut ApplyContext) -> Outcome {
        let slot = self.slot(&acquire.key);
        let earlier = slot.and_then(|slot| self.place_of(slot, &(grant.principal.clone(), grant.holder.clone())));
        let no_place = if earlier.is_some() { None } else { self.no_room_in_queue(&acquire.key, slot, context) };
        if let Some(refusal) = no_place.or_else(|| self.no_room_for_shards(acquire, slot, &grant, context)) {
            return Outcome::Refused(refusal);
        }
        // A session that returns settles its leases, so this must not come between the placeholder and its worker.
        self.keep_session(acquire.session, context);
        if let Some((slot, earlier)) = slot.zip(earlier) {
            self.end_earlier_place(slot, earlier, context);
        }
        let slot = match slot {
            Some(slot) if self.slots.hot(slot).held => slot,
            _ => {
                let revision = self.next_revision();
                let slot = slot.unwrap_or_else(|| self.create_for(acquire, revision, context));
                let first = (grant.principal.clone(), grant.duration_ms, grant.bid.terms.shards);
                self.begin_group(slot, first, revision, None, context);
                slot
            }
        };
        self.set_missed(slot, 0);
        self.pause_after_join(slot);
        self.enqueue(slot, acquire, grant, context)
    }

    /// Ends the place of a worker whose holder name has joined again. Its request is barred, so that two processes of
    /// one name do not take the place from each other in turns.
    fn end_earlier_place(&mut self, slot: Slot, id: WaiterId, context: &mut ApplyContext) {
        let (worker, reason) = (self.drop_waiter(slot, id), EndReason::Reclaimed);
        context.notify(worker.session, id, NoticeKind::Ended(reason));
        let namespace = self.counted_in(&self.slots.cold(slot).namespace);
        let (request, fingerprint) = (worker.request, worker.fingerprint);
        self.ended.bar(Ended { namespace, request, token: 0, reason, fingerprint, ended_at: self.clock });
    }

    /// Returns the refusal if the shards would exceed a limit or a quota. Any worker may come to hold them all, so each
    /// needs room for a copy of its data in each. The first also needs room for the leases.
    fn no_room_for_shards(
        &self,
        acquire: &Acquire,
        slot: Option<Slot>,
        grant: &Grant,
        context: &ApplyContext,
    ) -> Option<Refusal> {
        let (key, count) = (&acquire.key, u64::from(grant.bid.terms.shards));
        let (own_data, namespace_data) = self.new_shard_data(key, grant);
        if slot.is_some_and(|slot| self.shards_in_use(slot).is_some()) {
            let data = |bytes| Usage { bytes, ..Usage::default() };
            return self.over_quota(key, data(own_data), data(namespace_data), context);
        }
        let of_lease = bytes_of(&key.name, [&acquire.labels, &acquire.annotations]) + holder_bytes(SHARED_HOLDER, &[]);
        let of_shard = key.name.len() as u64 + NUMBER_BYTES + holder_bytes(&grant.holder, &[]);
        let more = |existing: u64, data: u64| {
            let leases = (1 + count).saturating_sub(existing);
            let bytes = data + leases.min(count) * of_shard + if slot.is_none() { of_lease } else { 0 };
            Usage { leases, bytes, waiters: 0 }
        };
        let existing = |owner: Option<&Arc<str>>| {
            let lease = slot.filter(|slot| owner.is_none() || self.slots.cold(*slot).owner.as_ref() == owner);
            u64::from(lease.is_some()) + self.census.below(key, owner, grant.bid.terms.shards)
        };
        let for_principal = more(existing(grant.principal.as_ref()), own_data);
        let for_namespace = more(existing(None), namespace_data);
        let full = self.namespace_full(key, for_namespace.leases);
        full.or_else(|| self.over_quota(key, for_principal, for_namespace, context))
    }
}
