//! Counts what each principal and each namespace has, and checks new requests against quotas and limits.

use super::state::Store;
use crate::{
    index::{grant::Grant, reservations::Payer, slots::Slot, usage::holder_bytes},
    types::{LeaseKey, Quota, QuotaKind, QuotaScope, Refusal, Sender, Usage},
};

impl Store {
    /// Counts a lease for its owner and its namespace.
    pub(crate) fn add_usage(&mut self, slot: Slot) {
        self.set_counted(slot, true);
    }

    /// Stops counting a lease. Call this before changing anything that counts, and [`Self::add_usage`] after it.
    pub(crate) fn remove_usage(&mut self, slot: Slot) {
        self.set_counted(slot, false);
    }

    fn set_counted(&mut self, slot: Slot, counts: bool) {
        let hot = self.slots.hot(slot);
        let cold = self.slots.cold(slot);
        self.census.set(hot, cold, counts);
        self.usage.set_lease(hot, cold, counts);
    }

    pub(crate) fn usage_of(&self, principal: &str) -> Usage {
        self.usage.principals.get(principal).copied().unwrap_or_default()
    }

    /// Returns the holder data that already counts for a payer in a group of shards, whether used or reserved.
    pub(crate) fn counted_shard_data(&self, payer: Payer, group: &LeaseKey) -> u64 {
        if self.rules.reserves_shard_data { self.usage.reservations.counted(payer, group) } else { 0 }
    }

    /// Checks that new leases fit into their namespace, and into the quotas.
    pub(crate) fn check_new_leases(&self, key: &LeaseKey, new: Usage, sender: &Sender) -> Result<(), Refusal> {
        self.check_namespace_limit(key, new.leases)?;
        self.check_quotas(key, new, sender)
    }

    /// Checks that the namespace of a lease has room for `more` leases, besides those that are reserved.
    pub(crate) fn check_namespace_limit(&self, key: &LeaseKey, more: u64) -> Result<(), Refusal> {
        let reserved = if self.rules.reserves_missing_shards { self.census.missing(&key.namespace) } else { 0 };
        let limit = self.limits.leases_per_namespace;
        if self.leases_in(&key.namespace) + reserved + more > limit {
            return Err(Refusal::NamespaceFull { limit });
        }
        Ok(())
    }

    /// Checks that a lease, which need not exist, has room for another waiter.
    pub(crate) fn check_new_waiter(&self, key: &LeaseKey, sender: &Sender) -> Result<(), Refusal> {
        let limit = self.limits.waiters_per_lease;
        let waiters = self.slot(key).map_or(0, |slot| self.queue_len(slot));
        if waiters >= limit as usize {
            return Err(Refusal::QueueFull { limit });
        }
        self.check_quotas(key, Usage { waiters: 1, ..Usage::default() }, sender)
    }

    /// Checks the grant of an existing lease, which counts for its new owner from then on.
    pub(crate) fn check_grant(&self, slot: Slot, grant: &Grant, sender: &Sender) -> Result<(), Refusal> {
        if sender.quotas.is_none() {
            return Ok(());
        }
        let cold = self.cold(slot);
        let before = holder_bytes(cold.holder.as_deref().unwrap_or_default(), &cold.holder_data);
        let after = holder_bytes(&grant.holder, &grant.holder_data);
        let growth = Usage { bytes: after.saturating_sub(before), ..Usage::default() };
        let for_principal = if cold.owner == grant.principal {
            growth
        } else {
            Usage { leases: 1, bytes: (cold.counted_bytes() + after).saturating_sub(before), waiters: 0 }
        };
        self.check_each_quota(&self.key_of(slot), for_principal, growth, sender)
    }

    /// Checks that the sender and the namespace stay within their quotas with this much more.
    pub(crate) fn check_quotas(&self, key: &LeaseKey, more: Usage, sender: &Sender) -> Result<(), Refusal> {
        self.check_each_quota(key, more, more, sender)
    }

    /// Checks the quotas for a command that adds different amounts for its sender and for the namespace.
    pub(crate) fn check_each_quota(
        &self,
        key: &LeaseKey,
        for_principal: Usage,
        for_namespace: Usage,
        sender: &Sender,
    ) -> Result<(), Refusal> {
        let Some(quotas) = &sender.quotas else { return Ok(()) };
        if let Some(principal) = &sender.principal {
            let used = self.used_by(&Payer::Principal(principal.clone()));
            check(quotas.principal, used, for_principal, QuotaScope::Principal)?;
        }
        let used = self.used_by(&Payer::Namespace(key.namespace.clone()));
        check(quotas.namespace, used, for_namespace, QuotaScope::Namespace)
    }

    /// Returns what counts against the quota of a payer.
    fn used_by(&self, payer: &Payer) -> Usage {
        let usage = match payer {
            Payer::Principal(name) => self.usage.principals.get(name),
            Payer::Namespace(name) => self.usage.namespaces.get(name),
        };
        let mut usage = usage.copied().unwrap_or_default();
        if self.rules.reserves_shard_data {
            usage.bytes += self.usage.reservations.total(payer);
        }
        usage
    }
}

/// Checks one quota. A command that adds nothing of a kind passes, even if the quota is already exceeded.
fn check(quota: Quota, used: Usage, more: Usage, scope: QuotaScope) -> Result<(), Refusal> {
    let kinds = [
        (QuotaKind::Leases, quota.leases, used.leases, more.leases),
        (QuotaKind::Bytes, quota.bytes, used.bytes, more.bytes),
        (QuotaKind::Waiters, quota.waiters, used.waiters, more.waiters),
    ];
    for (kind, limit, used, more) in kinds {
        if let Some(limit) = limit
            && more > 0
            && used + more > limit
        {
            return Err(Refusal::QuotaExceeded { scope, kind, limit });
        }
    }
    Ok(())
}
