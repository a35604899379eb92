//! Everything about a run that follows from its seed.

use std::time::Duration;

use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use tenure_server::config::{AutopilotSettings, RaftTiming};

use crate::clock::Slew;

/// The behaviour of the clocks of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Clocks {
    /// Clocks drift within the promise: by at most 0.1 % between any two that are not slewed.
    Promised,
    /// Clocks drift beyond the promise, and jump. Tokens must still be right, but holders may believe too long.
    Wild,
}

/// The work of the users of a run. Each kind takes the place of most of the plain work.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Work {
    /// Users hold whole leases, stand for election, and edit leases.
    Plain,
    /// Users share leases, compete with priorities, and yield.
    Terms,
    /// Users divide shards, and run a job at its due times.
    Shards,
    /// Users only hold whole leases, which costs little in long runs.
    Holds,
    /// Guarded processes ask for every kind of lease, and die.
    Deaths,
}

impl Work {
    /// Returns the work of a seed. Half of all runs are plain, and a quarter is of each other kind.
    pub(crate) fn of(seed: u64) -> Self {
        // The numbers are chosen so that the seeds in bugs.txt have the work that they need.
        if (derived(seed, "32 shards") >> 32).is_multiple_of(4) {
            Self::Shards
        } else if (derived(seed, "terms 892") >> 32).is_multiple_of(3) {
            Self::Terms
        } else {
            Self::Plain
        }
    }
}

/// The plan of one run.
#[derive(Clone, Debug)]
pub(crate) struct Plan {
    /// The seed.
    pub(crate) seed: u64,
    /// The number of machines for replicas, without the spare one.
    pub(crate) replicas: u64,
    /// The behaviour of the clocks.
    pub(crate) clocks: Clocks,
    /// Tells whether all wall clocks are right and stay so, without which no cluster is healthy.
    pub(crate) wall_clocks_agree: bool,
    /// Tells whether there are any faults.
    pub(crate) faults: bool,
    /// The time for which clients work and faults happen.
    pub(crate) busy: Duration,
    /// The number of machines with a program that uses the SDK.
    pub(crate) clients: u64,
    /// The number of leases that all users compete for.
    pub(crate) leases: u64,
    /// The shortest and the longest latency of a message.
    pub(crate) latency: (Duration, Duration),
    /// The time that the SDK of a user gives one replica for an answer.
    pub(crate) attempt_timeout: Duration,
    /// The timing of the replicas.
    pub(crate) raft: RaftTiming,
    /// The rules of the autopilot, if it is on.
    pub(crate) autopilot: Option<AutopilotSettings>,
    /// The longest time that one sync of a log takes.
    pub(crate) slowest_sync: Duration,
    /// The size of the log after which a replica takes a snapshot.
    pub(crate) snapshot_log_bytes: u64,
    /// The shortest and the longest time between two faults of a kind, in milliseconds.
    pub(crate) quiet: (u64, u64),
    /// The number of events that may wait for one watch before it has to catch up.
    pub(crate) watch_queue: usize,
    /// Tells whether the replicas authenticate their clients. Then one user tries to use the tokens of others.
    pub(crate) authenticated: bool,
    /// The work of the users.
    pub(crate) work: Work,
    /// The largest number of log entries in one request, if it is below the default.
    pub(crate) entries_per_append: Option<u64>,
    /// The CPU time that a replica needs for the request of a client.
    pub(crate) request_cost: Duration,
}

impl Plan {
    /// Makes the plan of a seed.
    pub(crate) fn of(seed: u64) -> Self {
        let mut rng = StdRng::seed_from_u64(seed ^ 0x7e0e_0e57);
        let slow = Duration::from_millis([2, 5, 10, 30][rng.random_range(0..4)]);
        Self {
            seed,
            replicas: if rng.random_bool(0.2) { 5 } else { 3 },
            clocks: if rng.random_bool(0.2) { Clocks::Wild } else { Clocks::Promised },
            wall_clocks_agree: false,
            faults: !rng.random_bool(0.05),
            busy: Duration::from_secs(rng.random_range(12..30)),
            clients: rng.random_range(3..6),
            leases: rng.random_range(2..6),
            latency: (Duration::from_millis(1), slow),
            attempt_timeout: Duration::from_secs(1),
            raft: RaftTiming::default(),
            autopilot: None,
            slowest_sync: Duration::from_millis([0, 1, 4, 10][rng.random_range(0..4)]),
            snapshot_log_bytes: [8 << 10, 32 << 10, 128 << 10, 64 << 20][rng.random_range(0..4)],
            quiet: [(50, 600), (300, 2_500)][rng.random_range(0..2)],
            watch_queue: [1, 2, 16, 1_024][rng.random_range(0..4)],
            authenticated: rng.random_bool(0.5),
            work: Work::of(seed),
            entries_per_append: None,
            request_cost: Duration::ZERO,
        }
    }

    /// Tells whether users also replace whole leases, as the Kubernetes API does. The tables of the other runs never have
    /// an attachment, and write their snapshots in an older format.
    pub(crate) fn has_front_ends(&self) -> bool {
        self.derived("front ends") >> 32 & 1 == 0
    }

    /// Returns the number of ended holds of numbered requests that the tables remember one by one. Only the last is more
    /// than a run has.
    pub(crate) fn numbered_holds(&self) -> usize {
        [0, 4, 32, 200_000][self.rng("numbered holds").random_range(0..4)]
    }

    /// Tells whether requests have terms, so that the checker judges the order of the queues.
    pub(crate) fn has_terms(&self) -> bool {
        matches!(self.work, Work::Terms | Work::Shards | Work::Deaths)
    }

    /// Returns the number of shards in the group. The smallest is below the number of workers.
    pub(crate) fn shards(&self) -> u32 {
        [2, 7, 10, 13][self.rng("number of shards").random_range(0..4)]
    }

    /// Returns the slew of a machine. In a third of the runs, every machine has one clock that is slewed.
    pub(crate) fn slew(&self, machine: &str) -> Option<Slew> {
        let mut rng = self.rng(&format!("slew of {machine}"));
        let length = rng.random_range(2_000_000_000..8_000_000_000);
        let slew = Slew { clock: rng.random_range(0..2), length, phase: rng.random_range(0..2 * length) };
        self.rng("slews").random_ratio(1, 3).then_some(slew)
    }

    /// Returns a generator for one part of the run. Its choices do not depend on those of other parts.
    pub(crate) fn rng(&self, part: &str) -> StdRng {
        StdRng::seed_from_u64(self.derived(part))
    }

    /// Returns a seed for one part of the run.
    pub(crate) fn derived(&self, part: &str) -> u64 {
        derived(self.seed, part)
    }
}

fn derived(seed: u64, part: &str) -> u64 {
    part.bytes().fold(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) ^ 0xcbf2_9ce4_8422_2325, |hash, byte| {
        (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3)
    })
}
