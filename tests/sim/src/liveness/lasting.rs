//! Brings lasting faults about, and ends them.

use std::time::Duration;

use rand::{RngExt as _, rngs::StdRng};

use super::{calls::name_of, scenario::Fault};
use crate::{clock::nanoseconds, links::LinkState, process::Cpu, replica::Machine, world::World};

/// The name of the machine whose program must keep its lease.
pub(super) const HOLDER: &str = "holder";
/// The time for which a changing round trip stays the same.
const CHANGE_INTERVAL: Duration = Duration::from_secs(3);
/// The task polls per tick of a starved replica.
const STARVED_POLLS: u32 = 4;

/// The faults that are in force.
pub(super) struct LastingFaults {
    faults: Vec<Fault>,
    rng: StdRng,
}

fn machine(world: &World, id: u64) -> Machine {
    world.machines.iter().find(|machine| machine.id == id).unwrap_or(world.spare.machine()).clone()
}

pub(super) fn set_round_trip(world: &World, a: u64, b: u64, round_trip: Duration) {
    world.sim.set_link_latency(name_of(a), name_of(b), (round_trip / 2).max(Duration::from_millis(1)));
}

/// Cuts the power of a machine. It starts again at once, unless it is [`Fault::Dead`].
pub(super) fn crash(world: &mut World, id: u64) {
    world.sim.crash(name_of(id));
    machine(world, id).disk.crash();
}

impl LastingFaults {
    pub(super) fn new(world: &World) -> Self {
        Self { faults: Vec::new(), rng: world.run.plan.rng("changing round trips") }
    }

    pub(super) fn begin(&mut self, world: &mut World, fault: Fault) {
        world.run.trace.line(world.now(), format_args!("lasting {fault:?}"));
        world.faults.count += 1;
        self.faults.push(fault);
        match fault {
            Fault::Dead(id) => {
                machine(world, id).keep_down(true);
                crash(world, id);
            }
            Fault::Moved(id) => {
                machine(world, id).move_peer_port();
                crash(world, id);
            }
            Fault::Paused(id) => machine(world, id).set_cpu(Cpu::Paused),
            Fault::Starved(id) => machine(world, id).set_cpu(Cpu::Starved(STARVED_POLLS)),
            Fault::SlowDisk(id, sync) => machine(world, id).disk.delay_syncs(sync),
            Fault::Mute(id) => world.run.links.set(HOLDER, &name_of(id), LinkState::Cut),
            Fault::Calls(from, to, state) => world.run.links.set(&name_of(from), &name_of(to), state),
            Fault::RoundTrip(a, b, round_trip) => set_round_trip(world, a, b, round_trip),
            Fault::HungDisk(_) | Fault::ChangingRoundTrip(..) => {}
        }
    }

    /// Keeps the faults in force for one more millisecond.
    pub(super) fn step(&mut self, world: &World) {
        for fault in &self.faults {
            match *fault {
                // A restart of the replica would free its disk.
                Fault::HungDisk(id) => machine(world, id).disk.stick(true),
                Fault::ChangingRoundTrip(a, b, longest) if world.now().is_multiple_of(nanoseconds(CHANGE_INTERVAL)) => {
                    set_round_trip(world, a, b, longest / 2 * self.rng.random_range(0..=2));
                }
                _ => {}
            }
        }
    }

    /// Ends all faults. Replicas keep their new addresses, and links their round trips.
    pub(super) fn heal_all(&mut self, world: &World) {
        self.faults.clear();
        world.run.links.open_all();
        for machine in world.machines.iter().chain([world.spare.machine()]) {
            machine.keep_down(false);
            machine.set_cpu(Cpu::Unlimited);
            machine.disk.stick(false);
            machine.disk.delay_syncs(Duration::ZERO);
        }
    }
}
