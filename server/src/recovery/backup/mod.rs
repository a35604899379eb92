//! Takes backups of the lease table while the replica serves: for a caller, and by a schedule.

mod name;
mod schedule;
mod source;
mod store;
mod upload;

use std::io::{self, Write};

use tenure_lease::{Frozen, Totals};
use tenure_proto::peer::v1::{BackupHead, LogId};
use tokio::sync::{OwnedSemaphorePermit, mpsc};

pub(crate) use self::schedule::{BackupMetrics, Schedule};
pub use self::source::Source;
use crate::{
    replica::applied::AppliedState,
    storage::{backup_file, disk::Disk},
};

/// The largest size of one piece of a backup.
const PIECE_BYTES: usize = 64 << 10;

/// The lease table at one moment. It shares its memory with the table that goes on changing.
pub(crate) struct Backup {
    pub(crate) head: BackupHead,
    pub(crate) table: Frozen,
    pub(crate) totals: Totals,
}

impl Backup {
    /// Copies the table. `None`: the replica has not applied the founding of its cluster yet.
    pub(crate) fn take(state: &AppliedState, cluster_id: &str, wall_unix_ms: u64) -> Option<Self> {
        let table = state.table.read();
        let applied = state.progress();
        let head = BackupHead {
            cluster_id: cluster_id.to_owned(),
            last_log_id: Some(LogId { term: applied.leader.term, node: applied.leader.node, index: applied.index }),
            wall_unix_ms,
            version: env!("CARGO_PKG_VERSION").to_owned(),
            founding: None,
        };
        table.is_bootstrapped().then(|| Self { head, table: table.freeze(), totals: table.totals() })
    }

    /// Writes the file on another thread, no faster than its pieces are taken. The thread keeps `permit` while it
    /// works, which may be a while longer than anybody waits for it.
    pub(crate) fn into_pieces(self, disk: &dyn Disk, permit: Option<OwnedSemaphorePermit>) -> Pieces {
        let (tx, rx) = mpsc::channel(4);
        disk.offload(Box::new(move || {
            let mut out = PieceWriter(tx);
            let written = backup_file::write(&mut out, &self.head, &self.table);
            drop((self, permit));
            if written.is_ok() {
                // Nobody needs the mark of the end if the receiver is gone.
                let _ = out.0.blocking_send(None);
            }
        }));
        Pieces(rx)
    }
}

/// The bytes of a backup file. Dropping this ends the thread that writes them.
pub(crate) struct Pieces(mpsc::Receiver<Option<Vec<u8>>>);

impl Pieces {
    /// Returns the next piece, or `None` once the file is whole.
    pub(crate) async fn next(&mut self) -> io::Result<Option<Vec<u8>>> {
        self.0.recv().await.ok_or_else(|| io::Error::other("the backup was not written completely"))
    }
}

struct PieceWriter(mpsc::Sender<Option<Vec<u8>>>);

impl Write for PieceWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let piece = &bytes[..bytes.len().min(PIECE_BYTES)];
        self.0.blocking_send(Some(piece.to_vec())).map_err(|_| io::ErrorKind::BrokenPipe)?;
        Ok(piece.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
