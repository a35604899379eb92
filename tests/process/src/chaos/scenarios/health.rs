//! Faults under which a cluster goes on serving, while it may not survive another one.
//!
//! The judge takes health at its word: whenever all members are called healthy, it kills a replica that the fault has
//! spared, and the cluster must go on.

use std::{fs, time::Duration};

use anyhow::{Context as _, ensure};

use super::super::{Disks, Need, Scenario, ScenarioContext, scenario_context::host};
use crate::{clock, disk::fill, slow_disk, wait::Fatal};

pub(super) const ALL: &[Scenario] = &[Scenario {
    name: "health",
    what: "a disk hangs, needs 500 ms for a sync or is full; a follower is set back to an older copy; two followers cannot reach each other",
    must: "whenever health says that one failure is survived, a replica is killed and the cluster goes on; health comes back after each fault",
    needs: &[Need::Hosts, Need::Mounts],
    floor: 1,
    keeps: false,
    prepare: |setup| setup.disks = Disks::Small(64),
    act: |context| Box::pin(health(context)),
}];

#[derive(Clone, Copy, Debug)]
enum Fault {
    HungRaftLeader,
    OlderCopy,
    BrokenLink,
    HungFollower,
    SlowDisk,
    FullDisk,
}

async fn health(context: &mut ScenarioContext) -> anyhow::Result<()> {
    use Fault::{BrokenLink, FullDisk, HungFollower, HungRaftLeader, OlderCopy, SlowDisk};
    for id in context.ids() {
        let fault = context.kill(id)?;
        slow_disk::install(context.cluster.replica(id)?)?;
        context.start(id, fault).await?;
    }
    loop {
        for fault in [HungRaftLeader, OlderCopy, BrokenLink, HungFollower, SlowDisk, FullDisk] {
            strike(context, fault).await.with_context(|| format!("with the fault {fault:?}"))?;
        }
        if !context.goes_on() {
            return Ok(());
        }
    }
}

async fn strike(context: &mut ScenarioContext, kind: Fault) -> anyhow::Result<()> {
    until_healthy(context).await?;
    let raft_leader = context.raft_leader().await?;
    let follower = context.other_than(raft_leader);
    let (struck, spared) = match kind {
        Fault::HungRaftLeader => (raft_leader, follower),
        _ => (follower, raft_leader),
    };
    let (fault, mut ballast) = (context.history.fault(&format!("{kind:?}"), struck), None);
    let replica = context.cluster.replica(struck)?;
    match kind {
        Fault::HungRaftLeader | Fault::HungFollower => slow_disk::delay_syncs(replica, slow_disk::HANGS)?,
        Fault::SlowDisk => slow_disk::delay_syncs(replica, Duration::from_millis(500))?,
        Fault::FullDisk => ballast = Some(fill(&context.mounts[usize::try_from(struck - 1)?].path)?),
        Fault::BrokenLink => context.net()?.cut(&host(struck), &context.hosts_besides(&[struck, spared]))?,
        Fault::OlderCopy => {
            let copy = replica.copy_data()?;
            context.pass_some(100, 500).await?;
            context.cluster.replica(struck)?.set_back_to(&copy)?;
            context.start(struck, fault).await?;
            until_healthy(context).await?;
        }
    }
    for _ in 0..2 {
        if is_healthy(context, spared).await? {
            let killed = context.kill(spared)?;
            context.led_by_another_than(spared).await.context("although health said that a failure is survived")?;
            context.served_after(clock::now()).await.context("although health said that a failure is survived")?;
            context.start(spared, killed).await?;
        }
        context.pass_some(100, 700).await?;
    }
    slow_disk::delay_syncs(context.cluster.replica(struck)?, Duration::ZERO)?;
    ballast.map(fs::remove_file).transpose()?;
    context.net()?.mend_all()?;
    until_healthy(context).await?;
    if !matches!(kind, Fault::OlderCopy) {
        context.history.healed(fault);
    }
    Ok(())
}

async fn is_healthy(context: &mut ScenarioContext, asked: u64) -> anyhow::Result<bool> {
    Ok(context.cluster.replica(asked)?.api.problems().await.is_ok_and(|problems| problems.is_empty()))
}

async fn until_healthy(context: &mut ScenarioContext) -> anyhow::Result<()> {
    context
        .until(async |context| {
            context.restart_what_ended().await.context(Fatal)?;
            let is_healthy = is_healthy(context, 1).await.context(Fatal)?;
            ensure!(is_healthy, "not healthy: {:?}", context.cluster.api().problems().await);
            Ok(())
        })
        .await
}
