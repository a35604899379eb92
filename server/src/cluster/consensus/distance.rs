//! A warning for the operator when another replica is too far away for the configured timing. In that case no vote
//! arrives in time, so there is never a raft leader, and nothing else would say why.

use std::{collections::HashSet, sync::Arc, time::Duration};

use openraft::{async_runtime::Instant as _, type_config::TypeConfigExt as _};
use parking_lot::Mutex;

use super::types::TypeConfig;
use crate::{cluster::peer::Peers, config::RaftTiming};

/// Measures the round trip to replicas whose votes come too late. Cheap to clone.
#[derive(Clone)]
pub(super) struct DistanceCheck {
    peers: Peers,
    timing: RaftTiming,
    /// The peers that are being measured, or about which a warning was logged.
    measured: Arc<Mutex<HashSet<u64>>>,
}

impl DistanceCheck {
    pub(super) fn new(peers: Peers, timing: RaftTiming) -> Self {
        Self { peers, timing, measured: Arc::default() }
    }

    /// Finds out in the background whether a peer that did not answer a vote in time is far away or absent.
    pub(super) fn measure(&self, peer: u64, addr: &str) {
        if !self.measured.lock().insert(peer) {
            return;
        }
        let (this, addr) = (self.clone(), addr.to_owned());
        tokio::spawn(async move {
            // A slow name server says nothing about the distance.
            let is_known = this.peers.look_up(&addr).await.is_ok();
            let begun = TypeConfig::now();
            let there = is_known && this.peers.hello(&addr).await.is_ok();
            // The measured time covers connecting and asking.
            let round_trip = begun.elapsed() / 2;
            match timing_for(round_trip).filter(|_| there) {
                Some(fitting) if fitting.election_min > this.timing.election_min => tracing::warn!(
                    peer,
                    ?round_trip,
                    "this replica is too far away for raft.election_min = {:?}: votes come too late. If the network is always so slow, set on every replica \
                     raft.heartbeat = \"{}ms\", raft.election_min = \"{}ms\" and raft.election_max = \"{}ms\"",
                    this.timing.election_min,
                    fitting.heartbeat.as_millis(),
                    fitting.election_min.as_millis(),
                    fitting.election_max.as_millis(),
                ),
                _ => drop(this.measured.lock().remove(&peer)),
            }
        });
    }
}

/// Returns a timing for replicas with about this round trip. `None`: the default is good.
fn timing_for(round_trip: Duration) -> Option<RaftTiming> {
    const STEP_MS: u128 = 50;
    let default = RaftTiming::default();
    let round_trip =
        Duration::from_millis(u64::try_from((round_trip.as_millis() + STEP_MS / 2) / STEP_MS * STEP_MS).ok()?);
    let timing = RaftTiming::for_round_trip(round_trip);
    (timing.election_min > default.election_min).then_some(timing)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timing_fits_the_distance() {
        let ms = Duration::from_millis;
        assert_eq!(timing_for(ms(1)), None);
        assert_eq!(timing_for(ms(60)), None);
        for (round_trip, heartbeat, election_min) in [(80, 50, 300), (101, 50, 300), (200, 100, 600), (503, 250, 1_500)]
        {
            let timing = RaftTiming {
                heartbeat: ms(heartbeat),
                election_min: ms(election_min),
                election_max: ms(2 * election_min),
            };
            assert_eq!(timing_for(ms(round_trip)), Some(timing));
        }
    }
}
