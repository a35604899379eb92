//! The start of a replica's Raft from its data directory.

use std::{path::Path, sync::Arc, time::Duration};

use anyhow::Context as _;
use openraft::SnapshotPolicy;
use parking_lot::Mutex;
use tenure_lease::RaftLeaderId;
use tokio::sync::{SetOnce, watch};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use super::{
    Consensus, Inner, LeadershipWatch, distance,
    divergence::Reversions,
    election::{EarlyCampaigns, Election},
    leadership::LeadershipMonitor,
    log_store::{LogMeter, LogStore},
    network::Network,
    outgoing::FlushSignal,
    own_membership::OwnMembership,
    read_index::{Confirmations, PendingReads},
    runtime::SUPERVISOR,
    snapshot::{self, SnapshotError, SnapshotFile, Snapshots},
    state_machine::{Raft, Replicated, StateMachine},
    terms::TermGuard,
    types::core_leader,
    vote_links::VoteLinks,
};
use crate::{
    base::{backoff::Backoff, pause::PauseDetector, supervisor::Supervisor},
    cluster::peer::Peers,
    config::Config,
    storage::{
        disk::{SharedDisk, SystemDisk},
        identity::Identity,
        log::{self, Expected},
    },
};

/// The largest number of entries that are kept behind a snapshot, for followers that lag a little: they then need no
/// snapshot.
const MAX_KEPT_ENTRIES: u64 = 1000;
/// The number of log bytes between snapshots for which one entry is kept, so that a small log stays small.
const BYTES_PER_KEPT_ENTRY: u64 = 1024;
/// The time in which a receiver must have taken a snapshot. A dead receiver is noticed by keep-alive; this bounds a
/// slow one.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(600);
/// The first and the longest time after which a snapshot that has failed is tried again.
const SNAPSHOT_RETRY_DELAY: Duration = Duration::from_secs(2);
const MAX_SNAPSHOT_RETRY_DELAY: Duration = Duration::from_secs(60);

/// The newest snapshot of a data directory, verified.
pub(crate) struct Recovered {
    snapshots: Snapshots,
    newest: Option<SnapshotFile>,
}

impl Recovered {
    /// Finds and verifies the newest snapshot.
    pub(crate) fn open(disk: &SharedDisk, data_dir: &Path) -> anyhow::Result<Self> {
        let snapshots = Snapshots::open(Arc::clone(disk), data_dir)
            .with_context(|| format!("cannot use the snapshots in {}", data_dir.display()))?;
        let newest = snapshots.newest()?;
        snapshots.room.lock().snapshot_bytes = newest.as_ref().map_or(0, |file| file.size);
        Ok(Self { snapshots, newest })
    }

    /// Finds and verifies the newest snapshot without changing the directory.
    pub(crate) fn inspect(disk: &SharedDisk, data_dir: &Path) -> anyhow::Result<Self> {
        let snapshots = Snapshots::existing(Arc::clone(disk), data_dir);
        Ok(Self { newest: snapshots.newest()?, snapshots })
    }

    /// Returns the snapshot from which the state has to be restored. `None`: the state is empty.
    pub(crate) fn newest(&self) -> Option<&SnapshotFile> {
        self.newest.as_ref()
    }

    /// Returns the index of the last entry in the snapshot.
    pub(crate) fn index(&self) -> Option<u64> {
        self.newest.as_ref().and_then(|file| file.meta.last_log_id).map(|id| id.index())
    }

    /// Returns the leader id of the last entry in the snapshot.
    pub(crate) fn leader(&self) -> RaftLeaderId {
        self.newest.as_ref().and_then(|file| file.meta.last_log_id.as_ref().map(core_leader)).unwrap_or_default()
    }
}

/// Opens the log on disk after checking every record of it. Blocks the thread.
pub(crate) fn open_log(
    disk: &SharedDisk,
    data_dir: &Path,
    identity: &Identity,
    recovered: &Recovered,
    snapshot_log_bytes: u64,
) -> anyhow::Result<LogStore> {
    let expected =
        Expected { member: identity.cluster_id().is_some(), snapshot_index: recovered.index(), snapshot_log_bytes };
    let counted =
        if recovered.newest.is_none() { first_snapshot_offset(identity.node_id(), snapshot_log_bytes) } else { 0 };
    Ok(LogStore::new(Arc::clone(disk), disk.open_log(&data_dir.join(log::DIR), expected)?, snapshot_log_bytes, counted))
}

/// Returns how many log bytes early this replica takes its first snapshot. All logs grow equally fast, so without an
/// offset all replicas would take their snapshots at once; with one, a quorum stays fast. The offset persists in all
/// later snapshots. Multiples of the golden ratio spread consecutive node ids.
fn first_snapshot_offset(node_id: u64, snapshot_log_bytes: u64) -> u64 {
    let fraction = node_id.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32;
    u64::try_from((u128::from(fraction) * u128::from(snapshot_log_bytes)) >> 32).unwrap_or(0)
}

/// Verifies every snapshot, oldest first, and returns the index of each, or what is wrong with it. `read` reads the
/// content of one. Changes nothing. Blocks the thread.
pub(crate) fn inspect_snapshots(
    data_dir: &Path,
    read: impl Fn(&SnapshotFile) -> Result<(), SnapshotError>,
) -> anyhow::Result<Vec<anyhow::Result<u64>>> {
    let look = |path: &Path| -> anyhow::Result<u64> {
        let file = snapshot::verify(&SystemDisk::shared(), path)?;
        read(&file)?;
        Ok(file.meta.last_log_id.map_or(0, |id| id.index()))
    };
    Ok(Snapshots::existing(SystemDisk::shared(), data_dir).paths()?.iter().map(|path| look(path)).collect())
}

impl Consensus {
    /// Starts Raft on an opened log. `state` holds the content of the snapshot in `recovered`. Committed
    /// entries that the snapshot lacks are applied before this returns.
    pub(crate) async fn start(
        config: &Config,
        identity: Identity,
        peers: Peers,
        state: Arc<dyn Replicated>,
        recovered: Recovered,
        log: LogStore,
    ) -> anyhow::Result<Self> {
        let Recovered { snapshots, newest } = recovered;
        let flush = FlushSignal::default();
        let state_machine = StateMachine::new(state, snapshots.clone(), newest, flush.clone());
        let (applied_leader, committed_members) = (state_machine.applied_leader(), state_machine.membership());
        let raft_config = Arc::new(raft_config(config, &peers)?);
        let node_id = config.node_id;
        let (leadership_tx, leadership) = LeadershipWatch::channel();
        let reversions = Reversions::default();
        let pauses = PauseDetector::new(config.raft.election_max);
        let election = Election::new(log.clone(), peers.clone(), pauses.clone());
        let votes = VoteLinks::new(peers.clone(), leadership.clone());
        let network = Network::new(
            peers.clone(),
            leadership.clone(),
            flush.clone(),
            election.clone(),
            reversions.clone(),
            votes.clone(),
        );
        let supervisor = Supervisor::default();
        let starting = Raft::new(node_id, raft_config, network, log.clone(), state_machine);
        let raft = SUPERVISOR.scope(supervisor.clone(), starting).await;
        let raft = raft.map_err(|fatal| anyhow::anyhow!("Raft cannot start: {fatal}"))?;

        let (stopping, tasks) = (CancellationToken::new(), TaskTracker::new());
        let absent_at = watch::Sender::new(None);
        let observer = LeadershipMonitor {
            raft: raft.clone(),
            node_id,
            applied_leader,
            election: election.clone(),
            peers: peers.clone(),
            own_membership: OwnMembership::new(node_id, identity.replica_id()),
            committed_members: committed_members.clone(),
            absent_at: absent_at.subscribe(),
            leadership_tx,
        };
        tasks.spawn(supervisor.clone().supervise(
            "leadership",
            stopping.clone(),
            Box::pin(observer.run(stopping.clone())),
        ));
        let inner = Inner {
            node_id,
            raft,
            leadership,
            committed_members,
            absent_at,
            election,
            pauses,
            snapshots,
            receiving: tokio::sync::Mutex::default(),
            terms: TermGuard::default(),
            refused_leaders: Mutex::default(),
            transfer: Mutex::default(),
            reads: Arc::new(PendingReads::default()),
            peers,
            log,
            reversions,
            distrusted_leader: Mutex::default(),
            diverged: SetOnce::new(),
            identity,
            stopping,
            tasks,
            supervisor,
        };
        inner.spawn_tasks(flush, votes);
        Ok(Self { inner: Arc::new(inner) })
    }
}

impl Inner {
    fn spawn_tasks(&self, flush: FlushSignal, votes: VoteLinks) {
        let (raft, peers, leadership) = (self.raft.clone(), self.peers.clone(), self.leadership.clone());
        self.spawn("snapshots", take_snapshots(raft.clone(), Arc::clone(&self.log.meter), self.snapshots.clone()));
        self.spawn("distances", distance::follow(self.node_id, peers.clone(), leadership.clone()));
        self.spawn("pause detector", self.pauses.clone().run());
        self.spawn("candidacy", EarlyCampaigns { election: self.election.clone(), raft: raft.clone(), votes }.run());
        let confirmations = Confirmations { raft, peers, leadership, flush, links: Mutex::default() };
        self.spawn("read confirmations", confirmations.run(Arc::clone(&self.reads)));
    }

    fn spawn(&self, name: &'static str, task: impl Future<Output = ()> + Send + 'static) {
        let task = self.supervisor.clone().supervise(name, self.stopping.clone(), Box::pin(task));
        self.tasks.spawn(self.stopping.clone().run_until_cancelled_owned(task));
    }
}

fn raft_config(config: &Config, peers: &Peers) -> anyhow::Result<openraft::Config> {
    let defaults = openraft::Config::default();
    let timing = config.raft;
    let ms = |duration: Duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
    let config = openraft::Config {
        cluster_name: "tenure".to_owned(),
        heartbeat_interval: ms(timing.heartbeat),
        election_timeout_min: ms(timing.election_min),
        election_timeout_max: ms(timing.election_max),
        install_snapshot_timeout: ms(SNAPSHOT_TIMEOUT),
        // Snapshots are triggered by bytes of log; see `take_snapshots`.
        snapshot_policy: SnapshotPolicy::Never,
        max_in_snapshot_log_to_keep: MAX_KEPT_ENTRIES.min(config.snapshot_log_bytes / BYTES_PER_KEPT_ENTRY),
        max_payload_entries: peers.max_entries_per_append().unwrap_or(defaults.max_payload_entries),
        // `LeadershipMonitor` enables elections once it has checked the membership.
        enable_elect: false,
        // A replica that cannot win an election does not disturb the others.
        enable_pre_vote: Some(true),
        // A restarted raft leader stands for election like any other replica, because its applied state has to be
        // rebuilt first.
        enable_leader_restore: Some(false),
        // A follower whose machine was set back gets the entries again; see `divergence`.
        allow_log_reversion: Some(true),
        broadcast_submitted_on_append: Some(true),
        ..defaults
    };
    config.validate().context("raft timing")
}

async fn take_snapshots(raft: Raft, meter: Arc<LogMeter>, snapshots: Snapshots) {
    let mut retries = Backoff::new(SNAPSHOT_RETRY_DELAY, MAX_SNAPSHOT_RETRY_DELAY);
    loop {
        tokio::select! {
            () = meter.filled() => {}
            () = tokio::time::sleep(retries.next_delay()) => if !snapshots.room.lock().snapshot_fails {
                retries.reset();
                continue;
            }
        }
        // openraft purges the covered part of the log by itself, once the snapshot is written and verified.
        if raft.trigger().snapshot().await.is_err() {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::first_snapshot_offset;

    #[test]
    fn first_snapshots_are_spread_over_the_interval() {
        for replicas in [3, 5, 7] {
            let mut places: Vec<u64> = (1..=replicas).map(|id| first_snapshot_offset(id, 1_000)).collect();
            places.sort_unstable();
            places.push(places[0] + 1_000);
            assert!(places.windows(2).all(|pair| pair[1] - pair[0] >= 80), "{places:?}");
        }
        assert!(first_snapshot_offset(u64::MAX, u64::MAX) < u64::MAX);
        assert_eq!(first_snapshot_offset(3, 0), 0);
    }
}
