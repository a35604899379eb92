//! The time at which a client next looks for its home. It is random, so that clients do not all look at once.

use std::{
    ops::RangeInclusive,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use crate::base::{
    clock::{HolderClock, Readings},
    random::Random,
};

const FIRST_DELAY: RangeInclusive<Duration> = Duration::from_secs(1)..=Duration::from_secs(5);
const LATER_DELAY: RangeInclusive<Duration> = Duration::from_secs(30)..=Duration::from_secs(60);

/// The time of the next search. `None`: one has begun, and nothing has failed since.
#[derive(Debug)]
pub(crate) struct SearchTimer {
    clock: Arc<HolderClock>,
    due: Mutex<Option<Readings>>,
}

impl SearchTimer {
    pub(crate) fn new(clock: Arc<HolderClock>, random: &Random) -> Self {
        Self { due: Mutex::new(Some(clock.readings().plus(random.within(FIRST_DELAY)))), clock }
    }

    fn due(&self) -> MutexGuard<'_, Option<Readings>> {
        self.due.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Plans a search for when the cluster is calm again.
    pub(crate) fn postpone(&self, random: &Random) {
        *self.due() = Some(self.clock.readings().plus(random.within(LATER_DELAY)));
    }

    /// Plans a search, unless one is planned.
    pub(crate) fn plan(&self, random: &Random) {
        self.due().get_or_insert_with(|| self.clock.readings().plus(random.within(LATER_DELAY)));
    }

    /// Tells whether the caller is to begin a search.
    pub(crate) fn take_turn(&self) -> bool {
        self.due().take_if(|due| self.clock.readings().until(*due).is_zero()).is_some()
    }
}
