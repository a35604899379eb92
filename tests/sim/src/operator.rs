//! The operator of a simulated cluster. It hands over raft leadership, adds a spare replica and removes it again, and
//! finally shows that the cluster works.

use std::{cell::Cell, rc::Rc, sync::Arc, time::Duration};

use rand::RngExt as _;
use tenure_client::{Client, v1};
use tokio::time::{sleep, timeout};
use turmoil::Sim;

use crate::{
    clock::{nanoseconds, now},
    net::{PEER_PORT, address},
    replica::Machine,
    users::{NAMESPACE, UserMachine},
};

/// A machine that is a member of the cluster from time to time. Its disk must not come back after its removal.
pub(crate) struct Spare {
    machine: Machine,
    wipe: Cell<bool>,
}

impl Spare {
    pub(crate) fn new(machine: Machine) -> Self {
        Self { machine, wipe: Cell::new(false) }
    }

    pub(crate) fn machine(&self) -> &Machine {
        &self.machine
    }

    /// Wipes and restarts the machine after its removal, and restarts it after its process has ended.
    pub(crate) fn step(&self, sim: &mut Sim<'_>) {
        let name = self.machine.name.as_str();
        if self.wipe.take() {
            sim.crash(name);
            self.machine.disk.wipe();
            self.machine.run_state().trace.line(nanoseconds(sim.elapsed()), format_args!("wiped {name}"));
            sim.bounce(name);
        } else if !self.machine.is_kept_down() && !sim.is_host_running(name) {
            sim.bounce(name);
        }
    }
}

/// Operates the cluster until the run winds down, and then shows that it works.
pub(crate) async fn operate(user: UserMachine, spare: Rc<Spare>) -> turmoil::Result {
    let run = Arc::clone(user.run_state());
    let client = user.client(run.plan.derived("operator"))?;
    let mut rng = run.plan.rng("operator");
    let (id, addr) = (spare.machine.id, address(&spare.machine.name, PEER_PORT));
    let mut member = false;
    while !run.is_winding_down() {
        sleep(Duration::from_millis(rng.random_range(500..3_000))).await;
        // Most of these calls fail during faults. The next look at the members shows the result.
        match rng.random_range(0..4) {
            0 => drop(
                client
                    .raw()
                    .transfer_leader(v1::TransferLeaderRequest { node_id: rng.random_range(1..=run.plan.replicas) })
                    .await,
            ),
            1 | 2 if !member => {
                let added = client
                    .raw()
                    .add_member(v1::AddMemberRequest {
                        node_id: id,
                        peer_address: addr.clone(),
                        learner_only: rng.random_bool(0.3),
                    })
                    .await;
                if added.is_ok() {
                    run.covered("member added");
                }
                run.trace.line(now(), format_args!("add {:?}", added.map(drop)));
                member = is_member(&client, id).await.unwrap_or(true);
            }
            3 if member => {
                let removed = client.raw().remove_member(v1::RemoveMemberRequest { node_id: id }).await;
                run.trace.line(now(), format_args!("remove {:?}", removed.map(drop)));
                if is_member(&client, id).await == Some(false) {
                    member = false;
                    spare.wipe.set(true);
                }
            }
            _ => {}
        }
    }
    prove(user).await
}

/// Tells whether a node is a member. `None`: no replica answers.
async fn is_member(client: &Client, id: u64) -> Option<bool> {
    let status = client.raw().cluster_status(v1::StatusRequest::default()).await.ok()?;
    Some(status.members.iter().any(|member| member.node_id == id))
}

/// Acquires and releases ten leases, one after the other. Repeats failed attempts; the run limits the time.
pub(crate) async fn prove(user: UserMachine) -> turmoil::Result {
    let run = user.run_state();
    let client = user.default_client(run.plan.derived("proof"))?;
    for n in 0..10 {
        loop {
            let asked =
                client.lease(format!("proof-{n}")).namespace(NAMESPACE).duration(Duration::from_secs(5)).acquire();
            if let Ok(Ok(lease)) = timeout(Duration::from_secs(10), asked).await
                && lease.release().await.is_ok()
            {
                break;
            }
            run.trace.line(now(), format_args!("proof {n} failed"));
            sleep(Duration::from_millis(100)).await;
        }
    }
    Ok(())
}
