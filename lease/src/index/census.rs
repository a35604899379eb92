//! The subleases that exist, held or free, and the shards that groups have yet to create. No question visits the
//! subleases, and all of it follows from the slots.

use std::{collections::BTreeMap, sync::Arc};

use super::slots::{Cold, Hot};
use crate::types::{LeaseKey, split_sublease};

#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Census {
    /// One bit for each sublease, by its lease, its owner and its number divided by 128. `None` stands for all owners.
    numbers: BTreeMap<(LeaseKey, Option<Arc<str>>, u32), u128>,
    /// The number of shards of each group.
    groups: BTreeMap<LeaseKey, u32>,
    /// The number of shards that do not exist yet, by namespace.
    missing: BTreeMap<Arc<str>, u64>,
}

impl Census {
    /// Begins or ends to count a lease, if it is a sublease or a group.
    pub(crate) fn set(&mut self, hot: &Hot, cold: &Cold, counts: bool) {
        let key = |name| LeaseKey { namespace: cold.namespace.clone(), name };
        if let Some((name, number)) = split_sublease(&cold.name) {
            let lease = key(name.into());
            for owner in cold.owner.iter().cloned().map(Some).chain([None]) {
                let (word, bit) = ((lease.clone(), owner, number / u128::BITS), 1 << (number % u128::BITS));
                change(&mut self.numbers, &word, |bits| if counts { bits | bit } else { bits & !bit });
            }
            if self.groups.get(&lease).is_some_and(|shards| number < *shards) {
                change(&mut self.missing, &cold.namespace, |all| if counts { all - 1 } else { all + 1 });
            }
        }
        if hot.is_placeholder() && cold.extra().options.terms.shards != 0 {
            let (lease, shards) = (key(cold.name.clone()), cold.extra().options.terms.shards);
            let missing = u64::from(shards) - self.below(&lease, None, shards);
            change(&mut self.missing, &cold.namespace, |all| if counts { all + missing } else { all - missing });
            change(&mut self.groups, &lease, |_| if counts { shards } else { 0 });
        }
    }

    /// Returns how many subleases of a lease have a number below `end`. With an owner, only its own count.
    pub(crate) fn below(&self, lease: &LeaseKey, owner: Option<&Arc<str>>, end: u32) -> u64 {
        let word = |at| (lease.clone(), owner.cloned(), at);
        let last = self.numbers.get(&word(end / u128::BITS)).map_or(0, |bits| bits & ((1 << (end % u128::BITS)) - 1));
        let whole = self.numbers.range(word(0)..word(end / u128::BITS)).map(|(_, bits)| *bits);
        whole.chain([last]).map(|bits| u64::from(bits.count_ones())).sum()
    }

    /// Returns the numbers of the subleases of a lease, the lowest first.
    pub(crate) fn numbers(&self, lease: &LeaseKey) -> impl Iterator<Item = u32> {
        self.numbers.range((lease.clone(), None, 0)..(lease.clone(), None, u32::MAX)).flat_map(|((.., at), bits)| {
            let set = (bits.trailing_zeros()..u128::BITS).filter(move |bit| (bits >> bit) & 1 == 1);
            set.map(move |bit| at * u128::BITS + bit)
        })
    }

    /// Returns the number of shards that the groups of a namespace have yet to create.
    pub(crate) fn missing(&self, namespace: &str) -> u64 {
        self.missing.get(namespace).copied().unwrap_or(0)
    }
}

/// Changes a value of a map that stores no zeros.
pub(super) fn change<K: Clone + Ord, V: Copy + Default + Eq>(
    map: &mut BTreeMap<K, V>,
    key: &K,
    change: impl FnOnce(V) -> V,
) {
    let value = map.entry(key.clone()).or_default();
    *value = change(*value);
    if *value == V::default() {
        map.remove(key);
    }
}
