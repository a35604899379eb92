//! Chaos on real processes: clusters of `tenured serve` on hosts of their own, users with the real SDK who never stop,
//! one kind of fault, and the checker, which judges everything that was seen. A scenario is a name, a fault and a
//! claim; its run ends in one line.
//!
//! No phase has a fixed length: each ends when enough operations were served. A run that served too few of them shows
//! nothing, and fails.

pub mod campaign;
pub mod fleet;
mod process_faults;
mod run;
mod scenario_context;
mod scenarios;
mod setup;
mod store;
pub mod user;
mod user_processes;
pub mod workers;

use std::{future::Future, pin::Pin};

pub use run::{Plan, Summary, run};
pub use scenario_context::ScenarioContext;
pub use scenarios::ALL;
pub use setup::{Disks, Setup};

/// The function that injects the faults of a scenario while the users work.
pub type Act = for<'a> fn(&'a mut ScenarioContext) -> Pin<Box<dyn Future<Output = anyhow::Result<()>> + 'a>>;

/// A requirement of a scenario that a machine may lack.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Need {
    /// Hosts in network namespaces: root, iproute2 and nftables.
    Hosts,
    /// File systems for the replicas: root and loop devices.
    Mounts,
    /// The program strace, and the right to trace.
    Strace,
    /// The library libfaketime.
    Faketime,
    /// These libraries for elections, which are installed from their registries or built.
    Libraries(&'static [&'static str]),
}

/// A kind of fault and the claim that must hold.
#[derive(Clone, Copy, Debug)]
pub struct Scenario {
    /// The name on the command line.
    pub name: &'static str,
    /// A description of the fault.
    pub what: &'static str,
    /// The claim, beside the promises that always hold.
    pub must: &'static str,
    /// The requirements. The scenario is skipped, with a message, where one is missing.
    pub needs: &'static [Need],
    /// The number of operations a second that must be served during the faults. 0: no number can be demanded.
    pub floor: u64,
    /// Tells whether every keeper must keep its lease.
    pub keeps: bool,
    /// Changes the default setup.
    pub prepare: fn(&mut Setup),
    /// Injects the faults.
    pub act: Act,
}

/// Removes the namespaces, disks and control groups that killed runs left behind.
pub fn sweep() {
    crate::netns::sweep();
    process_faults::sweep();
    run::sweep();
}

/// Finds a scenario by its name.
#[must_use]
pub fn find(name: &str) -> Option<&'static Scenario> {
    ALL.iter().flat_map(|group| group.iter()).find(|scenario| scenario.name == name)
}

/// Returns all scenarios in order.
pub fn all() -> impl Iterator<Item = &'static Scenario> {
    ALL.iter().flat_map(|group| group.iter())
}

/// Returns the table of docs/contributing/chaos.md.
#[must_use]
pub fn table() -> String {
    let mut text = "| name | what happens | what must hold |\n|---|---|---|\n".to_owned();
    for Scenario { name, what, must, keeps, .. } in all() {
        let keep = if *keeps { ". Keepers keep" } else { "" };
        text.push_str(&format!("| `{name}` | {what} | {must}{keep} |\n"));
    }
    text
}
