//! The disk behind a trait: files, the Raft log, and the execution of blocking work. [`SystemDisk`] is the machine's
//! disk; the simulator has one that loses unsynced data.
//!
//! This module decides nothing. `identity` and `consensus` decide what is written, in which order, and when it counts.
//! The history uses sled, which does not go through this trait.

use std::{
    any::Any,
    fmt,
    fs::{self, File},
    io::{self, Read, Write},
    path::{Path, PathBuf},
    sync::Arc,
};

use anyhow::Context as _;
use tokio::sync::oneshot;

use crate::storage::log;
pub use crate::storage::log::{
    Expected, Flushed, Journal, Log, LogHead, LogPosition, Mark, MarkedLog, Marks, OpenedLog, Record, SavedVote,
};

/// The operations of a disk. All calls block, except [`Disk::offload`].
pub trait Disk: Send + Sync + fmt::Debug + 'static {
    /// Runs work that would hold up the runtime, because it uses this disk or takes long. A runtime that shuts down may
    /// leave it undone.
    fn offload(&self, work: Box<dyn FnOnce() + Send>);

    /// Creates a directory and its missing parents.
    ///
    /// # Errors
    /// The error of the file system, as in all methods below.
    fn create_dir_all(&self, dir: &Path) -> io::Result<()>;

    /// Makes the names in a directory durable. File contents are synced by [`NewFile::sync_all`].
    fn sync_dir(&self, dir: &Path) -> io::Result<()>;

    /// Lists the content of a directory, in any order.
    fn list(&self, dir: &Path) -> io::Result<Vec<PathBuf>>;

    /// Opens a file to read it from its beginning.
    fn open(&self, path: &Path) -> io::Result<Box<dyn Read + Send>>;

    /// Returns the length of a file in bytes.
    fn size(&self, path: &Path) -> io::Result<u64>;

    /// Returns the number of bytes that can still be written to a directory. `None`: that is not known.
    fn free_bytes(&self, _dir: &Path) -> Option<u64> {
        None
    }

    /// Creates a file, or empties an existing one.
    fn create(&self, path: &Path) -> io::Result<Box<dyn NewFile>>;

    /// Renames a file atomically. The new name is durable only after [`Disk::sync_dir`].
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;

    /// Removes a file.
    fn remove(&self, path: &Path) -> io::Result<()>;

    /// Locks a file until the returned value is dropped. A missing file is created. The error
    /// [`io::ErrorKind::WouldBlock`] means that another process has the lock.
    fn lock(&self, path: &Path) -> io::Result<Box<dyn Any + Send>>;

    /// Opens the Raft log in a directory after checking all of it.
    ///
    /// # Errors
    /// The log is damaged, or does not agree with `expected`. The message says what an operator can do.
    fn open_log(&self, dir: &Path, expected: Expected) -> anyhow::Result<OpenedLog>;

    /// Passes the entries after the snapshot to `each`, until it returns `false`. No replica may be using the data
    /// directory.
    fn read_log(&self, data_dir: &Path, expected: Expected, each: &mut EntryVisitor<'_>) -> anyhow::Result<()>;
    /// Does the same as [`Disk::read_log`] without verifying the log. It ends at a record that cannot be read, and may
    /// include entries that were later truncated.
    fn skim_log(
        &self,
        data_dir: &Path,
        snapshot_index: Option<u64>,
        each: &mut EntryVisitor<'_>,
    ) -> anyhow::Result<()> {
        self.read_log(data_dir, Expected { snapshot_index, ..Expected::default() }, each)
    }
}

/// A function that receives log entries, and returns `false` to stop.
pub type EntryVisitor<'a> = dyn FnMut(LogPosition, Record) -> io::Result<bool> + 'a;

/// A disk as `run` takes it.
pub type SharedDisk = Arc<dyn Disk>;

/// A file that is being written.
pub trait NewFile: Write + Send {
    /// Makes the content of the file durable.
    ///
    /// # Errors
    /// The error of fsync, after which nothing is known about the written data.
    fn sync_all(&mut self) -> io::Result<()>;
}

/// The number of bytes of a large file that may be unsynced at a time. On a journaling file system, every fsync waits
/// for all unsynced data, and the log's fsyncs matter most.
const MAX_UNSYNCED_BYTES: usize = 4 << 20;

/// A large file that is synced while it is written.
pub(crate) struct SyncingWriter {
    file: Box<dyn NewFile>,
    unsynced: usize,
}

impl SyncingWriter {
    pub(crate) fn new(file: Box<dyn NewFile>) -> Self {
        Self { file, unsynced: 0 }
    }
}

impl Write for SyncingWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = self.file.write(bytes)?;
        self.unsynced += written;
        if self.unsynced >= MAX_UNSYNCED_BYTES {
            self.sync_all()?;
        }
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

impl NewFile for SyncingWriter {
    fn sync_all(&mut self) -> io::Result<()> {
        self.unsynced = 0;
        self.file.sync_all()
    }
}

/// An error for blocking work that panicked, or that the runtime dropped on shutdown.
#[derive(Clone, Copy, Debug, thiserror::Error)]
#[error("the work was not finished")]
pub(crate) struct BlockingWorkLost;

impl From<BlockingWorkLost> for io::Error {
    fn from(error: BlockingWorkLost) -> Self {
        Self::other(error)
    }
}

/// Runs work through [`Disk::offload`] and waits for its result. Work that has begun goes on if the caller stops
/// waiting.
pub(crate) async fn run_blocking<T: Send + 'static>(
    disk: &dyn Disk,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, BlockingWorkLost> {
    let (tx, rx) = oneshot::channel();
    // A caller that stopped waiting needs no result.
    disk.offload(Box::new(move || drop(tx.send(work()))));
    rx.await.map_err(|_| BlockingWorkLost)
}

/// The machine's file system and threads.
#[derive(Clone, Copy, Debug, Default)]
pub struct SystemDisk;

impl SystemDisk {
    /// Returns the disk as `run` takes it.
    #[must_use]
    pub fn shared() -> SharedDisk {
        Arc::new(Self)
    }
}

impl Disk for SystemDisk {
    fn offload(&self, work: Box<dyn FnOnce() + Send>) {
        drop(tokio::task::spawn_blocking(work));
    }

    fn create_dir_all(&self, dir: &Path) -> io::Result<()> {
        fs::create_dir_all(dir)
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        File::open(dir)?.sync_all()
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<PathBuf>> {
        fs::read_dir(dir)?.map(|entry| Ok(entry?.path())).collect()
    }

    fn open(&self, path: &Path) -> io::Result<Box<dyn Read + Send>> {
        Ok(Box::new(File::open(path)?))
    }

    fn size(&self, path: &Path) -> io::Result<u64> {
        Ok(fs::metadata(path)?.len())
    }

    fn free_bytes(&self, dir: &Path) -> Option<u64> {
        // File systems without a limit report no blocks at all.
        let space = rustix::fs::statvfs(dir).ok().filter(|space| space.f_blocks != 0)?;
        Some(space.f_bavail.saturating_mul(space.f_frsize))
    }

    fn create(&self, path: &Path) -> io::Result<Box<dyn NewFile>> {
        Ok(Box::new(File::create(path)?))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::rename(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        fs::remove_file(path)
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn Any + Send>> {
        let file = File::options().create(true).truncate(false).write(true).open(path)?;
        file.try_lock()?;
        Ok(Box::new(file))
    }

    fn open_log(&self, dir: &Path, expected: Expected) -> anyhow::Result<OpenedLog> {
        log::open(dir, expected)
    }

    /// Opening a log writes to it, so this reads a copy.
    fn read_log(&self, data_dir: &Path, expected: Expected, each: &mut EntryVisitor<'_>) -> anyhow::Result<()> {
        log::inspect(data_dir, expected.member, expected.snapshot_index)?;
        let copy =
            log::copy(data_dir).context("cannot copy the log to a temporary directory; TMPDIR chooses another one")?;
        let log = log::open(&copy.path().join(log::DIR), expected)?.log;
        Ok(log.read(expected.snapshot_index.map_or(0, |index| index + 1), u64::MAX, each)?)
    }

    fn skim_log(
        &self,
        data_dir: &Path,
        snapshot_index: Option<u64>,
        each: &mut EntryVisitor<'_>,
    ) -> anyhow::Result<()> {
        Ok(log::check::skim(&data_dir.join(log::DIR), snapshot_index, each)?)
    }
}

impl NewFile for File {
    fn sync_all(&mut self) -> io::Result<()> {
        Self::sync_all(self)
    }
}
