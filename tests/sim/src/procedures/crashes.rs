//! Cuts the power of machines between the steps of a procedure.
//!
//! A step takes milliseconds, so the random faults rarely meet one. These crashes follow the writes that mark a step,
//! and slow disks make each step last longer.

use std::time::Duration;

use rand::RngExt as _;

use super::operator::Operator;

/// The number of such crashes in one procedure.
const MAX_CRASHES: u32 = 3;

#[derive(Default)]
pub(super) struct StepCrashes {
    left: u32,
    /// The number of milestones that each machine's disk had at the last tick.
    seen: Vec<u64>,
    /// The time and the machine of the next crash.
    due: Option<(u64, u64)>,
}

impl Operator {
    /// Prepares the crashes of the next procedure, in half of all cases.
    pub(super) fn arm_crashes(&mut self) {
        if self.rng.random_bool(0.5) {
            return;
        }
        self.crashes.left = MAX_CRASHES;
        self.crashes.seen = self.world.machines.iter().map(|machine| machine.disk.milestones()).collect();
        for machine in &self.world.machines {
            machine.disk.delay_syncs(Duration::from_millis([0, 0, 30, 200][self.rng.random_range(0..4)]));
        }
    }

    pub(super) fn disarm_crashes(&mut self) {
        self.crashes = StepCrashes::default();
        self.world.machines.iter().for_each(|machine| machine.disk.delay_syncs(Duration::ZERO));
    }

    pub(super) fn step_crashes(&mut self) {
        let now = self.world.now();
        if let Some((_, id)) = self.crashes.due.take_if(|(at, _)| *at <= now)
            && !self.machine(id).is_kept_down()
        {
            self.note(&format!("n{id} crashes"));
            self.covered("crash between two steps");
            self.stop(id);
            self.start(id);
        }
        if self.crashes.left == 0 {
            return;
        }
        for (machine, seen) in self.world.machines.iter().zip(&mut self.crashes.seen) {
            let milestones = machine.disk.milestones();
            if milestones > *seen && self.crashes.due.is_none() && self.rng.random_bool(0.25) {
                let delay_ms = [0, 0, 5, 300][self.rng.random_range(0..4)];
                self.crashes.due = Some((now + self.rng.random_range(0..=delay_ms * 1_000_000), machine.id));
                self.crashes.left -= 1;
            }
            *seen = milestones;
        }
    }
}
