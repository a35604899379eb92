//! Injects faults: one of each kind at a time, several kinds at once, each healed after a while.

use std::{sync::Arc, time::Duration};

use rand::{RngExt as _, rngs::StdRng, seq::IndexedRandom as _};
use tenure_checker::history::HistoryEvent;
use turmoil::Sim;

use crate::{
    clock::nanoseconds,
    disk::Failure,
    links::LinkState,
    observer::CommittedLog,
    plan::Clocks,
    process::Cpu,
    replica::{self, Machine},
    run_state::RunState,
    users::UserMachine,
};

/// Everything that a fault can hit.
pub(crate) struct Faults {
    run: Arc<RunState>,
    committed: Arc<CommittedLog>,
    rng: StdRng,
    machines: Vec<Machine>,
    users: Vec<UserMachine>,
    /// The fault of each kind that is under way, or the time of the next one.
    slots: [Slot; 6],
    /// The time at which a user is restarted while a link holds its requests back.
    restart: Option<(u64, usize)>,
    /// The time at which a user whose answers are late stops reaching the replicas.
    silence: Option<(u64, usize)>,
    /// The number of faults so far.
    pub(crate) count: u64,
}

struct Slot {
    kind: Kind,
    active: Option<Active>,
    next: u64,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Network,
    Replica,
    Disk,
    User,
    Clock,
    Cpu,
}

struct Active {
    fault: u64,
    until: u64,
    undo: Undo,
}

enum Undo {
    /// These links work again, and deliver what they held back.
    Links(Vec<(String, String)>),
    /// New connections between these machines get a response again.
    Firewalls(Vec<(String, String)>),
    Latency,
    /// These machines start again.
    Start(Vec<usize>),
    Unstick(usize),
    StartUser(usize),
    AnswerInTime(usize),
    /// All machines get their CPU back.
    Resume {
        cpu: Cpu,
        /// The raft leader at the beginning of the fault, if the fault has hit it.
        leader: Option<u64>,
        /// The newest entry at that time.
        newest: u64,
    },
    Nothing,
}

impl Faults {
    pub(crate) fn new(
        run: &Arc<RunState>,
        committed: &Arc<CommittedLog>,
        machines: &[Machine],
        users: &[UserMachine],
    ) -> Self {
        let mut rng = run.plan.rng("faults");
        // The first faults wait until the cluster is founded.
        let slots = [Kind::Network, Kind::Replica, Kind::Disk, Kind::User, Kind::Clock, Kind::Cpu].map(|kind| Slot {
            kind,
            active: None,
            next: 2_000_000_000 + rng.random_range(0..4_000_000_000),
        });
        Self {
            run: Arc::clone(run),
            committed: Arc::clone(committed),
            rng,
            machines: machines.to_vec(),
            users: users.to_vec(),
            slots,
            restart: None,
            silence: None,
            count: 0,
        }
    }

    /// Tells whether a fault is under way.
    pub(crate) fn is_at_work(&self) -> bool {
        self.slots.iter().any(|slot| slot.active.is_some())
    }

    /// Ends the faults that are due, and begins new ones unless `hold_off` is set.
    pub(crate) fn step(&mut self, sim: &mut Sim<'_>, hold_off: bool) {
        let now = nanoseconds(sim.elapsed());
        if let Some((_, user)) = self.restart.take_if(|(at, _)| *at <= now) {
            sim.crash(self.users[user].name());
            self.run.machine_died(self.users[user].name(), now);
            sim.bounce(self.users[user].name());
        }
        if let Some((_, user)) = self.silence.take_if(|(at, _)| *at <= now) {
            self.machines.iter().for_each(|machine| sim.hold(self.users[user].name(), machine.name.as_str()));
        }
        for at in 0..self.slots.len() {
            match &self.slots[at].active {
                Some(active) if now >= active.until => self.heal(sim, at, now),
                None if now >= self.slots[at].next && !hold_off => self.begin(sim, at, now),
                _ => {}
            }
        }
        self.restart_failed(sim, now);
    }

    /// Ends every fault. No new one begins before [`Self::resume_all`].
    pub(crate) fn heal_all(&mut self, sim: &mut Sim<'_>) {
        self.restart = None;
        let now = nanoseconds(sim.elapsed());
        for at in 0..self.slots.len() {
            self.heal(sim, at, now);
            self.slots[at].next = u64::MAX;
        }
    }

    /// Lets a fault of each kind begin at a random moment within this time.
    pub(crate) fn resume_all(&mut self, now: u64, within: Duration) {
        for slot in &mut self.slots {
            slot.next = now + self.rng.random_range(0..nanoseconds(within));
        }
    }

    /// Starts replicas again whose process ended by itself after a disk fault, as a service manager does.
    pub(crate) fn restart_failed(&mut self, sim: &mut Sim<'_>, now: u64) {
        let down: Vec<usize> = self
            .slots
            .iter()
            .filter_map(|slot| slot.active.as_ref())
            .flat_map(|active| if let Undo::Start(down) = &active.undo { down.clone() } else { Vec::new() })
            .collect();
        for at in 0..self.machines.len() {
            if !down.contains(&at)
                && !self.machines[at].is_kept_down()
                && !sim.is_host_running(self.machines[at].name.as_str())
            {
                self.crash_disk(at, now);
                sim.bounce(self.machines[at].name.as_str());
            }
        }
    }

    fn crash_disk(&self, at: usize, now: u64) {
        let Machine { id, disk, .. } = &self.machines[at];
        if *id == self.committed.leader() && disk.last_index() >= self.committed.newest() + 2 {
            self.run.covered("raft leader lost with several entries under way");
        }
        let loss = disk.crash();
        if loss.records > 0 {
            self.run.covered("records lost in a crash");
        }
        self.run.trace.line(now, format_args!("disk {} {loss:?}", self.machines[at].name));
    }

    /// Picks the raft leader in most cases, and any replica that is meant to run otherwise.
    fn target(&mut self) -> usize {
        let leader = self.committed.leader();
        if self.rng.random_bool(0.6)
            && let Some(at) = self.machines.iter().position(|machine| machine.id == leader)
        {
            return at;
        }
        let enabled: Vec<usize> = (0..self.machines.len()).filter(|at| !self.machines[*at].is_kept_down()).collect();
        if enabled.is_empty() { 0 } else { enabled[self.rng.random_range(0..enabled.len())] }
    }

    fn begin(&mut self, sim: &mut Sim<'_>, at: usize, now: u64) {
        let kind = self.slots[at].kind;
        let (what, nodes, length, undo) = match kind {
            Kind::Network => self.network(sim),
            Kind::Replica => self.replica(sim, now),
            Kind::Disk => self.disk(),
            Kind::User => self.user(sim, now),
            Kind::Clock => self.clock(now),
            Kind::Cpu => self.cpu(),
        };
        self.count += 1;
        let fault = self.run.recorder.next_id();
        self.run.record_at(now, HistoryEvent::Fault { fault, kind: what.to_owned(), nodes });
        self.slots[at].active = Some(Active { fault, until: now + nanoseconds(length), undo });
    }

    fn heal(&mut self, sim: &mut Sim<'_>, at: usize, now: u64) {
        let Some(active) = self.slots[at].active.take() else { return };
        match active.undo {
            Undo::Links(links) => links.iter().for_each(|(a, b)| sim.release(a.as_str(), b.as_str())),
            Undo::Firewalls(links) => {
                let both_ways = links.iter().flat_map(|(a, b)| [(a, b), (b, a)]);
                both_ways.for_each(|(from, to)| self.run.links.set(from, to, LinkState::Open));
            }
            Undo::Latency => sim.set_max_message_latency(self.run.plan.latency.1),
            Undo::Start(machines) => machines.iter().for_each(|at| sim.bounce(self.machines[*at].name.as_str())),
            Undo::Unstick(machine) => self.machines[machine].disk.stick(false),
            Undo::StartUser(user) => sim.bounce(self.users[user].name()),
            Undo::AnswerInTime(user) => {
                self.silence = None;
                self.users[user].delay_answers(Duration::ZERO);
                self.machines.iter().for_each(|machine| sim.release(self.users[user].name(), machine.name.as_str()));
            }
            Undo::Resume { cpu, leader, newest } => self.resume(cpu, leader, newest),
            Undo::Nothing => {}
        }
        self.run.record_at(now, HistoryEvent::Healed { fault: active.fault });
        let (least, most) = self.run.plan.quiet;
        let rarity = match self.slots[at].kind {
            Kind::Network => 1,
            Kind::Replica | Kind::Disk | Kind::User | Kind::Clock => 3,
            Kind::Cpu => 12,
        };
        let pause = self.rng.random_range(least..most) * rarity;
        self.slots[at].next = now + pause * 1_000_000;
    }

    fn length(&mut self, least: u64, most: u64) -> Duration {
        // Most faults are short.
        let most = if self.rng.random_bool(0.7) { (least + most) / 3 + least } else { most };
        Duration::from_millis(self.rng.random_range(least..most.max(least + 1)))
    }

    fn network(&mut self, sim: &mut Sim<'_>) -> (&'static str, Vec<String>, Duration, Undo) {
        let at = self.target();
        let (one, length) = (self.machines[at].name.clone(), self.length(50, 6_000));
        let others: Vec<String> =
            self.machines.iter().map(|machine| machine.name.clone()).filter(|name| *name != one).collect();
        let users: Vec<String> = self.users.iter().map(|user| user.name().to_owned()).collect();
        let links = |to: &[String]| to.iter().map(|to| (one.clone(), to.clone())).collect::<Vec<_>>();
        match self.rng.random_range(0..10) {
            0 => {
                sim.set_max_message_latency(Duration::from_millis(self.rng.random_range(50..250)));
                ("slow network", Vec::new(), length, Undo::Latency)
            }
            1 | 2 => {
                let cut = links(&others);
                cut.iter().for_each(|(a, b)| sim.partition(a.as_str(), b.as_str()));
                ("partition", vec![one], length, Undo::Links(cut))
            }
            3 => {
                let cut = links(&[others, users].concat());
                cut.iter().for_each(|(a, b)| sim.partition(a.as_str(), b.as_str()));
                ("isolation", vec![one], length, Undo::Links(cut))
            }
            4 => {
                let cut = links(&users);
                cut.iter().for_each(|(a, b)| sim.partition(a.as_str(), b.as_str()));
                ("cut from clients", vec![one], length, Undo::Links(cut))
            }
            5 => {
                let cut = links(&others);
                let outgoing = self.rng.random_bool(0.5);
                for (a, b) in &cut {
                    let (from, to) = if outgoing { (a, b) } else { (b, a) };
                    sim.partition_oneway(from.as_str(), to.as_str());
                }
                (if outgoing { "speaks to nobody" } else { "hears nobody" }, vec![one], length, Undo::Links(cut))
            }
            6 => {
                let other = others.choose(&mut self.rng).cloned().unwrap_or_default();
                sim.partition(one.as_str(), other.as_str());
                ("partial partition", vec![one.clone(), other.clone()], length, Undo::Links(vec![(one, other)]))
            }
            7 => {
                // No message is lost, and every message is late.
                let cut = links(&[others, users].concat());
                cut.iter().for_each(|(a, b)| sim.hold(a.as_str(), b.as_str()));
                ("stalled links", vec![one], length, Undo::Links(cut))
            }
            8 => {
                // The replica lives, but looks dead to some or all of the others.
                let cut = links(&others[self.rng.random_range(0..others.len().max(1))..]);
                cut.iter().for_each(|(a, b)| self.run.links.reset_between(a, b, LinkState::OldOnly));
                ("connections reset", vec![one], length / 10, Undo::Firewalls(cut))
            }
            _ => {
                let user = users.choose(&mut self.rng).cloned().unwrap_or_default();
                let cut: Vec<_> = self.machines.iter().map(|machine| (machine.name.clone(), user.clone())).collect();
                cut.iter().for_each(|(a, b)| sim.partition(a.as_str(), b.as_str()));
                ("client cut off", vec![user], length, Undo::Links(cut))
            }
        }
    }

    fn replica(&mut self, sim: &mut Sim<'_>, now: u64) -> (&'static str, Vec<String>, Duration, Undo) {
        let (at, length) = (self.target(), self.length(20, 5_000));
        let one = self.machines[at].name.clone();
        match self.rng.random_range(0..8) {
            0 => {
                for at in 0..self.machines.len() {
                    sim.crash(self.machines[at].name.as_str());
                    self.crash_disk(at, now);
                }
                ("power loss of all", Vec::new(), length, Undo::Start((0..self.machines.len()).collect()))
            }
            1 | 2 => {
                self.machines[at].stop();
                // An orderly stop takes less time than this.
                ("orderly stop", vec![one], Duration::from_secs(11), Undo::Start(vec![at]))
            }
            _ => {
                sim.crash(one.as_str());
                self.crash_disk(at, now);
                ("crash", vec![one], length, Undo::Start(vec![at]))
            }
        }
    }

    fn cpu(&mut self) -> (&'static str, Vec<String>, Duration, Undo) {
        let at = self.target();
        let length = self.length(20, 6_000);
        let starved = Cpu::Starved(self.rng.random_range(1..=4));
        let (what, cpu, machines) = match self.rng.random_range(0..6) {
            0 => {
                self.run.covered("all replicas paused");
                ("pause of all", Cpu::Paused, &self.machines[..])
            }
            1 => {
                self.run.covered("all replicas starved");
                ("starvation of all", starved, &self.machines[..])
            }
            2 | 3 => ("pause", Cpu::Paused, &self.machines[at..=at]),
            _ => ("starvation", starved, &self.machines[at..=at]),
        };
        machines.iter().for_each(|machine| machine.set_cpu(cpu));
        let names = machines.iter().map(|machine| machine.name.clone()).collect();
        let leader = machines.iter().map(|machine| machine.id).find(|id| *id == self.committed.leader());
        (what, names, length, Undo::Resume { cpu, leader, newest: self.committed.newest() })
    }

    fn resume(&self, cpu: Cpu, leader: Option<u64>, newest: u64) {
        self.machines.iter().for_each(|machine| machine.set_cpu(Cpu::Unlimited));
        let Some(leader) = leader else { return };
        let still_leads = leader == self.committed.leader();
        match cpu {
            Cpu::Paused if !still_leads => self.run.covered("raft leader replaced during its pause"),
            Cpu::Starved(_) if still_leads && self.committed.newest() > newest => {
                self.run.covered("entry committed by a starved raft leader");
            }
            _ => {}
        }
    }

    fn disk(&mut self) -> (&'static str, Vec<String>, Duration, Undo) {
        let (at, length) = (self.target(), self.length(20, 4_000));
        let machine = &self.machines[at];
        if self.rng.random_bool(0.25) {
            let failure = Failure::ALL[self.rng.random_range(0..Failure::ALL.len())];
            machine.disk.fail_next(failure);
            return (failure.name(), vec![machine.name.clone()], Duration::from_millis(100), Undo::Nothing);
        }
        machine.disk.stick(true);
        ("stuck disk", vec![machine.name.clone()], length, Undo::Unstick(at))
    }

    fn user(&mut self, sim: &mut Sim<'_>, now: u64) -> (&'static str, Vec<String>, Duration, Undo) {
        let at = self.rng.random_range(0..self.users.len());
        let name = self.users[at].name().to_owned();
        if self.rng.random_bool(0.4) {
            // The answers for leases of 0.5, 1 or 2.5 s come after their hedging, and before the end of their holds.
            let delay = Duration::from_millis([250, 500, 1_250, 1_250][self.rng.random_range(0..4)]);
            self.users[at].delay_answers(delay);
            // Often they are the last ones, so that no later renewal hides a deadline that was counted wrongly.
            self.silence = self.rng.random_bool(0.7).then_some((now + nanoseconds(delay), at));
            return ("late answers", vec![name], 4 * delay, Undo::AnswerInTime(at));
        }
        if self.rng.random_bool(0.3) {
            // Whatever the process sends to one replica arrives when the next process is at work.
            let (target, length) = (self.target(), self.length(1_000, 8_000));
            let replica = self.machines[target].name.clone();
            sim.hold(name.as_str(), replica.as_str());
            self.restart = Some((now + nanoseconds(length) / 4, at));
            return ("late requests", vec![name.clone()], length, Undo::Links(vec![(name, replica)]));
        }
        sim.crash(name.as_str());
        self.run.machine_died(&name, now);
        ("kill", vec![name], self.length(10, 3_000), Undo::StartUser(at))
    }

    fn clock(&mut self, now: u64) -> (&'static str, Vec<String>, Duration, Undo) {
        let machines = self.machines.iter().map(|machine| (machine.name.as_str(), &machine.clock));
        let all: Vec<_> = machines.chain(self.users.iter().map(|user| (user.name(), user.clock()))).collect();
        let (name, clock) = all[self.rng.random_range(0..all.len())];
        let wall = if self.run.plan.wall_clocks_agree { 0 } else { self.rng.random_range(-3_600_000..3_600_000) };
        let what = if self.run.plan.clocks == Clocks::Promised {
            // Nothing may depend on the wall clock.
            clock.jump(now, [Duration::ZERO; 2], wall);
            "wall clock set"
        } else if self.rng.random_bool(0.5) {
            clock.drift(now, replica::drifts(&self.run.plan, &mut self.rng));
            "clock rate"
        } else {
            let by = Duration::from_millis(self.rng.random_range(1..5_000));
            // Only CLOCK_BOOTTIME counts the time for which a machine is suspended.
            let raw = if self.rng.random_bool(0.5) { by } else { Duration::ZERO };
            clock.jump(now, [by, raw], wall);
            "clock jump"
        };
        (what, vec![name.to_owned()], Duration::from_millis(1), Undo::Nothing)
    }
}
