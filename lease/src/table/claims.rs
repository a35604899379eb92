//! Questions about leases whose waiters do not take over. Nothing here changes the table.

use super::index::{
    past::PastHold,
    slots::{Cold, Hot},
};
use crate::{LeaseKey, LeaseTable};

fn missed_claims(cold: &Cold) -> impl Iterator<Item = &str> {
    cold.past_holds().iter().rev().map_while(PastHold::missed_by)
}

/// Tells whether a lease has waiters, and is free or goes from one unclaimed grant to the next.
pub(crate) fn is_unelected(hot: &Hot, cold: &Cold, waiters: usize) -> bool {
    waiters > 0 && !hot.is_placeholder() && (!hot.held || (hot.unclaimed && missed_claims(cold).next().is_some()))
}

impl LeaseTable {
    /// Returns the holders that have missed their claims since a lease was last claimed, as far as it remembers them.
    #[doc(hidden)]
    pub fn missed_claims(&self, key: &LeaseKey) -> impl Iterator<Item = &str> {
        self.slot(key).into_iter().flat_map(|slot| missed_claims(self.slots.cold(slot)))
    }

    /// Returns the number of leases that have waiters, of which none takes over.
    #[doc(hidden)]
    #[must_use]
    pub fn unelected(&self) -> u64 {
        let queues = self.queues.iter();
        queues
            .filter(|(slot, queue)| is_unelected(self.slots.hot(**slot), self.slots.cold(**slot), queue.len()))
            .count() as u64
    }
}
