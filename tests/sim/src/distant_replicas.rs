//! A run without any fault but distance. A cluster whose timing fits the distance is founded, serves, and survives the
//! loss of its raft leader behind links that drop everything silently.

use std::{cell::Cell, rc::Rc, sync::Arc, time::Duration};

use anyhow::{Context as _, bail};
use tenure_server::config::RaftTiming;

use crate::{
    observer::CommittedLog,
    panics,
    plan::{Clocks, Plan},
    replica::Machine,
    run_state::RunState,
    trace::Trace,
    users::{NAMESPACE, UserMachine},
};

/// The longest simulated time for one step.
const STEP_TIMEOUT: Duration = Duration::from_secs(60);
/// The time after which a cluster with the wrong timing has logged its advice.
const ADVICE_AFTER: Duration = Duration::from_secs(20);
/// The number of leases that are granted and released before a step counts as done.
const SERVED: u32 = 3;

/// Runs the cluster, once in a process. `fits`: the timing is made for the distance. Otherwise it is the default, and
/// the run only shows what the replicas log.
///
/// # Errors
/// The cluster did not complete a step in time.
pub(crate) fn run(one_way: Duration, fits: bool) -> anyhow::Result<()> {
    let seed = 1;
    mad_turmoil::rand::set_rng(rand_010::SeedableRng::seed_from_u64(seed));
    let _clocks = mad_turmoil::time::SimClocksGuard::init();
    let raft = if fits { RaftTiming::for_round_trip(2 * one_way) } else { RaftTiming::default() };
    let plan = Plan { replicas: 3, clocks: Clocks::Promised, latency: (one_way, one_way), raft, ..Plan::of(seed) };
    println!("{one_way:?} one way, {raft:?}");
    let run = RunState::new(plan.clone(), Arc::new(Trace::default()));
    let committed = CommittedLog::new(Arc::clone(&run));
    let mut sim = turmoil::Builder::new()
        .rng_seed(seed)
        .tick_duration(Duration::from_millis(1))
        .simulation_duration(Duration::from_secs(3_600))
        .min_message_latency(one_way)
        .max_message_latency(one_way)
        .tcp_capacity(1 << 16)
        .build();
    let machines: Vec<Machine> = (1..=plan.replicas).map(|id| Machine::new(id, true, &run, &committed)).collect();
    for machine in &machines {
        let machine = machine.clone();
        sim.host(machine.name.clone(), move || machine.clone().run());
    }
    let names: Vec<String> = machines.iter().map(|machine| machine.name.clone()).collect();
    let user = UserMachine::new("user".into(), &run, &names);
    let served = Rc::new(Cell::new(0));
    sim.client("user", serve(user, seed, Rc::clone(&served)));
    panics::are_violations(&run);

    let until = |sim: &mut turmoil::Sim<'_>, what: &str, done: &dyn Fn() -> bool| -> anyhow::Result<()> {
        let begun = sim.elapsed();
        while !done() {
            sim.step().map_err(|error| anyhow::anyhow!("a simulated program failed: {error}"))?;
            if let Some(broken) = run.violations().first() {
                bail!("{broken:?}");
            }
            if sim.elapsed() > begun + STEP_TIMEOUT {
                bail!("{what}: not within {STEP_TIMEOUT:?}");
            }
        }
        println!("{what}: after {:?}", sim.elapsed() - begun);
        Ok(())
    };
    if !fits {
        while sim.elapsed() < ADVICE_AFTER {
            sim.step().map_err(|error| anyhow::anyhow!("a simulated program failed: {error}"))?;
        }
        return Ok(());
    }
    until(&mut sim, "the cluster is founded and serves", &|| served.get() >= SERVED)?;
    let first = committed.leader();
    let lost = &machines.iter().find(|machine| machine.id == first).context("the raft leader is one of them")?.name;
    let others: Vec<&str> = names.iter().filter(|name| *name != lost).map(String::as_str).chain(["user"]).collect();
    others.iter().for_each(|other| sim.partition(lost.as_str(), *other));
    served.set(0);
    until(&mut sim, "it serves without its first raft leader", &|| {
        committed.leader() != first && served.get() >= SERVED
    })?;
    others.iter().for_each(|other| sim.repair(lost.as_str(), *other));
    until(&mut sim, "the one that was lost is back", &|| committed.all_agree(&names))
}

/// Acquires and releases leases for ever.
async fn serve(user: UserMachine, seed: u64, served: Rc<Cell<u32>>) -> turmoil::Result {
    let client = user.default_client(seed)?;
    for n in 0_u32.. {
        if let Ok(lease) =
            client.lease(format!("far-{n}")).namespace(NAMESPACE).duration(Duration::from_secs(30)).acquire().await
            && lease.release().await.is_ok()
        {
            served.set(served.get() + 1);
        }
    }
    Ok(())
}
