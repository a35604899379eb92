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
use jiff::Timestamp;
use parking_lot::Mutex;
use prometheus_client::{
    metrics::{counter::Counter, gauge::Gauge},
    registry::Registry,
};
use tokio::{sync::watch, time::timeout};
use tokio_util::sync::CancellationToken;

use super::{
    Backup, name,
    store::{Folder, describe, is_foreign_key, missing_region},
    upload::Unfinished,
};
use crate::{
    base::clock::Clock,
    cluster::consensus::Consensus,
    config::{BackupSettings, Operations},
    replica::applied::AppliedState,
    storage::{
        disk::{SharedDisk, run_blocking},
        identity::Identity,
    },
};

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
    /// The reason why this Raft leader's last attempt failed.
    failure: Arc<Mutex<Option<String>>>,
}

impl BackupMetrics {
    /// Returns the age of the newest scheduled backup that this replica knows of, in seconds.
    pub(crate) fn age(&self, now_ms: u64) -> Option<u64> {
        let taken =
            u64::try_from(self.last_success.get()).ok().filter(|taken| *taken > 0 && self.interval.get() > 0)?;
        Some((now_ms / 1_000).saturating_sub(taken))
    }

    pub(crate) fn failure(&self) -> Option<String> {
        self.failure.lock().clone()
    }

    pub(crate) fn register(&self, registry: &mut Registry) {
        let help = "Time between two scheduled backups; 0 if there is no schedule";
        registry.register("backup_interval_seconds", help, self.interval.clone());
        let help = "Time of the newest backup that this replica has seen as Raft leader, in seconds since 1970; else 0";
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
        let (mut known, mut unfinished) = (None, Arc::default());
        loop {
            let settings = operations.borrow_and_update().backup.clone();
            let target = settings.as_ref().map(|settings| settings.to.clone());
            if known != target {
                if let Some(advice) = target.as_ref().and_then(missing_region) {
                    tracing::warn!("{advice}");
                }
                (known, unfinished) = (target, Arc::default());
            }
            self.metrics.interval.set(settings.as_ref().map_or(0, |settings| settings.every.as_secs()));
            let leads = self.consensus.leadership().current().leading.is_some();
            let wait = match settings {
                Some(settings) if leads && self.state.progress().revision != 0 => {
                    self.attempt(settings, Arc::clone(&unfinished)).await
                }
                _ => {
                    *self.metrics.failure.lock() = None;
                    POLL_INTERVAL
                }
            };
            if let Ok(Err(_)) = timeout(wait, operations.changed()).await {
                return;
            }
        }
    }

    /// Takes a backup if one is due. Returns the time until the next attempt.
    async fn attempt(&self, settings: BackupSettings, unfinished: Arc<Unfinished>) -> Duration {
        let (this, its_settings, stopping) = (self.clone(), settings.clone(), CancellationToken::new());
        let _stop_when_dropped = stopping.clone().drop_guard();
        // Signing and encrypting megabytes would delay Raft or the clients, so an attempt has a thread of its own.
        let attempt = run_blocking(&*self.disk, move || {
            tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
                let work = stopping
                    .run_until_cancelled(timeout(ATTEMPT_TIMEOUT, this.back_up_if_due(&its_settings, &unfinished)));
                work.await.context("the replica is stopping")?.context("the store is too slow")?
            })
        });
        let result = attempt.await.unwrap_or_else(|lost| Err(lost.into())).map_err(|error| describe(&error));
        *self.metrics.failure.lock() = result.as_ref().err().map(|error| format!("{}: {error}", settings.to));
        result.unwrap_or_else(|error| {
            let retry_in = settings.every.min(RETRY_DELAY);
            let (to, advice) = (&settings.to, missing_region(&settings.to));
            tracing::error!(%to, error, advice, ?retry_in, "a scheduled backup has failed: check backup.to");
            self.metrics.failures.inc();
            retry_in
        })
    }

    async fn back_up_if_due(
        &self,
        settings: &BackupSettings,
        unfinished: &Arc<Unfinished>,
    ) -> anyhow::Result<Duration> {
        let (folder, escaped) = Folder::open(&settings.to, unfinished)?;
        let cluster_id = self.identity.cluster_id().context("there is no cluster")?;
        let now_ms = self.clock.wall_unix_ms();
        let now = Timestamp::from_millisecond(now_ms.try_into()?)?;
        let in_escaped = match &escaped {
            // The right to list is usually only for the folder as it is written.
            Some(escaped) => backups(escaped, &cluster_id, now).await.unwrap_or_else(|error| {
                let error = describe(&error);
                tracing::info!(folder = %escaped.path, error, "cannot look for backups of earlier versions");
                Vec::new()
            }),
            None => Vec::new(),
        };
        let escaped = escaped.as_ref().filter(|_| !in_escaped.is_empty());
        let (mut earlier, unlisted) = match backups(&folder, &cluster_id, now).await {
            Ok(listed) => (listed, None),
            Err(error) if is_foreign_key(&error) || escaped.is_some() => (Vec::new(), Some(error)),
            Err(error) => return Err(error),
        };
        earlier.extend(in_escaped);
        earlier.sort_by_key(|(time, ..)| *time);
        let own = Timestamp::from_second(self.metrics.last_success.get()).ok();
        let own = own.filter(|time| unlisted.is_some() && *time <= now);
        if let Some(newest) = earlier.last().map(|(time, ..)| *time).max(own) {
            self.metrics.last_success.set(newest.as_second());
            if let Some(left) = settings.every.checked_sub(now.duration_since(newest).unsigned_abs()) {
                return Ok(left);
            }
        }
        let name = name::format(now, &cluster_id);
        let (written, leases) = self.write(&folder, escaped, &name, &cluster_id, now_ms).await?;
        self.metrics.last_success.set(now.as_second());
        tracing::info!(to = %settings.to, name, leases, "backup written");
        let mut result = match unlisted {
            Some(error) if written.path == folder.path => Err(anyhow::anyhow!(
                "the new backup is written, but the old ones cannot be listed, so they were not deleted: {error}"
            )),
            _ => Ok(settings.every),
        };
        for (_, old, folder) in earlier.iter().rev().skip(settings.keep.saturating_sub(1)) {
            // One that cannot be deleted does not keep the others.
            let deleted = folder.delete(old).await;
            let deleted = deleted
                .with_context(|| format!("the new backup is written, but {}/{old} could not be deleted", folder.path));
            result = result.and_then(|wait| deleted.map(|()| wait));
        }
        result
    }

    /// Takes a backup. `escaped` is a folder that has backups of this cluster, and gets this one if `folder` refuses it.
    /// Returns the folder that has it, and its number of leases.
    async fn write<'a>(
        &self,
        folder: &'a Folder,
        escaped: Option<&'a Folder>,
        name: &str,
        cluster_id: &str,
        now_ms: u64,
    ) -> anyhow::Result<(&'a Folder, u64)> {
        let write = async |folder: &'a Folder| {
            let backup =
                Backup::take(&self.state, cluster_id, now_ms).context("the cluster has not been bootstrapped yet")?;
            let leases = backup.totals.leases;
            folder.upload(name, backup.into_pieces(&*self.disk, None)).await.map(|()| (folder, leases))
        };
        let Some(escaped) = escaped else { return write(folder).await };
        tracing::warn!(
            folder = %escaped.path,
            "an earlier version has written backups to this folder with an escaped name: they count towards backup.keep"
        );
        match write(folder).await {
            Ok(written) => Ok(written),
            Err(error) => {
                let error = describe(&error);
                let folder = &folder.path;
                tracing::warn!(%folder, error, "cannot write to this folder: trying the one with the escaped name");
                write(escaped).await
            }
        }
    }
}

/// Returns the times and the names of a cluster's scheduled backups in a folder.
async fn backups<'a>(
    folder: &'a Folder,
    cluster_id: &str,
    now: Timestamp,
) -> anyhow::Result<Vec<(Timestamp, String, &'a Folder)>> {
    let time_of = |name: &str| name::parse(name).filter(|(_, id)| *id == cluster_id).map(|(time, _)| time);
    let known = folder.names().await?.into_iter().filter_map(|name| Some((time_of(&name)?, name, folder)));
    // A backup from a wrong clock's future would put off all others, and then outlive them.
    Ok(known.filter(|(time, ..)| *time <= now).collect())
}
