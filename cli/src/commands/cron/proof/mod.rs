//! The property test of the plan: several runners follow it against the real lease table, in simulated time, with
//! deploys, deaths, changed schedules and the commands of an operator. A judge lists the due times by itself.
//!
//! `TENURE_PLAN_RUNS` sets the number of runs, and `TENURE_TEST_SEED` the seed of the first.

mod cluster;
mod judge;
mod runner;

use std::{collections::BTreeSet, time::Duration};

use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng, seq::IndexedRandom as _};
use tenure_lease::{JobAction, RunId, UnixMillis};

use self::{
    cluster::{Cluster, left_out_from_wire},
    judge::{Fault, Judge},
    runner::Runner,
};
use super::{CatchUp, Overlap, backlog, plan::Flags};

/// The seconds with faults and commands, and those after them in which one healthy runner is left alone.
const ROUGH_SECONDS: u64 = 300;
const CALM_SECONDS: u64 = 100;
/// The seconds between the due times of the schedules that runners choose from.
const INTERVALS: [u64; 5] = [2, 5, 7, 20, 45];

/// The product under test.
#[derive(Clone, Copy)]
struct Build {
    cluster_version: u32,
    /// False for runners that plan nothing while they make a requested run, which is a fault.
    plans_during_requests: bool,
}

const PRESENT: Build = Build { cluster_version: 11, plans_during_requests: true };

fn random_flags(rng: &mut SmallRng) -> Flags {
    let at_most_once = rng.random_bool(0.25);
    Flags {
        catch_up: *[CatchUp::None, CatchUp::Recent, CatchUp::Last, CatchUp::All].choose(rng).unwrap(),
        overlap: *[Overlap::Wait, Overlap::Skip, Overlap::Replace].choose(rng).unwrap(),
        at_most_once,
        start_within: rng.random_bool(0.4).then(|| Duration::from_secs(rng.random_range(2..30))),
        attempt_time: None,
        retries: if at_most_once { 0 } else { rng.random_range(0..3) },
        max_attempts: rng.random_bool(0.3).then(|| rng.random_range(1..4)),
        delay: Duration::from_millis(if rng.random_bool(0.3) { rng.random_range(0..4_000) } else { 0 }),
    }
}

struct World {
    rng: SmallRng,
    build: Build,
    cluster: Cluster,
    runners: Vec<Runner>,
    started: u32,
    /// The flags and the schedule with which runners are deployed now.
    flags: Flags,
    interval: u64,
}

impl World {
    fn start_runner(&mut self) {
        self.started += 1;
        let name = format!("runner-{}", self.started);
        self.runners.push(Runner::start(&mut self.cluster, name, self.flags, self.interval));
    }

    fn change_runners(&mut self) {
        match self.rng.random_range(0..150) {
            0..4 if self.runners.len() < 3 => self.start_runner(),
            4 => self.interval = *INTERVALS.choose(&mut self.rng).unwrap(),
            5 => self.flags = random_flags(&mut self.rng),
            choice @ 6..10 if !self.runners.is_empty() => {
                let runner = self.runners.swap_remove(self.rng.random_range(0..self.runners.len()));
                // Otherwise it dies without a word.
                if choice < 8 {
                    runner.stop(&mut self.cluster);
                }
            }
            _ => {}
        }
    }

    fn operate(&mut self) {
        let job = self.cluster.job();
        let action = match self.rng.random_range(0..250) {
            0..2 => JobAction::Pause,
            2..10 => JobAction::Resume,
            10..13 => JobAction::Run,
            13 => JobAction::Repeat(UnixMillis(1_000)),
            14..16 => JobAction::Cancel,
            16 => JobAction::CancelRun(RunId::Request(job.request)),
            17 => JobAction::CancelRun(RunId::Due(job.next_due().unwrap_or_default())),
            18..21 => JobAction::Acknowledge,
            21 => JobAction::Skip(None),
            22..24 => match backlog(self.cluster.seen().job().unwrap(), self.cluster.now()) {
                Ok(None) => return,
                known => JobAction::Skip(known.unwrap_or_default().map(left_out_from_wire)),
            },
            _ => return,
        };
        self.cluster.operate(action);
    }

    fn pass_a_second(&mut self, is_calm: bool) {
        self.cluster.pass(self.rng.random_range(900..1_100));
        for runner in &mut self.runners {
            runner.act(&mut self.cluster, &mut self.rng, self.build, is_calm);
        }
        let is_attended = self.runners.iter().any(Runner::has_planned);
        self.cluster.judge_states(is_attended);
    }
}

fn run(seed: u64, build: Build) -> Judge {
    let mut rng = SmallRng::seed_from_u64(seed);
    let (flags, interval) = (random_flags(&mut rng), *INTERVALS.choose(&mut rng).unwrap());
    let cluster = Cluster::new(build.cluster_version);
    let mut world = World { rng, build, cluster, runners: Vec::new(), started: 0, flags, interval };
    world.start_runner();
    for _ in 0..ROUGH_SECONDS {
        world.change_runners();
        world.operate();
        world.pass_a_second(false);
    }
    world.runners.drain(..).for_each(|runner| runner.stop(&mut world.cluster));
    world.cluster.operate(JobAction::Resume);
    world.start_runner();
    for _ in 0..CALM_SECONDS {
        world.pass_a_second(true);
    }
    world.cluster.end()
}

fn setting(name: &str, default: u64) -> u64 {
    std::env::var(name).map_or(default, |text| text.parse().unwrap())
}

#[test]
fn every_due_time_has_one_outcome_and_attention_follows_from_it() {
    let (runs, first) = (setting("TENURE_PLAN_RUNS", 200), setting("TENURE_TEST_SEED", 0));
    let (mut reasons, mut due_times) = (BTreeSet::new(), 0);
    for seed in (0..runs).map(|run| first.wrapping_add(run)) {
        let judge = run(seed, PRESENT);
        assert!(judge.faults.is_empty(), "TENURE_TEST_SEED={seed}: {:#?}", judge.faults);
        due_times += judge.due_times_judged();
        reasons.extend(judge.reasons);
    }
    assert!(due_times as u64 >= runs, "only {due_times} due times were judged");
    for reason in ["NoRunner", "TooLate", "Replaced", "Unfinished", "Overlap", "Pause", "Operator"] {
        assert!(runs < 100 || reasons.contains(reason), "no due time was left out as {reason}");
    }
}

#[test]
fn schedule_of_a_trial_gives_way_and_that_of_a_restarting_runner_stays() {
    let mut rng = SmallRng::seed_from_u64(0);
    let flags = random_flags(&mut rng);
    let cluster = Cluster::new(PRESENT.cluster_version);
    let mut world = World { rng, build: PRESENT, cluster, runners: Vec::new(), started: 0, flags, interval: 45 };
    let schedules_after = |world: &mut World, seconds| {
        (0..seconds).for_each(|_| world.pass_a_second(true));
        world.cluster.job().periods.iter().map(|period| period.schedules[0].to_string()).collect::<Vec<_>>()
    };
    world.start_runner();
    world.interval = 2;
    for _ in 0..3 {
        world.start_runner();
        schedules_after(&mut world, 100);
        world.runners.pop().unwrap().stop(&mut world.cluster);
        assert_eq!(schedules_after(&mut world, 20), ["@every 2s", "@every 45s"]);
    }
    assert_eq!(schedules_after(&mut world, 20), ["@every 45s", "@every 2s", "@every 45s"]);
}

/// A missed night, a run that is dropped half done, and a job without a next run while a requested run hangs.
#[test]
fn judge_finds_the_faults_of_cluster_version_8() {
    let earlier = Build { cluster_version: 8, plans_during_requests: false };
    let mut missing = BTreeSet::from([Fault::MissedInSilence, Fault::GivenUpInSilence, Fault::NoNextRun]);
    for seed in 0..500 {
        let faults = run(seed, earlier).faults;
        missing.retain(|fault| !faults.contains_key(fault));
        if missing.is_empty() {
            return;
        }
    }
    panic!("the judge has not found {missing:?}");
}
