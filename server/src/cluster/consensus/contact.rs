//! The last contact with the raft leader, and whether this replica was running to hear a later one.

use std::time::Duration;

use openraft::{alias::InstantOf, async_runtime::Instant as _, type_config::TypeConfigExt as _};
use parking_lot::Mutex;

use super::types::TypeConfig;
use crate::cluster::peer::Timing;

#[derive(Default)]
pub(super) struct LeaderContact(Mutex<Times>);

#[derive(Default)]
struct Times {
    contact: Option<InstantOf<TypeConfig>>,
    /// The last time at which this process was seen to run.
    running: Option<InstantOf<TypeConfig>>,
    /// The end of its first pause since the contact. Later pauses do not count, or a starved replica would never stand
    /// for election.
    resumed: Option<InstantOf<TypeConfig>>,
}

impl LeaderContact {
    pub(super) fn note(&self) {
        let mut times = self.0.lock();
        times.contact = Some(TypeConfig::now());
        times.resumed = None;
    }

    pub(super) fn age(&self) -> Option<Duration> {
        self.0.lock().contact.map(|at| at.elapsed())
    }

    pub(super) fn within(&self, limit: Duration) -> bool {
        self.age().is_some_and(|age| age <= limit)
    }

    /// Notes that this process runs. A time of [`Timing::quorum_silence`] without such a call counts as a pause.
    pub(super) fn note_running(&self, timing: &Timing) {
        let now = TypeConfig::now();
        let mut times = self.0.lock();
        if times.running.replace(now).is_some_and(|before| now - before > timing.quorum_silence()) {
            times.resumed.get_or_insert(now);
        }
    }

    /// Tells whether this process has resumed from a pause, and the raft leader has had no time to call since.
    pub(super) fn has_just_resumed(&self, timing: &Timing) -> bool {
        // All timers are due after a pause, and the one that asks here may be the first.
        self.note_running(timing);
        self.0.lock().resumed.is_some_and(|at| at.elapsed() < timing.election())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use tokio::time::advance;

    use super::*;
    use crate::config::RaftTiming;

    #[tokio::test(start_paused = true)]
    async fn only_the_first_pause_of_a_silence_postpones_an_election() {
        let timing = Timing::new(RaftTiming::default(), BTreeMap::new());
        let contact = LeaderContact::default();
        let waits_after = async |ms| {
            advance(Duration::from_millis(ms)).await;
            contact.has_just_resumed(&timing)
        };
        for _ in 0..2 {
            contact.note_running(&timing);
            contact.note();
            let mut waits = Vec::new();
            for ms in [150, 150, 150, 4_000, 200, 100] {
                waits.push(waits_after(ms).await);
            }
            assert_eq!(waits, [false, false, false, true, true, false]);
        }
        assert!(!waits_after(4_000).await);
    }
}
