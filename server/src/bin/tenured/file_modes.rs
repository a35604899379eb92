//! Keeps the data of replicas private to the user that runs them. The log holds every lease with the data that its
//! holder attached, and whoever can write to it can change what the cluster remembers.

use std::{fs, os::unix::fs::PermissionsExt as _, path::Path};

use rustix::{fs::Mode, process::umask};

/// Makes all files that this process creates from now on accessible to its user alone: directories get the mode 0700
/// and files 0600. This holds for the whole process, because the log and the history create files themselves.
pub(crate) fn restrict_new_files() {
    umask(Mode::RWXG | Mode::RWXO);
}

/// Logs a warning if other users can access the data directory. Such a directory is not refused: an operator may have
/// chosen its mode, or a volume may come with it, and that must not keep a replica from its cluster. A directory that
/// does not exist yet is created with the right mode.
pub(crate) fn warn_if_accessible_to_others(data_dir: &Path) {
    let Ok(found) = fs::metadata(data_dir) else { return };
    let mode = found.permissions().mode() & 0o7777;
    if mode & 0o077 != 0 {
        let mode = format!("{mode:04o}");
        tracing::warn!(
            mode,
            "other users of this machine can access the data directory, which holds all leases; to prevent that, run: chmod 700 {}",
            data_dir.display()
        );
    }
}
