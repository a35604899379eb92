//! Attacks on clusters of real processes: one client, peer or disk does too much, and a well-behaved client beside it
//! (the bystander) must hardly notice. A scenario is an attack, the configuration of the cluster, and a claim; its run
//! ends in one row of a table.
//!
//! The attacks are those of careless or hostile programs on the ports. They go over loopback to processes that the run
//! has started itself, and are bounded in number and in time.

mod attacked_cluster;
pub mod attacks;
mod bystander;
mod certificates;
mod disk_faults;
mod memory;
mod newcomers;
mod report;
mod run;
mod scenarios;

use std::{future::Future, pin::Pin};

pub use attacks::{AttackReport, Orders};
pub use certificates::UserFiles;
pub use report::{Figures, Row, table};
pub use run::{Plan, run};
pub use scenarios::ALL;

/// An attack. It goes on until its orders say that it is over.
pub type Attack = fn(Orders) -> Pin<Box<dyn Future<Output = anyhow::Result<AttackReport>> + Send>>;

/// A resource that the run itself takes from the disks of replicas, and gives back at its end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiskFault {
    /// The run takes nothing. The attacking process does everything.
    Nothing,
    /// All free space on the disks of this number of replicas, followers first.
    Space(usize),
    /// All free inodes on the disks of this number of replicas, followers first.
    Inodes(usize),
}

impl DiskFault {
    /// Returns the number of replicas that lose something.
    #[must_use]
    pub const fn victims(self) -> usize {
        match self {
            Self::Nothing => 0,
            Self::Space(replicas) | Self::Inodes(replicas) => replicas,
        }
    }
}

/// The difference that it makes to an attack if the cluster is secured.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Secured {
    /// The attack goes on, over TLS.
    Same,
    /// Each connection must end with its handshake. The attack is on the peer port, and the certificate is of a user.
    Refused,
    /// The attack is on TLS itself, so no other cluster can be attacked in this way.
    Only,
}

/// The differences from three replicas with the shipped configuration.
#[derive(Clone, Copy, Debug)]
pub struct Setup {
    /// The soft and hard limit of open files of every replica. `None`: the limit of this machine.
    pub descriptors: Option<u64>,
    /// The setting `snapshot.log_bytes`. A quarter of it is the size of the log's files.
    pub snapshot_log_bytes: &'static str,
    /// The number of leases that exist before the attack.
    pub leases: u32,
    /// The size of a file system for each data directory, in MiB. `None`: the directories are on this machine's disk.
    pub disk_mib: Option<u64>,
    /// The resource that the run takes away.
    pub disk_fault: DiskFault,
    /// The memory above which a replica is killed at once, as the kernel does when memory is short.
    pub memory_mib: Option<u64>,
    /// Tells whether the growth of the data directories is judged as well.
    pub disk_is_bounded: bool,
    /// The duration of the bystander's leases in seconds.
    pub lease_seconds: u64,
    /// Tells whether the bystander keeps three more leases, through the Kubernetes API.
    pub kube_bystander: bool,
}

/// The shipped configuration.
pub const SHIPPED: Setup = Setup {
    descriptors: None,
    snapshot_log_bytes: "64MiB",
    leases: 0,
    disk_mib: None,
    disk_fault: DiskFault::Nothing,
    memory_mib: None,
    disk_is_bounded: false,
    lease_seconds: 3,
    kube_bystander: false,
};

/// The claim of a scenario.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Expect {
    /// The whole yardstick holds.
    Yardstick,
    /// The whole yardstick holds, and clients that come during the attack get a lease within 2 s.
    YardstickForNewcomersToo,
    /// The yardstick holds for 99 of 100 renewals, and no lease is lost.
    YardstickForMost,
    /// The yardstick holds, or every replica refuses to start and its log names the limit of descriptors.
    YardstickOrRefusal,
    /// A replica whose disk was hit may stop. The others keep to the yardstick, and afterwards all replicas serve, with
    /// everything that was acknowledged.
    VictimsMayStop,
    /// The cluster has no majority during the attack. Afterwards all replicas serve, with everything that was
    /// acknowledged.
    NoMajority,
}

/// An attack with the cluster that it hits and the claim that must hold.
#[derive(Clone, Copy, Debug)]
pub struct Scenario {
    /// The name on the command line.
    pub name: &'static str,
    /// A description of the attack.
    pub what: &'static str,
    /// The claim in one sentence, where it differs from the yardstick. Empty: the yardstick holds.
    pub must: &'static str,
    /// The configuration of the cluster.
    pub setup: Setup,
    /// The claim, for the judge.
    pub expect: Expect,
    /// The difference that certificates make.
    pub secured: Secured,
    /// The function that the attacking process runs.
    pub attack: Attack,
}

/// Finds a scenario by its name.
#[must_use]
pub fn find(name: &str) -> Option<&'static Scenario> {
    ALL.iter().find(|scenario| scenario.name == name)
}

/// Returns the table of docs/contributing/abuse.md.
#[must_use]
pub fn markdown() -> String {
    let mut text = "| scenario | what happens | what must hold |\n|---|---|---|\n".to_owned();
    for Scenario { name, what, must, secured, .. } in ALL {
        let must = if must.is_empty() { "the yardstick" } else { must };
        let what = if *secured == Secured::Only { format!("only with `--secure`: {what}") } else { (*what).to_owned() };
        text.push_str(&format!("| `{name}` | {what} | {must} |\n"));
    }
    text
}
