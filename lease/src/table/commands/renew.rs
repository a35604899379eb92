//! The renew command, which is the hot path. Once a grant is claimed, a renewal changes only the hot part of its slot.

use std::sync::Arc;

use crate::{
    EndReason, EventKind, LeaseKey, Lost, Renew, RenewItem, RenewResult, SetData,
    engine::Outcome,
    split_sublease,
    table::{
        ApplyContext, LeaseTable, Usage,
        index::slots::{Cold, Slot},
    },
};

/// The number of slots that are looked up before the first of them is changed. With a million leases, each lookup
/// misses the cache. The processor overlaps these misses only if no atomic write comes between them, such as a change
/// of the reference count of an `Arc`.
const LOOKUP_BATCH: usize = 8;

impl LeaseTable {
    pub(in crate::table) fn renew(&mut self, renew: &Renew, context: &mut ApplyContext) -> Outcome {
        let mut results = Vec::with_capacity(renew.items.len());
        let mut found = [None; LOOKUP_BATCH];
        for items in renew.items.chunks(LOOKUP_BATCH) {
            // The lookups stay valid while the batch is renewed, because renewals neither create nor end tokens.
            for (item, found) in items.iter().zip(&mut found) {
                *found = self.tokens.get(item.token, &self.slots);
            }
            for slot in found[..items.len()].iter().flatten() {
                self.slots.prefetch(*slot);
            }
            results.extend(items.iter().zip(found).map(|(item, slot)| self.renew_one(item, slot, context)));
        }
        Outcome::Renewed { results, yields: None }
    }

    pub(in crate::table) fn set_data(&mut self, set: &SetData, context: &mut ApplyContext) -> Outcome {
        if let Some(slot) = self.slot_for(&set.key, set.token) {
            self.expire_on_touch(slot, context);
        }
        let held = self.tokens.get(set.token, &self.slots);
        let slot = match self.renewable(set.token, Some(&set.key), held, context.sender.principal.as_ref()) {
            Ok(slot) => slot,
            Err(reason) => return Outcome::Ended { token: set.token, reason },
        };
        let Cold { holder_data: present, data_sequence, .. } = self.slots.cold(slot);
        // bug_late_data: an attempt that its client has given up replaces data that was acknowledged since.
        if (1..*data_sequence).contains(&set.sequence) && !crate::bug!("bug_late_data") {
            return Outcome::Done;
        }
        // The snapshots of a table without a version have no room for the number.
        let sequence = if self.version == 0 { 0 } else { set.sequence.max(*data_sequence) };
        if *present == set.holder_data {
            self.slots.cold_mut(slot).data_sequence = sequence;
            return Outcome::Done;
        }
        let growth = Usage { bytes: set.holder_data.len().saturating_sub(present.len()) as u64, ..Usage::default() };
        if let Some(refusal) = self.over_quota(&set.key, growth, growth, context) {
            return Outcome::Refused(refusal);
        }
        let revision = self.next_revision();
        self.discharge(slot);
        let cold = self.slots.cold_mut(slot);
        (cold.holder_data, cold.data_sequence, cold.revision) = (set.holder_data.clone(), sequence, revision);
        self.slots.hot_mut(slot).renew_revision = revision;
        self.charge(slot);
        self.record(context, EventKind::Updated, self.view(slot), None);
        Outcome::Done
    }

    /// Returns the answer that a renewal of this token by `principal` would get now if the hold is lost, or `None` if
    /// the hold would be renewed. `key` is the lease that the renewal names, if it names one.
    ///
    /// A lost hold stays lost, and its renewal changes nothing. Such a renewal therefore need not be replicated: a
    /// linearizable read can answer it.
    #[must_use]
    pub fn lost(&self, token: u64, key: Option<&LeaseKey>, principal: Option<&Arc<str>>) -> Option<Lost> {
        let reason = self.renewable(token, key, self.tokens.get(token, &self.slots), principal).err()?;
        Some(self.lost_for(token, key, reason))
    }

    /// Returns the lease that a token holds now.
    #[must_use]
    pub fn key_of_token(&self, token: u64) -> Option<LeaseKey> {
        let cold = self.slots.cold(self.tokens.get(token, &self.slots)?);
        Some(LeaseKey { namespace: cold.namespace.clone(), name: cold.name.clone() })
    }

    /// Returns the milliseconds of lease clock until the deadline of a hold, or `None` if the token holds nothing.
    #[doc(hidden)]
    #[must_use]
    pub fn time_left_ms(&self, token: u64) -> Option<u64> {
        let deadline = self.slots.hot(self.tokens.get(token, &self.slots)?).deadline;
        Some(deadline.0.saturating_sub(self.clock.0))
    }

    /// Returns the slot that a renewal changes, or the reason for which the hold is lost. `slot` is the one that the
    /// token holds, if any.
    fn renewable(
        &self,
        token: u64,
        key: Option<&LeaseKey>,
        slot: Option<Slot>,
        principal: Option<&Arc<str>>,
    ) -> Result<Slot, EndReason> {
        let slot =
            slot.ok_or_else(|| self.ended.by_token(token).map_or(EndReason::UnknownToken, |ended| ended.reason))?;
        // The token of another principal is answered like one that does not exist.
        if !self.may_use_hold(slot, principal) {
            return Err(EndReason::UnknownToken);
        }
        let is_named = |key: &LeaseKey| {
            let cold = self.slots.cold(slot);
            let is_its_lease = || split_sublease(&cold.name).is_some_and(|(lease, _)| *key.name == *lease);
            (key.name == cold.name || is_its_lease()) && key.namespace == cold.namespace
        };
        if !key.is_none_or(is_named) {
            return Err(EndReason::WrongLease);
        }
        if self.is_preempted(slot) { Err(EndReason::PREEMPTED) } else { Ok(slot) }
    }

    /// Renews one hold. `slot` is the one that the token holds, if any.
    fn renew_one(&mut self, item: &RenewItem, slot: Option<Slot>, context: &mut ApplyContext) -> RenewResult {
        let slot = match self.renewable(item.token, item.key.as_deref(), slot, context.sender.principal.as_ref()) {
            Ok(slot) => slot,
            Err(reason) => return RenewResult::Lost(Box::new(self.lost_for(item.token, item.key.as_deref(), reason))),
        };
        let revision = self.next_revision();
        let duration_ms = self.extend_hold(slot, item.duration_ms, revision, context);
        if context.want_renewals {
            context.report_renewal(self.view(slot));
        }
        RenewResult::Renewed { duration_ms }
    }

    /// Renews a hold as part of the change `revision`. `None` keeps the present duration. Returns the duration.
    pub(in crate::table) fn extend_hold(
        &mut self,
        slot: Slot,
        duration_ms: Option<u32>,
        revision: u64,
        context: &ApplyContext,
    ) -> u32 {
        let now = self.clock;
        let hot = self.slots.hot_mut(slot);
        let duration_ms = duration_ms.unwrap_or(hot.duration_ms);
        hot.duration_ms = duration_ms;
        // A renewal never moves the deadline back: the holder may rely on the latest one that it was promised.
        hot.deadline = hot.deadline.max(now.after(u64::from(duration_ms)));
        hot.renew_revision = revision;
        hot.renew_time = context.wall;
        if std::mem::take(&mut hot.unclaimed) {
            self.slots.cold_mut(slot).change_rare(|rare| rare.claim = None);
            // The worker of a shard may now take more. A timer grants them, because a renewal creates no tokens.
            if let Some(group) = self.reindex_shard(slot) {
                self.arm_settling(group);
            }
        }
        #[cfg(tenure_bugs)]
        self.bug_renewal_shortens(slot);
        duration_ms
    }

    /// Tells whether a principal may renew or release the newest hold of a lease: it is its own, or one of the two is
    /// unknown. A placeholder is nobody's.
    pub(in crate::table) fn may_use_hold(&self, slot: Slot, principal: Option<&Arc<str>>) -> bool {
        if self.slots.hot(slot).is_placeholder() {
            return false;
        }
        // bug_any_principal: whoever knows a token may use it (tokens are public).
        let Some(principal) = principal.filter(|_| !crate::bug!("bug_any_principal")) else { return true };
        self.slots.cold(slot).owner.as_ref().is_none_or(|owner| owner == principal)
    }

    /// Tells whether a token belongs to another principal than this one. It knows the live tokens, and those of the recent
    /// holds of the lease `key`.
    #[doc(hidden)]
    #[must_use]
    pub fn is_of_another(&self, key: &LeaseKey, token: u64, principal: &str) -> bool {
        let owner = match self.tokens.get(token, &self.slots) {
            Some(slot) => self.slots.cold(slot).owner.clone(),
            None => self.slot(key).and_then(|slot| {
                self.slots.cold(slot).past_holds().iter().find(|hold| hold.token == token)?.hold().principal
            }),
        };
        owner.is_some_and(|owner| *owner != *principal)
    }

    fn lost_for(&self, token: u64, key: Option<&LeaseKey>, reason: EndReason) -> Lost {
        let named = key.and_then(|key| self.slot(key));
        let holder =
            named.filter(|slot| self.slots.hot(*slot).held).and_then(|slot| self.slots.cold(slot).holder.clone());
        Lost { reason, holder, token }
    }
}
