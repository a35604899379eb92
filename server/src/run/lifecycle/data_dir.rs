//! Opens the data directory of a replica.

use std::{collections::BTreeMap, path::Path, sync::Arc};

use anyhow::Context as _;
use bytes::Bytes;

use crate::{
    base::clock::Clock,
    cluster::consensus::{self, Member, Recovered},
    config::Config,
    recovery::prepare,
    replica::{applied, history::History},
    storage::{
        backup_file::Restored,
        disk::{SharedDisk, run_blocking},
        identity::Identity,
        wire::{entry::decode_entry, format::OLDEST_SERVED},
    },
};

/// A data directory that is locked, and whose snapshot is read. Its log and its history are still untouched.
pub(super) struct LockedDataDir {
    pub(super) identity: Identity,
    pub(super) table: tenure_lease::LeaseTable,
    pub(super) progress: applied::Progress,
    pub(super) recovered: Recovered,
    /// The members, if nothing in the directory has a cluster version that this build serves.
    pub(super) members_to_ask: Option<BTreeMap<u64, Member>>,
}

/// The content of a data directory, read and verified.
pub(super) struct OpenedDataDir {
    pub(super) locked: LockedDataDir,
    pub(super) history: Option<History>,
    pub(super) log: consensus::DiskLog,
    pub(super) restored: Option<Restored>,
}

impl LockedDataDir {
    pub(super) async fn read(config: &Config, disk: &SharedDisk, fresh_replica_id: uuid::Uuid) -> anyhow::Result<Self> {
        let node_id = config.node_id;
        in_data_dir(config, disk, move |disk, data_dir| {
            prepare::complete_interrupted(&*disk, data_dir)?;
            let identity = Identity::open(Arc::clone(&disk), data_dir, node_id, fresh_replica_id)?;
            let recovered = Recovered::open(&disk, data_dir)?;
            let (table, progress) = applied::restore(&recovered)?;
            let is_old = |entry: &Bytes| decode_entry(entry).is_ok_and(|(_, version)| version < OLDEST_SERVED);
            let members_to_ask = if identity.cluster_id().is_some() && table.version() < OLDEST_SERVED {
                // Opening the log reports any fault of it, with its remedy.
                consensus::members_of_old_log(&*disk, data_dir, &recovered, is_old).unwrap_or_default()
            } else {
                None
            };
            Ok(Self { identity, table, progress, recovered, members_to_ask })
        })
        .await
    }

    /// Opens the log and the history, which writes to both.
    pub(super) async fn open(
        self,
        config: &Config,
        disk: &SharedDisk,
        clock: Arc<dyn Clock>,
    ) -> anyhow::Result<OpenedDataDir> {
        let (keep_history, snapshot_log_bytes) = (config.history, config.snapshot_log_bytes);
        in_data_dir(config, disk, move |disk, data_dir| {
            let log = consensus::open_log(&disk, data_dir, &self.identity, &self.recovered, snapshot_log_bytes)?;
            let history = keep_history.then(|| History::open(data_dir)).transpose()?;
            let restored = Restored::find(disk, clock, data_dir)?;
            Ok(OpenedDataDir { locked: self, history, log, restored })
        })
        .await
    }
}

/// Runs work that blocks, and names the data directory in its errors.
async fn in_data_dir<T: Send + 'static>(
    config: &Config,
    disk: &SharedDisk,
    work: impl FnOnce(SharedDisk, &Path) -> anyhow::Result<T> + Send + 'static,
) -> anyhow::Result<T> {
    let (its_disk, data_dir) = (Arc::clone(disk), config.data_dir.clone());
    run_blocking(&**disk, move || work(its_disk, &data_dir))
        .await
        .context("reading the data directory")?
        .with_context(|| format!("data directory {}", config.data_dir.display()))
}
