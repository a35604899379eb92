//! Elections of Kubernetes clients, while replicas and candidates fail.

use rustix::process::Signal;

use super::super::{Need, Scenario, ScenarioContext, scenario_context::host};
use crate::kube::{Election, Library};

/// The libraries that know when their leadership ends. The others go on leading while they are cut off.
const LIBRARIES: &[&str] = &["python", "kubert", "kube-leader-election"];

pub(super) const ALL: &[Scenario] = &[Scenario {
    name: "kube-elections",
    what: "candidates with Python, kubert and kube-leader-election want one lease, each at another replica; the replica of the elected leader is killed, cut off and stopped, and then the elected leader is stopped",
    must: "another candidate is elected each time, and no two lead at once by the rules of their libraries",
    needs: &[Need::Hosts, Need::Libraries(LIBRARIES)],
    floor: 3,
    keeps: false,
    prepare: |_| {},
    act: |context| Box::pin(elections(context)),
}];

#[derive(Clone, Copy, Debug)]
enum Fault {
    KillReplica,
    CutOffReplica,
    StopReplica,
    StopCandidate,
}

async fn elections(context: &mut ScenarioContext) -> anyhow::Result<()> {
    let mut election = Election::new(&context.cluster, "kube-elections").await?;
    election.create_lease(&context.cluster.replicas[0]).await?;
    for ((library, user), replica) in LIBRARIES.iter().zip(context.user_hosts()).zip(&context.cluster.replicas) {
        election.join(&Library::install(library)?, &context.net()?.place(&user)?, replica)?;
    }
    loop {
        for fault in [Fault::KillReplica, Fault::CutOffReplica, Fault::StopReplica, Fault::StopCandidate] {
            depose(context, &election, fault).await?;
            context.pass_some(500, 1_500).await?;
        }
        if !context.goes_on() {
            return election.judge(&context.cluster).await;
        }
    }
}

/// Keeps the elected leader from renewing until another candidate is elected.
async fn depose(context: &mut ScenarioContext, election: &Election, fault: Fault) -> anyhow::Result<()> {
    let elected = election.elected_leader(None).await?;
    let replica = context.cluster.replicas[elected].id;
    // In half of the cases the cluster loses its raft leader, too.
    if context.rng.below(2) == 0 && context.raft_leader().await? != replica {
        context.transfer_to(replica).await?;
    }
    let succeeded = election.elected_leader(Some(elected));
    match fault {
        Fault::KillReplica => {
            let fault = context.kill(replica)?;
            succeeded.await?;
            context.start(replica, fault).await
        }
        Fault::CutOffReplica => {
            let fault = context.history.fault("cut off from peers", replica);
            context.net()?.cut(&host(replica), &context.hosts_besides(&[replica]))?;
            succeeded.await?;
            context.net()?.mend(&host(replica))?;
            context.history.healed(fault);
            Ok(())
        }
        Fault::StopReplica => {
            let fault = context.stop(replica)?;
            succeeded.await?;
            context.resume(replica, fault)
        }
        Fault::StopCandidate => {
            election.candidates[elected].signal(Signal::STOP)?;
            succeeded.await?;
            election.candidates[elected].signal(Signal::CONT)
        }
    }
}
