//! `tenured restore` and `tenured recover`: prepare a data directory from which its replica founds a new cluster, with
//! the leases of a backup, or with those of a cluster that has lost its majority.
//!
//! Both only leave a backup in the directory. The next start does the rest (`cluster/members/founding.rs`). Neither deletes
//! anything.

mod survivors;

use std::{
    fs::{self, File},
    io,
    path::Path,
};

use anyhow::{Context as _, ensure};
use tenure_lease::{Frozen, LeaseTable};
use tenure_proto::peer::v1::{BackupHead, Founding};

pub use self::survivors::Survivors;
use crate::{
    base::clock::{Clock as _, SystemClock},
    storage::{
        backup_file::{self, RESTORED, date},
        disk::{Disk as _, SystemDisk},
        identity,
    },
};

/// The name of the backup while the old content of the directory is being moved away.
const PENDING: &str = "restored.pending";
/// The parts of a data directory that belong to the old cluster.
const OLD_PARTS: [&str; 5] = ["history", "snapshots", "raft-log", "raft-log.synced", "identity.json"];

/// Verifies a backup from end to end, and describes it for people.
///
/// # Errors
/// The file cannot be read, is damaged, or is of a newer format.
pub fn check_backup(file: &Path) -> anyhow::Result<String> {
    backup_file::read(&SystemDisk, file).map(|(head, table)| describe(&head, &table))
}

fn describe(head: &BackupHead, table: &LeaseTable) -> String {
    let (totals, revision, taken) = (table.totals(), table.revision(), date(head.wall_unix_ms));
    format!(
        "{} leases, {} held; cluster {} at revision {revision}, taken {taken}",
        totals.leases, totals.held, head.cluster_id
    )
}

/// Prepares an empty data directory with a backup, and describes that backup for people.
///
/// # Errors
/// The backup cannot be used, the clock is behind it, or the directory is in use or belongs to a cluster. The directory
/// is as it was then.
pub fn restore(file: &Path, data_dir: &Path, no_quarantine: bool) -> anyhow::Result<String> {
    let (mut head, table) = backup_file::read(&SystemDisk, file)?;
    backup_file::counter_start(table.revision(), head.wall_unix_ms, SystemClock.wall_unix_ms())?;
    let shown = data_dir.display();
    fs::create_dir_all(data_dir).with_context(|| format!("cannot create the data directory {shown}"))?;
    let _lock = identity::lock(&SystemDisk, data_dir)?;
    ensure!(
        identity::inspect(data_dir).is_ok_and(|(_, is_member)| !is_member) && !is_prepared(data_dir),
        "the data directory {shown} is not empty, and a restore overwrites nothing: move it away, or name another one"
    );
    head.founding = Some(Founding { members: Vec::new(), no_quarantine });
    write_durably(data_dir, RESTORED, &head, &table.freeze())?;
    Ok(describe(&head, &table))
}

/// Tells whether a restore or a recovery has prepared the directory, and no replica has founded a cluster from it yet.
fn is_prepared(data_dir: &Path) -> bool {
    data_dir.join(PENDING).exists()
        || (data_dir.join(RESTORED).exists() && matches!(identity::membership(data_dir), Ok(None)))
}

/// Writes a backup that has its name only when all of it is on disk.
fn write_durably(data_dir: &Path, name: &str, head: &BackupHead, table: &Frozen) -> anyhow::Result<()> {
    let write = || -> io::Result<()> {
        let mut file = tempfile::NamedTempFile::new_in(data_dir)?;
        backup_file::write(&mut file, head, table)?;
        file.as_file().sync_all()?;
        file.persist(data_dir.join(name))?;
        // The directory may be new. If its parent cannot be opened, this process did not create it.
        drop(SystemDisk.sync_dir(&data_dir.join("..")));
        File::open(data_dir)?.sync_all()
    };
    write().with_context(|| format!("cannot write to {}", data_dir.display()))
}

/// Moves the data of the old cluster into a folder of its own, and gives the pending backup its name. After a crash, it
/// can be called again. The caller has locked the directory.
fn set_old_data_aside(data_dir: &Path, cluster_id: &str) -> io::Result<()> {
    let aside = data_dir.join(format!("before-recovery-{cluster_id}"));
    fs::create_dir_all(&aside)?;
    for part in OLD_PARTS.iter().filter(|part| data_dir.join(part).exists()) {
        fs::rename(data_dir.join(part), aside.join(part))?;
    }
    SystemDisk.sync_dir(&aside)?;
    SystemDisk.sync_dir(data_dir)?;
    fs::rename(data_dir.join(PENDING), data_dir.join(RESTORED))?;
    SystemDisk.sync_dir(data_dir)
}

/// Completes a recovery that was interrupted, if there is one. Blocks the thread.
pub(crate) fn complete_interrupted(data_dir: &Path) -> anyhow::Result<()> {
    let pending = data_dir.join(PENDING);
    if !pending.exists() {
        return Ok(());
    }
    let _lock = identity::lock(&SystemDisk, data_dir)?;
    let (head, _) = backup_file::read(&SystemDisk, &pending)?;
    set_old_data_aside(data_dir, &head.cluster_id).context("cannot complete the interrupted `tenured recover`")
}
