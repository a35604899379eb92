//! Says how many requests to other replicas may be under way at once.
//!
//! Each entry, and each question for a read index, takes along all that waits. Where replicas are near each other, a
//! second one would only cost CPU. Where the network is the wait, it saves up to a round trip.

use std::time::Duration;

/// The shortest time between two requests that are spread over a round trip.
const MIN_GAP: Duration = Duration::from_millis(2);
/// The largest number of requests under way.
pub(crate) const MAX_UNDER_WAY: usize = 32;

/// The pace of requests that are spread evenly over a round trip.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Overlap {
    /// The number of requests that may be under way.
    pub(crate) most: usize,
    /// The time after a request at which the next one may begin beside it.
    pub(crate) gap: Duration,
}

impl Overlap {
    pub(crate) fn for_round_trip(round_trip: Duration) -> Self {
        let gap = (round_trip / (MAX_UNDER_WAY as u32 - 1)).max(MIN_GAP);
        Self { most: 1 + (round_trip.as_nanos() / gap.as_nanos()) as usize, gap }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_overlap_only_with_distance_and_within_a_bound() {
        let most = [0, 1, 2, 30, 80, 5_000].map(|ms| Overlap::for_round_trip(Duration::from_millis(ms)).most);
        assert_eq!(most, [1, 1, 2, 16, MAX_UNDER_WAY, MAX_UNDER_WAY]);
    }
}
