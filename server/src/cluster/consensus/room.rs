//! The free space on the disk, which snapshots share with the log.
//!
//! **Invariant**: a snapshot never takes the last bytes. A replica goes on without a new snapshot, but not without its
//! log.

use std::{
    io::{self, Write},
    path::Path,
};

use super::snapshot::Snapshots;
use crate::storage::disk::{NewFile, run_blocking};

/// The number of bytes that a snapshot leaves to the log. On a disk with less than twice as many it leaves half,
/// because only a snapshot lets the log become shorter.
const RESERVED_BYTES: u64 = 16 << 20;

/// The state of the disk under the snapshots.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Room {
    /// The free space at the last look. `None`: it is not known.
    pub(crate) free_bytes: Option<u64>,
    /// The size of the newest snapshot.
    pub(crate) snapshot_bytes: u64,
    /// True if the last attempt to write a snapshot has failed.
    pub(crate) snapshot_fails: bool,
    is_measured_now: bool,
}

impl Snapshots {
    /// Looks at the free space, unless an earlier look still waits for the disk.
    pub(super) async fn measure_room(&self) {
        if std::mem::replace(&mut self.room.lock().is_measured_now, true) {
            return;
        }
        let this = self.clone();
        let measure = move || {
            let free_bytes = this.free_bytes();
            let mut room = this.room.lock();
            (room.free_bytes, room.is_measured_now) = (free_bytes, false);
        };
        // The work is lost only when the replica shuts down.
        let _ = run_blocking(&**self.disk(), measure).await;
    }

    /// Creates the file for a snapshot. A write to it fails if it would leave the log too little room.
    pub(super) fn create(&self, path: &Path) -> io::Result<Box<dyn NewFile>> {
        let reserved = RESERVED_BYTES.min(self.free_bytes().unwrap_or(0) / 2);
        Ok(Box::new(BoundedFile { file: self.disk().create(path)?, snapshots: self.clone(), reserved }))
    }
}

struct BoundedFile {
    file: Box<dyn NewFile>,
    snapshots: Snapshots,
    reserved: u64,
}

impl Write for BoundedFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let fits = || self.snapshots.free_bytes().is_none_or(|free| free >= self.reserved + bytes.len() as u64);
        if !fits() {
            // A start needs only the newest snapshot.
            self.snapshots.sweep(1);
            if !fits() {
                return Err(rustix::io::Errno::NOSPC.into());
            }
        }
        self.file.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

impl NewFile for BoundedFile {
    fn sync_all(&mut self) -> io::Result<()> {
        self.file.sync_all()
    }
}
