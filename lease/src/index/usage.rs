//! The leases, bytes and waiters that each principal and each namespace has.
//!
//! **Invariant**: the numbers follow from the leases and the queues, so that a table restored from a snapshot has the
//! same. How bytes are counted can never change, because all replicas must reject the same commands.

use std::{collections::BTreeMap, sync::Arc};

use super::{
    queue::Waiter,
    reservations::Reservations,
    slots::{Cold, Hot},
};
use crate::types::{Attachment, Labels, LeaseKey, Usage, split_sublease};

/// The usage of all principals and namespaces that have anything.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct UsageTable {
    pub(crate) principals: BTreeMap<Arc<str>, Usage>,
    pub(crate) namespaces: BTreeMap<Arc<str>, Usage>,
    pub(crate) reservations: Reservations,
}

impl UsageTable {
    /// Begins or ends to count a waiter of a lease.
    pub(crate) fn set_waiter(&mut self, waiter: &Waiter, cold: &Cold, counts: bool) {
        let principal = waiter.principal.as_ref();
        self.change(principal, &cold.namespace, |usage| if counts { usage.waiters += 1 } else { usage.waiters -= 1 });
        let bytes = u64::from(waiter.options.terms.shards) * waiter.holder_data.len() as u64;
        if bytes > 0 {
            let group = LeaseKey { namespace: cold.namespace.clone(), name: cold.name.clone() };
            self.reservations.set_worker(principal, &group, bytes, counts);
        }
    }

    /// Begins or ends to count a lease for its owner and its namespace.
    pub(crate) fn set_lease(&mut self, hot: &Hot, cold: &Cold, counts: bool) {
        let (leases, bytes) = (cold.counted_leases(hot), cold.counted_bytes());
        self.change(cold.owner.as_ref(), &cold.namespace, |usage| {
            usage.leases = if counts { usage.leases + leases } else { usage.leases - leases };
            usage.bytes = if counts { usage.bytes + bytes } else { usage.bytes - bytes };
        });
        if !cold.holder_data.is_empty()
            && let Some((name, _)) = split_sublease(&cold.name)
        {
            let group = LeaseKey { namespace: cold.namespace.clone(), name: name.into() };
            self.reservations.set_sublease(cold.owner.as_ref(), &group, cold.holder_data.len() as u64, counts);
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
        match self.extra().options.terms.shards {
            0 => 1,
            shards if hot.is_placeholder() => 1 + u64::from(shards),
            _ => 0,
        }
    }

    pub(crate) fn counted_bytes(&self) -> u64 {
        bytes_of(&self.name, [&self.labels, &self.annotations])
            + holder_bytes(self.holder.as_deref().unwrap_or_default(), &self.holder_data)
            + attachment_bytes(self.attached.as_deref().map(|attached| &*attached.attachment))
            + self.work().counted_bytes()
    }
}

/// Returns the bytes that count for a lease without a holder.
pub(crate) fn bytes_of(name: &str, maps: [&Arc<Labels>; 2]) -> u64 {
    let maps = maps.into_iter().flat_map(|map| map.iter()).map(|(key, value)| key.len() + value.len());
    (name.len() + maps.sum::<usize>()) as u64
}

/// Returns the bytes that count for the holder of a lease.
pub(crate) const fn holder_bytes(holder: &str, data: &[u8]) -> u64 {
    (holder.len() + data.len()) as u64
}

/// The bytes of the `shared` part of an attachment that do not count, because other leases are likely to have the same.
/// Nothing enforces that they do, so longer parts count.
const FREE_SHARED_BYTES: usize = 1024;

/// Returns the bytes that count for an attachment.
pub(crate) fn attachment_bytes(attachment: Option<&Attachment>) -> u64 {
    attachment.map_or(0, |it| (it.own.len() + it.shared.len().saturating_sub(FREE_SHARED_BYTES)) as u64)
}
