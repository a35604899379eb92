//! Kills a replica, or a majority at once, at a named place under load. No acknowledged write and no vote may be lost,
//! and the cluster must go on.

use std::{io::Write as _, sync::Arc, time::Duration};

use anyhow::{Context as _, bail, ensure};
use rustix::process::Signal;

use crate::{
    Cluster, History, Settings, api, binaries, clock,
    storage::{
        Round,
        load::Load,
        points::{Drive, POINTS, Point},
        terms::Terms,
        verdict,
    },
    v1::{AddMemberRequest, TransferLeaderRequest},
    wait::{Fatal, HANG_TIMEOUT, answered, eventually},
};

const NAMESPACE: &str = "storage";

/// The number of entries that a replica misses before it needs a snapshot. This is much more than a snapshot leaves in
/// the log.
const MISSED: u64 = 300;

/// Runs the failpoint that the seed picks.
pub async fn round(round: &mut Round) -> anyhow::Result<()> {
    let point = POINTS[usize::try_from(round.seed % POINTS.len() as u64)?];
    at(round, point).await
}

/// Runs one failpoint.
pub async fn at(round: &mut Round, point: Point) -> anyhow::Result<()> {
    let passage = 1 + round.rng.below(point.passages);
    let majority = point.drive == Drive::Load && round.rng.below(3) == 0;
    round.what = format!("{} at passage {passage}{}", point.name, if majority { ", on a majority" } else { "" });
    let program = binaries::tenured_failpoints()?;
    // A replica that comes back must find a log that contradicts its own, and not a snapshot.
    let snapshot_log_bytes = if point.drive == Drive::Conflict { "64MiB" } else { "64KiB" };
    // The armed replica must lead for the whole change of the members, so followers wait longer before they campaign.
    let is_calm = point.drive == Drive::Change;
    let settings = Settings { is_calm, snapshot_log_bytes, ..Settings::failovers() };
    let mut cluster = Cluster::prepare("storage-failpoints", settings)?;
    for replica in &mut cluster.replicas {
        replica.program = Some(program.clone());
    }
    let armed = format!("{}:{passage}", point.name);
    let history = Arc::new(History::of("storage-failpoints"));
    let watched: Vec<_> = cluster.replicas.iter().map(|replica| (replica.id, replica.api.clone())).collect();
    let terms = Terms::watch(&watched);
    let first = 1 + round.rng.below(3);
    let mut run = FailpointRun {
        cluster,
        armed,
        victims: if majority { vec![first, 1 + first % 3] } else { vec![first] },
        round,
        history,
    };

    if matches!(point.drive, Drive::Found | Drive::Join) {
        run.found(point).await?;
    } else {
        run.cluster.start_all().await?;
    }
    let start = run.cluster.api().grant(api::acquire(NAMESPACE, "first", "me", 1000)).await?.revision;
    let load = Load::spawn(&run.history, &run.cluster.apis(), NAMESPACE, "load", 6, &mut run.round.rng);
    load.goes_on(50).await?;
    match point.drive {
        Drive::Load => run.under_load(&load).await,
        Drive::Lead => run.leading().await,
        Drive::Elections => run.elections().await,
        Drive::Install => run.install(&load).await,
        Drive::Conflict => run.conflict(&load).await,
        Drive::Member | Drive::Change => run.membership(point.drive).await,
        Drive::Stop => run.stop().await,
        Drive::Torn => run.torn().await,
        Drive::Found | Drive::Join => Ok(()),
    }
    .with_context(|| run.cluster.replicas.iter().map(|replica| replica.log_tail(5)).collect::<Vec<_>>().join("\n"))?;

    // All replicas start again without a failpoint.
    let FailpointRun { mut cluster, round, history, .. } = run;
    for replica in &mut cluster.replicas {
        replica.env.clear();
    }
    cluster.start_all().await?;
    load.goes_on(100).await.context("after the restart")?;
    let ledger = load.stop().await;
    round.counts.operations += ledger.acknowledged;
    for api in cluster.apis() {
        history.read_all(&api, NAMESPACE).await?;
        ledger.verify_at(&api, NAMESPACE).await?;
        round.counts.recovered += 1;
    }
    history.witness(&cluster.api(), NAMESPACE, start).await?;
    history.replicas(&cluster.settled().await?);
    let report = history.judged()?;
    for property in ["P2", "P4", "P6.replay", "P6.search", "P8"] {
        ensure!(report.checked_of(property) > 1, "{property} had nothing to check: the round says nothing");
    }

    // The logs must show that a majority voted in the term of the newest raft leader.
    cluster.kill_all()?;
    let newest = terms.sound()?;
    let mut voted = 0;
    for replica in &cluster.replicas {
        let checked = verdict::check(&replica.data_dir).await?;
        ensure!(checked.starts && !checked.said.contains("DAMAGED"), "after all: {}", checked.said);
        voted += usize::from(checked.voted().is_some_and(|term| term >= newest));
    }
    ensure!(
        voted > cluster.replicas.len() / 2,
        "only {voted} replicas remember a vote in term {newest}, which had a raft leader"
    );
    cluster.passed()
}

struct FailpointRun<'a> {
    cluster: Cluster,
    /// The failpoint, as the environment names it.
    armed: String,
    victims: Vec<u64>,
    round: &'a mut Round,
    history: Arc<History>,
}

impl FailpointRun<'_> {
    /// Starts a replica that will die at the failpoint.
    fn arm(&mut self, id: u64) -> anyhow::Result<()> {
        let armed = self.armed.clone();
        let replica = self.cluster.replica(id)?;
        if replica.running() {
            replica.kill()?;
        }
        replica.env = vec![("TENURE_FAILPOINT".into(), armed)];
        replica.spawn()
    }

    /// Waits until a replica has died at the failpoint.
    async fn died(&mut self, id: u64) -> anyhow::Result<()> {
        let (name, replica) = (self.armed.clone(), self.cluster.replica(id)?);
        let (status, said) =
            (replica.exited().await.with_context(|| format!("{name} is not passed"))?, replica.log_text()?);
        ensure!(said.contains("failpoint "), "replica {id} ended by itself, {status}: {said}");
        self.round.counts.faults += 1;
        Ok(())
    }

    /// Tells whether a replica is still alive. Fails if it has been alive for too long.
    fn lives(&mut self, id: u64, since: u64) -> anyhow::Result<bool> {
        if self.cluster.replica(id)?.ended()?.is_none() {
            ensure!(clock::since(since) < HANG_TIMEOUT * 2, "{} is not passed", self.armed);
            return Ok(true);
        }
        let said = self.cluster.replica(id)?.log_text()?;
        ensure!(said.contains("failpoint "), "replica {id} ended by itself: {said}");
        self.round.counts.faults += 1;
        Ok(false)
    }

    async fn under_load(&mut self, load: &Load) -> anyhow::Result<()> {
        for id in self.victims.clone() {
            self.arm(id)?;
        }
        for id in self.victims.clone() {
            self.died(id).await?;
        }
        if self.victims.len() == 1 { load.goes_on(30).await.context("with one replica dead") } else { Ok(()) }
    }

    /// Hands raft leadership to this replica, or to any other if `to` is 0.
    async fn transfer(&self, to: u64) {
        for api in self.cluster.apis() {
            let transfer = async { api.cluster.clone().transfer_leader(TransferLeaderRequest { node_id: to }).await };
            if matches!(tokio::time::timeout(Duration::from_secs(2), transfer).await, Ok(Ok(_))) {
                break;
            }
        }
    }

    async fn leading(&mut self) -> anyhow::Result<()> {
        let id = self.victims[0];
        self.arm(id)?;
        let begun = clock::now();
        while self.lives(id, begun)? {
            self.transfer(id).await;
            tokio::time::sleep(Duration::from_millis(300)).await;
        }
        Ok(())
    }

    async fn elections(&mut self) -> anyhow::Result<()> {
        let id = self.victims[0];
        self.arm(id)?;
        let begun = clock::now();
        while self.lives(id, begun)? {
            self.transfer(0).await;
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        Ok(())
    }

    async fn install(&mut self, load: &Load) -> anyhow::Result<()> {
        let id = self.victims[0];
        let api = self.cluster.replica(id)?.api.clone();
        // The raft leader may still have the entries that the replica has missed, because it was about to send them.
        // Then it sends no snapshot, and another attempt is needed.
        for _ in 0..6 {
            let last = answered(|| api.status()).await?.last_log_index;
            self.cluster.replica(id)?.kill()?;
            self.others_purge(id, last, load).await?;
            self.arm(id)?;
            let begun = clock::now();
            loop {
                if !self.lives(id, begun)? {
                    return load.goes_on(30).await;
                }
                if api.status().await.is_ok_and(|status| status.applied_index > last + MISSED) {
                    break;
                }
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        }
        bail!("{}: the replica never needed a snapshot", self.armed)
    }

    /// Waits until the other replicas have a snapshot long after `last`, and so no longer need the entries before it.
    async fn others_purge(&self, id: u64, last: u64, load: &Load) -> anyhow::Result<()> {
        eventually(async || {
            load.goes_on(100).await.context(Fatal)?;
            for replica in self.cluster.replicas.iter().filter(|replica| replica.id != id) {
                let index = answered(|| replica.api.status()).await?.snapshot_index;
                ensure!(index > last + MISSED, "the snapshot of replica {} is at {index}", replica.id);
            }
            Ok(())
        })
        .await
    }

    async fn conflict(&mut self, load: &Load) -> anyhow::Result<()> {
        // The entries may have reached one of the others after all. Then another attempt is needed.
        for _ in 0..6 {
            let leader = self.cluster.raft_leader().await?;
            let others: Vec<u64> = [1, 2, 3].into_iter().filter(|id| *id != leader).collect();
            for id in &others {
                self.cluster.replica(*id)?.signal(Signal::STOP)?;
            }
            // New entries are in the log of the raft leader, and in the sockets of the others, where they are lost.
            tokio::time::sleep(Duration::from_millis(200)).await;
            for id in &others {
                self.cluster.replica(*id)?.kill()?;
            }
            self.cluster.replica(leader)?.kill()?;
            for id in &others {
                self.cluster.replica(*id)?.spawn()?;
            }
            load.goes_on(60).await?;
            self.arm(leader)?;
            if self.cluster.replica(leader)?.ready_or_ended().await?.is_some() {
                let said = self.cluster.replica(leader)?.log_text()?;
                ensure!(said.contains("failpoint "), "replica {leader} ended by itself: {said}");
                self.round.counts.faults += 1;
                return load.goes_on(30).await;
            }
            let replica = self.cluster.replica(leader)?;
            replica.kill()?;
            replica.env.clear();
            replica.spawn()?;
            replica.ready().await?;
        }
        bail!("{} is not passed", self.armed)
    }

    async fn membership(&mut self, drive: Drive) -> anyhow::Result<()> {
        let added = self.cluster.add_replica(4)?;
        added.program = Some(binaries::tenured_failpoints()?);
        added.spawn()?;
        let addr = added.peer.addr();
        let id = self.victims[0];
        self.arm(id)?;
        let apis = self.cluster.apis();
        let others: Vec<_> = apis
            .iter()
            .enumerate()
            .filter(|(at, _)| *at as u64 + 1 != id && *at < 3)
            .map(|(_, api)| api.clone())
            .collect();
        let victim = apis[usize::try_from(id)? - 1].clone();
        let request = AddMemberRequest { node_id: 4, peer_address: addr, learner_only: false };
        let add = |api: &crate::Api| {
            let (mut cluster, request) = (api.cluster.clone(), request.clone());
            async move { tokio::time::timeout(Duration::from_secs(10), cluster.add_member(request)).await }
        };
        let begun = clock::now();
        while self.lives(id, begun)? {
            if drive == Drive::Member {
                drop(add(&others[0]).await);
            } else if self.cluster.raft_leader().await? == id {
                drop(add(&victim).await);
            } else {
                // A follower would pass the change on, and then no change would be left for it to make.
                self.transfer(id).await;
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        // The other replicas finish the change, which may be half done.
        eventually(async || Ok(add(&others[0]).await??)).await.context("replica 4 cannot be added")?;
        Ok(())
    }

    async fn stop(&mut self) -> anyhow::Result<()> {
        let id = self.victims[0];
        self.arm(id)?;
        self.cluster.replica(id)?.ready().await?;
        self.cluster.replica(id)?.signal(Signal::TERM)?;
        self.died(id).await
    }

    async fn torn(&mut self) -> anyhow::Result<()> {
        let id = self.victims[0];
        let replica = self.cluster.replica(id)?;
        replica.kill()?;
        let files = std::fs::read_dir(replica.data_dir.join("raft-log"))?.flatten().map(|entry| entry.path());
        let newest = files
            .filter(|path| path.extension().is_some_and(|extension| extension == "wal"))
            .max()
            .context("a log file")?;
        // These bytes are the type of a record and the beginning of its content.
        std::fs::OpenOptions::new().append(true).open(newest)?.write_all(&[0, 0, 0, 1, 0, 0, 0, 0, 0, 0])?;
        self.arm(id)?;
        self.died(id).await
    }

    async fn found(&mut self, point: Point) -> anyhow::Result<()> {
        self.victims = match (point.drive, point.name) {
            // Any replica may become the first raft leader.
            (_, "bootstrap_before_propose") => vec![1, 2, 3],
            // The replica with the lowest node id founds the cluster.
            (Drive::Found, _) => vec![1],
            _ => self.victims.clone(),
        };
        for id in 1..=3 {
            if self.victims.contains(&id) { self.arm(id)? } else { self.cluster.replica(id)?.spawn()? }
        }
        let dead = eventually(async || {
            let mut dead = Vec::new();
            for id in self.victims.clone() {
                if self.cluster.replica(id)?.ended()?.is_some() {
                    dead.push(id);
                }
            }
            ensure!(!dead.is_empty(), "{} is not passed", self.armed);
            Ok(dead)
        })
        .await?;
        for id in dead {
            let said = self.cluster.replica(id)?.log_text()?;
            ensure!(said.contains("failpoint "), "replica {id} ended by itself: {said}");
            self.round.counts.faults += 1;
        }
        // All armed replicas start again, including those that did not die.
        for id in self.victims.clone() {
            let replica = self.cluster.replica(id)?;
            if replica.running() {
                replica.kill()?;
            }
            replica.env.clear();
        }
        self.cluster.start_all().await
    }
}
