//! The guard's socket file: creates it, replaces a stale one, and removes it at the end.

use std::{
    fs::{self, DirBuilder},
    io,
    os::unix::fs::{DirBuilderExt as _, FileTypeExt as _, MetadataExt as _},
    path::{Path, PathBuf},
};

use rustix::{fs::Mode, process::umask};
use tokio::net::{UnixListener, UnixStream};

use crate::base::fail::Failed;

pub(super) struct Socket {
    pub(super) listener: UnixListener,
    path: PathBuf,
    id: String,
}

impl Socket {
    pub(super) async fn bind(path: &Path) -> Result<Self, Failed> {
        let failed = |error: io::Error| {
            Failed::Usage(format!("cannot listen on {}: {error}", path.display()))
                .hint("choose a path of at most 107 bytes, in a directory that this user can write to")
        };
        if let Some(directory) = path.parent() {
            DirBuilder::new().recursive(true).mode(0o700).create(directory).map_err(failed)?;
        }
        remove_if_stale(path).await?;
        let usual_mask = umask(Mode::from_raw_mode(0o177));
        let listener = UnixListener::bind(path);
        umask(usual_mask);
        Ok(Self { listener: listener.map_err(failed)?, path: path.to_owned(), id: id_of(path).map_err(failed)? })
    }

    /// Returns the device and the inode of the file.
    pub(super) fn id(&self) -> &str {
        &self.id
    }
}

impl Drop for Socket {
    fn drop(&mut self) {
        if id_of(&self.path).is_ok_and(|id| id == self.id) {
            let _ = fs::remove_file(&self.path);
        }
    }
}

fn id_of(path: &Path) -> io::Result<String> {
    fs::metadata(path).map(|file| format!("{}:{}", file.dev(), file.ino()))
}

/// Removes the socket of a guard that was killed. Any other file stays.
async fn remove_if_stale(path: &Path) -> Result<(), Failed> {
    let Ok(file) = fs::symlink_metadata(path) else { return Ok(()) };
    let shown = path.display();
    if !file.file_type().is_socket() {
        return Err(Failed::Usage(format!("{shown} exists and is not a socket")).hint("choose another path"));
    }
    match UnixStream::connect(path).await.map_err(|error| error.kind()) {
        Err(io::ErrorKind::ConnectionRefused) => fs::remove_file(path)
            .map_err(|error| Failed::Usage(format!("cannot remove the stale socket {shown}: {error}"))),
        Err(io::ErrorKind::PermissionDenied) => {
            Err(Failed::Usage(format!("{shown} belongs to another user")).hint("give each user's guard its own path"))
        }
        _ => Err(Failed::Usage(format!("another process is listening on {shown}"))
            .hint("one guard can serve many processes; stop it first, or choose another path")),
    }
}
