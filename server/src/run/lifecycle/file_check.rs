//! Finds out whether the replica could start again, by reading its files as a start does.

use std::{path::Path, sync::Arc, time::Duration};

use anyhow::Context as _;
use futures::FutureExt as _;
use tenure_proto::peer::v1::FileReport;
use tokio::sync::Mutex;

use super::{Replica, ports::Certificates};
use crate::{
    api::{access::Access, peer_port::CheckFiles},
    base::clock::Clock,
    cluster::consensus::LeadershipWatch,
    config::{Config, ConfigFile, Settings},
    recovery::backup::BackupMetrics,
    storage::{
        disk::{SharedDisk, run_blocking},
        reload::{RejectedFiles, without_secrets},
    },
};

/// A result is reused for this many times as long as it took, so that callers cannot keep a core busy.
const REUSE_FACTOR: u32 = 20;
const MAX_REUSE: Duration = Duration::from_secs(5);
const MAX_MESSAGE_CHARS: usize = 1_000;

struct FileCheck {
    config: Config,
    access: Option<Access>,
    rejected: RejectedFiles,
    backups: BackupMetrics,
    leadership: LeadershipWatch,
    clock: Arc<dyn Clock>,
    disk: SharedDisk,
    /// The last result, and the clock reading until which it is reused. The lock allows one check at a time.
    last: Arc<Mutex<(Option<String>, Duration)>>,
}

impl Replica {
    /// Returns the check, or `None` if this replica reads no files.
    pub(super) fn file_check(&self) -> Option<CheckFiles> {
        if self.config.file.is_none() && self.access.is_none() && self.certificates.all().next().is_none() {
            return None;
        }
        let check = Arc::new(FileCheck {
            config: self.config.clone(),
            access: self.access.clone(),
            rejected: self.reloader.rejected.clone(),
            backups: self.backups.clone(),
            leadership: self.consensus.leadership(),
            clock: Arc::clone(&self.clock),
            disk: Arc::clone(&self.disk),
            last: Arc::default(),
        });
        Some(Arc::new(move || Arc::clone(&check).report().boxed()))
    }
}

impl FileCheck {
    async fn report(self: Arc<Self>) -> FileReport {
        let public = |text: String| without_secrets(&text).chars().take(MAX_MESSAGE_CHARS).collect::<String>();
        let rejected = self.rejected.list().into_iter().map(|error| public(error.message)).collect();
        FileReport {
            rejected,
            backup_age_seconds: self.backups.age(self.clock.wall_unix_ms()),
            backup_failure: self.backups.failure().map(public).unwrap_or_default(),
            restart_problem: self.restart_problem().await.map(public).unwrap_or_default(),
        }
    }

    async fn restart_problem(self: Arc<Self>) -> Option<String> {
        let mut last = Arc::clone(&self.last).lock_owned().await;
        let begun = self.now();
        if begun < last.1 {
            return last.0.clone();
        }
        // The task keeps the lock if its caller gives up, so a disk that hangs occupies only one thread.
        let checking = tokio::spawn(async move {
            let problem = self.rehearse().await.err().map(|error| format!("{error:#}"));
            let ended = self.now();
            *last = (problem.clone(), ended + (ended.saturating_sub(begun) * REUSE_FACTOR).min(MAX_REUSE));
            problem
        });
        checking.await.unwrap_or_else(|error| Some(format!("its files could not be checked: {error}")))
    }

    fn now(&self) -> Duration {
        Duration::from_nanos(self.clock.readings().monotonic_raw_ns)
    }

    async fn rehearse(&self) -> anyhow::Result<()> {
        let file = self.config.file.clone();
        let data_dir = self.config.data_dir.clone();
        let reading = run_blocking(&*self.disk, move || file.map_or(Ok(None), |file| next_settings(&file, &data_dir)));
        let config = reading.await??.map_or_else(|| self.config.clone(), |settings| settings.config);
        let node_id = self.config.node_id;
        anyhow::ensure!(config.node_id == node_id, "its configuration now has node_id = {}", config.node_id);
        let (has_kube, data_dir) = (config.front_proxy.is_some(), Some(&*self.config.data_dir));
        let certificates =
            Certificates::load(&config, has_kube, data_dir, &self.clock, &self.disk, Default::default()).await?;
        for tls in certificates.different() {
            self.leadership.current().nodes.keys().for_each(|member| tls.has_met(*member));
            tls.check_for_peers().context(tls.section())?;
            if let Some(fault) = tls.fault_of_certificate() {
                anyhow::bail!("{}: {fault}", tls.section());
            }
        }
        let Some(client) = config.security.client else { return Ok(()) };
        let present = self.access.clone();
        run_blocking(&*self.disk, move || Access::check_restart(&client, present.as_ref()))
            .await?
            .context("security.client")
    }
}

/// Reads the configuration that the next start would read. `None`: this process cannot judge it.
fn next_settings(file: &ConfigFile, data_dir: &Path) -> anyhow::Result<Option<Settings>> {
    // A container starts again from its image and its manifest, and not with the file that this process sees. A pipe
    // can be read only once.
    if std::process::id() == 1 || file.path.metadata().is_ok_and(|found| !found.is_file()) {
        return Ok(None);
    }
    // During an upgrade, the file may have keys that only the new binary knows.
    let is_binary_replaced = || std::env::current_exe().is_ok_and(|path| !path.exists());
    let settings = match Settings::load(&file.path) {
        Err(error) if error.message.starts_with("unknown key") && is_binary_replaced() => return Ok(None),
        settings => settings?,
    };
    let is_overridden = file.data_dir != data_dir;
    let next_dir = &settings.config.data_dir;
    anyhow::ensure!(
        is_overridden || next_dir == data_dir || next_dir.join("identity.json").exists(),
        "its configuration now has the data_dir {}, which contains no replica data",
        next_dir.display()
    );
    Ok(Some(settings))
}
