//! The leases, bytes and places in queues that each principal and each namespace has, and the quotas that limit them.
//!
//! **Invariant**: the numbers follow from the leases and the queues, so that a table restored from a snapshot has the
//! same. How bytes are counted can never change, because all replicas must refuse the same commands.

use std::{collections::BTreeMap, sync::Arc};

use super::{
    ApplyContext, LeaseTable, Waiter,
    hold::Grant,
    index::{
        census::Census,
        promises::{Payer, Promises},
        slots::{Cold, Hot, Slot},
    },
};
use crate::{Attachment, Labels, LeaseKey, Put, Quota, QuotaKind, QuotaScope, Refusal, Replace, split_sublease};

/// The things that a [`Quota`] limits, as one principal or one namespace has them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    /// The number of leases.
    pub leases: u64,
    /// The bytes of the leases.
    pub bytes: u64,
    /// The number of places in queues.
    pub waiters: u64,
}

/// The usage of all principals and namespaces that have anything.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct UsageTable {
    principals: BTreeMap<Arc<str>, Usage>,
    namespaces: BTreeMap<Arc<str>, Usage>,
    promises: Promises,
}

impl UsageTable {
    /// Begins or ends to count a waiter of a lease.
    pub(super) fn set_waiter(&mut self, waiter: &Waiter, cold: &Cold, counts: bool) {
        let principal = waiter.principal.as_ref();
        self.change(principal, &cold.namespace, |usage| if counts { usage.waiters += 1 } else { usage.waiters -= 1 });
        let bytes = u64::from(waiter.bid.terms.shards) * waiter.holder_data.len() as u64;
        if bytes > 0 {
            let group = LeaseKey { namespace: cold.namespace.clone(), name: cold.name.clone() };
            self.promises.set_worker(principal, &group, bytes, counts);
        }
    }

    /// Begins or ends to count a lease for its owner and its namespace.
    fn set_lease(&mut self, hot: &Hot, cold: &Cold, counts: bool) {
        let (leases, bytes) = (cold.counted_leases(hot), cold.counted_bytes());
        self.change(cold.owner.as_ref(), &cold.namespace, |usage| {
            usage.leases = if counts { usage.leases + leases } else { usage.leases - leases };
            usage.bytes = if counts { usage.bytes + bytes } else { usage.bytes - bytes };
        });
        if !cold.holder_data.is_empty()
            && let Some((name, _)) = split_sublease(&cold.name)
        {
            let group = LeaseKey { namespace: cold.namespace.clone(), name: name.into() };
            self.promises.set_sublease(cold.owner.as_ref(), &group, cold.holder_data.len() as u64, counts);
        }
    }

    fn change(&mut self, principal: Option<&Arc<str>>, namespace: &Arc<str>, change: impl Fn(&mut Usage)) {
        for (usages, name) in [(&mut self.principals, principal), (&mut self.namespaces, Some(namespace))] {
            let Some(name) = name else { continue };
            let usage = usages.entry(name.clone()).or_default();
            change(usage);
            if *usage == Usage::default() {
                usages.remove(name);
            }
        }
    }
}

impl Cold {
    /// Returns the number of leases as which this one counts. A group counts for all its shards from its start, so that
    /// no grant of one needs a quota.
    fn counted_leases(&self, hot: &Hot) -> u64 {
        match self.rare().bid.terms.shards {
            0 => 1,
            shards if hot.is_placeholder() => 1 + u64::from(shards),
            _ => 0,
        }
    }

    fn counted_bytes(&self) -> u64 {
        bytes_of(&self.name, [&self.labels, &self.annotations])
            + holder_bytes(self.holder.as_deref().unwrap_or_default(), &self.holder_data)
            + attachment_bytes(self.attached.as_deref().map(|attached| &*attached.attachment))
            + self.work().counted_bytes()
    }
}

/// Returns the bytes that count for a lease without a holder.
pub(super) fn bytes_of(name: &str, maps: [&Arc<Labels>; 2]) -> u64 {
    let maps = maps.into_iter().flat_map(|map| map.iter()).map(|(key, value)| key.len() + value.len());
    (name.len() + maps.sum::<usize>()) as u64
}

/// Returns the bytes that count for the holder of a lease.
pub(super) const fn holder_bytes(holder: &str, data: &[u8]) -> u64 {
    (holder.len() + data.len()) as u64
}

/// The bytes of the `shared` part of an attachment that do not count, because other leases are likely to have the same.
/// Nothing enforces that they do, so longer parts count.
const FREE_SHARED_BYTES: usize = 1024;

/// Returns the bytes that count for an attachment.
pub(super) fn attachment_bytes(attachment: Option<&Attachment>) -> u64 {
    attachment.map_or(0, |it| (it.own.len() + it.shared.len().saturating_sub(FREE_SHARED_BYTES)) as u64)
}

impl LeaseTable {
    /// Counts a lease for its owner and its namespace.
    pub(super) fn charge(&mut self, slot: Slot) {
        let cold = self.slots.cold(slot);
        self.census.set(self.slots.hot(slot), cold, true);
        self.usage.set_lease(self.slots.hot(slot), cold, true);
    }

    /// Stops counting a lease. Call this before changing anything that counts, and [`Self::charge`] after it.
    pub(super) fn discharge(&mut self, slot: Slot) {
        let cold = self.slots.cold(slot);
        self.census.set(self.slots.hot(slot), cold, false);
        self.usage.set_lease(self.slots.hot(slot), cold, false);
    }

    /// Tells whether the lease is held in this name by the sender of the command, who may therefore reclaim it. The same
    /// name of another principal is another holder, and so is a holder whose time to yield has passed. Nobody reclaims
    /// a sublease.
    pub(super) fn is_held_by(&self, slot: Slot, holder: &Arc<str>, context: &ApplyContext) -> bool {
        self.slots.hot(slot).held
            && self.slots.cold(slot).holder.as_ref() == Some(holder)
            && self.may_use_hold(slot, context.sender.principal.as_ref())
            && !self.is_preempted(slot)
            && self.as_sublease(slot).is_none()
    }

    /// Returns the refusal if the sender or the namespace would exceed a quota with this much more.
    pub(super) fn over_quota(
        &self,
        key: &LeaseKey,
        for_principal: Usage,
        for_namespace: Usage,
        context: &ApplyContext,
    ) -> Option<Refusal> {
        let quotas = context.sender.quotas.as_deref()?;
        let principal = context.sender.principal.clone().and_then(|principal| {
            exceeded(quotas.principal, self.used_by(&Payer::Principal(principal)), for_principal, QuotaScope::Principal)
        });
        let namespace = || {
            let used = self.used_by(&Payer::Namespace(key.namespace.clone()));
            exceeded(quotas.namespace, used, for_namespace, QuotaScope::Namespace)
        };
        principal.or_else(namespace)
    }

    /// Returns what counts against the quota of a payer.
    fn used_by(&self, payer: &Payer) -> Usage {
        let usage = match payer {
            Payer::Principal(name) => self.usage.principals.get(name),
            Payer::Namespace(name) => self.usage.namespaces.get(name),
        };
        let mut usage = usage.copied().unwrap_or_default();
        if self.has_accounts() {
            usage.bytes += self.usage.promises.total(payer);
        }
        usage
    }

    /// Returns the part of the holder data of a worker's shards that does not count yet for its principal, and that for its
    /// namespace.
    pub(super) fn new_shard_data(&self, group: &LeaseKey, grant: &Grant) -> (u64, u64) {
        let bytes = u64::from(grant.bid.terms.shards) * grant.holder_data.len() as u64;
        let new = |payer: Option<Payer>| {
            let counted = payer.filter(|_| self.has_accounts()).map(|payer| self.usage.promises.counted(payer, group));
            bytes.saturating_sub(counted.unwrap_or(0))
        };
        (new(grant.principal.clone().map(Payer::Principal)), new(Some(Payer::Namespace(group.namespace.clone()))))
    }

    /// Returns the refusal if a grant of an existing lease would exceed a quota. The lease counts for its new owner
    /// from then on.
    pub(super) fn grant_over_quota(&self, slot: Slot, grant: &Grant, context: &ApplyContext) -> Option<Refusal> {
        context.sender.quotas.as_ref()?;
        let cold = self.slots.cold(slot);
        let before = holder_bytes(cold.holder.as_deref().unwrap_or_default(), &cold.holder_data);
        let after = holder_bytes(&grant.holder, &grant.holder_data);
        let growth = Usage { bytes: after.saturating_sub(before), ..Usage::default() };
        let for_principal = if cold.owner == grant.principal {
            growth
        } else {
            Usage { leases: 1, bytes: (cold.counted_bytes() + after).saturating_sub(before), waiters: 0 }
        };
        self.over_quota(&self.key_of(slot), for_principal, growth, context)
    }

    /// Returns the refusal if an edit would exceed a quota. It counts for the sender, whoever owns the lease.
    pub(super) fn edit_over_quota(&self, slot: Slot, put: &Put, context: &ApplyContext) -> Option<Refusal> {
        context.sender.quotas.as_ref()?;
        let cold = self.slots.cold(slot);
        let [labels, annotations] = [(&put.labels, &cold.labels), (&put.annotations, &cold.annotations)]
            .map(|(new, present)| new.as_ref().unwrap_or(present));
        let after = bytes_of(&cold.name, [labels, annotations]);
        let before = bytes_of(&cold.name, [&cold.labels, &cold.annotations]);
        let growth = Usage { bytes: after.saturating_sub(before), ..Usage::default() };
        self.over_quota(&self.key_of(slot), growth, growth, context)
    }

    /// Returns the refusal if the replacement of a lease would exceed a quota. An edit counts for the sender, whoever
    /// owns the lease, and a grant makes the sender its owner.
    pub(super) fn replace_over_quota(&self, slot: Slot, replace: &Replace, context: &ApplyContext) -> Option<Refusal> {
        context.sender.quotas.as_ref()?;
        let cold = self.slots.cold(slot);
        let holder = match replace.hold.holder() {
            Some(holder) => holder_bytes(holder, &[]),
            None => holder_bytes(cold.holder.as_deref().unwrap_or_default(), &cold.holder_data),
        };
        let after = bytes_of(&cold.name, [&replace.labels, &replace.annotations])
            + attachment_bytes(replace.attachment.as_deref())
            + holder
            + cold.work().counted_bytes();
        let growth = Usage { bytes: after.saturating_sub(cold.counted_bytes()), ..Usage::default() };
        let is_new_owner = replace.hold.holder().is_some() && cold.owner != context.sender.principal;
        let for_principal = if is_new_owner { Usage { leases: 1, bytes: after, waiters: 0 } } else { growth };
        self.over_quota(&replace.key, for_principal, growth, context)
    }

    pub(super) fn key_of(&self, slot: Slot) -> LeaseKey {
        let cold = self.slots.cold(slot);
        LeaseKey { namespace: cold.namespace.clone(), name: cold.name.clone() }
    }

    /// Returns what a principal has, for example `user:alice`.
    #[must_use]
    pub fn usage_of(&self, principal: &str) -> Usage {
        self.usage.principals.get(principal).copied().unwrap_or_default()
    }

    /// Checks that the numbers follow from the leases and the queues.
    pub(super) fn check_usage(&self) {
        let (mut expected, mut census) = (UsageTable::default(), Census::default());
        for (slot, hot, cold) in self.slots.iter() {
            census.set(hot, cold, true);
            expected.set_lease(hot, cold, true);
            for (_, waiter) in self.queues.get(&slot).into_iter().flat_map(|queue| queue.iter()) {
                expected.set_waiter(waiter, cold, true);
            }
        }
        assert_eq!(self.census, census, "the census follows from the leases");
        assert_eq!(self.usage, expected, "the usage follows from the leases and the queues");
    }
}

fn exceeded(quota: Quota, used: Usage, more: Usage, scope: QuotaScope) -> Option<Refusal> {
    let all = [
        (QuotaKind::Leases, quota.leases, used.leases, more.leases),
        (QuotaKind::Bytes, quota.bytes, used.bytes, more.bytes),
        (QuotaKind::Waiters, quota.waiters, used.waiters, more.waiters),
    ];
    all.into_iter().find_map(|(kind, limit, used, more)| {
        let limit = limit.filter(|limit| more > 0 && used + more > *limit)?;
        Some(Refusal::QuotaExceeded { scope, kind, limit })
    })
}
