//! Disks that are full, fail, lose power or return wrong bytes.

use std::{
    fs::{self, File},
    io::{Seek as _, SeekFrom, Write as _},
    path::PathBuf,
};

use anyhow::{Context as _, ensure};
use tenure_checker::history::HistoryEvent;

use super::{
    super::{Disks, Need, Scenario, ScenarioContext, process_faults::InjectedSyscalls},
    operations::replace,
};
use crate::{clock, disk::fill};

pub(super) const ALL: &[Scenario] = &[
    Scenario {
        name: "power-loss",
        what: "one replica or all of them lose power, and with it all data that was not fsynced",
        must: "no acknowledged write and no vote is lost",
        needs: &[Need::Mounts],
        floor: 1,
        keeps: false,
        prepare: |setup| setup.disks = Disks::Own(64),
        act: |context| Box::pin(power_loss(context)),
    },
    Scenario {
        name: "disk-full",
        what: "the raft leader's disk is full, and then all disks are",
        must: "a replica that cannot write stops and says so; once there is space again, nothing is missing",
        needs: &[Need::Mounts],
        floor: 1,
        keeps: false,
        prepare: |setup| setup.disks = Disks::Small(64),
        act: |context| Box::pin(disk_full(context)),
    },
    Scenario {
        name: "eio",
        what: "fsync fails, at the raft leader and at a follower",
        must: "the replica stops at once and acknowledges nothing more; the others go on",
        needs: &[Need::Strace],
        floor: 1,
        keeps: false,
        prepare: |_| {},
        act: |context| Box::pin(eio(context)),
    },
    Scenario {
        name: "bit-flip",
        what: "a bit flips in the log of a replica that is down",
        must: "the replica refuses to start unless it has everything that it acknowledged, and is replaced; the others go on",
        needs: &[],
        floor: 3,
        keeps: true,
        prepare: |_| {},
        act: |context| Box::pin(bit_flip(context)),
    },
];

async fn power_loss(context: &mut ScenarioContext) -> anyhow::Result<()> {
    for turn in 0.. {
        if !context.goes_on() {
            break;
        }
        let leader = context.raft_leader().await?;
        let struck = if turn % 2 == 0 { context.ids() } else { vec![leader] };
        let fault = context.history.fault_on("power loss", &struck.iter().map(ToString::to_string).collect::<Vec<_>>());
        for id in &struck {
            let disk = &context.mounts[usize::try_from(id - 1)?];
            context.cluster.replica(*id)?.lose_power(disk)?;
        }
        for id in &struck {
            context.cluster.replica(*id)?.kill()?;
        }
        context.pass_some(50, 800).await?;
        for id in &struck {
            context.mounts[usize::try_from(id - 1)?].remount()?;
        }
        context.cluster.start_all().await?;
        context.history.healed(fault);
        context.served_after(clock::now()).await?;
        context.pass_some(500, 2_000).await?;
    }
    Ok(())
}

async fn disk_full(context: &mut ScenarioContext) -> anyhow::Result<()> {
    for turn in 0.. {
        if !context.goes_on() {
            break;
        }
        let leader = context.raft_leader().await?;
        let struck = if turn % 2 == 0 { vec![leader] } else { context.ids() };
        let fault = context.history.fault_on("disk full", &struck.iter().map(ToString::to_string).collect::<Vec<_>>());
        let before = context.cluster.replica(leader)?.log_text()?.to_lowercase().matches("no space").count();
        let mut ballast = Vec::new();
        for id in &struck {
            ballast.push(fill(&context.mounts[usize::try_from(id - 1)?].path)?);
        }
        context
            .until(async |context| {
                let times = context.cluster.replica(leader)?.log_text()?.to_lowercase().matches("no space").count();
                ensure!(times > before, "replica {leader} does not say that its disk is full");
                Ok(())
            })
            .await?;
        if struck.len() == 1 {
            context.served_after(clock::now()).await?;
        }
        context.pass_some(300, 1_500).await?;
        ballast.into_iter().try_for_each(fs::remove_file)?;
        for id in &struck {
            // Some replicas have ended by themselves.
            if context.cluster.replica(*id)?.still_alive().is_ok() {
                context.cluster.replica(*id)?.kill()?;
            }
        }
        context.cluster.start_all().await?;
        context.history.healed(fault);
        context.served_after(clock::now()).await?;
        context.pass_some(500, 1_500).await?;
    }
    Ok(())
}

async fn eio(context: &mut ScenarioContext) -> anyhow::Result<()> {
    for turn in 0.. {
        if !context.goes_on() {
            break;
        }
        let leader = context.raft_leader().await?;
        let struck = if turn % 2 == 0 { leader } else { context.other_than(leader) };
        let fault = context.history.fault("EIO", struck);
        let traced =
            InjectedSyscalls::start(context.cluster.replica(struck)?.pid()?, "fsync,fdatasync", "error=EIO").await?;
        let status = context.cluster.replica(struck)?.exited().await.context("after fsync failed")?;
        drop(traced);
        ensure!(!status.success(), "replica {struck} ended with {status} though its disk had failed");
        context.served_after(clock::now()).await?;
        context.pass_some(200, 1_000).await?;
        context.start(struck, fault).await?;
        context.pass_some(300, 1_000).await?;
    }
    Ok(())
}

async fn bit_flip(context: &mut ScenarioContext) -> anyhow::Result<()> {
    while context.goes_on() {
        let leader = context.raft_leader().await?;
        let struck = context.other_than(leader);
        let fault = context.kill(struck)?;
        let text = flip(context, struck)?;
        context.history.record(HistoryEvent::Note { node: struck.to_string(), text });
        context.cluster.replica(struck)?.spawn()?;
        // The replica must serve everything that it had, or refuse to start.
        let served = context.cluster.replica(struck)?.ready().await;
        if let Err(error) = served {
            let said = format!("{error:#}");
            ensure!(said.contains("ended by itself"), "replica {struck} neither serves nor refuses: {said}");
            replace(context, struck).await?;
        }
        context.history.healed(fault);
        context.pass_some(300, 1_000).await?;
    }
    Ok(())
}

/// Flips one bit somewhere in the log. Returns a description of the place.
fn flip(context: &mut ScenarioContext, id: u64) -> anyhow::Result<String> {
    let folder = context.cluster.replica(id)?.data_dir.join("raft-log");
    let mut files: Vec<(PathBuf, u64)> = Vec::new();
    for entry in fs::read_dir(&folder)? {
        let entry = entry?;
        files.push((entry.path(), entry.metadata()?.len()));
    }
    files.retain(|(_, length)| *length > 0);
    files.sort();
    let (path, length) =
        files.get(usize::try_from(context.rng.below(files.len() as u64))?).context("a log has a file")?;
    let at = context.rng.below(*length);
    let mut byte = fs::read(path)?.get(usize::try_from(at)?).copied().context("within the file")?;
    byte ^= 1 << context.rng.below(8);
    let mut file = File::options().write(true).open(path)?;
    file.seek(SeekFrom::Start(at))?;
    file.write_all(&[byte])?;
    Ok(format!("a bit of byte {at} of {length} in {}", path.display()))
}
