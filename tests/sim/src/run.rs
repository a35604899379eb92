//! One run: builds the machines, injects faults for a while, heals everything, and then demands progress.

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
    intruder,
    observer::CommittedLog,
    operator::{self, Spare},
    panics,
    plan::{Clocks, Plan},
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
    /// The simulated time that passed.
    pub(crate) elapsed: Duration,
    pub(crate) lines: u64,
    pub(crate) hash: u64,
}

/// Runs a seed, once in a process, because randomness belongs to the process.
///
/// # Errors
/// The trace cannot be written, or a simulated program ended that must not end.
pub(crate) fn run(seed: u64, trace: Option<&Path>) -> anyhow::Result<Report> {
    mad_turmoil::rand::set_rng(rand_010::SeedableRng::seed_from_u64(seed));
    let _clocks = mad_turmoil::time::SimClocksGuard::init();
    let plan = Plan::of(seed);
    let trace = Arc::new(match trace {
        Some(path) => Trace::to(path)?,
        None => Trace::default(),
    });
    let run = RunState::new(plan.clone(), trace);
    run.record_at(0, HistoryEvent::Meta(meta(&plan)));
    let committed = CommittedLog::new(Arc::clone(&run));
    let mut sim = turmoil::Builder::new()
        .rng_seed(seed)
        .enable_random_order()
        .tick_duration(Duration::from_millis(1))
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
    let users: Vec<UserMachine> = (1..=plan.clients).map(|n| UserMachine::new(format!("c{n}"), &run, &names)).collect();
    for user in &users {
        let user = user.clone();
        sim.host(user.name().to_owned(), move || user.clone().run());
    }
    let operator = UserMachine::new("operator".into(), &run, &names);
    let spare = Rc::new(Spare::new(spare));
    sim.client("operator", operator::operate(operator, Rc::clone(&spare)));

    if plan.authenticated {
        sim.client("intruder", intruder::intrude(UserMachine::new("intruder".into(), &run, &names)));
    }

    let mut faults = Faults::new(&run, &committed, &machines, &users);
    let mut trap = VoteLossTrap::new(&run, &committed, &machines);
    panics::are_violations(&run);
    reversions::are_violations(&run);
    let mut goes_on = true;
    while goes_on && sim.elapsed() < plan.busy {
        goes_on = step(&mut sim, &run)?.is_some();
        if plan.faults {
            let now = nanoseconds(sim.elapsed());
            faults.step(&mut sim, trap.wants_quiet(now));
            trap.step(&mut sim, now, faults.is_at_work());
        }
        spare.step(&mut sim);
    }

    // From here on there are no faults, and every client must finish.
    let healed = sim.elapsed();
    trap.disarm(&mut sim, nanoseconds(healed));
    faults.heal_all(&mut sim);
    if goes_on {
        run.record_at(nanoseconds(healed), HistoryEvent::Calm);
    }
    run.winding_down.store(true, Ordering::Relaxed);
    while let Some(operator_done) = if goes_on { step(&mut sim, &run)? } else { None } {
        let now = nanoseconds(sim.elapsed());
        faults.restart_failed(&mut sim, now);
        spare.step(&mut sim);
        let ended = users.iter().all(|user| !sim.is_host_running(user.name()));
        if operator_done && ended && committed.all_agree(&names) {
            break;
        }
        if sim.elapsed() > healed + END_TIMEOUT {
            let progress = committed.progress(&names);
            let text = format!(
                "no end {END_TIMEOUT:?} after the last fault: operator done {operator_done}, clients done {ended}, applied {progress:?}"
            );
            run.violation(nanoseconds(sim.elapsed()), "progress", text);
            break;
        }
    }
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
    Ok(Report { run, faults: faults.count + trap.count, elapsed, lines, hash })
}

/// Lets a millisecond pass. Returns whether the operator is done, or `None` if the run cannot go on. A run with a
/// mistake on purpose ends as soon as that is found.
fn step(sim: &mut turmoil::Sim<'_>, run: &RunState) -> anyhow::Result<Option<bool>> {
    let stepped = catch_unwind(AssertUnwindSafe(|| sim.step()));
    // The hook has reported the panic as a violation.
    let Ok(stepped) = stepped else { return Ok(None) };
    let done = stepped.map_err(|error| anyhow::anyhow!("a simulated program failed: {error}"))?;
    Ok((!bugs::is_found(run)).then_some(done))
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
