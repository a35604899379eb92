//! Makes each part of a data directory fail in each possible way, on one, two and three replicas. The replicas must go
//! on, or end with a helpful message. When the cause is gone, all of them must come back as a service manager starts
//! them, with everything that was acknowledged.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    process::ExitStatus,
    sync::Arc,
    time::Duration,
};

use anyhow::{Context as _, bail, ensure};

use crate::{
    Cluster, History, Settings, api, clock,
    storage::{
        Round,
        load::Load,
        outage::{CAUSES, Cause, Outage},
        verdict,
    },
    wait::{HANG_TIMEOUT, answered, eventually},
};

const NAMESPACE: &str = "storage";
/// The time for which a disk keeps failing after its replica has noticed.
const OUTAGE_LASTS: Duration = Duration::from_millis(1000);
/// The longest time in which a replica under load uses a file that changes all the time.
const NOTICE_TIMEOUT: Duration = Duration::from_secs(2);

/// A part of a data directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Part {
    /// The Raft log, which begins new files all the time.
    Log,
    /// The snapshots of the lease table.
    Snapshots,
    /// The mark that says how far the log is synced.
    Mark,
    /// The identity of the member, written at its first start and when it joins its cluster.
    Identity,
    /// The history of past holds.
    History,
}

/// All parts.
pub const PARTS: [Part; 5] = [Part::Log, Part::Snapshots, Part::Mark, Part::Identity, Part::History];

impl Part {
    /// Returns the patterns of its files in a data directory.
    const fn files(self) -> &'static [&'static str] {
        match self {
            Self::Log => &["/raft-log", "/raft-log/*"],
            Self::Snapshots => &["/snapshots", "/snapshots/*"],
            Self::Mark => &["/raft-log.synced"],
            Self::Identity => &["", "/LOCK", "/identity.json*"],
            Self::History => &["/history", "/history*"],
        }
    }

    /// Tells whether a running replica can do without the part.
    const fn is_spare(self) -> bool {
        matches!(self, Self::Snapshots | Self::Mark | Self::History)
    }
}

impl fmt::Display for Part {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", format!("{self:?}").to_lowercase())
    }
}

/// Runs the part and the number of replicas that the seed picks, with one cause after the other.
pub async fn round(round: &mut Round) -> anyhow::Result<()> {
    let parts = PARTS.len() as u64;
    let part = PARTS[usize::try_from(round.seed % parts)?];
    at(round, 1 + round.seed / parts % 3, &CAUSES.map(|cause| (part, cause))).await
}

/// Runs some combinations of part and cause on a number of replicas.
pub async fn at(round: &mut Round, replicas: u64, cells: &[(Part, Cause)]) -> anyhow::Result<()> {
    let first = round.rng.below(3);
    let victims: Vec<u64> = (0..replicas).map(|step| 1 + (first + step) % 3).collect();
    let (founding, serving): (Vec<_>, Vec<_>) = cells.iter().copied().partition(|(part, _)| *part == Part::Identity);
    for (part, cause) in founding {
        for joining in [false, true] {
            round.what = format!("{part} of {victims:?}: {cause}{}", if joining { ", when they join" } else { "" });
            let mut run = GridRun::prepare(&victims)?;
            run.found(round, part, cause, joining).await.with_context(|| run.description())?;
            run.cluster.kill_all()?;
            run.cluster.passed()?;
        }
    }
    if !serving.is_empty() {
        let mut run = GridRun::prepare(&victims)?;
        run.serve(round, &serving).await.with_context(|| run.description())?;
        run.cluster.kill_all()?;
        run.cluster.passed()?;
    }
    let cells: Vec<String> = cells.iter().map(|(part, cause)| format!("{part}: {cause}")).collect();
    round.what = format!("{} of {victims:?}", cells.join(", "));
    Ok(())
}

struct GridRun {
    cluster: Cluster,
    victims: Vec<u64>,
    outages: BTreeMap<u64, Outage>,
    /// The length of each replica's log at its last start.
    printed: BTreeMap<u64, usize>,
}

impl GridRun {
    fn prepare(victims: &[u64]) -> anyhow::Result<Self> {
        let mut cluster =
            Cluster::prepare("storage-grid", Settings { snapshot_log_bytes: "64KiB", ..Settings::failovers() })?;
        let mut outages = BTreeMap::new();
        for id in victims {
            let outage = Outage::new(cluster.dir(), &id.to_string())?;
            cluster.replica(*id)?.env = outage.env()?;
            outages.insert(*id, outage);
        }
        Ok(Self { cluster, victims: victims.to_vec(), outages, printed: BTreeMap::new() })
    }

    /// Describes the system calls that failed.
    fn description(&self) -> String {
        let failed = self
            .outages
            .iter()
            .map(|(id, outage)| format!("replica {id}: {:?}", outage.failed().iter().take(5).collect::<Vec<_>>()));
        failed.collect::<Vec<_>>().join("\n")
    }

    fn begin(&self, part: Part, cause: Cause) -> anyhow::Result<()> {
        for (id, outage) in &self.outages {
            let replica = self.cluster.replicas.iter().find(|replica| replica.id == *id).context("a replica")?;
            let dir = replica.data_dir.to_str().context("a path is text")?;
            outage.begin(cause, &part.files().iter().map(|file| format!("{dir}{file}")).collect::<Vec<_>>())?;
        }
        Ok(())
    }

    fn end(&self) -> anyhow::Result<()> {
        self.outages.values().try_for_each(Outage::end)
    }

    /// Returns the number of replicas with a failed system call.
    fn noticed(&self) -> usize {
        self.outages.values().filter(|outage| !outage.failed().is_empty()).count()
    }

    fn start(&mut self, id: u64) -> anyhow::Result<()> {
        let replica = self.cluster.replica(id)?;
        let printed = replica.log_text().map_or(0, |text| text.len());
        replica.spawn()?;
        self.printed.insert(id, printed);
        Ok(())
    }

    /// Checks the last message of a replica that ended by itself: the cause, the place and the remedy.
    fn said_why(&mut self, id: u64, status: ExitStatus, cause: Cause) -> anyhow::Result<()> {
        let printed = self.printed.get(&id).copied().unwrap_or(0);
        let replica = self.cluster.replica(id)?;
        let text = replica.log_text()?;
        let said = &text[printed..];
        verdict::no_panic(said)?;
        ensure!(status.code().is_some_and(|code| code != 0), "replica {id} ended, {status}: {said}");
        let last = said
            .lines()
            .rfind(|line| line.starts_with("tenured: "))
            .with_context(|| format!("replica {id} ended without a word: {said}"))?;
        let place = replica.data_dir.to_str().context("a path is text")?;
        for (what, words) in
            [("what is wrong", cause.said()), ("where", place), ("what to do", "start this replica again")]
        {
            ensure!(last.contains(words), "replica {id} does not say {what} ({words:?}): {last}");
        }
        Ok(())
    }

    /// Starts replicas again that end, as a service manager does, for a while. Returns how often one ended.
    async fn supervise(&mut self, length: Duration, cause: Cause) -> anyhow::Result<u64> {
        let (begun, mut ended) = (clock::now(), 0);
        while clock::since(begun) < length {
            for id in self.victims.clone() {
                if let Some(status) = self.cluster.replica(id)?.ended()? {
                    self.said_why(id, status, cause)?;
                    self.start(id)?;
                    ended += 1;
                }
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        Ok(ended)
    }

    /// Waits until all replicas serve after the cause is gone. One that ended just before is started once more. A
    /// cluster that is being founded needs all of them.
    async fn recover(&mut self, cause: Cause) -> anyhow::Result<()> {
        let (begun, mut serving) = (clock::now(), BTreeSet::new());
        while serving.len() < self.cluster.replicas.len() {
            for id in [1, 2, 3] {
                if let Some(status) = self.cluster.replica(id)?.ended()? {
                    ensure!(self.victims.contains(&id), "replica {id} ended, {status}: its disk works");
                    self.said_why(id, status, cause)?;
                    self.start(id)?;
                }
                if !serving.contains(&id) && self.cluster.replica(id)?.serves_soon().await {
                    serving.insert(id);
                }
            }
            if clock::since(begun) > HANG_TIMEOUT {
                let tails = self.cluster.replicas.iter().map(|replica| replica.log_tail(20)).collect::<Vec<_>>();
                bail!("only {serving:?} serve\n{}", tails.join("\n"));
            }
        }
        Ok(())
    }

    /// Makes the disks fail while the replicas serve, and again while they start.
    async fn serve(&mut self, round: &mut Round, cells: &[(Part, Cause)]) -> anyhow::Result<()> {
        for id in [1, 2, 3] {
            self.start(id)?;
        }
        self.cluster.start_all().await?;
        let history = Arc::new(History::of("storage-grid"));
        let start = self.cluster.api().grant(api::acquire(NAMESPACE, "first", "me", 1000)).await?.revision;
        let load = Load::spawn(&history, &self.cluster.apis(), NAMESPACE, "load", 6, &mut round.rng);
        load.goes_on(100).await?;
        for (part, cause) in cells.iter().copied() {
            round.what = format!("{part} of {:?}: {cause}", self.victims);
            self.begin(part, cause)?;
            // A replica meets some files only at its next start, because it keeps them open.
            let begun = clock::now();
            while self.noticed() == 0 && clock::since(begun) < NOTICE_TIMEOUT {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
            let ended = self.supervise(OUTAGE_LASTS, cause).await?;
            ensure!(
                ended == 0 || !part.is_spare(),
                "it can do without, and ended: {}",
                self.cluster.replica(self.victims[0])?.log_tail(20)
            );
            for id in self.victims.clone() {
                let replica = self.cluster.replica(id)?;
                // The replica may just have ended.
                if replica.ended()?.is_none() {
                    replica.kill()?;
                }
                self.start(id)?;
            }
            let refused = self.supervise(OUTAGE_LASTS, cause).await?;
            // A file that exists needs no new inode.
            ensure!(
                self.noticed() > 0 || (cause == Cause::Inodes && matches!(part, Part::Mark | Part::History)),
                "nobody notices"
            );
            if self.victims.len() == 1 {
                load.goes_on(50).await.context("two have disks that work")?;
            }
            self.end()?;
            self.recover(cause).await.context("the cause is gone")?;
            load.goes_on(100).await.context("the cause is gone")?;
            round.counts.faults += self.victims.len() as u64;
            round.counts.refused += ended + refused;
            round.counts.recovered += self.victims.len() as u64;
        }
        let ledger = load.stop().await;
        for api in self.cluster.apis() {
            history.read_all(&api, NAMESPACE).await?;
            ledger.verify_at(&api, NAMESPACE).await?;
        }
        history.witness(&self.cluster.api(), NAMESPACE, start).await?;
        history.replicas(&self.cluster.settled().await?);
        history.judged()?;
        round.counts.operations += ledger.acknowledged;
        Ok(())
    }

    /// Makes the disks fail when the replicas start for the first time, or when they join the new cluster.
    async fn found(&mut self, round: &mut Round, part: Part, cause: Cause, joining: bool) -> anyhow::Result<()> {
        // The cluster cannot be founded before this replica starts.
        let late = [3, 2, 1].into_iter().find(|id| !self.victims.contains(id)).unwrap_or(3);
        if joining {
            for id in [1, 2, 3].into_iter().filter(|id| *id != late) {
                self.start(id)?;
                let file = self.cluster.replica(id)?.data_dir.join("identity.json");
                eventually(async || file.metadata().with_context(|| format!("replica {id} does not start"))).await?;
            }
            // The directory is synced after the file got its name.
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        self.begin(part, cause)?;
        for id in [1, 2, 3] {
            if !self.cluster.replica(id)?.running() {
                self.start(id)?;
            }
        }
        // A busy machine may need longer than one outage to start the replicas.
        let begun = clock::now();
        loop {
            round.counts.refused += self.supervise(OUTAGE_LASTS, cause).await?;
            if self.noticed() > 0 {
                break;
            }
            ensure!(clock::since(begun) < HANG_TIMEOUT, "nobody notices");
        }
        self.end()?;
        self.recover(cause).await.context("the cause is gone")?;
        for api in self.cluster.apis() {
            answered(|| api.list(NAMESPACE, "")).await?;
        }
        self.cluster.api().grant(api::acquire(NAMESPACE, "first", "me", 1000)).await?;
        round.counts.faults += self.victims.len() as u64;
        round.counts.recovered += self.victims.len() as u64;
        Ok(())
    }
}
