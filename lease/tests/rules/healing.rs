//! Groups whose shards and workers fail.

use tenure_lease::{
    Acquire, Command, Options, Scope, Selector, WaiterId,
    engine::{self, Group, LeaseView},
};

use super::{
    crew::{holder_of, place, worker},
    fixture::{Fixture, delete, detach, keep, key, release_request, release_with, renew, result},
};

const STEP_MS: u64 = 100;

/// Workers that claim, renew, and release when they are asked or their work fails. Those named `dead` send nothing.
struct Fleet {
    fixture: Fixture,
    count: u32,
    /// The time, the shard and the worker of each failure.
    failures: Vec<(u64, u32, String)>,
    dead: Vec<String>,
}

impl Fleet {
    fn new(count: u32, workers: &[&str]) -> Self {
        let mut fleet = Self { fixture: Fixture::of_version(8), count, failures: Vec::new(), dead: Vec::new() };
        for name in workers {
            fleet.join(name);
        }
        fleet
    }

    fn now(&self) -> u64 {
        self.fixture.table.clock().0
    }

    fn join(&mut self, name: &str) -> WaiterId {
        let join =
            engine::Command::Acquire(Box::new((Acquire { retention_ms: 1000, ..place(name) }, worker(self.count))));
        let engine::Outcome::Queued { waiter, .. } = self.fixture.execute(self.now(), vec![join]).outcomes.remove(0)
        else {
            panic!("{name} has no place")
        };
        waiter
    }

    fn kill(&mut self, name: &str, place: WaiterId) {
        self.dead.push(name.into());
        self.fixture.at(self.now(), [detach("a", 1, place)]);
    }

    fn held(&self) -> Vec<LeaseView> {
        let shards = self.fixture.table.views(&Scope::All, &Selector::default().with_subleases_of("a"));
        shards.into_iter().filter(|shard| shard.holder.is_some()).collect()
    }

    fn load(&self, name: &str) -> usize {
        self.held().iter().filter(|shard| holder_of(shard) == name).count()
    }

    fn group(&self) -> Option<Group> {
        self.fixture.table.view_of(&key("a"))?.group()
    }

    fn run(&mut self, ms: u64, fails: impl Fn(&str, u32) -> bool) {
        let plain = |command: Command| engine::Command::from_released(command, Options::default());
        for _ in 0..ms / STEP_MS {
            let (mut commands, now) = (vec![plain(keep(1))], self.now() + STEP_MS);
            for shard in self.held().iter().filter(|shard| !self.dead.iter().any(|dead| dead == holder_of(shard))) {
                let (name, number) = (holder_of(shard), shard.number().expect("it is a shard"));
                commands.push(if fails(name, number) {
                    self.failures.push((now, number, name.into()));
                    release_with(shard.token, result(true))
                } else if shard.standing().yield_at.is_some() {
                    release_with(shard.token, None)
                } else {
                    plain(renew(shard.token))
                });
            }
            self.fixture.execute(now, commands);
        }
    }
}

#[test]
fn failing_shard_waits_longer_each_time_visits_all_workers_and_harms_no_other() {
    let mut fleet = Fleet::new(6, &["x", "y", "z"]);
    fleet.run(2000, |_, _| false);
    let others = |fleet: &Fleet| -> Vec<u64> {
        fleet.held().iter().filter(|it| it.number() != Some(3)).map(|it| it.token).collect()
    };
    let before = others(&fleet);
    fleet.run(120_000, |_, number| number == 3);
    let pauses: Vec<u64> = fleet.failures.windows(2).map(|pair| pair[1].0 - pair[0].0 - STEP_MS).collect();
    assert_eq!(pauses, [100, 200, 400, 800, 1600, 3200, 6400, 12_800, 25_600, 30_000, 30_000]);
    assert!(fleet.failures[1..].windows(3).all(|it| it[0].2 != it[1].2 && it[0].2 != it[2].2), "{:?}", fleet.failures);
    assert_eq!((others(&fleet), before.len()), (before, 5));
    assert_eq!(fleet.group(), Some(Group { shards: 6, workers: 3, without_holder: 1, failing: 1, left_out: 0 }));
    fleet.run(110_000, |_, _| false);
    assert_eq!(fleet.group(), Some(Group { shards: 6, workers: 3, ..Group::default() }));
    assert_eq!(["x", "y", "z"].map(|name| fleet.load(name)), [2, 2, 2]);
}

#[test]
fn broken_worker_loses_its_share_and_earns_it_back_with_one_shard() {
    let mut fleet = Fleet::new(8, &["bad", "good"]);
    fleet.run(3000, |name, _| name == "bad");
    assert_eq!((fleet.load("good"), fleet.fixture.table.are_left_out(&key("a"), 2)), (8, vec![true, false]));
    fleet.run(217_000, |name, _| name == "bad");
    assert_eq!(fleet.failures.iter().map(|it| it.0 / 1000).collect::<Vec<_>>(), [2, 2, 2, 2, 32, 92, 212]);
    fleet.run(260_000, |_, _| false);
    assert_eq!(fleet.load("bad"), 1);
    fleet.run(40_000, |_, _| false);
    assert_eq!((fleet.load("bad"), fleet.group()), (4, Some(Group { shards: 8, workers: 2, ..Group::default() })));
}

#[test]
fn workers_that_have_all_failed_still_take_part() {
    let mut fleet = Fleet::new(8, &["x", "y"]);
    fleet.run(5000, |_, _| true);
    assert_eq!(fleet.group().map(|group| (group.left_out, group.failing)), Some((2, 8)));
    fleet.run(4000, |_, _| false);
    assert_eq!(fleet.held().len(), 8);
}

#[test]
fn worker_in_a_crash_loop_takes_nothing_beyond_its_first_share() {
    let mut fleet = Fleet::new(16, &["good"]);
    for name in ["first", "second", "third"] {
        let place = fleet.join(name);
        fleet.run(3000, |_, _| false);
        fleet.kill(name, place);
        assert_eq!(fleet.load("good"), 8, "after {name}");
    }
}

#[test]
fn group_is_missed_unless_its_last_worker_has_left() {
    let mut fleet = Fleet::new(3, &[]);
    for (name, leaves) in [("first", false), ("second", true), ("third", false)] {
        let place = fleet.join(name);
        fleet.run(3000, |_, _| false);
        if leaves {
            fleet.fixture.at(fleet.now(), [release_request("a", name, name)]);
        }
        fleet.kill(name, place);
        fleet.run(30_000, |_, _| false);
        let missed = (!leaves).then_some(Group { shards: 3, without_holder: 3, ..Group::default() });
        assert_eq!((fleet.group(), fleet.fixture.table.shards_without_holder()), (missed, if leaves { 0 } else { 3 }));
    }
    fleet.fixture.at(fleet.now(), [delete("a", false)]);
    assert_eq!((fleet.fixture.table.totals().leases, fleet.fixture.table.shards_without_holder()), (0, 0));
}

#[test]
fn table_of_version_7_grants_a_failed_shard_again_at_once_and_keeps_nothing_of_it() {
    let mut fleet = Fleet { fixture: Fixture::of_version(7), ..Fleet::new(1, &[]) };
    fleet.join("x");
    fleet.run(3000, |_, _| true);
    assert_eq!((fleet.failures.len(), fleet.held()[0].work()), (10, &engine::Work::default()));
}
