//! The property test of the policy. A command that never ends completely meets random signals, yields, outages and
//! pauses of its supervisor, which wakes only for an event or when the policy asks. A judge derives the deadlines from
//! the events and the documented flags, without reading the state of the policy. Times are in milliseconds.
//!
//! `TENURE_POLICY_RUNS` sets the number of runs, and `TENURE_TEST_SEED` the seed of the first.

use std::{os::unix::process::ExitStatusExt as _, process::ExitStatus, time::Duration};

use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng, seq::IndexedRandom as _};
use rustix::process::Signal;

use super::{
    Action, Policy,
    tests::{at, held, lost, ms},
};
use crate::{
    process::signals::ENDING,
    supervise::{
        rules::Rules,
        survivors::{CLEANUP_TIMEOUT, poll_interval},
        waiting::HANDLED,
    },
};

const NEVER: u64 = u64::MAX;
const EVENTS: usize = 10;
/// The values of flags. They are few, so that two flags are often equal.
const LIMITS: [u64; 5] = [0, 333, 2_017, 7_001, 20_003];

fn millis(time: Duration) -> u64 {
    time.as_millis().try_into().unwrap()
}

fn after(start: u64, limit: Option<Duration>) -> u64 {
    start.saturating_add(limit.map_or(NEVER, millis))
}

/// A time that can only move earlier. The judge has no other, so a policy that postpones a deadline fails.
#[derive(Clone, Copy)]
struct Earliest(u64);

impl Default for Earliest {
    fn default() -> Self {
        Self(NEVER)
    }
}

impl Earliest {
    fn set(&mut self, time: u64) {
        self.0 = self.0.min(time);
    }

    fn is_set(self) -> bool {
        self.0 != NEVER
    }
}

#[derive(Default)]
struct History {
    /// The time from which somebody else may hold the lease.
    expiry: Earliest,
    drain: Earliest,
    request: Earliest,
    timeout: Earliest,
    /// The first reason to end all processes of the command.
    stop: Earliest,
    exit: Earliest,
    term: Earliest,
    kill: Earliest,
}

struct World {
    seed: u64,
    rules: Rules,
    policy: Policy,
    now: u64,
    is_asked_to_yield: bool,
    history: History,
}

impl World {
    #[track_caller]
    fn check(&self, holds: bool, property: &str) {
        assert!(holds, "TENURE_TEST_SEED={}, at {} ms: {property}\n{:#?}", self.seed, self.now, self.policy);
    }

    fn remaining(&self) -> u64 {
        self.history.expiry.0.saturating_sub(self.now).min(millis(self.rules.duration))
    }

    fn lost_at(&self) -> u64 {
        self.history.expiry.0.saturating_sub(millis(self.rules.stop_before))
    }

    fn is_held(&self) -> bool {
        self.now < self.lost_at()
    }

    fn timeout_due(&self) -> u64 {
        if self.history.timeout.is_set() { NEVER } else { after(0, self.rules.timeout.map(|(limit, _)| limit)) }
    }

    fn drain_due(&self) -> u64 {
        if self.history.request.is_set() { NEVER } else { after(self.history.drain.0, self.rules.finish_within) }
    }

    /// Follows "Runner shutdown" in docs/reference/jobs.md.
    fn kill_due(&self) -> u64 {
        let Rules { kill_after, timeout, .. } = self.rules;
        let mut due = Earliest(self.history.expiry.0.saturating_sub(millis(self.rules.kill_before())));
        due.set(after(self.history.request.0, kill_after));
        if kill_after.is_none() && self.history.timeout.is_set() {
            due.set(after(self.history.request.0, timeout.map(|(_, grace)| grace)));
        }
        due.0
    }

    fn cleanup_due(&self) -> u64 {
        after(self.history.exit.0.max(self.history.stop.0), self.is_held().then_some(CLEANUP_TIMEOUT))
    }

    fn note_request(&mut self) {
        self.history.request.set(self.now);
        self.history.stop.set(self.now);
    }

    fn judge(&mut self, actions: &[Action]) {
        for action in actions {
            match action {
                Action::Send(Signal::TERM) => {
                    self.check(self.history.stop.is_set(), "TERM needs a reason, and a drain in progress is none");
                    self.history.term.set(self.now);
                }
                Action::Send(Signal::CONT) => self.check(self.remaining() > 0, "no CONT after the expiry"),
                Action::Resume => self.check(self.is_held(), "a suspended command resumes only under its lease"),
                Action::TerminateRest => self.check(self.history.stop.is_set(), "background work is left alone"),
                Action::Kill => self.history.kill.set(self.now),
                Action::DisarmWatchdog => self.check(self.history.kill.is_set(), "the watchdog stays armed until KILL"),
                _ => {}
            }
        }
    }

    /// Takes one turn of the loop in `attend.rs`.
    fn wake(&mut self) {
        let now = at(self.now);
        let report = if self.is_held() { held(self.remaining()) } else { lost(self.remaining()) };
        if !self.is_held() {
            self.history.stop.set(self.now);
        }
        let must_kill = self.now >= self.kill_due().min(self.cleanup_due()).min(self.history.kill.0);
        let mut actions = self.policy.on_wake(now, report);
        self.check(actions.contains(&Action::Kill) == must_kill, "KILL is sent from its deadline on, and not before");
        actions.extend(self.policy.on_leftovers(now));
        if self.is_asked_to_yield {
            actions.extend(self.policy.on_yield(now, "default/job".into()));
        }
        actions.extend(self.policy.on_tick(now));

        let mut needs_term = !must_kill;
        if self.is_held() {
            if self.now >= self.timeout_due() {
                self.history.timeout.set(self.now);
            }
            needs_term = self.is_asked_to_yield || self.history.timeout.is_set() || self.now >= self.drain_due();
            if needs_term {
                self.note_request();
            }
        }
        self.judge(&actions);
        self.check(!needs_term || self.history.term.is_set(), "TERM is sent when it is due");
        self.check(self.remaining() > 0 || self.history.kill.is_set(), "the command does not outlive its lease");
        self.check(self.policy.has_timed_out() == self.history.timeout.is_set(), "only a held run times out");
        let is_let_go = self.policy.are_leftovers_in_background(now);
        self.check(!(is_let_go && self.history.stop.is_set()), "nothing of a stopped command is let go");
    }

    fn next_wake(&self) -> u64 {
        let mut next = after(self.now, self.policy.next_wake(at(self.now), ms(self.remaining()), false));
        let mut due = self.kill_due().min(after(self.cleanup_due(), Some(poll_interval(CLEANUP_TIMEOUT))));
        if self.is_held() {
            // The SDK reports the loss.
            next = next.min(self.lost_at());
            due = due.min(self.timeout_due()).min(self.drain_due());
        }
        if self.history.kill.is_set() {
            due = after(self.now, Some(poll_interval(Duration::MAX)));
        }
        self.check(next <= due.max(self.now), "no wake-up comes after a due action");
        self.check(next > self.now || due <= self.now, "the loop does not spin");
        next
    }

    fn run_until(&mut self, end: u64) {
        loop {
            self.wake();
            self.now = self.next_wake().min(end);
            if self.now == end {
                return;
            }
        }
    }

    fn signal(&mut self, signal: Signal) {
        if signal == Signal::TERM && self.rules.finish_within.is_some() {
            self.history.drain.set(self.now);
        } else if ENDING.contains(&signal) {
            self.note_request();
        }
        let flow = self.policy.on_signal(at(self.now), signal, self.is_held());
        self.check(flow.is_continue(), "the supervisor stays while the lease may be renewed");
        self.judge(&flow.continue_value().unwrap());
    }

    fn exit(&mut self, status: ExitStatus) {
        if self.history.exit.is_set() {
            return;
        }
        self.history.exit.set(self.now);
        if status.signal().is_some() {
            self.history.stop.set(self.now);
        }
        self.policy.on_exit(at(self.now), status);
    }

    fn inject_event(&mut self, rng: &mut SmallRng) {
        match rng.random_range(0..20) {
            // Renewals fail from now on.
            0 | 1 => self.history.expiry.set(self.now + millis(self.rules.duration)),
            // The lease is reclaimed.
            2 => self.history.expiry.set(self.now),
            3 => self.is_asked_to_yield = true,
            4 => self.exit(ExitStatus::default()),
            5 => self.exit(ExitStatus::from_raw(Signal::INT.as_raw())),
            // The supervisor is stopped while the clock runs.
            6 | 7 => {
                self.now += rng.random_range(0..20_000);
                self.signal(Signal::CONT);
            }
            8..12 => self.signal(Signal::TERM),
            _ => self.signal(*HANDLED.choose(rng).unwrap()),
        }
    }
}

fn run(seed: u64) {
    let mut rng = SmallRng::seed_from_u64(seed);
    let duration = rng.random_range(1_000..30_000);
    // A multiple of five keeps the time of KILL a whole number of milliseconds.
    let stop_before = 5 * rng.random_range(0..duration / 6);
    let mut limit = || rng.random_bool(0.6).then(|| ms(*LIMITS.choose(&mut rng).unwrap()));
    let rules = Rules {
        kill_after: limit(),
        timeout: limit().zip(limit()),
        finish_within: limit(),
        ..Rules::new(ms(duration), Some(ms(stop_before)), false)
    };
    let policy = Policy::new(rules, at(0));
    let mut world = World { seed, rules, policy, now: 0, is_asked_to_yield: false, history: History::default() };
    for _ in 0..EVENTS {
        world.run_until(world.now + rng.random_range(0..4_000));
        world.inject_event(&mut rng);
    }
    world.run_until(world.now + 40_000);
}

#[test]
fn command_is_signalled_and_killed_exactly_when_it_is_due() {
    let number = |name| std::env::var(name).ok().map(|text| text.parse::<u64>().unwrap());
    let first = number("TENURE_TEST_SEED").unwrap_or(0);
    for offset in 0..number("TENURE_POLICY_RUNS").unwrap_or(1_000) {
        run(first.wrapping_add(offset));
    }
}
