//! Remembers when this replica was kept from running, so that the time does not count as the silence of a peer.

use std::{collections::VecDeque, time::Duration};

use tokio::time::Instant;

/// The number of increases that are remembered. Each stands for a late tick, so they cover more than any timeout.
const MAX_INCREASES: usize = 64;

#[derive(Clone, Debug, Default)]
pub(super) struct RecentLag {
    total: Duration,
    /// The times at which the total was seen to grow, each with the total before that.
    increases: VecDeque<(Instant, Duration)>,
}

impl RecentLag {
    /// Records the total lag since the start.
    pub(super) fn note(&mut self, total: Duration, now: Instant) {
        if total > self.total {
            if self.increases.len() == MAX_INCREASES {
                self.increases.pop_front();
            }
            self.increases.push_back((now, std::mem::replace(&mut self.total, total)));
        }
    }

    /// Returns the lag that was noted after `event`.
    pub(super) fn since(&self, event: Instant) -> Duration {
        let first = self.increases.partition_point(|(at, _)| *at <= event);
        self.increases.get(first).map_or(Duration::ZERO, |(_, before)| self.total - *before)
    }
}
