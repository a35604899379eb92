//! Every wait of a replica for its peers, from the configured timing and the measured round trips and syncs. Nothing here
//! reads a clock.
//!
//! A long timeout of a call costs little, so those follow the latest round trip at once. A long wait before an election
//! delays every failover, so that follows the shortest recent round trip: the longer ones may only have waited for a
//! busy machine.

use std::{collections::BTreeMap, time::Duration};

use crate::config::{MAX_ROUND_TRIP, RaftTiming};

/// The shortest timeout of a call of Raft. It outlasts the longest round trip, so a rise of that loses no answer.
const MIN_RAFT_TIMEOUT: Duration = Duration::from_secs(1);
/// The number of its own syncs for which a replica waits before it stands for election.
const SYNCS_TO_WAIT: u32 = 3;
/// The longest such wait, so that one very slow sync delays no later election by much.
const MAX_WAIT_FOR_SYNCS: Duration = Duration::from_secs(5);
/// The time by which the last contacts of near followers with the raft leader may differ.
const CONTACT_MARGIN: Duration = Duration::from_millis(5);
/// The time that a near voter has for its pre-votes.
const TURN: Duration = Duration::from_millis(10);
/// The time in which a near host accepts a connection.
const MIN_QUICK_CONNECT: Duration = Duration::from_millis(25);

/// The measurements of one member.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Measured {
    pub(crate) is_voter: bool,
    /// The shortest of the recent round trips. `None`: the member does not answer.
    pub(crate) shortest: Option<Duration>,
    /// The round trip of its last answer, or zero.
    pub(crate) latest: Duration,
}

/// The round trips from this replica to the members that answer it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Distance {
    /// The time in which a majority of the voters answers.
    pub(crate) majority: Duration,
    /// The time in which all voters answer.
    pub(crate) farthest: Duration,
}

/// The waits of one replica.
#[derive(Debug)]
pub(crate) struct Timing {
    configured: RaftTiming,
    members: BTreeMap<u64, Measured>,
    distance: Distance,
}

/// Returns the time for an exchange that may need a connection, a TLS handshake and a call that is passed on.
fn time_for_exchange(round_trip: Duration) -> Duration {
    6 * round_trip.min(MAX_ROUND_TRIP)
}

impl Timing {
    /// Makes the timing for these members, among which this replica has a round trip of zero.
    pub(crate) fn new(configured: RaftTiming, members: BTreeMap<u64, Measured>) -> Self {
        let voters = || members.values().filter(|member| member.is_voter);
        let mut round_trips: Vec<Duration> = voters().filter_map(|voter| voter.shortest).collect();
        round_trips.sort_unstable();
        let distance = Distance {
            majority: round_trips.get(voters().count() / 2).copied().unwrap_or_default(),
            farthest: round_trips.last().copied().unwrap_or_default(),
        };
        Self { configured, members, distance }
    }

    pub(crate) fn configured(&self) -> RaftTiming {
        self.configured
    }

    pub(crate) fn distance(&self) -> Distance {
        self.distance
    }

    /// Returns the timeout of a connection or a call to one peer. `usual` is right for a near one. Clusters with long
    /// elections have slow networks, so nothing is given up before an election would start.
    pub(crate) fn patience_with(&self, peer: u64, usual: Duration) -> Duration {
        let round_trip = self.members.get(&peer).map(|member| member.latest).unwrap_or_default();
        usual.max(self.configured.election_max).max(time_for_exchange(round_trip))
    }

    /// Returns the timeout of anything that may have to wait for any member.
    pub(crate) fn patience(&self, usual: Duration) -> Duration {
        let longest = self.members.keys().map(|peer| self.patience_with(*peer, usual)).max();
        longest.unwrap_or(usual.max(self.configured.election_max))
    }

    /// Returns the timeout of a heartbeat, a pre-vote or the confirmation of a read.
    pub(crate) fn raft_call(&self, peer: u64) -> Duration {
        self.patience_with(peer, MIN_RAFT_TIMEOUT)
    }

    /// Returns the time for which a heartbeat waits for answers. Those that come later go with the next one.
    pub(crate) fn heartbeat_answers(&self) -> Duration {
        self.configured.heartbeat / 2
    }

    /// Returns the silence of the majority after which a raft leader has lost it. Heartbeats overlap, so this does not
    /// depend on the distance.
    pub(crate) fn quorum_silence(&self) -> Duration {
        self.configured.election_max
    }

    /// Returns the time in which a majority must have answered a new raft leader, which has to connect first.
    pub(crate) fn first_quorum(&self) -> Duration {
        self.patience(MIN_RAFT_TIMEOUT)
    }

    /// Returns the silence of the raft leader after which a follower knows none.
    pub(crate) fn raft_leader_silence(&self) -> Duration {
        2 * self.configured.election_max
    }

    /// Returns the longest election timeout that is in force.
    pub(crate) fn election(&self) -> Duration {
        self.wait_for_distance(self.distance.farthest).max(self.configured.election_max)
    }

    /// Returns the silence of the raft leader before which this replica must not stand for election, beside openraft's
    /// own timeout. `sync` is the time that its disk needs.
    pub(crate) fn wait_after_contact(&self, sync: Duration) -> Duration {
        (SYNCS_TO_WAIT * sync).min(MAX_WAIT_FOR_SYNCS).max(self.wait_for_distance(self.distance.farthest))
    }

    /// Returns the silence before which a raft leader is not replaced, if one has recently come back after `gap`.
    /// An election would only add to the load that makes it slow. The limit lets a term of 2 s survive a failover.
    pub(crate) fn wait_after_gap(&self, gap: Duration) -> Duration {
        (3 * gap).clamp(self.election(), self.election() * 5 / 2)
    }

    /// Returns the time after a vote in which this replica must not stand. An election takes round trips, a sync at the
    /// candidate and one at each voter. If the next one began before its end, nobody would ever be elected.
    pub(crate) fn wait_after_vote(&self, sync: Duration) -> Duration {
        let voters = self.members.values().filter(|member| member.is_voter && member.shortest.is_some());
        let latest = voters.map(|voter| voter.latest).max().unwrap_or_default();
        self.wait_after_contact(sync).max(self.wait_for_distance(latest))
    }

    /// Returns the time after the start of a leadership transfer in which the old raft leader must not campaign. If the
    /// successor is dead, the other followers need up to two election timeouts to notice, and then an election.
    pub(crate) fn wait_after_transfer(&self, sync: Duration) -> Duration {
        3 * self.election() + self.wait_after_vote(sync)
    }

    /// Returns the silence after which a follower suspects the raft leader. It is then ready for the first pre-vote of
    /// another follower.
    pub(crate) fn suspicious_silence(&self) -> Duration {
        (self.election() * 5 / 6).saturating_sub(self.distance.farthest)
    }

    /// Returns the time in which the port of a live raft leader accepts a connection. Its kernel does that even if the
    /// process is busy.
    pub(crate) fn quick_connect(&self, peer: u64) -> Duration {
        let round_trip = self.members.get(&peer).map(|member| member.latest).unwrap_or_default();
        (time_for_exchange(round_trip) / 2).max(MIN_QUICK_CONNECT)
    }

    /// Returns the silence after which a raft leader is replaced. Its lease has then ended at all near voters.
    pub(crate) fn silence_before_pre_votes(&self) -> Duration {
        self.election() + CONTACT_MARGIN
    }

    /// Returns the time that a voter has for its pre-votes before the next one sends its own.
    pub(crate) fn turn(&self) -> Duration {
        TURN + 2 * self.distance.farthest
    }

    /// Returns the wait that a round trip needs, or zero if openraft's timeout is enough. Only the default timing
    /// follows the distance.
    fn wait_for_distance(&self, round_trip: Duration) -> Duration {
        let needed = time_for_exchange(round_trip);
        let is_needed = self.configured == RaftTiming::default() && needed > self.configured.election_max;
        if is_needed { needed } else { Duration::ZERO }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn ms(milliseconds: u64) -> Duration {
        Duration::from_millis(milliseconds)
    }

    fn voter(shortest: Option<u64>, latest: u64) -> Measured {
        Measured { is_voter: true, shortest: shortest.map(ms), latest: ms(latest) }
    }

    fn timing(configured: RaftTiming, others: &[Measured]) -> Timing {
        Timing::new(configured, (1..).zip([&[voter(Some(0), 0)], others].concat()).collect())
    }

    /// Returns every pair of peers from a grid of roles and of shortest and latest round trips.
    fn all_pairs() -> Vec<[Measured; 2]> {
        let round_trips = [0, 1, 50, 51, 150, 400, 500];
        let mut peers = Vec::new();
        for latest in round_trips {
            let answering = round_trips.into_iter().filter(|shortest| *shortest <= latest).map(Some);
            for shortest in answering.chain([None]) {
                peers.extend([true, false].map(|is_voter| Measured { is_voter, ..voter(shortest, latest) }));
            }
        }
        peers.iter().flat_map(|second| peers.iter().map(|third| [*second, *third])).collect()
    }

    #[test]
    fn every_call_outlasts_its_round_trips_whatever_is_configured() {
        let hasty = RaftTiming { heartbeat: ms(5), election_min: ms(20), election_max: ms(30) };
        for configured in [RaftTiming::default(), RaftTiming::for_round_trip(ms(300)), hasty] {
            for peers in all_pairs() {
                let timing = timing(configured, &peers);
                for (id, peer) in (2..).zip(peers) {
                    // TCP, TLS and HTTP/2 take a round trip each, and the call one more.
                    assert!(timing.patience_with(id, ms(1)) > 4 * peer.latest, "{timing:?}");
                    assert!(timing.patience(ms(1)) >= timing.patience_with(id, ms(1)), "{timing:?}");
                    assert!(timing.quick_connect(id) > 2 * peer.latest, "{timing:?}");
                    assert!(timing.raft_call(id) > MAX_ROUND_TRIP, "{timing:?}");
                    assert!(timing.first_quorum() >= timing.raft_call(id), "{timing:?}");
                }
                assert!(timing.heartbeat_answers() + configured.heartbeat < timing.quorum_silence(), "{timing:?}");
                assert!(timing.quorum_silence() < timing.raft_leader_silence(), "{timing:?}");
            }
        }
    }

    #[test]
    fn election_ends_before_the_next_one_begins() {
        for peers in all_pairs() {
            let timing = timing(RaftTiming::default(), &peers);
            for sync in [0, 10, 300, 1_500].map(ms) {
                let wait = timing.wait_after_vote(sync);
                assert!(wait >= timing.wait_after_contact(sync) && wait >= 2 * sync, "{timing:?}");
                for voter in peers.iter().filter(|peer| peer.is_voter && peer.shortest.is_some()) {
                    assert!(wait.max(timing.configured.election_min) >= 3 * voter.latest, "{timing:?}");
                }
                assert!(wait <= MAX_WAIT_FOR_SYNCS, "{timing:?}");
            }
            assert!(timing.suspicious_silence() + timing.distance.farthest < timing.election(), "{timing:?}");
            assert!(timing.silence_before_pre_votes() > timing.wait_after_contact(Duration::ZERO), "{timing:?}");
            assert!(timing.turn() > 2 * timing.distance.farthest, "{timing:?}");
        }
    }

    #[test]
    fn only_voters_that_stay_far_delay_a_failover_and_only_under_the_default_timing() {
        let election = |configured, peer| timing(configured, &[peer]).election();
        let far = [1, 50, 200, 2_000].map(|it| election(RaftTiming::default(), voter(Some(it), it)));
        assert_eq!(far, [300, 300, 1_200, 3_000].map(ms));
        for peer in [voter(Some(1), 400), voter(None, 400), Measured { is_voter: false, ..voter(Some(400), 400) }] {
            assert_eq!(election(RaftTiming::default(), peer), ms(300), "{peer:?}");
        }
        assert_eq!(election(RaftTiming::for_round_trip(ms(80)), voter(Some(200), 200)), ms(480));
    }

    #[test]
    fn majority_is_the_nearer_half_of_the_voters_that_answer() {
        let of = |peers: [Option<u64>; 2]| {
            let distance = timing(RaftTiming::default(), &peers.map(|shortest| voter(shortest, 80))).distance();
            (distance.majority.as_millis(), distance.farthest.as_millis())
        };
        assert_eq!(of([Some(80), Some(1)]), (1, 80));
        assert_eq!(of([Some(80), None]), (80, 80));
        assert_eq!(of([None, None]), (0, 0));
    }
}
