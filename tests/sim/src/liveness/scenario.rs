//! The lasting faults of a run, which follow from its seed and from the replica that leads when they begin.

use std::time::Duration;

use rand::{
    RngExt as _,
    rngs::StdRng,
    seq::{IndexedRandom as _, SliceRandom as _},
};
use tenure_server::config::AutopilotSettings;

use crate::{
    links::LinkState::{self, Cut, OldOnly, Open},
    plan::{Clocks, Plan, Work},
};

/// The main fault of a run. Chance alone would seldom arrange the ones with a name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Shape {
    /// Of five distant voters one is dead, and the raft leader keeps only one follower.
    PartialPartition,
    /// The disk of the raft leader hangs or crawls, and some of its links fail.
    HungRaftLeader,
    /// No follower can call the raft leader, whose own calls arrive.
    UncallableRaftLeader,
    /// Some links keep only their old connections.
    OldConnections,
    /// The raft leader and a learner are left, and the majority is dead.
    NoMajority,
    /// The operator's call is interrupted.
    InterruptedChange,
    /// A replica moves while all that are not needed are dead.
    Move,
    /// The round trip between all replicas rises to [`RISEN_ROUND_TRIP`].
    RisingRoundTrip,
    /// Anything may happen outside of the core.
    Anything,
    /// The bits say which of the six links among three voters are cut, and whose disk hangs.
    Pattern { cut_links: u64, hung: u64 },
}

/// The slowest sync that a disk of the core may have.
pub(super) const SLOW_SYNC: Duration = Duration::from_millis(300);
pub(super) const RISEN_ROUND_TRIP: Duration = Duration::from_millis(400);

/// The call of the operator that is interrupted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Change {
    AddSpare,
    RemoveSpare,
    Transfer,
    FinishUpgrade,
}

/// Everything about a run that is known before it begins.
#[derive(Clone, Debug)]
pub(crate) struct Scenario {
    pub(super) plan: Plan,
    pub(super) shape: Shape,
    /// The round trip between the replicas, from the beginning. Zero leaves the latency of the plan.
    pub(super) round_trip: Duration,
    /// The voter that must lead when the faults begin.
    pub(super) raft_leader: Option<u64>,
    /// True if the cluster is healthy when the faults begin. Otherwise they follow the passing ones at once.
    pub(super) begins_healthy: bool,
    /// True if the spare is added as a learner first.
    pub(super) has_learner: bool,
    pub(super) change: Option<Change>,
    /// True if a holder must keep a lease of the default duration beside the faults.
    pub(super) has_holder: bool,
}

/// A fault that lasts. The numbers are node ids.
#[derive(Clone, Copy, Debug)]
pub(super) enum Fault {
    Dead(u64),
    Paused(u64),
    Starved(u64),
    HungDisk(u64),
    /// Each sync takes this time.
    SlowDisk(u64, Duration),
    /// The replica never answers the holder.
    Mute(u64),
    /// The replica restarts with another address for its peers.
    Moved(u64),
    /// The connections that the first replica opens to the second.
    Calls(u64, u64, LinkState),
    RoundTrip(u64, u64, Duration),
    /// The round trip rises and falls, up to this time.
    ChangingRoundTrip(u64, u64, Duration),
}

/// The lasting faults, and the replicas that they spare.
#[derive(Clone, Debug, Default)]
pub(super) struct Strike {
    /// A majority of each set of voters that can be in force, with working disks and links. Empty if there may be none.
    pub(super) core: Vec<u64>,
    pub(super) faults: Vec<Fault>,
}

fn milliseconds(rng: &mut StdRng, choices: &[u64]) -> Duration {
    Duration::from_millis(choices.choose(rng).copied().unwrap_or_default())
}

/// Returns each pair of these replicas once.
pub(super) fn pairs(ids: &[u64]) -> Vec<(u64, u64)> {
    ids.iter().flat_map(|a| ids.iter().filter(move |b| a < *b).map(move |b| (*a, *b))).collect()
}

fn both_ways(a: u64, b: u64, state: LinkState) -> [Fault; 2] {
    [Fault::Calls(a, b, state), Fault::Calls(b, a, state)]
}

/// Returns a disk that hangs, or is too slow for a client and just too fast to count as hung.
fn broken_disk(id: u64, rng: &mut StdRng) -> Fault {
    if rng.random_bool(0.6) { Fault::HungDisk(id) } else { Fault::SlowDisk(id, milliseconds(rng, &[2_500, 4_500])) }
}

/// Returns a plan without users and passing faults.
fn quiet_plan(seed: u64) -> Plan {
    Plan {
        replicas: 3,
        clocks: Clocks::Promised,
        wall_clocks_agree: true,
        faults: false,
        busy: Duration::ZERO,
        clients: 0,
        latency: (Duration::from_millis(1), Duration::from_millis(2)),
        authenticated: false,
        work: Work::Plain,
        ..Plan::of(seed)
    }
}

impl Scenario {
    /// Makes the scenario of a seed. Ten seeds in a row have every shape.
    pub(crate) fn of(seed: u64) -> Self {
        use Shape::{
            Anything, HungRaftLeader, InterruptedChange, Move, NoMajority, OldConnections, PartialPartition,
            RisingRoundTrip, UncallableRaftLeader,
        };
        let named = [
            PartialPartition,
            HungRaftLeader,
            OldConnections,
            NoMajority,
            InterruptedChange,
            Move,
            RisingRoundTrip,
            UncallableRaftLeader,
        ];
        let shape = named.get((seed % 10) as usize).copied().unwrap_or(Anything);
        let mut plan = quiet_plan(seed);
        let rng = &mut plan.rng("scenario");
        if shape == PartialPartition || rng.random_bool(0.4) {
            plan.replicas = 5;
        }
        if rng.random_bool(0.4) {
            plan.clients = 1;
            plan.faults = true;
            plan.busy = Duration::from_secs(rng.random_range(6..10));
        }
        let round_trip = match shape {
            PartialPartition => milliseconds(rng, &[0, 150, 300, 500]),
            RisingRoundTrip => Duration::ZERO,
            _ => milliseconds(rng, &[0, 0, 0, 0, 30, 150, 500]),
        };
        // A write through a follower takes two round trips, and the third is a margin. With less time, a user who knows
        // only followers would never hear an answer, and one who waits for a lease would never finish.
        plan.attempt_timeout = plan.attempt_timeout.max(3 * round_trip);
        let changes = [Change::AddSpare, Change::AddSpare, Change::RemoveSpare, Change::RemoveSpare];
        let changes = [&changes[..], &[Change::Transfer, Change::FinishUpgrade]].concat();
        let is_changed = shape == InterruptedChange || (shape == Anything && rng.random_bool(0.3));
        let change = changes.choose(rng).copied().filter(|_| is_changed);
        let has_learner = change.is_none() && (shape == NoMajority || rng.random_bool(0.3));
        if shape != NoMajority && change.is_none() && rng.random_bool(0.5) {
            // Only a build that can read memberships from the log knows the quorum after the removal of a founder.
            let dead_after = Duration::from_secs(if cfg!(tenure_bugs) { 4 } else { 3_600 });
            plan.autopilot = Some(AutopilotSettings { stable_for: Duration::from_secs(4), dead_after, min_voters: 3 });
        }
        let follows_at_once = shape == Anything && plan.faults && change.is_none() && !has_learner;
        let has_holder = shape == RisingRoundTrip || (shape != NoMajority && rng.random_bool(0.15));
        let begins_healthy = !follows_at_once;
        Self { plan, shape, round_trip, raft_leader: None, begins_healthy, has_learner, change, has_holder }
    }

    /// Makes the scenario of a pattern: 64 sets of links, times three raft leaders, times no hung disk or one of three.
    pub(crate) fn pattern(seed: u64) -> Self {
        Self {
            plan: quiet_plan(seed),
            shape: Shape::Pattern { cut_links: seed % 64, hung: seed / 192 % 4 },
            round_trip: Duration::ZERO,
            raft_leader: Some(seed / 64 % 3 + 1),
            begins_healthy: true,
            has_learner: false,
            change: None,
            has_holder: false,
        }
    }

    /// Tells whether the run begins with a pause of all replicas, resets and a kill. Their rules need near replicas,
    /// and no other cause for an election.
    pub(super) fn pauses_all(&self) -> bool {
        !self.plan.faults && self.round_trip.is_zero() && !matches!(self.shape, Shape::Pattern { .. })
    }

    pub(super) fn spare(&self) -> u64 {
        self.plan.replicas + 1
    }

    /// Returns the node ids of the founders and of the spare.
    pub(super) fn all(&self) -> Vec<u64> {
        (1..=self.spare()).collect()
    }

    /// Chooses the lasting faults of a cluster that this replica leads.
    pub(super) fn strike(&self, leader: u64) -> Strike {
        let rng = &mut self.plan.rng("lasting faults");
        let mut followers: Vec<u64> = (1..=self.plan.replicas).filter(|id| *id != leader).collect();
        followers.shuffle(rng);
        let majority = self.plan.replicas as usize / 2 + 1;
        let spares_leader =
            !matches!(self.shape, Shape::PartialPartition | Shape::HungRaftLeader | Shape::UncallableRaftLeader)
                && leader != self.spare()
                && rng.random_bool(0.4);
        let mut core: Vec<u64> = followers[..majority].to_vec();
        if spares_leader {
            core[0] = leader;
        }
        let may_vote = self.change.is_some() || (self.has_learner && self.plan.autopilot.is_some());
        core.extend(may_vote.then_some(self.spare()));
        let outside: Vec<u64> = self.all().into_iter().filter(|id| !core.contains(id)).collect();
        let dead_followers =
            outside.iter().filter(|id| **id != leader && **id != self.spare()).map(|id| Fault::Dead(*id));

        let faults = match self.shape {
            Shape::PartialPartition => {
                let cuts = core[1..].iter().filter(|id| **id != leader).flat_map(|id| both_ways(leader, *id, Cut));
                let faults = dead_followers.chain(cuts);
                faults.filter(|_| outside.contains(&leader)).collect()
            }
            Shape::HungRaftLeader if outside.contains(&leader) => {
                let cuts = both_ways(leader, core[0], *[Cut, Cut, OldOnly, Open].choose(rng).unwrap_or(&Cut));
                dead_followers.chain(cuts).chain([broken_disk(leader, rng)]).collect()
            }
            Shape::UncallableRaftLeader if outside.contains(&leader) => {
                self.all().into_iter().filter(|id| *id != leader).map(|id| Fault::Calls(id, leader, Cut)).collect()
            }
            Shape::OldConnections => {
                // The failure of the raft leader leaves no majority whose links are sound.
                let isolated = &followers[majority - 1..];
                core = self.all().into_iter().filter(|id| !isolated.contains(id)).collect();
                let links =
                    pairs(&self.all()).into_iter().filter(|(a, b)| isolated.contains(a) || isolated.contains(b));
                let keeps_leader = rng.random_bool(0.7);
                let links = links.filter(|(a, b)| !keeps_leader || (*a != leader && *b != leader));
                links.flat_map(|(a, b)| both_ways(a, b, OldOnly)).collect()
            }
            Shape::NoMajority => {
                core.clear();
                followers[..majority].iter().map(|id| Fault::Dead(*id)).collect()
            }
            Shape::InterruptedChange if rng.random_bool(0.6) => Vec::new(),
            Shape::Move => {
                let dead = outside.iter().filter(|id| **id != self.spare()).map(|id| Fault::Dead(*id));
                dead.chain([Fault::Moved(core[1])]).collect()
            }
            Shape::RisingRoundTrip => {
                pairs(&self.all()).into_iter().map(|(a, b)| Fault::RoundTrip(a, b, RISEN_ROUND_TRIP)).collect()
            }
            Shape::Pattern { cut_links, hung } => return pattern(cut_links, hung),
            Shape::HungRaftLeader | Shape::UncallableRaftLeader | Shape::InterruptedChange | Shape::Anything => {
                self.anything(&core, rng)
            }
        };
        Strike { core, faults }
    }

    fn anything(&self, core: &[u64], rng: &mut StdRng) -> Vec<Fault> {
        let mut faults = Vec::new();
        for id in self.all() {
            let is_founder = id != self.spare();
            match rng.random_range(0..10) {
                0 => faults.push(Fault::SlowDisk(id, SLOW_SYNC)),
                1 if id == core[0] && self.begins_healthy => faults.push(Fault::Moved(id)),
                _ if core.contains(&id) => {}
                1 | 2 if is_founder => faults.push(Fault::Dead(id)),
                3 | 4 => faults.push(broken_disk(id, rng)),
                5 => faults.push(Fault::Mute(id)),
                7 if is_founder => faults.push(Fault::Paused(id)),
                8 => faults.push(Fault::Starved(id)),
                _ => {}
            }
        }
        for (a, b) in pairs(&self.all()) {
            if core.contains(&a) && core.contains(&b) {
                if !self.round_trip.is_zero() && rng.random_bool(0.3) {
                    faults.push(Fault::ChangingRoundTrip(a, b, self.round_trip));
                }
                continue;
            }
            let mut state = || *[Open, Open, Cut, Cut, OldOnly].choose(rng).unwrap_or(&Open);
            let [there, back] = [state(), state()];
            let back = if rng.random_bool(0.5) { there } else { back };
            faults.extend([Fault::Calls(a, b, there), Fault::Calls(b, a, back)]);
            match rng.random_range(0..8) {
                0 => faults.push(Fault::RoundTrip(a, b, milliseconds(rng, &[100, 500]))),
                1 => faults.push(Fault::ChangingRoundTrip(a, b, Duration::from_millis(500))),
                _ => {}
            }
        }
        faults.retain(|fault| !matches!(fault, Fault::Calls(_, _, Open)));
        faults
    }
}

fn pattern(cut_links: u64, hung: u64) -> Strike {
    let links = [(1, 2), (2, 1), (1, 3), (3, 1), (2, 3), (3, 2)];
    let cut: Vec<(u64, u64)> =
        (0..).zip(links).filter(|(bit, _)| (cut_links >> bit) & 1 == 1).map(|(_, link)| link).collect();
    let is_core =
        |(a, b): &(u64, u64)| *a != hung && *b != hung && !cut.contains(&(*a, *b)) && !cut.contains(&(*b, *a));
    // Of several cores, the seed takes one.
    let cores: Vec<(u64, u64)> = pairs(&[1, 2, 3]).into_iter().filter(is_core).collect();
    let core = cores.get(cut_links as usize % cores.len().max(1)).map(|(a, b)| vec![*a, *b]).unwrap_or_default();
    let cuts = cut.iter().map(|(from, to)| Fault::Calls(*from, *to, Cut));
    Strike { core, faults: cuts.chain((hung != 0).then_some(Fault::HungDisk(hung))).collect() }
}
