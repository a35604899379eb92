//! Three `tenure shards` divide a group, while they and the raft leader are killed and restarted.

use anyhow::{Context as _, ensure};
use rustix::process::Signal;

use super::super::{
    Need, Scenario, ScenarioContext,
    fleet::{Fleet, Shift, is_balanced, shard_violations},
};
use crate::{clock, wait::Fatal};

pub(super) const ALL: &[Scenario] = &[Scenario {
    name: "shards",
    what: "three `tenure shards` divide ten shards; they get KILL or TERM and are restarted, with `--reclaim` or without it, also while the raft leader is killed, and they are cut off from all replicas",
    must: "no two commands work on one shard at once, tokens grow, and in the end all shards are worked on and balanced",
    needs: &[Need::Hosts],
    floor: 3,
    keeps: false,
    prepare: |_| {},
    act: |context| Box::pin(shards(context)),
}];

const COUNT: i64 = 10;
const WORKERS: usize = 3;
/// The milliseconds for which a command goes on after TERM. A release before its end shows as an overlap.
const DRAIN_MS: u64 = 150;
/// The time after which each command that worked at a moment has written that down, in nanoseconds.
const LAG: u64 = 200_000_000;

struct Group<'a> {
    context: &'a mut ScenarioContext,
    fleet: Fleet,
}

async fn shards(context: &mut ScenarioContext) -> anyhow::Result<()> {
    let words = ["shards", "mail", "--count", &COUNT.to_string(), "--duration", "2s", "--drain", "3s"];
    let mut group = Group { fleet: Fleet::new(context, "mail", WORKERS, &words, DRAIN_MS)?, context };
    let acted = group.act().await;
    group.fleet.kill();
    // A broken rule may be the reason for which the run broke off.
    let shifts = group.fleet.shifts()?;
    let found = shard_violations(&shifts, COUNT);
    ensure!(found.is_empty(), "{} violations, the first: {}", found.len(), found[0]);
    let killed = shifts.iter().filter(|shift| !shift.is_finished).count();
    println!("mail: {} commands have worked on {COUNT} shards, and {killed} of them were killed", shifts.len());
    acted
}

impl Group<'_> {
    async fn act(&mut self) -> anyhow::Result<()> {
        self.fleet.start(&[])?;
        self.balanced().await?;
        let mut turn = 0;
        while turn < 3 || self.context.goes_on() {
            match turn % 4 {
                0 => self.restart(Signal::TERM).await?,
                1 => self.restart(Signal::KILL).await?,
                2 => self.restart_without_raft_leader().await?,
                _ => self.cut_off().await?,
            }
            self.context.pass_some(0, 1_500).await?;
            turn += 1;
        }
        self.balanced().await
    }

    /// Lets all work until `holds` is true. Fails with `otherwise` if it does not become so.
    async fn until(&mut self, otherwise: &str, holds: impl Fn(&[Shift]) -> bool) -> anyhow::Result<()> {
        self.context
            .until(async |_| {
                ensure!(holds(&self.fleet.shifts().context(Fatal)?), "{otherwise}");
                Ok(())
            })
            .await
    }

    async fn balanced(&mut self) -> anyhow::Result<()> {
        let begun = clock::now();
        self.until("the shards are not all worked on, or not balanced", |shifts| {
            let moment = clock::now() - LAG;
            moment > begun && is_balanced(shifts, COUNT, WORKERS, moment)
        })
        .await
    }

    /// Picks a worker that works, because the end of another one shows nothing.
    async fn victim(&mut self) -> anyhow::Result<usize> {
        let now = clock::now();
        self.until("nobody works", |shifts| shifts.iter().any(|shift| shift.until > now)).await?;
        let working: Vec<Shift> = self.fleet.shifts()?.into_iter().filter(|shift| shift.until > now).collect();
        let name = &self.context.rng.pick(&working).runner;
        self.fleet.runners.iter().position(|runner| runner.name() == name).context("a stranger works")
    }

    async fn restart(&mut self, signal: Signal) -> anyhow::Result<()> {
        let at = self.victim().await?;
        self.restart_this(at, signal).await
    }

    async fn restart_this(&mut self, at: usize, signal: Signal) -> anyhow::Result<()> {
        self.fleet.runners[at].end(signal).await?;
        self.context.pass_some(0, 600).await?;
        self.fleet.start(self.context.rng.pick::<&[&str]>(&[&[], &["--reclaim"]]))
    }

    async fn restart_without_raft_leader(&mut self) -> anyhow::Result<()> {
        let (at, signal) = (self.victim().await?, *self.context.rng.pick(&[Signal::KILL, Signal::TERM]));
        let raft_leader = self.context.raft_leader().await?;
        let fault = self.context.kill(raft_leader)?;
        self.restart_this(at, signal).await?;
        self.context.led_by_another_than(raft_leader).await?;
        self.context.start(raft_leader, fault).await
    }

    /// Cuts off the host of a worker until the others work on all shards.
    async fn cut_off(&mut self) -> anyhow::Result<()> {
        let at = self.victim().await?;
        let (host, name) = (self.fleet.runners[at].host.clone(), self.fleet.runners[at].name().to_owned());
        let fault = self.context.history.fault_on("cut off from all replicas", std::slice::from_ref(&host));
        self.context.net()?.cut(&host, &self.context.hosts_besides(&[]))?;
        let now = clock::now();
        let is_taken = |shifts: &[Shift], number| {
            shifts.iter().any(|shift| shift.subject == number && shift.runner != name && shift.until > now)
        };
        self.until("the others do not take over", |shifts| (0..COUNT).all(|number| is_taken(shifts, number))).await?;
        self.context.net()?.mend(&host)?;
        self.context.history.healed(fault);
        Ok(())
    }
}
