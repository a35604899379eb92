//! The machines of one run, and the phases that all modes have.

use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    path::Path,
    rc::Rc,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use tenure_checker::history::{Bounds, HistoryEvent, Meta, WitnessScope};

use crate::{
    bugs,
    clock::nanoseconds,
    entry_rules::AHEAD_MS,
    faults::Faults,
    observer::CommittedLog,
    operator::Spare,
    panics,
    plan::{Clocks, Plan},
    process::TICK,
    replica::Machine,
    reversions,
    run_state::RunState,
    trace::Trace,
    users::UserMachine,
    vote_loss_trap::VoteLossTrap,
};

/// The longest time between the end of all faults and the end of the run. Several attempts of several seconds may each
/// have begun just before.
const END_TIMEOUT: Duration = Duration::from_secs(60);

/// The result of a run.
pub(crate) struct Report {
    pub(crate) run: Arc<RunState>,
    pub(crate) faults: u64,
    /// True if a restore or a recovery has replaced a cluster.
    pub(crate) spans_clusters: bool,
    /// The simulated time that passed.
    pub(crate) elapsed: Duration,
    pub(crate) lines: u64,
    pub(crate) hash: u64,
}

/// The reason for which a run ends early.
pub(crate) enum Stop {
    /// A violation was reported, after which the run cannot go on, or need not.
    Violated,
    /// A simulated program ended that must not end.
    Failed(anyhow::Error),
}

/// The machines of a run, and its faults.
pub(crate) struct World {
    pub(crate) sim: turmoil::Sim<'static>,
    pub(crate) run: Arc<RunState>,
    pub(crate) committed: Arc<CommittedLog>,
    /// The machines of the founders, in the order of their node ids.
    pub(crate) machines: Vec<Machine>,
    pub(crate) spare: Rc<Spare>,
    pub(crate) faults: Faults,
    users: Vec<UserMachine>,
    trap: VoteLossTrap,
}

impl World {
    /// Builds the machines of replicas and users.
    ///
    /// # Errors
    /// The trace cannot be written.
    pub(crate) fn new(plan: Plan, trace: Option<&Path>) -> anyhow::Result<Self> {
        let trace = Arc::new(match trace {
            Some(path) => Trace::to(path)?,
            None => Trace::default(),
        });
        let run = RunState::new(plan.clone(), trace);
        run.record_at(0, HistoryEvent::Meta(meta(&plan)));
        let committed = CommittedLog::new(Arc::clone(&run));
        let mut sim = turmoil::Builder::new()
            .rng_seed(plan.seed)
            .enable_random_order()
            .tick_duration(TICK)
            .simulation_duration(Duration::from_secs(3_600))
            .min_message_latency(plan.latency.0)
            .max_message_latency(plan.latency.1)
            .tcp_capacity(1 << 16)
            .build();

        let machines: Vec<Machine> = (1..=plan.replicas).map(|id| Machine::new(id, true, &run, &committed)).collect();
        let spare = Machine::new(plan.replicas + 1, false, &run, &committed);
        for machine in machines.iter().chain([&spare]) {
            let machine = machine.clone();
            sim.host(machine.name.clone(), move || machine.clone().run());
        }
        let names: Vec<String> = machines.iter().map(|machine| machine.name.clone()).collect();
        let users: Vec<_> = (1..=plan.clients).map(|n| UserMachine::new(format!("c{n}"), &run, &names)).collect();
        for user in &users {
            let user = user.clone();
            sim.host(user.name().to_owned(), move || user.clone().run());
        }
        let faults = Faults::new(&run, &committed, &machines, &users);
        let trap = VoteLossTrap::new(&run, &committed, &machines);
        panics::are_violations(&run);
        reversions::are_violations(&run);
        Ok(Self { sim, run, committed, machines, spare: Rc::new(Spare::new(spare)), faults, users, trap })
    }

    /// Returns the names of the machines that found the cluster.
    pub(crate) fn founders(&self) -> Vec<String> {
        self.machines.iter().map(|machine| machine.name.clone()).collect()
    }

    /// Returns one more machine for a user of the founders.
    pub(crate) fn user(&self, name: &str) -> UserMachine {
        UserMachine::new(name.to_owned(), &self.run, &self.founders())
    }

    /// Returns the true time in nanoseconds.
    pub(crate) fn now(&self) -> u64 {
        nanoseconds(self.sim.elapsed())
    }

    /// Injects faults for the time of the plan, and then heals all of them.
    pub(crate) fn disturb(&mut self) -> Result<(), Stop> {
        while self.sim.elapsed() < self.run.plan.busy {
            self.tick()?;
            self.restart_dying_processes();
            if self.run.plan.faults {
                let now = self.now();
                self.faults.step(&mut self.sim, self.trap.wants_quiet(now));
                self.trap.step(&mut self.sim, now, self.faults.is_at_work());
            }
            self.spare.step(&mut self.sim);
        }
        let now = self.now();
        self.trap.disarm(&mut self.sim, now);
        self.faults.heal_all(&mut self.sim);
        Ok(())
    }

    /// Kills the guarded processes whose time has come, and starts the next process of each machine.
    fn restart_dying_processes(&mut self) {
        let now = self.now();
        let machines = self.run.processes.lock().due(now);
        for machine in &machines {
            self.sim.crash(machine.as_str());
            self.run.machine_died(machine, now);
            self.sim.bounce(machine.as_str());
        }
    }

    /// Lets a millisecond pass without a new fault. Returns whether all of turmoil's clients are done.
    pub(crate) fn step(&mut self) -> Result<bool, Stop> {
        let is_done = self.tick()?;
        let now = self.now();
        self.faults.restart_failed(&mut self.sim, now);
        self.spare.step(&mut self.sim);
        Ok(is_done)
    }

    /// Demands that every client finishes, and that these replicas agree. There must be no faults any more.
    pub(crate) fn wind_down(&mut self, replicas: &[String]) -> Result<(), Stop> {
        let healed = self.sim.elapsed();
        self.run.record_at(self.now(), HistoryEvent::Calm);
        self.run.winding_down.store(true, Ordering::Relaxed);
        loop {
            let operator_done = self.step()?;
            let ended = self.users.iter().all(|user| !self.sim.is_host_running(user.name()));
            if operator_done && ended && self.committed.all_agree(replicas) {
                return Ok(());
            }
            if self.sim.elapsed() > healed + END_TIMEOUT {
                let progress = self.committed.progress(replicas);
                let text = format!(
                    "no end {END_TIMEOUT:?} after the last fault: operator done {operator_done}, clients done {ended}, applied {progress:?}"
                );
                self.run.violation(self.now(), "progress", text);
                return Err(Stop::Violated);
            }
        }
    }

    /// Ends the run.
    ///
    /// # Errors
    /// The outcome says that a simulated program has failed.
    pub(crate) fn report(self, outcome: Result<(), Stop>) -> anyhow::Result<Report> {
        if let Err(Stop::Failed(error)) = outcome {
            return Err(error);
        }
        let Self { sim, run, committed, faults, trap, .. } = self;
        let elapsed = sim.elapsed();
        let upto = committed.revision();
        run.record_at(
            nanoseconds(elapsed),
            HistoryEvent::Witness(WitnessScope { after: 0, upto, renewals: true, namespace: None }),
        );
        let (lines, hash) = run.trace.finish();
        if run.is_violated() {
            // A panic may have left the simulation half way through a step, so dropping it is not safe.
            std::mem::forget(sim);
        }
        let spans_clusters = committed.durability.has_retired_cluster();
        Ok(Report { run, faults: faults.count + trap.count, spans_clusters, elapsed, lines, hash })
    }

    /// Lets a millisecond pass. A run with a mistake on purpose ends as soon as that is found.
    fn tick(&mut self) -> Result<bool, Stop> {
        let step = || {
            self.machines.iter().chain([self.spare.machine()]).for_each(|machine| machine.step(self.sim.elapsed()));
            self.sim.step()
        };
        // The hook reports a panic as a violation.
        let stepped = catch_unwind(AssertUnwindSafe(step)).map_err(|_| Stop::Violated)?;
        let is_done = stepped.map_err(|error| Stop::Failed(anyhow::anyhow!("a simulated program failed: {error}")))?;
        if bugs::is_found(&self.run) { Err(Stop::Violated) } else { Ok(is_done) }
    }
}

fn meta(plan: &Plan) -> Meta {
    Meta {
        name: format!("simulation of {} replicas", plan.replicas),
        seed: plan.seed,
        clocks_within_promise: plan.clocks == Clocks::Promised,
        doubt_lag_ms: 5,
        all_edits_recorded: true,
        bounds: Bounds { expiry_by_lease_clock: Some(AHEAD_MS), ..Bounds::default() },
        ..Meta::default()
    }
}
