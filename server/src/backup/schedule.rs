//! Scheduled backups. The raft leader takes one whenever the newest in the store is older than the interval, so neither
//! a restart nor an election moves the schedule.
//!
//! Only backups of this cluster are deleted. A cluster that was founded empty by mistake therefore does not push out
//! the backups that could bring the leases back.

use std::{
    sync::{Arc, atomic::AtomicU64},
    time::Duration,
};

use anyhow::Context as _;
use jiff::{Timestamp, civil::DateTime, tz::Offset};
use object_store::{
    ObjectStore, ObjectStoreExt as _, RetryConfig, aws::AmazonS3Builder, buffered::BufWriter, local::LocalFileSystem,
    path::Path, prefix::PrefixStore,
};
use prometheus_client::{
    metrics::{counter::Counter, gauge::Gauge},
    registry::Registry,
};
use tokio::{io::AsyncWriteExt as _, sync::watch, time::timeout};
use tokio_util::sync::CancellationToken;

use super::{Backup, Pieces};
use crate::{
    applied::AppliedState,
    clock::Clock,
    config::{BackupSettings, BackupTarget, Operations},
    consensus::Consensus,
    disk::{SharedDisk, run_blocking},
    identity::Identity,
};

/// The time in the name of a backup, in UTC.
const TIME_IN_NAME: &str = "%Y%m%dT%H%M%SZ";
/// The time between two looks at whether this replica leads.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The longest time after a failure before the next attempt.
const RETRY_DELAY: Duration = Duration::from_secs(60);
/// The time after which an attempt is given up.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(30 * 60);

/// The metrics of scheduled backups. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(crate) struct BackupMetrics {
    interval: Gauge<u64, AtomicU64>,
    last_success: Gauge,
    failures: Counter,
}

impl BackupMetrics {
    pub(crate) fn register(&self, registry: &mut Registry) {
        let help = "Time between two scheduled backups; 0 if there is no schedule";
        registry.register("backup_interval_seconds", help, self.interval.clone());
        let help = "Time of the newest backup that this replica has seen as raft leader, in seconds since 1970; else 0";
        registry.register("backup_last_success_timestamp_seconds", help, self.last_success.clone());
        registry.register("backup_failures", "Number of scheduled backups that have failed", self.failures.clone());
    }
}

/// Takes backups by the schedule while this replica is the raft leader.
#[derive(Clone)]
pub(crate) struct Schedule {
    pub(crate) state: Arc<AppliedState>,
    pub(crate) consensus: Consensus,
    pub(crate) identity: Identity,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) disk: SharedDisk,
    pub(crate) metrics: BackupMetrics,
}

impl Schedule {
    /// Follows the schedule of the newest settings, until their sender is dropped.
    pub(crate) async fn run(self, mut operations: watch::Receiver<Operations>) {
        loop {
            let settings = operations.borrow_and_update().backup.clone();
            self.metrics.interval.set(settings.as_ref().map_or(0, |settings| settings.every.as_secs()));
            let leads = self.consensus.leadership().borrow().leading.is_some();
            let wait = match settings {
                Some(settings) if leads && self.state.progress().revision != 0 => self.attempt(settings).await,
                _ => POLL_INTERVAL,
            };
            if let Ok(Err(_)) = timeout(wait, operations.changed()).await {
                return;
            }
        }
    }

    /// Takes a backup if one is due. Returns the time until the next attempt.
    async fn attempt(&self, settings: BackupSettings) -> Duration {
        let (this, its_settings, stopping) = (self.clone(), settings.clone(), CancellationToken::new());
        let _stop_when_dropped = stopping.clone().drop_guard();
        // Signing and encrypting megabytes would delay Raft or the clients, so an attempt has a thread of its own.
        let attempt = run_blocking(&*self.disk, move || {
            tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
                let work = stopping.run_until_cancelled(timeout(ATTEMPT_TIMEOUT, this.back_up_if_due(&its_settings)));
                work.await.context("the replica stops")?.context("the store is too slow")?
            })
        });
        attempt.await.unwrap_or_else(|lost| Err(lost.into())).unwrap_or_else(|error| {
            // The errors of a store repeat most of their causes, but not always the last one.
            let (error, cause) = (error.to_string(), error.root_cause().to_string());
            let error = if error.contains(&cause) { error } else { format!("{error}: {cause}") };
            let retry_in = settings.every.min(RETRY_DELAY);
            tracing::error!(to = %settings.to, error, ?retry_in, "a scheduled backup has failed: check backup.to");
            self.metrics.failures.inc();
            retry_in
        })
    }

    async fn back_up_if_due(&self, settings: &BackupSettings) -> anyhow::Result<Duration> {
        let (store, cluster_id) = (open(&settings.to)?, self.identity.cluster_id().context("there is no cluster")?);
        let ending = format!("-{cluster_id}.backup");
        let listed = store.list_with_delimiter(None).await?.objects;
        let now_ms = self.clock.wall_unix_ms();
        let now = Timestamp::from_millisecond(now_ms.try_into()?)?;
        let known = listed.into_iter().filter_map(|file| Some((time_of(&file.location, &ending)?, file.location)));
        // A backup from a wrong clock's future would put off all others, and then outlive them.
        let mut earlier: Vec<_> = known.filter(|(time, _)| *time <= now).collect();
        earlier.sort();
        if let Some((newest, _)) = earlier.last() {
            self.metrics.last_success.set(newest.as_second());
            if let Some(left) = settings.every.checked_sub(now.duration_since(*newest).unsigned_abs()) {
                return Ok(left);
            }
        }
        let backup = Backup::take(&self.state, &cluster_id, now_ms).context("the cluster is not founded yet")?;
        let (name, leases) = (format!("tenure-{}{ending}", now.strftime(TIME_IN_NAME)), backup.totals.leases);
        upload(&store, &name, backup.into_pieces(&*self.disk, None)).await?;
        self.metrics.last_success.set(now.as_second());
        tracing::info!(to = %settings.to, name, leases, "backup written");
        for (_, old) in earlier.iter().rev().skip(settings.keep.saturating_sub(1)) {
            store.delete(old).await.with_context(|| format!("the new backup is written, but the old {old} stays"))?;
        }
        Ok(settings.every)
    }
}

fn open(target: &BackupTarget) -> anyhow::Result<Arc<dyn ObjectStore>> {
    Ok(match target {
        BackupTarget::Directory(dir) => {
            std::fs::create_dir_all(dir)?;
            Arc::new(LocalFileSystem::new_with_prefix(dir)?.with_fsync(true))
        }
        BackupTarget::S3 { bucket, prefix } => {
            let retry = RetryConfig { max_retries: 3, ..RetryConfig::default() };
            let store = AmazonS3Builder::from_env()
                .with_http_connector(crate::net::StoreConnector)
                .with_bucket_name(bucket)
                .with_retry(retry)
                .build()?;
            Arc::new(PrefixStore::new(store, prefix.as_str()))
        }
    })
}

/// Returns the time in the name of a backup. `None`: the file is no scheduled backup of this cluster.
fn time_of(file: &Path, ending: &str) -> Option<Timestamp> {
    let time = file.filename()?.strip_prefix("tenure-")?.strip_suffix(ending)?;
    Offset::UTC.to_timestamp(DateTime::strptime(TIME_IN_NAME, time).ok()?).ok()
}

/// Stores a file, which gets its name only when it is whole.
async fn upload(store: &Arc<dyn ObjectStore>, name: &str, mut pieces: Pieces) -> anyhow::Result<()> {
    let mut file = BufWriter::new(Arc::clone(store), name.into()).with_max_concurrency(2);
    let written = async {
        while let Some(piece) = pieces.next().await? {
            file.put(piece.into()).await?;
        }
        anyhow::Ok(())
    };
    if let Err(error) = written.await {
        // A store that cannot delete the parts either has the same cause, which is reported.
        let _ = file.abort().await;
        return Err(error);
    }
    Ok(file.shutdown().await?)
}
