//! Examples of each rule, and a seeded model of a proposer that wakes only for the events which the policy names.

use rand::{RngExt as _, SeedableRng, rngs::SmallRng, seq::IndexedRandom};

use super::*;
use crate::base::overlap::MAX_UNDER_WAY;

const ONE: Load = Load { commands: 1, ordinary: 1, bytes: 100 };
const FULL: Step = Step::Wait(Wait { timeout: None, wake_on: WakeOn::Nothing });

const fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

fn at(time: Duration) -> Readings {
    let ns = u64::try_from(time.as_nanos()).unwrap();
    Readings { boottime_ns: ns, monotonic_raw_ns: ns }
}

fn wait(timeout_ms: u64, wake_on: WakeOn) -> Step {
    Step::Wait(Wait { timeout: Some(ms(timeout_ms)), wake_on })
}

fn committed(load: Load, took: Duration) -> Completion {
    Completion { committed: true, answered: load.commands, load, took }
}

fn open_policy() -> Policy {
    Policy { is_queue_open: true, ..Policy::new() }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Routine,
    Urgent,
    Ordinary,
    BlockedAcquire,
}

impl Kind {
    fn is_priority(self) -> bool {
        matches!(self, Self::Routine | Self::Urgent)
    }
}

/// Equal commands that arrived together.
#[derive(Clone, Copy, Debug)]
struct Burst {
    kind: Kind,
    count: usize,
    since: Duration,
}

struct Leader {
    round_trip: Duration,
    is_bootstrapped: bool,
    is_upgrade_due: bool,
    queue: Vec<Burst>,
    pause: RoutinePause,
    timer: Option<Timer>,
    lease_clock: LeaseClock,
}

impl Leader {
    fn with(kind: Kind, count: usize) -> Self {
        Self { queue: vec![Burst { kind, count, since: ms(0) }], ..Self::idle() }
    }

    fn idle() -> Self {
        Self {
            round_trip: ms(0),
            is_bootstrapped: true,
            is_upgrade_due: false,
            queue: Vec::new(),
            pause: RoutinePause::default(),
            timer: None,
            lease_clock: LeaseClock::anchored(LeaseTime(0), at(ms(0))),
        }
    }

    fn count(&self, kind: Kind) -> usize {
        self.queue.iter().filter(|burst| burst.kind == kind).map(|burst| burst.count).sum()
    }
}

impl Observations for Leader {
    fn round_trip(&self) -> Duration {
        self.round_trip
    }

    fn is_bootstrapped(&self) -> bool {
        self.is_bootstrapped
    }

    fn is_upgrade_due(&self) -> bool {
        self.is_upgrade_due
    }

    fn queued(&self) -> usize {
        self.queue.iter().map(|burst| burst.count).sum()
    }

    fn is_queue_ready(&self) -> bool {
        self.pause.is_ready(self.queued(), self.count(Kind::Routine))
    }

    fn has_only_blocked_acquires(&self, most: usize) -> bool {
        (1..=most).contains(&self.queued()) && self.count(Kind::BlockedAcquire) == self.queued()
    }

    fn next_timer(&self) -> Option<Timer> {
        self.timer
    }

    fn lease_clock(&self) -> &LeaseClock {
        &self.lease_clock
    }
}

#[test]
fn slow_entries_have_fewer_writes_and_fast_ones_more_again() {
    let mut policy = open_policy();
    let free = [1, 30, 41, 41, 41, 41, 41, 30, 19].map(|processing| {
        policy.on_proposed(ONE, at(ms(0)));
        policy.on_completed(committed(ONE, ms(80 + processing)), ms(80), 0);
        policy.max_ordinary()
    });
    assert_eq!(free, [4_096, 4_096, 2_048, 1_024, 512, 256, 256, 256, 512]);
}

#[test]
fn few_small_entries_begin_without_a_timer_where_the_network_is_the_wait() {
    let at_once = |round_trip_us, load| {
        let mut policy = open_policy();
        let leader = Leader { round_trip: Duration::from_micros(round_trip_us), ..Leader::with(Kind::Urgent, 1) };
        while let Step::Propose { .. } = policy.next(&leader, at(ms(0))) {
            policy.on_proposed(load, at(ms(0)));
        }
        policy.entries_in_flight
    };
    assert_eq!([0, 400, 500, 2_000, 80_000].map(|round_trip_us| at_once(round_trip_us, ONE)), [1, 1, 4, 4, 4]);
    assert_eq!(at_once(2_000, Load { commands: 4, ..ONE }), 2);
    assert_eq!(at_once(2_000, Load { bytes: MAX_BYTES_IN_FLIGHT, ..ONE }), 1);
}

#[test]
fn entries_in_flight_leave_room_for_renewals_last() {
    let mut policy = open_policy();
    let now = at(ms(0));
    let far = Leader { round_trip: ms(30), ..Leader::idle() };
    policy.on_proposed(Load { commands: 4_000, ordinary: 4_000, bytes: 1 }, now);
    assert_eq!((policy.next(&Leader::idle(), now), policy.max_ordinary()), (FULL, 96));
    policy.on_proposed(Load { bytes: MAX_ENTRY_BYTES, ..ONE }, now);
    assert_eq!((policy.next(&far, now), policy.max_ordinary()), (wait(2, WakeOn::Nothing), 0));
    policy.on_proposed(Load { commands: 1, ordinary: 0, bytes: MAX_BYTES_IN_FLIGHT }, now);
    assert_eq!(policy.next(&far, now), FULL);
}

#[test]
fn batch_lingers_for_two_thirds_of_the_senders_of_a_busy_entry() {
    for (answered, target) in [(7, 1), (8, 5), (30, 20), (4_000, 256)] {
        let mut policy = open_policy();
        let load = Load { commands: answered, ..ONE };
        policy.on_proposed(load, at(ms(0)));
        policy.on_completed(committed(load, ms(1)), ms(0), 0);
        let lingers = wait(2, WakeOn::Arrival);
        let batch = (1..).find(|queued| policy.next(&Leader::with(Kind::Ordinary, *queued), at(ms(1))) != lingers);
        assert_eq!(batch, Some(target));
    }
}

#[test]
fn few_blocked_acquires_linger() {
    let mut policy = open_policy();
    let few = Leader::with(Kind::BlockedAcquire, 4);
    assert_eq!(policy.next(&few, at(ms(0))), wait(2, WakeOn::Arrival));
    assert_eq!(policy.next(&few, at(ms(1))), wait(1, WakeOn::Arrival));
    assert!(matches!(policy.next(&few, at(ms(2))), Step::Propose { .. }));
    assert_eq!(policy.next(&few, at(ms(3))), wait(2, WakeOn::Arrival));
    assert!(matches!(policy.next(&Leader::with(Kind::BlockedAcquire, 5), at(ms(3))), Step::Propose { .. }));
}

#[test]
fn tick_follows_the_next_deadline_or_an_upgrade() {
    let step = |deadline, applied| {
        let timer = Some(Timer { deadline: LeaseTime(deadline), applied: LeaseTime(applied) });
        open_policy().next(&Leader { timer, ..Leader::idle() }, at(ms(0)))
    };
    let tick = Step::Tick { max_ordinary: MAX_ENTRY_COMMANDS };
    assert_eq!([0, 100, 9_000].map(|deadline| step(deadline, 0)), [5, 101, 500].map(|ms| wait(ms, WakeOn::Ready)));
    assert_eq!(step(0, 1), tick);
    assert_eq!(open_policy().next(&Leader { is_upgrade_due: true, ..Leader::idle() }, at(ms(0))), tick);
}

#[test]
fn three_useless_pauses_suspend_pauses_and_a_useful_one_resets_the_count() {
    let mut pause = RoutinePause::default();
    let suspensions = [false, false, false, false, true, false].map(|has_late_arrival| {
        assert_eq!(pause.on_routine_batch(), Some(ms(25)));
        assert!(!pause.on_arrival(true));
        assert_eq!(pause.on_timeout().timeout, Some(ms(25)));
        pause.on_arrival(has_late_arrival);
        let suspension = pause.on_timeout().timeout?;
        assert_eq!(pause.on_routine_batch(), None);
        assert!(pause.on_arrival(true));
        pause.on_timeout();
        Some(suspension)
    });
    assert_eq!(suspensions, [None, None, Some(SUSPENSION), Some(SUSPENSION), None, None]);
}

/// A proposer with its queue and its followers. The checks use the model's own records, never the policy's fields.
struct Model {
    seed: u64,
    rng: SmallRng,
    policy: Policy,
    leader: Leader,
    now: Duration,
    /// The entries in flight, with the times of their results.
    in_flight: Vec<(Duration, Completion)>,
    proposed_at: Duration,
    /// The time of the last result, plus the backoff if that was a failure.
    resume_at: Duration,
    wake_on: WakeOn,
    wake_at: Option<Duration>,
    pause_timer: Option<Duration>,
}

impl Model {
    fn new(seed: u64) -> Self {
        let mut rng = SmallRng::seed_from_u64(seed);
        let round_trip = ms(*[0, 1, 5, 80].choose(&mut rng).unwrap());
        Self {
            seed,
            policy: Policy::new(),
            leader: Leader { round_trip, is_bootstrapped: rng.random(), ..Leader::idle() },
            rng,
            now: ms(0),
            in_flight: Vec::new(),
            proposed_at: ms(0),
            resume_at: ms(0),
            wake_on: WakeOn::Nothing,
            wake_at: None,
            pause_timer: None,
        }
    }

    fn total(&self, part: impl Fn(Load) -> usize) -> usize {
        self.in_flight.iter().map(|(_, entry)| part(entry.load)).sum()
    }

    fn pace(&self) -> Overlap {
        Overlap::for_round_trip(self.leader.round_trip)
    }

    /// Follows the policy until it waits.
    fn drive(&mut self) {
        let wait = loop {
            let load = match self.policy.next(&self.leader, at(self.now)) {
                Step::Wait(wait) => break wait,
                Step::OpenQueue => continue,
                Step::Bootstrap => Load::default(),
                Step::Tick { max_ordinary } => self.drain(max_ordinary),
                Step::Propose { max_ordinary, if_empty } => match self.drain(max_ordinary) {
                    Load { commands: 0, .. } => break if_empty,
                    load => load,
                },
            };
            self.propose(load);
        };
        self.wake_on = wait.wake_on;
        self.wake_at = wait.timeout.map(|timeout| self.now + timeout);
        let has_wake_up = wait.timeout.is_some() || !self.in_flight.is_empty() || wait.wake_on == WakeOn::Ready;
        assert!(has_wake_up, "seed {}: nothing ends {wait:?}", self.seed);
        assert!(wait.timeout != Some(ms(0)) && !self.is_wait_over(), "seed {}: {wait:?} spins", self.seed);
    }

    fn is_wait_over(&self) -> bool {
        let has_priority = self.leader.queue.iter().any(|burst| burst.kind.is_priority());
        match self.wake_on {
            WakeOn::Nothing | WakeOn::Arrival => false,
            WakeOn::Ready => self.leader.is_queue_ready(),
            WakeOn::PriorityReady => self.leader.is_queue_ready() && has_priority,
        }
    }

    fn notify(&mut self) {
        if self.wake_on == WakeOn::Arrival || self.is_wait_over() {
            self.drive();
        }
    }

    fn drain(&mut self, max_ordinary: usize) -> Load {
        assert!(self.leader.is_bootstrapped, "seed {}: a batch precedes the Bootstrap", self.seed);
        if self.leader.count(Kind::Routine) > 0
            && let Some(timeout) = self.leader.pause.on_routine_batch()
        {
            assert_eq!(self.pause_timer.replace(self.now + timeout), None, "seed {}: two timers", self.seed);
        }
        let mut load = Load::default();
        for burst in &mut self.leader.queue {
            let mut taken = burst.count;
            if !burst.kind.is_priority() {
                taken = taken.min(max_ordinary - load.ordinary);
                load.ordinary += taken;
            }
            load.commands += taken;
            burst.count -= taken;
        }
        self.leader.queue.retain(|burst| burst.count > 0);
        load.bytes = if self.rng.random_bool(0.05) { MAX_ENTRY_BYTES } else { load.commands * 100 };
        load
    }

    fn propose(&mut self, load: Load) {
        let seed = self.seed;
        let may_pipeline = self.leader.is_bootstrapped && self.leader.round_trip >= MIN_ROUND_TRIP;
        let most = if may_pipeline { self.pace().most.clamp(LIGHT_ENTRIES, MAX_UNDER_WAY) } else { 1 };
        assert!(self.in_flight.len() < most, "seed {seed}: too many entries");
        assert!(self.total(|load| load.bytes) < MAX_BYTES_IN_FLIGHT, "seed {seed}: too many bytes");
        assert!(self.total(|load| load.ordinary) + load.ordinary <= MAX_ENTRY_COMMANDS, "seed {seed}: too many writes");
        assert!(self.now >= self.resume_at, "seed {seed}: no backoff");

        let took = self.leader.round_trip + ms(*[1, 1, 1, 3, 60].choose(&mut self.rng).unwrap());
        let mut entry = committed(load, took);
        if self.rng.random_bool(0.03) {
            entry = Completion { committed: false, answered: 0, ..entry };
        }
        self.in_flight.push((self.now + took, entry));
        self.proposed_at = self.now;
        // The lease clock equals the model's time.
        self.leader.lease_clock.stamp(at(self.now), LeaseTime(self.now.as_millis().try_into().unwrap()));
        self.policy.on_proposed(load, at(self.now));
    }

    fn complete(&mut self, entry: Completion) {
        self.resume_at = if entry.committed { self.now } else { self.now + RETRY_DELAY };
        if entry.committed {
            let applied = self.leader.lease_clock.last();
            let left = [None, Some(0), Some(30), Some(9_000)].choose(&mut self.rng).unwrap();
            self.leader.timer = left.map(|left| Timer { deadline: applied.after(left), applied });
            self.leader.is_bootstrapped = true;
        }
        self.policy.on_completed(entry, self.leader.round_trip, self.leader.queued());
        self.drive();
    }

    /// Handles all timers and results up to `end`.
    fn run_until(&mut self, end: Duration) {
        loop {
            let results = self.in_flight.iter().map(|(time, _)| *time);
            self.now = results.chain(self.wake_at).chain(self.pause_timer).fold(end, Duration::min);
            self.check_commands_are_not_late();
            self.check_tick_is_not_late();
            if let Some(index) = self.in_flight.iter().position(|(time, _)| *time == self.now) {
                let (_, entry) = self.in_flight.remove(index);
                self.complete(entry);
            } else if self.wake_at == Some(self.now) {
                self.policy.on_timeout();
                self.drive();
            } else if self.pause_timer == Some(self.now) {
                let step = self.leader.pause.on_timeout();
                self.pause_timer = step.timeout.map(|timeout| self.now + timeout);
                if step.wake {
                    self.notify();
                }
            } else {
                return;
            }
        }
    }

    fn check_commands_are_not_late(&self) {
        let is_full = self.in_flight.len() >= self.pace().most || self.total(|load| load.bytes) >= MAX_BYTES_IN_FLIGHT;
        if is_full || !self.leader.is_bootstrapped {
            return;
        }
        let gap = if self.in_flight.is_empty() { ms(0) } else { self.pace().gap };
        let has_room_since = self.resume_at.max(self.proposed_at + gap);
        let has_room_for_all = self.total(|load| load.ordinary) == 0;
        for burst in self.leader.queue.iter().filter(|burst| has_room_for_all || burst.kind.is_priority()) {
            let pause = if burst.kind == Kind::Routine { ROUTINE_PAUSE } else { ms(0) };
            let latest = has_room_since.max(burst.since + pause) + MAX_LINGER;
            assert!(self.now <= latest, "seed {}: {burst:?} still waits at {:?}", self.seed, self.now);
        }
    }

    fn check_tick_is_not_late(&self) {
        let Some(timer) = self.leader.timer.filter(|_| self.in_flight.is_empty()) else { return };
        let expiry = ms(timer.deadline.0 + 1).max(self.proposed_at + ms(MIN_TICK_GAP_MS));
        let latest = expiry.min(self.proposed_at + ms(TICK_MS)).max(self.resume_at);
        assert!(self.now <= latest, "seed {}: no tick for {timer:?} at {:?}", self.seed, self.now);
    }
}

#[test]
fn waits_and_entries_in_flight_are_bounded_under_any_traffic() {
    for seed in 0..500 {
        let mut model = Model::new(seed);
        let max_gap_us = *[300, 3_000, 30_000, 300_000].choose(&mut model.rng).unwrap();
        let routine_share = *[0.0, 0.5, 0.95].choose(&mut model.rng).unwrap();
        model.drive();
        for _ in 0..300 {
            let gap = Duration::from_micros(model.rng.random_range(0..max_gap_us));
            model.run_until(model.now + gap);
            let is_routine = model.rng.random_bool(routine_share);
            let other = *[Kind::Urgent, Kind::Ordinary, Kind::BlockedAcquire].choose(&mut model.rng).unwrap();
            let kind = if is_routine { Kind::Routine } else { other };
            let count = *[1, 1, 1, 1, 2, 3, 20, 3_000].choose(&mut model.rng).unwrap();
            model.leader.queue.push(Burst { kind, count, since: model.now });
            if model.leader.pause.on_arrival(is_routine) {
                model.notify();
            }
        }
        model.run_until(model.now + ms(60_000));
        assert_eq!(model.leader.queued(), 0, "seed {seed}: commands are left");
    }
}
