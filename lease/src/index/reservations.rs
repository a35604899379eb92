//! The bytes that workers were admitted with, and that their shards do not have yet. Quotas count them as used, so that
//! two groups are not admitted into the room of one. All of it follows from the workers and the subleases.

use std::{collections::BTreeMap, sync::Arc};

use super::census::change;
use crate::types::LeaseKey;

/// The one for whom a quota counts.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Payer {
    Principal(Arc<str>),
    Namespace(Arc<str>),
}

/// The holder data of one payer in one group.
#[derive(Debug, Default, PartialEq, Eq)]
struct Room {
    /// The number of workers, by the bytes that each would have if it held all shards.
    needs: BTreeMap<u64, u32>,
    /// The bytes that the subleases have.
    used: u64,
}

impl Room {
    fn reserved(&self) -> u64 {
        self.needs.last_key_value().map_or(0, |(largest, _)| largest.saturating_sub(self.used))
    }
}

#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Reservations {
    rooms: BTreeMap<(Payer, LeaseKey), Room>,
    totals: BTreeMap<Payer, u64>,
}

impl Reservations {
    /// Begins or ends to count a worker whose shards need so many bytes.
    pub(crate) fn set_worker(&mut self, principal: Option<&Arc<str>>, group: &LeaseKey, bytes: u64, counts: bool) {
        self.change(principal, group, |room| change(&mut room.needs, &bytes, |n| if counts { n + 1 } else { n - 1 }));
    }

    /// Begins or ends to count the holder data of a sublease.
    pub(crate) fn set_sublease(&mut self, owner: Option<&Arc<str>>, group: &LeaseKey, bytes: u64, counts: bool) {
        self.change(owner, group, |room| room.used = if counts { room.used + bytes } else { room.used - bytes });
    }

    fn change(&mut self, principal: Option<&Arc<str>>, group: &LeaseKey, edit: impl Fn(&mut Room)) {
        for payer in
            principal.cloned().map(Payer::Principal).into_iter().chain([Payer::Namespace(group.namespace.clone())])
        {
            let key = (payer, group.clone());
            let mut room = self.rooms.remove(&key).unwrap_or_default();
            let before = room.reserved();
            edit(&mut room);
            change(&mut self.totals, &key.0, |total| total - before + room.reserved());
            if room != Room::default() {
                self.rooms.insert(key, room);
            }
        }
    }

    pub(crate) fn total(&self, payer: &Payer) -> u64 {
        self.totals.get(payer).copied().unwrap_or(0)
    }

    /// Returns the bytes of holder data that already count for a payer in a group, used or reserved.
    pub(crate) fn counted(&self, payer: Payer, group: &LeaseKey) -> u64 {
        self.rooms.get(&(payer, group.clone())).map_or(0, |room| room.used + room.reserved())
    }
}
