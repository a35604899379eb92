//! The actions of operators on a running cluster, and their mistakes.

use std::time::Duration;

use anyhow::ensure;
use tonic::{Code, Status};

use super::super::{Need, Scenario, ScenarioContext, scenario_context::host};
use crate::{
    api::may_retry,
    clock,
    replica::Replica,
    v1::{AddMemberRequest, RemoveMemberRequest},
    wait::{HANG_TIMEOUT, soon},
};

const NEEDS: &[Need] = &[Need::Hosts];

pub(super) const ALL: &[Scenario] = &[
    Scenario {
        name: "rolling-restart",
        what: "one replica after the other is stopped with SIGTERM and started again",
        must: "no call fails that the SDK may repeat",
        needs: &[],
        floor: 10,
        keeps: true,
        prepare: |setup| setup.call_timeout_ms = 20_000,
        act: |context| Box::pin(rolling_restart(context)),
    },
    Scenario {
        name: "membership",
        what: "a replica is added, the raft leader is removed, and a replica that lost its disk is replaced at the same address",
        must: "a majority always has every committed entry; tokens never decrease",
        needs: NEEDS,
        floor: 5,
        keeps: true,
        prepare: |setup| setup.spares = 1,
        act: |context| Box::pin(membership(context)),
    },
    Scenario {
        name: "config-mismatch",
        what: "replicas try to join with the node id of another one, with an empty disk, from another cluster, or as false founders",
        must: "they are refused or wait, none of them serves, and the cluster is not disturbed",
        needs: NEEDS,
        floor: 10,
        keeps: true,
        prepare: |setup| setup.spares = 2,
        act: |context| Box::pin(config_mismatch(context)),
    },
];

async fn rolling_restart(context: &mut ScenarioContext) -> anyhow::Result<()> {
    while context.goes_on() {
        for id in context.ids() {
            let fault = context.history.fault("SIGTERM", id);
            let status = context.cluster.replica(id)?.terminate().await?;
            ensure!(status.success(), "replica {id} ended with {status} after SIGTERM");
            context.pass_some(50, 600).await?;
            context.start(id, fault).await?;
        }
    }
    context.users.read()?;
    // Puts and deletes may fail, because the SDK must not send them twice.
    let idempotent = |why: &&(u64, String)| !why.1.contains("put ") && !why.1.contains("delete ");
    let failures: Vec<_> = context.users.failures.iter().filter(idempotent).collect();
    ensure!(failures.is_empty(), "{} calls failed, the first: {}", failures.len(), failures[0].1);
    Ok(())
}

/// Asks one replica after the other until one of them succeeds, as an operator would.
async fn repeat_until_done<T>(
    context: &mut ScenarioContext,
    what: &str,
    mut ask: impl AsyncFnMut(&mut Replica) -> Result<T, Status>,
) -> anyhow::Result<T> {
    let begun = clock::now();
    for turn in 0.. {
        let at = turn % context.cluster.replicas.len();
        if !context.cluster.replicas[at].running() {
            continue;
        }
        match soon(ask(&mut context.cluster.replicas[at])).await {
            Ok(Ok(done)) => return Ok(done),
            Ok(Err(status)) if !may_retry(&status) => anyhow::bail!("{what}: {status}"),
            other => ensure!(
                clock::since(begun) < 2 * HANG_TIMEOUT,
                "{what}: not for a long time: {:?}",
                other.map(|answer| answer.err())
            ),
        }
        context.pass(Duration::from_millis(100)).await?;
    }
    unreachable!("turns do not end")
}

async fn add(context: &mut ScenarioContext, node_id: u64) -> anyhow::Result<()> {
    let peer_address = context.cluster.replica(node_id)?.peer_addr();
    repeat_until_done(context, "adding a member", async |through| {
        // An earlier attempt may have succeeded although its answer was lost.
        let known = through
            .api
            .status()
            .await?
            .members
            .iter()
            .any(|member| member.node_id == node_id && member.role() == crate::v1::member::Role::Voter);
        if !known {
            through
                .api
                .cluster
                .add_member(AddMemberRequest { node_id, peer_address: peer_address.clone(), learner_only: false })
                .await?;
        }
        Ok(())
    })
    .await?;
    context.cluster.replica(node_id)?.ready().await
}

async fn remove(context: &mut ScenarioContext, node_id: u64) -> anyhow::Result<()> {
    repeat_until_done(context, "removing a member", async |through| {
        if through.api.status().await?.members.iter().any(|member| member.node_id == node_id) {
            through.api.cluster.remove_member(RemoveMemberRequest { node_id }).await?;
        }
        Ok(())
    })
    .await
}

/// Replaces a replica that is down and whose directory must not come back: removes it, and adds it again with an empty
/// directory at the same address.
pub(super) async fn replace(context: &mut ScenarioContext, id: u64) -> anyhow::Result<()> {
    remove(context, id).await?;
    context.cluster.replica(id)?.wipe()?;
    let replica = &context.cluster.replicas[usize::try_from(id - 1)?];
    context.cluster.configure(replica, &[], false)?;
    context.cluster.replica(id)?.spawn()?;
    add(context, id).await
}

async fn membership(context: &mut ScenarioContext) -> anyhow::Result<()> {
    let newcomer = context.setup.replicas + 1;
    while context.goes_on() {
        let fault = context.history.fault("added", newcomer);
        if context.cluster.replicas.iter().all(|replica| replica.id != newcomer) {
            context.cluster.add_replica(newcomer)?;
            let api = context.cluster.replica(newcomer)?.api.clone();
            context.observers.watch(newcomer, api, &context.history);
        }
        context.cluster.replica(newcomer)?.spawn()?;
        add(context, newcomer).await?;
        context.history.healed(fault);
        context.pass_some(200, 600).await?;

        // The raft leader is removed, and comes back with an empty directory.
        let leader = context.raft_leader().await?;
        let fault = context.history.fault("removed", leader);
        remove(context, leader).await?;
        context.cluster.replica(leader)?.kill()?;
        context.led_by_another_than(leader).await?;
        replace(context, leader).await?;
        context.history.healed(fault);
        context.pass_some(200, 600).await?;

        // The cluster has its first size again.
        let fault = context.history.fault("removed", newcomer);
        remove(context, newcomer).await?;
        context.cluster.replica(newcomer)?.kill()?;
        context.cluster.replica(newcomer)?.wipe()?;
        context.history.healed(fault);
        context.pass_some(200, 600).await?;
    }
    context.cluster.replicas.retain(|replica| replica.id != newcomer);
    Ok(())
}

/// Prepares a process on a spare host that does not belong to the cluster.
fn stranger(context: &ScenarioContext, at: u64, node_id: u64, name: &str) -> anyhow::Result<Replica> {
    let dir = context.cluster.dir().join(name);
    std::fs::create_dir_all(&dir)?;
    Replica::at(node_id, &dir, dir.join("data"), context.net()?.place(&host(at))?)
}

/// Checks for a while that a process does not serve, and kills it. It may end by itself with an error.
async fn refused(context: &mut ScenarioContext, stranger: &mut Replica) -> anyhow::Result<()> {
    let begun = clock::now();
    while clock::since(begun) < Duration::from_millis(1_500) {
        context.pass(Duration::from_millis(100)).await?;
        if stranger.still_alive().is_err() {
            return Ok(());
        }
        ensure!(!serves(stranger).await, "a stranger serves");
    }
    stranger.kill()
}

/// Tells whether a process answers questions about leases, even if the answer is that there is none.
async fn serves(replica: &Replica) -> bool {
    match tokio::time::timeout(Duration::from_millis(300), replica.api.get("chaos", "first")).await {
        Ok(Ok(_)) => true,
        Ok(Err(status)) => status.code() == Code::NotFound,
        Err(_) => false,
    }
}

async fn config_mismatch(context: &mut ScenarioContext) -> anyhow::Result<()> {
    let (first, second) = (context.setup.replicas + 1, context.setup.replicas + 2);
    let founders: Vec<(u64, String)> =
        context.cluster.replicas.iter().map(|replica| (replica.id, replica.peer_addr())).collect();
    for round in 0.. {
        if !context.goes_on() {
            break;
        }
        // The first process has the id of an existing node, another address and an empty directory.
        let mut twin = stranger(context, first, 2, &format!("twin-{round}"))?;
        let fault = context.history.fault_on("a second node 2", &[]);
        let others = founders
            .iter()
            .map(|(id, peer)| (*id, if *id == 2 { twin.peer_addr() } else { peer.clone() }))
            .collect::<Vec<_>>();
        context.cluster.configure(&twin, &others, true)?;
        twin.spawn()?;
        refused(context, &mut twin).await?;
        context.history.healed(fault);

        // The second process claims to have founded the cluster.
        let mut founder = stranger(context, first, 9, &format!("founder-{round}"))?;
        let fault = context.history.fault_on("a false founder", &[]);
        let others = [founders.clone(), vec![(9, founder.peer_addr())]].concat();
        context.cluster.configure(&founder, &others, true)?;
        founder.spawn()?;
        refused(context, &mut founder).await?;
        context.history.healed(fault);

        // The third process is the only member of another cluster, so it cannot join this one.
        let mut other = stranger(context, second, 1, &format!("other-{round}"))?;
        let fault = context.history.fault_on("another cluster", &[]);
        context.cluster.configure(&other, &[(1, other.peer_addr())], true)?;
        other.spawn()?;
        other.ready().await?;
        let request = AddMemberRequest { node_id: 8, peer_address: other.peer_addr(), learner_only: false };
        let added = soon(context.cluster.api().cluster.clone().add_member(request)).await?;
        ensure!(added.is_err(), "a member of another cluster was added: {added:?}");
        other.kill()?;
        context.history.healed(fault);

        // A replica with an empty directory must not vote as if it had never voted.
        let leader = context.raft_leader().await?;
        let emptied = context.other_than(leader);
        let fault = context.kill(emptied)?;
        let replica = context.cluster.replica(emptied)?;
        let aside = replica.data_dir.with_extension("aside");
        std::fs::rename(&replica.data_dir, &aside)?;
        replica.spawn()?;
        context.pass(Duration::from_millis(1_500)).await?;
        let replica = context.cluster.replica(emptied)?;
        if replica.still_alive().is_ok() {
            ensure!(!serves(replica).await, "a replica with an empty directory serves");
            replica.kill()?;
        }
        std::fs::remove_dir_all(&replica.data_dir)?;
        std::fs::rename(&aside, &replica.data_dir)?;
        context.start(emptied, fault).await?;
    }
    Ok(())
}
