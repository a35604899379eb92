//! Measures the round trips to the other members. The timing of elections follows them, and so does the number of entries
//! and reads that overlap.

use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

use futures::future::join_all;
use openraft::{async_runtime::Instant as _, type_config::TypeConfigExt as _};
use tokio::sync::watch;
use tonic::transport::Channel;

use super::{leadership::RaftLeadership, types::TypeConfig};
use crate::{
    cluster::peer::{Distance, Peers},
    config::RaftTiming,
};

/// The time between two measurements.
const INTERVAL: Duration = Duration::from_secs(1);
/// The number of measurements of which the shortest counts. The others have also waited for a busy machine.
const KEPT_SAMPLES: usize = 16;
/// The cluster version from which a replica becomes ready while entries overlap.
const READY_WITHOUT_PAUSES: u32 = 8;

/// The measurements of one member since it last failed to answer.
#[derive(Default)]
struct Samples {
    connection: Option<(String, Channel)>,
    round_trips: VecDeque<Duration>,
    needs_pauses: bool,
}

impl Samples {
    async fn measure(&mut self, peers: &Peers, id: u64, addr: String) {
        let kept = self.connection.take().filter(|(at, _)| *at == addr);
        // The first call also connects.
        let calls = if kept.is_some() { 1 } else { 2 };
        let channel = kept.map_or_else(|| peers.dial_for_hello(id, &addr), |(_, channel)| channel);
        for _ in 0..calls {
            let begun = TypeConfig::now();
            let Ok(hello) = Peers::hello_on(channel.clone(), &addr).await else { return self.round_trips.clear() };
            self.round_trips.push_front(begun.elapsed());
            self.needs_pauses = hello.supported_version < READY_WITHOUT_PAUSES;
        }
        self.round_trips.truncate(KEPT_SAMPLES);
        self.connection = Some((addr, channel));
    }
}

/// Keeps [`Peers::distance`] up to date, and warns of a distance that the timing is not made for. Never returns.
pub(super) async fn follow(me: u64, peers: Peers, timing: RaftTiming, mut leadership: watch::Receiver<RaftLeadership>) {
    let (mut members, mut has_warned) = (BTreeMap::<u64, Samples>::new(), false);
    loop {
        let nodes = leadership.borrow().nodes.clone();
        let others = nodes.keys().filter(|id| **id != me);
        members = others.map(|id| (*id, members.remove(id).unwrap_or_default())).collect();
        let mut measurements = Vec::new();
        for (id, samples) in &mut members {
            measurements.push(samples.measure(&peers, *id, peers.address_of(*id, &nodes[id].node)));
        }
        join_all(measurements).await;

        let round_trip = |id| members.get(id).map_or(Some(Duration::ZERO), |it| it.round_trips.iter().min().copied());
        let voters = nodes.iter().filter(|(_, member)| member.voter).map(|(id, _)| round_trip(id)).collect();
        let distance = Distance { needs_pauses: members.values().any(|it| it.needs_pauses), ..distance_of(voters) };
        peers.set_distance(distance);
        let is_settled = members.values().all(|it| [0, KEPT_SAMPLES].contains(&it.round_trips.len()));
        if is_settled && distance.farthest > timing.max_round_trip() * 5 / 4 && !has_warned {
            has_warned = true;
            tracing::warn!(
                round_trip = ?distance.farthest,
                "a replica is too far away for the timing, so votes may come too late. Up to a round trip of 500ms, \
                 remove the section [raft] on every replica. Beyond that, set raft.election_min to three round trips, \
                 and raft.election_max to six"
            );
        }
        tokio::select! {
            biased;
            () = tokio::time::sleep(INTERVAL) => {}
            Ok(_) = leadership.wait_for(|now| now.nodes != nodes) => {}
        }
    }
}

/// Sums up the round trips to all voters. `None` is a voter that does not answer.
fn distance_of(voters: Vec<Option<Duration>>) -> Distance {
    let half = voters.len() / 2;
    let mut known: Vec<Duration> = voters.into_iter().flatten().collect();
    known.sort_unstable();
    let [majority, farthest] = [known.get(half), known.last()].map(|it| it.copied().unwrap_or_default());
    Distance { majority, farthest, needs_pauses: false }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn majority_is_the_nearer_half_of_the_voters_that_answer() {
        let of = |voters: &[Option<u64>]| {
            let distance = distance_of(voters.iter().map(|ms| ms.map(Duration::from_millis)).collect());
            (distance.majority.as_millis(), distance.farthest.as_millis())
        };
        assert_eq!(of(&[Some(80), Some(0), Some(1)]), (1, 80));
        assert_eq!(of(&[Some(80), Some(0), None]), (80, 80));
        assert_eq!(of(&[None, Some(0), None]), (0, 0));
    }

    #[test]
    fn only_the_default_timing_follows_the_distance() {
        let ms = Duration::from_millis;
        let shortest = [1, 50, 200, 2_000].map(|round_trip| RaftTiming::default().at(ms(round_trip)).election_min);
        assert_eq!(shortest, [150, 150, 600, 1_500].map(ms));
        let configured = RaftTiming::for_round_trip(ms(80));
        assert_eq!(configured.at(ms(200)), configured);
    }
}
