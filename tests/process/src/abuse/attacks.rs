//! The attacks, one function each. An attack goes on until its orders say that it is over, and returns a report.
//!
//! An attacking process has the lowest priority, so that the servers come first on few cores. It uses addresses of its
//! own (127.0.0.2 and up), as another machine would. It connects only to the addresses in its orders, and tries again
//! when it is refused or cut off.

pub(super) mod bodies;
mod call_flood;
pub(super) mod calls;
pub(super) mod connections;
mod encryption;
pub(super) mod frames;
pub(super) mod handshakes;
pub(super) mod kube;
pub(super) mod peers;
mod raw_connection;
pub(super) mod sharing;
pub(super) mod streams;
pub(super) mod writes;

use std::{collections::BTreeMap, time::Duration};

use anyhow::Context as _;
use rustix::process::{Resource, Rlimit, getrlimit, nice, setrlimit};
use serde::{Deserialize, Serialize};

use super::{Secured, certificates::UserFiles};
use crate::clock;

/// The configuration of an attacking process, as JSON.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Orders {
    /// The name of the scenario.
    pub attack: String,
    /// The time at which the attack ends, by [`crate::clock::now`].
    pub until: u64,
    /// The client addresses of the replicas in order.
    pub client: Vec<String>,
    /// The peer addresses of the replicas in order.
    pub peer: Vec<String>,
    /// The HTTP addresses of the replicas in order.
    pub http: Vec<String>,
    /// The addresses for Kubernetes clients of the replicas in order.
    pub kube: Vec<String>,
    /// The index of the raft leader at the beginning of the attack.
    pub leader: usize,
    /// The namespace of the leases that exist before the attack.
    pub filled: String,
    /// The attacker's certificate. `None`: the cluster is not secured.
    pub certificate: Option<UserFiles>,
    /// The number of clients in attacks of many clients.
    pub clients: usize,
}

impl Orders {
    fn left(&self) -> Duration {
        Duration::from_nanos(self.until.saturating_sub(clock::now()))
    }

    fn is_over(&self) -> bool {
        self.left().is_zero()
    }

    /// Waits for the end of the attack.
    async fn end(&self) {
        tokio::time::sleep(self.left()).await;
    }

    /// Runs something until the attack ends, and drops it then.
    async fn meanwhile<T>(&self, doing: impl Future<Output = T>) -> Option<T> {
        tokio::time::timeout(self.left(), doing).await.ok()
    }

    fn leader_client(&self) -> &str {
        &self.client[self.leader]
    }

    fn followers<'a>(&self, addrs: &'a [String]) -> Vec<&'a String> {
        addrs.iter().enumerate().filter(|(at, _)| *at != self.leader).map(|(_, addr)| addr).collect()
    }
}

/// The report of an attacking process, as JSON.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct AttackReport {
    /// The numbers of the attack, for people.
    pub counts: String,
    /// The faults that the attacking process saw.
    pub complaints: Vec<String>,
    /// The last acknowledged value of the label [`AttackReport::NUMBER`], by lease of [`AttackReport::NAMESPACE`].
    pub acknowledged: BTreeMap<String, u64>,
    /// The number of connections that ended with their handshake, in attacks that the peer port must refuse.
    pub refused: u64,
}

impl AttackReport {
    /// The namespace of the leases with acknowledged numbers.
    pub const NAMESPACE: &'static str = "acknowledged";
    /// The label with the number.
    pub const NUMBER: &'static str = "number";

    fn of(counts: impl Into<String>) -> Self {
        Self { counts: counts.into(), ..Self::default() }
    }
}

/// Runs a whole attacking process. Returns its report as a line of JSON.
///
/// # Errors
/// The orders are malformed, the attack is unknown, or it could not begin.
pub fn perform(orders: &str) -> anyhow::Result<String> {
    let orders: Orders = serde_json::from_str(orders).context("orders are JSON")?;
    let scenario = super::find(&orders.attack).with_context(|| format!("there is no scenario {}", orders.attack))?;
    if let Some(files) = &orders.certificate {
        encryption::begin(files)?;
    }
    nice(19).context("cannot lower the priority")?;
    let files = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: files.maximum, ..files })
        .context("cannot raise the limit of open files")?;
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
    let report = if orders.certificate.is_some() && scenario.secured == Secured::Refused {
        Ok(runtime.block_on(encryption::attack_as_a_stranger(scenario.attack, orders)))
    } else {
        runtime.block_on((scenario.attack)(orders))
    };
    runtime.shutdown_background();
    Ok(serde_json::to_string(&report?)?)
}
