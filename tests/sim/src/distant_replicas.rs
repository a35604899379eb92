//! A run without any fault but distance. A cluster is founded, serves, and survives the loss of its raft leader, which
//! has several entries under way, behind links that drop everything silently.

use std::{cell::Cell, rc::Rc, sync::Arc, time::Duration};

use anyhow::{Context as _, bail};
use tenure_server::config::RaftTiming;

use crate::{
    observer::CommittedLog,
    panics,
    plan::{Clocks, Plan},
    process::TICK,
    replica::Machine,
    reversions,
    run_state::RunState,
    trace::Trace,
    users::{NAMESPACE, UserMachine},
};

/// The longest simulated time for one step.
const STEP_TIMEOUT: Duration = Duration::from_secs(60);
/// The number of leases that are granted and released before a step counts as done.
const SERVED: u32 = 3 * USERS;
/// The number of users that write side by side.
const USERS: u32 = 12;
/// The number of entries that are under way when the raft leader is lost.
const UNDER_WAY: u64 = 3;

/// Runs the cluster, once in a process. `fits`: the timing is configured for the distance. Otherwise it is the default.
///
/// # Errors
/// The cluster did not complete a step in time.
pub(crate) fn run(one_way: Duration, fits: bool) -> anyhow::Result<()> {
    let seed = 1;
    mad_turmoil::rand::set_rng(rand::SeedableRng::seed_from_u64(seed));
    let _clocks = mad_turmoil::time::SimClocksGuard::init();
    let raft = if fits { RaftTiming::for_round_trip(2 * one_way) } else { RaftTiming::default() };
    let plan = Plan { replicas: 3, clocks: Clocks::Promised, latency: (one_way, one_way), raft, ..Plan::of(seed) };
    println!("{one_way:?} one way, {raft:?}");
    let run = RunState::new(plan.clone(), Arc::new(Trace::default()));
    let committed = CommittedLog::new(Arc::clone(&run));
    let mut sim = turmoil::Builder::new()
        .rng_seed(seed)
        .tick_duration(TICK)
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
    sim.client("user", serve(user, seed, one_way, Rc::clone(&served)));
    panics::are_violations(&run);
    reversions::are_violations(&run);

    let until = |sim: &mut turmoil::Sim<'_>, what: &str, done: &dyn Fn() -> bool| -> anyhow::Result<()> {
        let begun = sim.elapsed();
        while !done() {
            machines.iter().for_each(|machine| machine.step(sim.elapsed()));
            sim.step().map_err(|error| anyhow::anyhow!("a simulated program failed: {error}"))?;
            if let Some(broken) = run.violations().first() {
                bail!("{broken:?}");
            }
            if sim.elapsed() > begun + STEP_TIMEOUT {
                bail!("{what}: not within {STEP_TIMEOUT:?}, with {} leases served", served.get());
            }
        }
        println!("{what}: after {:?}", sim.elapsed() - begun);
        Ok(())
    };
    until(&mut sim, "the cluster is founded and serves", &|| served.get() >= SERVED)?;
    let first = committed.leader();
    let Machine { name: lost, disk, .. } = machines.iter().find(|it| it.id == first).context("no raft leader")?;
    until(&mut sim, "entries overlap", &|| disk.last_index() >= committed.newest() + UNDER_WAY)?;
    let others: Vec<&str> = names.iter().filter(|name| *name != lost).map(String::as_str).chain(["user"]).collect();
    others.iter().for_each(|other| sim.partition(lost.as_str(), *other));
    served.set(0);
    until(&mut sim, "it serves without its first raft leader", &|| {
        committed.leader() != first && served.get() >= SERVED
    })?;
    others.iter().for_each(|other| sim.repair(lost.as_str(), *other));
    let missed = committed.newest();
    until(&mut sim, "the one that was lost is back", &|| committed.progress(&names).iter().all(|at| *at >= missed))
}

/// Acquires and releases leases for ever.
async fn serve(user: UserMachine, seed: u64, one_way: Duration, served: Rc<Cell<u32>>) -> turmoil::Result {
    let client = user.default_client(seed)?;
    let one_user = async |user: u32| {
        for n in 0..=u64::MAX {
            // Pauses that are short beside a round trip would keep all users in the same entry.
            tokio::time::sleep(one_way / 5 * user).await;
            if let Ok(lease) = client
                .lease(format!("far-{user}-{n}"))
                .namespace(NAMESPACE)
                .duration(Duration::from_secs(30))
                .acquire()
                .await
                && lease.release().await.is_ok()
            {
                served.set(served.get() + 1);
            }
        }
    };
    futures::future::join_all((0..USERS).map(one_user)).await;
    Ok(())
}
