//! A run of the overload mode: requests and handshakes [cost time](crate::costs), and many nodes send heartbeats with
//! the default settings. The replicas stall or run short of CPU. When that ends, the overload must end too (L2).

use std::{cell::Cell, path::Path, rc::Rc, time::Duration};

use rand::RngExt as _;
use tenure_client::{Heartbeat, HeartbeatStatus};

use crate::{
    plan::{Clocks, Plan},
    process::Cpu,
    users::UserMachine,
    world::{Report, Stop, World},
};

pub(crate) const L2: &str = "L2";
const NODES: u32 = 120;
const DURATION: Duration = Duration::from_secs(10);
/// The longest stall that must cost no lease. Each has 7 s to spare.
const HARMLESS_STALL: Duration = Duration::from_secs(3);
/// The time in which all nodes must beat, and the time for which they must then go on.
const RECOVERY: Duration = Duration::from_secs(20);
const PROOF: Duration = DURATION;

const LOST: &str = "overload that cost leases";
const SURVIVED: &str = "overload that cost no lease";
/// The situations that a campaign must reach.
pub(crate) const SITUATIONS: [&str; 2] = [LOST, SURVIVED];

/// The number of nodes that have a lease, and the number of leases that were lost.
#[derive(Default)]
struct Census {
    beating: Cell<u32>,
    losses: Cell<u32>,
}

/// Runs a seed.
///
/// # Errors
/// The trace cannot be written, or a simulated program ended that must not end.
pub(crate) fn run(seed: u64, trace: Option<&Path>) -> anyhow::Result<Report> {
    let usual = Plan::of(seed);
    let mut rng = usual.rng("overload");
    // The replicas have two to four times the CPU that the renewals need.
    let request_cost = DURATION / 4 * 3 / NODES / rng.random_range(2..=4);
    let plan = Plan {
        replicas: 3,
        clients: 0,
        clocks: Clocks::Promised,
        faults: false,
        snapshot_log_bytes: 64 << 20,
        request_cost,
        ..usual
    };
    let (cpu, time) = if rng.random_bool(0.6) {
        (Cpu::Paused, Duration::from_millis(rng.random_range(500..14_000)))
    } else {
        (Cpu::Throttled(rng.random_range(5..40)), Duration::from_millis(rng.random_range(4_000..20_000)))
    };
    println!("{cpu:?} for {time:?}");
    let mut world = World::new(plan, trace)?;
    let census = Rc::new(Census::default());
    let nodes = run_nodes(world.user("nodes"), Rc::clone(&census));
    world.sim.client("nodes", nodes);
    let outcome = overload(&mut world, &census, cpu, time);
    world.report(outcome)
}

fn overload(world: &mut World, census: &Census, cpu: Cpu, time: Duration) -> Result<(), Stop> {
    let all_beat = || census.beating.get() == NODES;
    run_until(world, RECOVERY, all_beat)?;
    demand(world, all_beat(), "the nodes did not start")?;
    world.machines.iter().for_each(|machine| machine.costs.begin());
    run_until(world, DURATION / 2, || false)?;

    world.machines.iter().for_each(|machine| machine.set_cpu(cpu));
    run_until(world, time, || false)?;
    world.machines.iter().for_each(|machine| machine.set_cpu(Cpu::Unlimited));
    let ended = world.sim.elapsed();
    loop {
        run_until(world, (ended + RECOVERY).saturating_sub(world.sim.elapsed()), all_beat)?;
        let (away, since) = (NODES - census.beating.get(), world.sim.elapsed() - ended);
        demand(world, away == 0 && since <= RECOVERY, &format!("{away} nodes are away {since:?} after the overload"))?;
        run_until(world, PROOF, || !all_beat())?;
        if all_beat() {
            println!("all nodes beat {since:?} after the overload, and {} leases were lost", census.losses.get());
            break;
        }
    }
    let losses = census.losses.get();
    world.run.count(if losses == 0 { SURVIVED } else { LOST });
    demand(world, losses == 0 || time > HARMLESS_STALL, &format!("a stall of {time:?} has cost {losses} leases"))?;
    let founders = world.founders();
    world.wind_down(&founders)
}

fn run_until(world: &mut World, limit: Duration, is_done: impl Fn() -> bool) -> Result<(), Stop> {
    let end = world.sim.elapsed() + limit;
    while world.sim.elapsed() < end && !is_done() {
        world.step()?;
    }
    Ok(())
}

fn demand(world: &World, holds: bool, otherwise: &str) -> Result<(), Stop> {
    if !holds {
        world.run.violation(world.now(), L2, otherwise.to_owned());
    }
    holds.ok_or(Stop::Violated)
}

/// Starts the nodes over one interval, each with a client of its own, and lets them beat until the run winds down.
async fn run_nodes(machine: UserMachine, census: Rc<Census>) -> turmoil::Result {
    let run = machine.run_state();
    let mut tasks = tokio::task::JoinSet::new();
    tokio::time::sleep(Duration::from_secs(1)).await;
    for number in 0..NODES {
        let name = format!("node-{number}");
        let heartbeat = machine.default_client(run.plan.derived(&name))?.heartbeat(name).duration(DURATION).start()?;
        tasks.spawn_local(follow(heartbeat, Rc::clone(&census)));
        tokio::time::sleep(DURATION / 4 / NODES).await;
    }
    while !run.is_winding_down() {
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    Ok(())
}

async fn follow(mut heartbeat: Heartbeat, census: Rc<Census>) {
    let mut was_beating = false;
    loop {
        let status = heartbeat.changed().await;
        assert!(!matches!(status, HeartbeatStatus::Stopped(_)), "{status:?}");
        // Each change of a beating node is a loss, even if it beats again already.
        census.losses.update(|losses| losses + u32::from(was_beating));
        let is_beating = matches!(status, HeartbeatStatus::Beating { .. });
        census.beating.update(|count| count + u32::from(is_beating) - u32::from(was_beating));
        was_beating = is_beating;
    }
}
