//! Examples and seeded properties of the election policy.

use std::time::Duration;

use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng, seq::IndexedRandom as _};

use super::{
    policy::{Delay, ElectionPolicy, Observation, RaftRole, Role, Stall},
    suspicion::{Action, Position, Rival, Support},
};
use crate::{
    base::clock::timer_now,
    cluster::{
        consensus::types::LeaderId,
        peer::{Measured, Timing},
    },
    config::RaftTiming,
};

const FOLLOWER: RaftRole = RaftRole::Follower { leader: Some(2) };

const fn ms(milliseconds: u64) -> Duration {
    Duration::from_millis(milliseconds)
}

fn timing(round_trip: Duration) -> Timing {
    let voter = |latest| Measured { is_voter: true, shortest: Some(latest), latest };
    Timing::new(RaftTiming::default(), (1..).zip([ms(0), round_trip, round_trip].map(voter)).collect())
}

#[derive(Clone, Debug)]
struct Replica<'a> {
    policy: ElectionPolicy,
    seen: Observation<'a>,
}

impl<'a> Replica<'a> {
    fn new(timing: &'a Timing, sync: Duration) -> Self {
        let now = timer_now();
        let seen =
            Observation { now, timing, paused: ms(0), lag: ms(0), sync, is_disk_hung: false, since_vote: ms(60_000) };
        Self { policy: ElectionPolicy::default(), seen }
    }

    fn run(&mut self, time: Duration) -> &mut Self {
        self.seen.now += time;
        self.seen.since_vote += time;
        self
    }

    fn pause(&mut self, time: Duration) -> &mut Self {
        self.seen.paused += time;
        self.lag(time)
    }

    fn lag(&mut self, time: Duration) -> &mut Self {
        self.seen.lag += time;
        self.run(time)
    }

    /// Hears the leader after so long a time that all earlier gaps are forgotten.
    fn settle(&mut self) -> &mut Self {
        self.contact().run(ms(100_000)).contact()
    }

    fn contact(&mut self) -> &mut Self {
        self.policy.on_leader_contact(position(0).leader, self.seen.lag, self.seen.now);
        self
    }

    fn delay(&mut self) -> Option<Delay> {
        self.policy.campaign_delay(&self.seen)
    }

    fn role(&mut self, raft: RaftRole) -> Role {
        self.policy.role(raft, &self.seen)
    }

    fn action(&mut self, rank: u32) -> Action {
        self.policy.next_action(position(rank), &self.seen)
    }

    fn close(&mut self) -> &mut Self {
        self.policy.on_connection_closed(position(0).leader, self.seen.now);
        self
    }

    /// Lets a check of the leader's port fail.
    fn suspect(&mut self) -> &mut Self {
        assert_eq!(self.close().action(0), Action::CheckPort);
        self.policy.on_port_checked(true, &self.seen);
        self
    }

    fn support(&mut self, precedes: bool) -> Support {
        self.policy.on_rival(position(0).leader, Rival { id: 3, precedes }, &self.seen)
    }

    /// Follows the actions through a long silence. Returns the times of the pre-votes, and the number of campaigns.
    fn silence(&mut self, rank: u32, is_gone: bool, has_quorum: bool) -> (Vec<Duration>, usize) {
        let start = self.seen.now;
        let (mut asked, mut campaigns) = (Vec::new(), 0);
        while self.seen.now - start < 10 * self.seen.timing.election() {
            match self.action(rank) {
                Action::Wait(time) => {
                    assert!(!time.is_zero(), "a busy loop: {self:?}");
                    self.run(time);
                }
                Action::CheckPort => self.policy.on_port_checked(is_gone, &self.seen),
                Action::AskVoters => {
                    asked.push(self.seen.now - start);
                    campaigns += usize::from(self.policy.on_pre_votes(has_quorum, position(rank), &self.seen));
                }
            }
        }
        (asked, campaigns)
    }
}

fn position(rank: u32) -> Position {
    Position { leader: LeaderId { term: 1, node_id: 2 }, rank, followers: 4 }
}

/// Checks a property after random histories, at several distances and with several disks.
fn after_any_history(property: impl Fn(&mut Replica<'_>, &mut SmallRng)) {
    let first: u64 = std::env::var("TENURE_TEST_SEED").map_or(0, |seed| seed.parse().expect("a number"));
    for seed in (first..).take(1_000) {
        let mut rng = SmallRng::seed_from_u64(seed);
        let timing = timing(ms(*[0, 1, 40, 80, 500].choose(&mut rng).unwrap()));
        let mut replica = Replica::new(&timing, ms(*[0, 1, 300, 1_500].choose(&mut rng).unwrap()));
        for _ in 0..rng.random_range(0..40) {
            match rng.random_range(0..11) {
                0 => _ = replica.contact(),
                1 => replica.policy.on_transfer(replica.seen.now),
                2 => replica.policy.on_port_checked(rng.random(), &replica.seen),
                3 => _ = replica.support(rng.random()),
                4 => replica.seen.since_vote = ms(0),
                5 => _ = replica.pause(ms(rng.random_range(1..5_000))).delay(),
                6 => _ = replica.role(RaftRole::Leader { term: 1, quorum_silence: None }),
                7 => _ = replica.close(),
                8 => _ = replica.policy.on_pre_votes(rng.random(), position(0), &replica.seen),
                9 => _ = replica.lag(ms(rng.random_range(1..300))).delay(),
                _ => _ = replica.run(ms(rng.random_range(0..400))).action(0),
            }
        }
        let result = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| property(&mut replica, &mut rng)));
        assert!(result.is_ok(), "repeat this with TENURE_TEST_SEED={seed}");
    }
}

#[test]
fn only_the_first_pause_of_a_silence_postpones_an_election() {
    let timing = timing(ms(0));
    let mut replica = Replica::new(&timing, ms(0));
    for _ in 0..2 {
        assert_eq!(replica.contact().run(ms(450)).delay(), None);
        assert_eq!(replica.pause(ms(4_000)).delay(), Some(Delay::RecentPause));
        assert_eq!(replica.run(ms(299)).delay(), Some(Delay::RecentPause));
        assert_eq!(replica.run(ms(1)).delay(), None);
    }
    assert_eq!(replica.pause(ms(4_000)).delay(), None);
}

#[test]
fn only_a_contact_after_the_late_messages_ends_a_suspicion() {
    let timing = timing(ms(0));
    let mut replica = Replica::new(&timing, ms(0));
    assert_eq!(replica.contact().suspect().run(ms(10)).contact().clone().support(true), Support::Grant);
    assert_eq!(replica.action(0), Action::AskVoters);
    assert_eq!(replica.run(ms(15)).contact().support(true), Support::AsUsual);
    assert!(!replica.policy.on_pre_votes(true, position(0), &replica.seen), "the leader is back");

    assert_eq!(replica.close().action(0), Action::CheckPort);
    replica.run(ms(25)).contact();
    replica.policy.on_port_checked(true, &replica.seen);
    assert_eq!(replica.silence(0, false, true), (vec![ms(305)], 1), "the check is older than the contact");
}

#[test]
fn new_stream_ends_a_suspicion_at_once() {
    let timing = timing(ms(0));
    let mut replica = Replica::new(&timing, ms(0));
    replica.contact().suspect().policy.on_connection_opened(position(0).leader);
    assert_eq!((replica.support(true), replica.action(0)), (Support::AsUsual, Action::Wait(ms(250))));
}

#[test]
fn voter_supports_one_rival_at_a_time() {
    let timing = timing(ms(0));
    let mut replica = Replica::new(&timing, ms(0));
    let other =
        |it: &mut Replica<'_>| it.policy.on_rival(position(0).leader, Rival { id: 4, precedes: true }, &it.seen);
    assert_eq!(replica.contact().suspect().support(true), Support::Grant);
    assert_eq!(other(replica.run(ms(149))), Support::Reject);
    assert_eq!(replica.clone().support(true), Support::Grant);
    assert_eq!(other(replica.run(ms(1))), Support::Grant);
}

#[test]
fn suspicion_does_not_pass_to_the_next_leader() {
    let timing = timing(ms(0));
    let mut replica = Replica::new(&timing, ms(0));
    let next = Position { leader: LeaderId { term: 2, node_id: 3 }, ..position(0) };
    replica.contact().suspect().run(ms(5)).contact();
    assert_eq!(replica.policy.on_rival(next.leader, Rival { id: 4, precedes: true }, &replica.seen), Support::AsUsual);
    assert_eq!(replica.policy.next_action(next, &replica.seen), Action::Wait(ms(250)));
    replica.close();
    assert_eq!(replica.policy.next_action(next, &replica.seen), Action::Wait(ms(250)), "a stream of the old leader");
}

#[test]
fn of_two_voters_that_ask_each_other_only_one_campaigns() {
    let timing = timing(ms(0));
    let mut first = Replica::new(&timing, ms(0));
    assert_eq!(first.contact().suspect().action(0), Action::AskVoters);
    let mut second = first.clone();
    assert_eq!((first.support(false), second.support(true)), (Support::Reject, Support::Grant));
    assert!(first.policy.on_pre_votes(true, position(0), &first.seen));
    assert!(!second.policy.on_pre_votes(true, position(1), &second.seen), "also if other voters support it");
    assert_eq!(second.silence(1, true, true), (vec![ms(150)], 1), "it tries again if its rival does not win");
}

#[test]
fn replica_without_a_leader_may_campaign_within_a_bound_even_if_it_is_starved() {
    after_any_history(|replica, rng| {
        let deadline = replica.seen.now + ms(1_500) + 4 * replica.seen.timing.election() + 3 * replica.seen.sync;
        while replica.seen.now < deadline {
            replica.pause(ms(rng.random_range(1..1_000))).delay();
        }
        assert_eq!(replica.delay(), None);
    });
}

#[test]
fn resumed_replica_waits_for_the_next_heartbeat() {
    after_any_history(|replica, rng| {
        let timing = replica.seen.timing;
        assert!(replica.contact().pause(ms(rng.random_range(1..60_000))).delay().is_some());
        assert!(replica.run(timing.configured().heartbeat + timing.distance().farthest).delay().is_some());
    });
}

#[test]
fn slow_elections_transfers_and_leaders_are_not_interrupted() {
    after_any_history(|replica, _| {
        let configured = replica.seen.timing.configured();
        // An election takes a sync at the candidate, one at a voter, and their messages.
        let election = (2 * replica.seen.sync).max(2 * replica.seen.timing.distance().farthest);
        // Below this, openraft's timer does not fire.
        if election > configured.election_min {
            assert!(replica.clone().contact().run(election).delay().is_some());
            let mut voter = replica.clone();
            voter.seen.since_vote = ms(0);
            assert!(voter.run(election).delay().is_some());
        }
        // If the chosen successor is dead, another follower times out and wins.
        replica.policy.on_transfer(replica.seen.now);
        assert!(replica.run(2 * configured.election_max + election).delay().is_some());
    });
}

#[test]
fn closed_connection_and_port_start_pre_votes_at_once_and_in_turn() {
    after_any_history(|replica, _| {
        let turn = replica.seen.timing.turn();
        replica.run(ms(60_000)).settle().close();
        // Between distant replicas, openraft's timer fires before the later turns.
        let is_early = |turns: u32| turns * turn < replica.seen.timing.raft_leader_silence();
        for rank in 0..4 {
            let expected = if is_early(rank) { (vec![rank * turn], 1) } else { (vec![], 0) };
            assert_eq!(replica.clone().silence(rank, true, true), expected);
        }
        let least_rounds = if is_early(4) { 2 } else { 1 };
        let (asked, _) = replica.clone().silence(0, false, true);
        assert!(asked.iter().all(|at| *at > replica.seen.timing.election()), "the port is open: {asked:?}");
        let (asked, campaigns) = replica.silence(0, true, false);
        assert!((least_rounds..20).contains(&asked.len()) && campaigns == 0, "without a quorum: {asked:?}");
    });
}

#[test]
fn silent_leader_is_replaced_in_turn_when_its_lease_ends_whatever_its_port_does() {
    after_any_history(|replica, rng| {
        let timing = replica.seen.timing;
        replica.run(ms(60_000)).settle();
        for rank in 0..2 {
            let (asked, _) = replica.clone().silence(rank, rng.random(), true);
            assert!(asked.iter().all(|at| *at > timing.election()), "{asked:?}");
            let due = timing.election() + ms(5) + rank * timing.turn();
            let is_early = replica.seen.sync <= ms(1) && rank * timing.turn() < timing.raft_leader_silence();
            assert!(!is_early || asked == [due], "{asked:?}");
        }
        assert_eq!(replica.clone().silence(0, false, false).1, 0, "the other voters still hear the leader");
        replica.run(timing.election()).close().action(0);
        assert_ne!(replica.support(true), Support::Grant, "silence never shortens the lease");
    });
}

#[test]
fn new_leader_is_not_blamed_for_the_silence_of_its_predecessor() {
    let timing = timing(ms(0));
    let mut replica = Replica::new(&timing, ms(0));
    let next = Position { leader: LeaderId { term: 2, node_id: 3 }, ..position(0) };
    replica.contact().run(ms(310));
    assert_eq!(replica.policy.next_action(next, &replica.seen), Action::Wait(ms(250)));
}

#[test]
fn voter_grants_an_early_pre_vote_only_after_its_own_check_has_failed() {
    after_any_history(|replica, _| {
        assert_eq!(replica.run(ms(60_000)).settle().support(true), Support::AsUsual);
        assert_eq!(replica.close().support(true), Support::AsUsual);
        assert_eq!(replica.action(0), Action::CheckPort);
        assert_eq!(replica.support(true), Support::AsUsual);
        replica.policy.on_port_checked(false, &replica.seen);
        assert_eq!(replica.support(true), Support::AsUsual);
        assert_eq!(replica.suspect().support(false), Support::Grant);
    });
}

#[test]
fn leader_acts_only_while_a_quorum_responds() {
    after_any_history(|replica, _| {
        let timing = replica.seen.timing;
        let elected = RaftRole::Leader { term: 2, quorum_silence: None };
        assert_eq!(replica.role(elected), Role::Leader);
        assert_eq!(replica.run(4 * timing.distance().farthest).role(elected), Role::Leader, "it is connecting");
        assert_eq!(replica.run(timing.first_quorum()).role(elected), Role::SteppedDown(Stall::NoQuorum));
        let silent_for = |time| RaftRole::Leader { term: 2, quorum_silence: Some(time) };
        assert_eq!(replica.role(silent_for(ms(300))), Role::Leader);
        assert_eq!(replica.role(silent_for(ms(301))), Role::SteppedDown(Stall::NoQuorum));
        assert_eq!(replica.role(RaftRole::SoleVoter), Role::Leader);
    });
}

#[test]
fn leader_counts_only_the_time_in_which_it_ran_as_silence() {
    after_any_history(|replica, rng| {
        replica.role(FOLLOWER);
        let acknowledged = replica.seen.now;
        // It gets 50 ms of running time in each turn.
        for turn in 1..=7 {
            replica.run(ms(50)).lag(ms(rng.random_range(1..5_000)));
            let raft = RaftRole::Leader { term: 2, quorum_silence: Some(replica.seen.now - acknowledged) };
            assert_eq!(replica.role(raft), if turn < 7 { Role::Leader } else { Role::SteppedDown(Stall::NoQuorum) });
        }
    });
}

#[test]
fn throttled_follower_neither_asks_nor_grants_until_it_has_run_for_an_election_timeout() {
    let timing = timing(ms(0));
    let mut replica = Replica::new(&timing, ms(0));
    replica.contact();
    for _ in 0..5 {
        replica.run(ms(50)).lag(ms(50));
        assert_ne!(replica.action(0), Action::AskVoters);
        assert_eq!((replica.delay(), replica.support(true)), (Some(Delay::Overload), Support::Reject));
    }
    assert_eq!(replica.run(ms(50)).action(0), Action::AskVoters);
}

#[test]
fn leader_that_has_been_slow_gets_more_time_for_a_while() {
    let timing = timing(ms(0));
    let first_pre_vote = |replica: &Replica<'_>| replica.clone().silence(0, false, true).0[0];
    for (gap, expected) in [(50, 305), (100, 305), (200, 605), (700, 755), (5_000, 305)] {
        let mut replica = Replica::new(&timing, ms(0));
        assert_eq!(first_pre_vote(replica.contact().run(ms(gap)).contact()), ms(expected), "after {gap} ms");
        assert_eq!(replica.clone().close().silence(0, true, true).0, [ms(0)], "a dead leader gets no time");
        for _ in 0..320 {
            replica.run(ms(50)).contact();
        }
        assert_eq!(first_pre_vote(&replica), ms(305), "16 s after {gap} ms");
    }
    let mut replica = Replica::new(&timing, ms(0));
    assert_eq!(first_pre_vote(replica.contact().run(ms(50)).lag(ms(200)).contact()), ms(305), "the follower was slow");
    replica.policy.on_leader_contact(LeaderId { term: 0, node_id: 3 }, replica.seen.lag, replica.seen.now);
    assert_eq!(first_pre_vote(replica.run(ms(310)).contact()), ms(305), "a failover is no slowness");
}

#[test]
fn follower_forgets_a_silent_leader() {
    after_any_history(|replica, _| {
        assert_eq!(replica.contact().run(ms(599)).role(FOLLOWER), Role::Follower { leader: Some(2) });
        assert_eq!(replica.run(ms(1)).role(FOLLOWER), Role::Follower { leader: None });
    });
}

#[test]
fn replica_with_a_hung_disk_neither_leads_nor_campaigns() {
    after_any_history(|replica, _| {
        replica.seen.is_disk_hung = true;
        let leader = RaftRole::Leader { term: 2, quorum_silence: Some(ms(0)) };
        for raft in [leader, RaftRole::SoleVoter, FOLLOWER] {
            assert_eq!(replica.role(raft), Role::SteppedDown(Stall::HungDisk));
        }
        assert_eq!(replica.run(ms(60_000)).delay(), Some(Delay::HungDisk));
        assert_eq!(replica.contact().close().silence(0, true, true), (vec![], 0));
    });
}
