//! Examples and seeded properties of the election policy.

use std::time::Duration;

use rand::{Rng as _, SeedableRng as _, rngs::SmallRng, seq::IndexedRandom as _};

use super::policy::{Action, Delay, ElectionPolicy, Observation, RaftRole, Role, Stall};
use crate::{
    base::clock::timer_now,
    cluster::peer::{Measured, Timing},
    config::RaftTiming,
};

const FOLLOWER: RaftRole = RaftRole::Follower { leader: Some(2) };

const fn ms(milliseconds: u64) -> Duration {
    Duration::from_millis(milliseconds)
}

fn timing(round_trip: Duration) -> Timing {
    let voter = |latest| Measured { is_voter: true, shortest: Some(latest), latest, needs_pauses: false };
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
        let seen = Observation { now, timing, paused: ms(0), sync, is_disk_hung: false, since_vote: ms(60_000) };
        Self { policy: ElectionPolicy::default(), seen }
    }

    fn run(&mut self, time: Duration) -> &mut Self {
        self.seen.now += time;
        self.seen.since_vote += time;
        self
    }

    fn pause(&mut self, time: Duration) -> &mut Self {
        self.seen.paused += time;
        self.run(time)
    }

    fn contact(&mut self) -> &mut Self {
        self.policy.on_leader_contact(self.seen.now);
        self
    }

    fn delay(&mut self) -> Option<Delay> {
        self.policy.campaign_delay(&self.seen)
    }

    fn role(&mut self, raft: RaftRole) -> Role {
        self.policy.role(raft, &self.seen)
    }

    fn action(&mut self) -> Action {
        self.policy.next_action(self.seen.now, self.seen.timing)
    }

    /// Follows the actions through a long silence, and returns the times of the campaigns.
    fn early_campaigns(&mut self, on_check: impl Fn(&mut ElectionPolicy)) -> Vec<Duration> {
        let start = self.seen.now;
        let mut campaigns = Vec::new();
        for _ in 0..50 {
            match self.action() {
                Action::Wait(time) => {
                    assert!(!time.is_zero(), "a busy loop: {self:?}");
                    self.run(time);
                }
                Action::CheckPort => on_check(&mut self.policy),
                Action::Campaign => campaigns.push(self.seen.now - start),
            }
        }
        campaigns
    }
}

/// Checks a property after random histories, at several distances and with several disks.
fn after_any_history(property: impl Fn(&mut Replica<'_>, &mut SmallRng)) {
    let first: u64 = std::env::var("TENURE_TEST_SEED").map_or(0, |seed| seed.parse().expect("a number"));
    for seed in (first..).take(1_000) {
        let mut rng = SmallRng::seed_from_u64(seed);
        let timing = timing(ms(*[0, 1, 40, 80, 500].choose(&mut rng).unwrap()));
        let mut replica = Replica::new(&timing, ms(*[0, 1, 300, 1_500].choose(&mut rng).unwrap()));
        for _ in 0..rng.random_range(0..40) {
            match rng.random_range(0..8) {
                0 => replica.policy.on_leader_contact(replica.seen.now),
                1 => replica.policy.on_transfer(replica.seen.now),
                2 => replica.policy.on_port_refused(rng.random_range(0..4)),
                3 => replica.policy.on_rival(),
                4 => replica.seen.since_vote = ms(0),
                5 => _ = replica.pause(ms(rng.random_range(1..5_000))).delay(),
                6 => _ = replica.role(RaftRole::Leader { term: 1, quorum_silence: None }),
                _ => _ = replica.run(ms(rng.random_range(0..400))).action(),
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
fn refused_connection_does_not_count_after_a_new_contact() {
    let timing = timing(ms(0));
    let mut replica = Replica::new(&timing, ms(0));
    assert_eq!(replica.contact().run(ms(250)).action(), Action::CheckPort);
    replica.contact().policy.on_port_refused(0);
    assert!(replica.early_campaigns(|_| ()).is_empty());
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
fn closed_port_starts_one_campaign_for_each_voter_in_turn_after_the_lease() {
    after_any_history(|replica, _| {
        let timing = replica.seen.timing;
        replica.contact();
        let mut earliest = timing.election();
        for rank in 0..4 {
            let campaigns = replica.clone().early_campaigns(|policy| policy.on_port_refused(rank));
            let [at] = campaigns[..] else { panic!("{campaigns:?}") };
            assert!(at > earliest && at <= earliest + ms(25), "rank {rank} at {at:?}");
            earliest = at + 2 * timing.distance().farthest;
        }
        assert!(replica.clone().early_campaigns(|_| ()).is_empty(), "the port is open");
        let outrun = replica.early_campaigns(|policy| {
            policy.on_port_refused(1);
            policy.on_rival();
        });
        assert!(outrun.is_empty(), "another candidate was faster");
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
    });
}
