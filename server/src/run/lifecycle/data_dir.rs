//! Opens the data directory of a replica.

use std::sync::Arc;

use anyhow::Context as _;

use crate::{
    base::clock::Clock,
    cluster::consensus::{self, Recovered},
    config::Config,
    recovery::prepare,
    replica::{applied, history::History},
    storage::{
        backup_file::Restored,
        disk::{SharedDisk, run_blocking},
        identity::Identity,
    },
};

/// The content of a data directory, read and verified.
pub(super) struct OpenedDataDir {
    pub(super) identity: Identity,
    pub(super) history: Option<History>,
    pub(super) table: tenure_lease::LeaseTable,
    pub(super) progress: applied::Progress,
    pub(super) recovered: Recovered,
    pub(super) log: consensus::DiskLog,
    pub(super) restored: Option<Restored>,
}

impl OpenedDataDir {
    pub(super) async fn open(
        config: &Config,
        disk: &SharedDisk,
        clock: Arc<dyn Clock>,
        fresh_replica_id: uuid::Uuid,
    ) -> anyhow::Result<Self> {
        let (data_dir, node_id, keep_history, snapshot_log_bytes) =
            (config.data_dir.clone(), config.node_id, config.history, config.snapshot_log_bytes);
        let its_disk = Arc::clone(disk);
        let opening = run_blocking(&**disk, move || {
            prepare::complete_interrupted(&*its_disk, &data_dir)?;
            let identity = Identity::open(Arc::clone(&its_disk), &data_dir, node_id, fresh_replica_id)?;
            let recovered = Recovered::open(&its_disk, &data_dir)?;
            let (table, progress) = applied::restore(&recovered)?;
            let log = consensus::open_log(&its_disk, &data_dir, &identity, &recovered, snapshot_log_bytes)?;
            let history = keep_history.then(|| History::open(&data_dir)).transpose()?;
            let restored = Restored::find(its_disk, clock, &data_dir)?;
            anyhow::Ok(Self { identity, history, table, progress, recovered, log, restored })
        });
        opening
            .await
            .context("reading the data directory")?
            .with_context(|| format!("data directory {}", config.data_dir.display()))
    }
}
