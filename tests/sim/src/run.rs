//! A run of the safety mode: injects faults for a while, heals everything, and then demands progress.

use std::{path::Path, rc::Rc};

use crate::{
    intruder, operator,
    plan::{Plan, Work},
    world::{Report, World},
};

/// Runs a plan.
///
/// # Errors
/// The trace cannot be written, or a simulated program ended that must not end.
pub(crate) fn run(plan: Plan, trace: Option<&Path>) -> anyhow::Result<Report> {
    let mut world = World::new(plan, trace)?;
    let operating = operator::operate(world.user("operator"), Rc::clone(&world.spare));
    world.sim.client("operator", operating);
    // In the deaths mode all machines are one user, so nobody is an intruder.
    if world.run.plan.authenticated && world.run.plan.work != Work::Deaths {
        let intruding = intruder::intrude(world.user("intruder"));
        world.sim.client("intruder", intruding);
    }
    let founders = world.founders();
    let outcome = world.disturb().and_then(|()| world.wind_down(&founders));
    world.report(outcome)
}
