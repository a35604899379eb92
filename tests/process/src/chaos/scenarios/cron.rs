//! Several `tenure cron` run schedules that are due every second, while they and the raft leader are killed.

use std::{collections::BTreeMap, time::Duration};

use anyhow::{Context as _, ensure};
use rustix::process::Signal;

use super::super::{
    Need, Scenario, ScenarioContext,
    fleet::{Completion, Fleet, run_violations},
};
use crate::{
    Api, clock,
    faketime::{Faketime, Jumps},
    v1,
    wait::HANG_TIMEOUT,
};

pub(super) const ALL: &[Scenario] = &[
    Scenario {
        name: "cron",
        what: "three `tenure cron` for each of four schedules run a job every second, with and without `--catch-up all` and `--at-most-once`; they get KILL or TERM and are restarted, also while the raft leader is killed",
        must: "each due time is completed once, no two runs work at once, tokens grow, and with `--at-most-once` no run begins twice",
        needs: &[Need::Hosts],
        floor: 3,
        keeps: false,
        prepare: |setup| setup.users = 1,
        act: |context| Box::pin(cron(context, &STEADY)),
    },
    Scenario {
        name: "cron-catch-up",
        what: "five `tenure cron --catch-up all`, whose clocks are up to 30 s ahead or behind, make up for 1,000 due times, and five more do so with `--at-most-once`; they and the raft leader are killed and restarted until all is done",
        must: "the same as in `cron`, and the schedules go on afterwards",
        needs: &[Need::Hosts, Need::Faketime],
        floor: 3,
        keeps: false,
        prepare: |setup| setup.users = 1,
        act: |context| Box::pin(cron(context, &BEHIND)),
    },
];

/// The differences between the two scenarios.
struct Variant {
    /// The leases, each with the flags of its runners.
    schedules: &'static [(&'static str, &'static [&'static str])],
    /// The seconds by which the clock of each runner of a schedule is ahead.
    skews: &'static [i64],
    /// The number of due times that have passed at the start, for the schedules that catch up.
    missed: i64,
    /// The length of a run in milliseconds.
    length_ms: u64,
}

/// The number of missed due times that are made up between two faults.
const MISSED_PER_FAULT: i64 = 50;
/// The longest time after the faults in which the lag of the schedules may fail to shrink. The whole catch-up has no
/// limit, because it takes longer with every millisecond of a round trip.
const MAX_STALL_SECONDS: i64 = 60;
const CATCH_UP: &str = "--catch-up=all";
const AT_MOST_ONCE: &str = "--at-most-once";
const STEADY: Variant = Variant {
    schedules: &[
        ("all", &[CATCH_UP]),
        ("all-once", &[CATCH_UP, AT_MOST_ONCE]),
        ("plain", &[]),
        ("once", &[AT_MOST_ONCE]),
    ],
    skews: &[0; 3],
    missed: 0,
    length_ms: 200,
};
const BEHIND: Variant = Variant {
    schedules: &[("all", &[CATCH_UP]), ("all-once", &[CATCH_UP, AT_MOST_ONCE])],
    skews: &[-30, -15, 0, 15, 30],
    missed: 1_000,
    length_ms: 10,
};

/// One lease with its runners, and what is known of its history.
struct Schedule {
    lease: &'static str,
    flags: &'static [&'static str],
    fleet: Fleet,
    /// The first due time, if the runners do not choose it.
    first: Option<i64>,
    /// The completed due times by token. They are collected all the time, because `History` shows 1,000 holds at most.
    completed: BTreeMap<u64, i64>,
}

impl Schedule {
    async fn start(
        context: &ScenarioContext,
        variant: &Variant,
        (lease, flags): (&'static str, &'static [&'static str]),
    ) -> anyhow::Result<Self> {
        let words = [&["cron", lease, "* * * * * *", "--duration", "2s"][..], flags].concat();
        let mut fleet = Fleet::new(context, lease, variant.skews.len(), &words, variant.length_ms)?;
        for (runner, skew) in fleet.runners.iter_mut().zip(variant.skews).filter(|(_, skew)| **skew != 0) {
            let faketime = Faketime::new(context.cluster.dir(), runner.name())?;
            faketime.jump(*skew)?;
            runner.env.extend(faketime.env(Jumps::Wall));
        }
        let first = flags.contains(&CATCH_UP).then(|| clock::wall_seconds() - variant.missed + 1);
        if let Some(first) = first {
            context.cluster.api().run(lease, "harness", first - 1).await?;
        }
        fleet.start(&[])?;
        Ok(Self { lease, flags, fleet, first, completed: BTreeMap::new() })
    }

    /// Adds what a replica knows. One that cannot answer now is asked again later.
    async fn read_history(&mut self, api: &Api) {
        let holds = tokio::time::timeout(Duration::from_secs(2), api.history(self.lease)).await;
        let done = holds.into_iter().flatten().flatten().filter(|hold: &v1::Hold| hold.done);
        self.completed.extend(done.filter_map(|hold| Some((hold.token, hold.due_time?.seconds))));
    }

    fn done_until(&self) -> i64 {
        self.completed.values().copied().max().unwrap_or(0)
    }

    /// Returns the index of the runner whose run began last.
    fn newest(&mut self) -> anyhow::Result<usize> {
        let shift = self.fleet.shifts()?.pop().context("nothing has run")?;
        self.fleet.runners.iter().position(|runner| runner.name() == shift.runner).context("a stranger has run")
    }

    fn judge(&mut self) -> anyhow::Result<()> {
        let (shifts, lease) = (self.fleet.shifts()?, self.lease);
        let completions: Vec<_> = self.completed.iter().map(|(&token, &due)| Completion { due, token }).collect();
        let first = self.first.or(completions.first().map(|it| it.due)).context("nothing was completed")?;
        let found = run_violations(&shifts, &completions, first, self.flags.contains(&AT_MOST_ONCE));
        ensure!(found.is_empty(), "{} violations under {lease}, the first: {}", found.len(), found[0]);
        let (due_times, killed) = (self.done_until() - first + 1, shifts.iter().filter(|it| !it.is_finished).count());
        println!(
            "{lease}: {due_times} due times were completed, {} runs began, and {killed} were killed",
            shifts.len()
        );
        Ok(())
    }
}

struct Crew<'a> {
    context: &'a mut ScenarioContext,
    schedules: Vec<Schedule>,
}

async fn cron(context: &mut ScenarioContext, variant: &Variant) -> anyhow::Result<()> {
    let mut crew = Crew { context, schedules: Vec::new() };
    for schedule in variant.schedules {
        crew.schedules.push(Schedule::start(crew.context, variant, *schedule).await?);
    }
    let acted = crew.act(variant).await;
    crew.schedules.iter_mut().for_each(|schedule| schedule.fleet.kill());
    // A broken rule may be the reason for which the run broke off.
    for schedule in &mut crew.schedules {
        for api in crew.context.cluster.apis() {
            schedule.read_history(&api).await;
        }
        schedule.judge().with_context(|| format!("the faults ended with {acted:?}"))?;
    }
    acted
}

impl Crew<'_> {
    /// Injects each kind of fault at least once, and goes on for as long as missed due times are left.
    async fn act(&mut self, variant: &Variant) -> anyhow::Result<()> {
        let (begun, mut turn) = (clock::wall_seconds(), 0);
        self.each_completes(1).await?;
        while turn < 4 || self.context.goes_on() || self.done_until() < begun {
            match turn % 4 {
                0 => self.end_runs(Signal::KILL).await?,
                1 => self.end_runs(Signal::TERM).await?,
                2 => self.end_runners_without_raft_leader().await?,
                _ => self.kill_all_that_catch_up().await?,
            }
            self.restart().await?;
            let missed = (begun - self.done_until()).clamp(0, MISSED_PER_FAULT);
            self.each_completes(usize::try_from(missed)? + 2).await?;
            turn += 1;
        }
        // The runner whose clock is ahead must run before the true time, which also shows that its clock is faked.
        let (last, ahead) = (clock::wall_seconds(), variant.skews.iter().copied().max().unwrap_or(0) / 2);
        let mut least_lag = i64::MAX;
        let mut shrunk_at = last;
        while self.done_until() <= last || (ahead > 0 && self.done_until() < clock::wall_seconds() + ahead) {
            let now = clock::wall_seconds();
            let lag = now - self.done_until();
            if lag < least_lag {
                least_lag = lag;
                shrunk_at = now;
            }
            ensure!(now < shrunk_at + MAX_STALL_SECONDS, "the schedules do not catch up: they stay {lag} s behind");
            self.each_completes(1).await?;
        }
        Ok(())
    }

    /// Returns the newest due time that all schedules have completed.
    fn done_until(&self) -> i64 {
        self.schedules.iter().map(Schedule::done_until).min().unwrap_or(0)
    }

    /// Waits until this many more completions of each schedule are known.
    async fn each_completes(&mut self, more: usize) -> anyhow::Result<()> {
        let wanted: Vec<usize> = self.schedules.iter().map(|it| it.completed.len() + more).collect();
        let mut moved = vec![clock::now(); wanted.len()];
        while self.schedules.iter().zip(&wanted).any(|(it, wanted)| it.completed.len() < *wanted) {
            self.context.pass(Duration::from_millis(250)).await?;
            for (schedule, moved) in self.schedules.iter_mut().zip(&mut moved) {
                let before = schedule.completed.len();
                schedule.fleet.shifts()?;
                schedule.read_history(self.context.rng.pick(&self.context.cluster.apis())).await;
                if schedule.completed.len() > before {
                    *moved = clock::now();
                }
                ensure!(clock::since(*moved) < HANG_TIMEOUT, "the schedule {} does not go on", schedule.lease);
            }
        }
        Ok(())
    }

    async fn restart(&mut self) -> anyhow::Result<()> {
        self.context.pass_some(0, 1_200).await?;
        self.schedules.iter_mut().try_for_each(|schedule| schedule.fleet.start(&[]))
    }

    /// Ends one runner of each schedule, as soon as it has begun a run.
    async fn end_runs(&mut self, signal: Signal) -> anyhow::Result<()> {
        for schedule in &mut self.schedules {
            let begun = clock::now();
            while schedule.fleet.shifts()?.last().is_none_or(|shift| shift.until <= begun) {
                ensure!(clock::since(begun) < HANG_TIMEOUT, "the schedule {} runs nothing", schedule.lease);
                self.context.pass(Duration::from_millis(10)).await?;
            }
            let at = schedule.newest()?;
            schedule.fleet.runners[at].end(signal).await?;
        }
        Ok(())
    }

    /// Kills the raft leader at any moment, and restarts any runner of each schedule during the election.
    async fn end_runners_without_raft_leader(&mut self) -> anyhow::Result<()> {
        let raft_leader = self.context.raft_leader().await?;
        let fault = self.context.kill(raft_leader)?;
        for schedule in &mut self.schedules {
            let at = usize::try_from(self.context.rng.below(schedule.fleet.runners.len() as u64))?;
            schedule.fleet.runners[at].end(*self.context.rng.pick(&[Signal::KILL, Signal::TERM])).await?;
        }
        self.restart().await?;
        self.context.led_by_another_than(raft_leader).await?;
        self.context.start(raft_leader, fault).await
    }

    /// Lets due times pass without any runner. Only `--catch-up all` promises to make up for them.
    async fn kill_all_that_catch_up(&mut self) -> anyhow::Result<()> {
        self.schedules.iter_mut().filter(|it| it.flags.contains(&CATCH_UP)).for_each(|it| it.fleet.kill());
        self.context.pass_some(2_000, 3_000).await
    }
}
