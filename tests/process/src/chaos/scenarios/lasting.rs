//! Faults that stay until the cluster has gone on beside them, and changes of the members that stop half way.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use tokio::time::timeout;

use super::super::{Need, Scenario, ScenarioContext, scenario_context::host};
use crate::{
    Api, api, clock, slow_disk,
    v1::{AddMemberRequest, RemoveMemberRequest, StatusRequest, member::Role},
};

const NEEDS: &[Need] = &[Need::Hosts];
/// The time of a sync that makes each step of a change long enough to be hit.
const SLOW_SYNC: Duration = Duration::from_millis(300);

pub(super) const ALL: &[Scenario] = &[
    Scenario {
        name: "lasting-partition",
        what: "of five replicas one is dead, and the raft leader reaches only one follower; or its disk hangs, and it still reaches two",
        must: "the three followers that reach each other go on while the fault lasts, and a replica whose disk hangs is not ready",
        needs: NEEDS,
        floor: 1,
        keeps: false,
        prepare: |setup| setup.replicas = 5,
        act: |context| Box::pin(lasting_partition(context)),
    },
    Scenario {
        name: "interrupted-change",
        what: "a voter is added and removed; between the steps of each change the caller goes, or the raft leader is killed",
        must: "the change is finished without another call, and then the failure of a voter is survived",
        needs: NEEDS,
        floor: 1,
        keeps: false,
        prepare: |setup| setup.spares = 1,
        act: |context| Box::pin(interrupted_change(context)),
    },
];

async fn install_slow_disks(context: &mut ScenarioContext) -> anyhow::Result<()> {
    for id in context.ids() {
        let fault = context.kill(id)?;
        slow_disk::install(context.cluster.replica(id)?)?;
        context.start(id, fault).await?;
    }
    Ok(())
}

async fn until_healthy(context: &mut ScenarioContext) -> anyhow::Result<()> {
    context
        .until(async |context| {
            let problems = context.cluster.api().problems().await?;
            ensure!(problems.is_empty(), "not healthy: {problems:?}");
            Ok(())
        })
        .await
}

/// Waits until a replica grants a new lease and reads it.
async fn until_serving(context: &mut ScenarioContext, id: u64) -> anyhow::Result<()> {
    let replica = context.cluster.replica(id)?.api.clone();
    let serves = async |_: &mut ScenarioContext| {
        let name = format!("proof-{}", clock::now());
        replica.grant(api::acquire("proofs", &name, "judge", 1_000)).await?;
        Ok(replica.get("proofs", &name).await.map(drop)?)
    };
    context.until(serves).await.with_context(|| format!("replica {id} does not serve"))
}

async fn lasting_partition(context: &mut ScenarioContext) -> anyhow::Result<()> {
    install_slow_disks(context).await?;
    loop {
        for disk_hangs in [false, true] {
            until_healthy(context).await?;
            let leader = context.raft_leader().await?;
            let dead = context.other_than(leader);
            let core: Vec<u64> = context.ids().into_iter().filter(|id| ![leader, dead].contains(id)).collect();
            let killed = context.kill(dead)?;
            let fault = context.history.fault("partial partition", leader);
            let reached = if disk_hangs { 2 } else { 1 };
            context.net()?.cut(&host(leader), &Vec::from_iter(core[reached..].iter().copied().map(host)))?;
            if disk_hangs {
                slow_disk::delay_syncs(context.cluster.replica(leader)?, slow_disk::HANGS)?;
            }
            for id in core {
                until_serving(context, id).await?;
            }
            let http = context.cluster.replica(leader)?.http.addr();
            let is_not_ready = async |_: &mut ScenarioContext| {
                ensure!(crate::page(&http, "/readyz").await?.0 == 503, "the old raft leader is ready");
                Ok(())
            };
            // Without a hung disk, its last follower may be elected, and serve it.
            if disk_hangs {
                context.until(is_not_ready).await?;
            }
            context.pass_some(500, 1_500).await?;
            slow_disk::delay_syncs(context.cluster.replica(leader)?, Duration::ZERO)?;
            context.net()?.mend_all()?;
            context.history.healed(fault);
            context.start(dead, killed).await?;
        }
        if !context.goes_on() {
            return Ok(());
        }
    }
}

async fn interrupted_change(context: &mut ScenarioContext) -> anyhow::Result<()> {
    install_slow_disks(context).await?;
    let spare = context.setup.replicas + 1;
    slow_disk::install(context.cluster.add_replica(spare)?)?;
    let mut kills_raft_leader = context.rng.below(2) == 0;
    loop {
        context.cluster.replica(spare)?.spawn()?;
        let newcomer = context.cluster.replica(spare)?.api.clone();
        context.until(async |_| Ok(newcomer.status().await?)).await?;
        interrupt(context, spare, true, kills_raft_leader).await.context("adding a voter")?;
        interrupt(context, spare, false, !kills_raft_leader).await.context("removing a voter")?;
        context.cluster.replica(spare)?.kill()?;
        context.cluster.replica(spare)?.wipe()?;
        // The joint membership would need three of these replicas.
        until_healthy(context).await?;
        let killed = context.kill(2)?;
        until_serving(context, 1).await?;
        context.start(2, killed).await?;
        if !context.goes_on() {
            context.cluster.replicas.retain(|replica| replica.id != spare);
            return Ok(());
        }
        kills_raft_leader = !kills_raft_leader;
    }
}

/// Adds or removes the spare, interrupts that, and waits until it is finished all the same.
async fn interrupt(context: &mut ScenarioContext, spare: u64, adds: bool, kills: bool) -> anyhow::Result<()> {
    let fault = context.history.fault(if adds { "addition interrupted" } else { "removal interrupted" }, spare);
    let peer_address = context.cluster.replica(spare)?.peer_addr();
    let is_finished = async |replica: &Api| -> anyhow::Result<()> {
        let status = replica.status().await?;
        let role = status.members.iter().find(|member| member.node_id == spare).map(|member| member.role());
        ensure!(status.under_way.is_empty() && role == adds.then_some(Role::Voter), "{role:?}, {:?}", status.under_way);
        Ok(())
    };
    context.transfer_to(1).await?;
    until_healthy(context).await?;
    context.cluster.replicas.iter().try_for_each(|replica| slow_disk::delay_syncs(replica, SLOW_SYNC))?;
    let [leader, follower] = [0, 1].map(|at| context.cluster.replicas[at].api.clone());
    let mut cluster = leader.cluster.clone();
    let call = async {
        if adds {
            cluster.add_member(AddMemberRequest { node_id: spare, peer_address, learner_only: false }).await.map(drop)
        } else {
            cluster.remove_member(RemoveMemberRequest { node_id: spare }).await.map(drop)
        }
    };
    // A majority has the first step when all other founders show it, so the next raft leader cannot undo it.
    let founders: Vec<Api> =
        context.cluster.replicas[1..].iter().take(spare as usize - 2).map(|it| it.api.clone()).collect();
    let has_begun = async {
        for founder in &founders {
            // State hashes are rate-limited, so a status with one could miss the whole step.
            let mut cluster = founder.cluster.clone();
            while !cluster.status(StatusRequest::default()).await.is_ok_and(|it| !it.get_ref().under_way.is_empty()) {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        }
    };
    tokio::select! {
        ended = call => anyhow::bail!("the call has ended before it could be interrupted: {ended:?}"),
        begun = timeout(crate::wait::HANG_TIMEOUT, has_begun) => begun.context("no status shows the change")?,
    }
    let killed = if kills { Some(context.kill(1)?) } else { None };
    context.cluster.replicas.iter().try_for_each(|replica| slow_disk::delay_syncs(replica, Duration::ZERO))?;
    context.until(async |_| is_finished(&follower).await).await?;
    if let Some(killed) = killed {
        context.start(1, killed).await?;
    }
    context.history.healed(fault);
    Ok(())
}
