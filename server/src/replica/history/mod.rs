//! The full history of holds, kept in sled. It never delays the application of log entries.
//!
//! Nothing that was promised rests on sled. Records may be lost in a power failure, and an answer then says since when
//! it is complete. Only the thread `tenure-history` touches sled. Apply puts messages into a bounded queue and goes on;
//! when the queue is full, messages are dropped, and everything up to the last of them counts as incomplete.

mod recorder;
mod store;
#[cfg(test)]
mod tests;

use std::{
    fs, panic,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
        mpsc::{SyncSender, TrySendError, sync_channel},
    },
    thread::{JoinHandle, Thread},
    time::Duration,
};

use anyhow::{Context, anyhow};
use parking_lot::Mutex;
use tenure_lease::{Applied, LeaseTable};
use tokio::sync::{Semaphore, oneshot};

use crate::replica::{applied::OnApplied, endings::Endings};
use recorder::Recorder;
use store::Store;
#[cfg(feature = "fuzzing")]
pub(crate) use store::reencode;
pub(crate) use store::{Reader, RecordedHold};

/// The number of messages that may wait between apply and the recorder. Each has the holds that one entry ended.
const QUEUE_MESSAGES: usize = 4_096;
/// The time after which a query tries again to enter a full queue.
const RETRY_DELAY: Duration = Duration::from_millis(5);
/// The number of queries for a time range that may be in the queue. Each can take a few hundred milliseconds.
const MAX_SCANS: usize = 2;
/// The niceness of the history's thread. While all threads want more processor time than there is, it gets a tenth of
/// what a thread of clients or of Raft gets.
const NICENESS: i32 = 10;

/// A handle to the history of a replica. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct History {
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    queue: SyncSender<Message>,
    progress: Arc<ApplyProgress>,
    recorder: Mutex<Option<JoinHandle<()>>>,
    /// The recorder's thread, which may be waiting for more messages.
    thread: Thread,
    scans: Arc<Semaphore>,
}

/// The progress of apply, which the recorder reads without a message.
#[derive(Debug, Default)]
struct ApplyProgress {
    /// Every hold that ended up to this revision is in the queue, or was dropped.
    through: AtomicU64,
    /// A hold that ended up to this revision was dropped.
    dropped: AtomicU64,
    /// The number of databases that were set aside as damaged.
    resets: AtomicU64,
}

/// A read of the database, which runs on the history's thread. It gets an error if the database is not open, and
/// returns the damage that it has found.
type Query = Box<dyn FnOnce(anyhow::Result<Reader<'_>>) -> Option<anyhow::Error> + Send>;

enum Message {
    /// The holds that one entry ended, and its late reports.
    Ended(Endings),
    /// The table is at this revision, and the recorder did not learn of the changes before it: the table came from a
    /// snapshot, or the replica has just started.
    Jumped(u64),
    Query(Query),
    Close,
}

impl History {
    /// Opens `<data_dir>/history` and starts its thread. A damaged database is set aside and replaced by an empty one,
    /// which leaves a gap. While the disk does not let the database be opened, holds that end are missing from it. This
    /// blocks, so it is not for a runtime worker.
    ///
    /// Call [`OnApplied::replaced`] with the first table before the first entry is applied.
    pub(crate) fn open(data_dir: &Path) -> anyhow::Result<Self> {
        let dir = data_dir.join("history");
        let (queue, messages) = sync_channel(QUEUE_MESSAGES);
        let progress = Arc::new(ApplyProgress::default());
        let recorder = Recorder::open(dir, messages, progress.clone());
        let record = move || {
            // On a busy machine renewals come first. Linux sets a priority for one thread, and the threads that it
            // starts inherit it. If that is refused, the history competes on equal terms. Other systems would lower
            // the priority of the whole process.
            if cfg!(target_os = "linux") {
                let _ = rustix::process::setpriority_process(None, NICENESS);
            }
            recorder.run();
        };
        let thread = std::thread::Builder::new()
            .name("tenure-history".into())
            .spawn(record)
            .context("cannot start the history's thread")?;
        let scans = Arc::new(Semaphore::new(MAX_SCANS));
        let shared =
            Shared { queue, progress, scans, thread: thread.thread().clone(), recorder: Mutex::new(Some(thread)) };
        Ok(Self { shared: Arc::new(shared) })
    }

    /// Returns the number of databases that this process has set aside as damaged.
    pub(crate) fn resets(&self) -> u64 {
        self.shared.progress.resets.load(Ordering::Relaxed)
    }

    /// Runs a read that may examine many holds. Only a few of them wait in the queue, so that recording keeps up.
    pub(crate) async fn scan<T: Send + 'static>(
        &self,
        read: impl FnOnce(&mut Reader<'_>) -> anyhow::Result<T> + Send + 'static,
    ) -> anyhow::Result<T> {
        let permit = Arc::clone(&self.shared.scans).acquire_owned().await?;
        let read_with_permit = move |reader: &mut Reader<'_>| {
            let _permit = permit;
            read(reader)
        };
        self.read(read_with_permit).await
    }

    /// Runs a read on the history's thread. It sees every entry that was applied before the call.
    pub(crate) async fn read<T: Send + 'static>(
        &self,
        read: impl FnOnce(&mut Reader<'_>) -> anyhow::Result<T> + Send + 'static,
    ) -> anyhow::Result<T> {
        let (answer, answered) = oneshot::channel();
        let mut query = Message::Query(Box::new(move |reader| {
            // The caller may have gone away.
            if answer.is_closed() {
                return None;
            }
            let result = reader.and_then(|mut reader| store::catch_panic(|| read(&mut reader)));
            let damage = result.as_ref().err().filter(|error| store::is_corruption(error));
            let damage = damage.map(|error| anyhow!("{error:#}"));
            let _ = answer.send(result);
            damage
        }));
        loop {
            match self.shared.queue.try_send(query) {
                Ok(()) => break,
                Err(TrySendError::Full(again)) => query = again,
                Err(TrySendError::Disconnected(_)) => anyhow::bail!("the history is closed"),
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
        self.shared.thread.unpark();
        answered.await.context("the history is closed")?
    }

    /// Records what is in the queue and closes the database. This blocks until all is on disk, so it is not for a
    /// runtime worker.
    pub(crate) fn close(&self) {
        if let Some(thread) = self.shared.recorder.lock().take() {
            // This fails only when the thread has ended, and then there is nothing to record.
            let _ = self.shared.queue.send(Message::Close);
            self.shared.thread.unpark();
            if thread.join().is_err() {
                tracing::error!("the history's thread panicked");
            }
        }
    }

    fn send(&self, message: Message, revision: u64) {
        if self.shared.queue.try_send(message).is_err() {
            self.shared.progress.dropped.fetch_max(revision, Ordering::Release);
        }
        // This comes after the message, so a recorder that reads it finds the message in the queue.
        self.shared.progress.through.fetch_max(revision, Ordering::Release);
    }
}

/// Describes how much the history of a data directory holds. Opening sled changes its files, so this reads a copy.
/// Blocking.
pub(crate) fn inspect(data_dir: &Path) -> anyhow::Result<String> {
    let dir = data_dir.join("history");
    if !dir.is_dir() {
        return Ok("none is kept".into());
    }
    let copy = tempfile::tempdir().context("cannot create a temporary folder for a copy of the history")?;
    let copy = copy.path();
    let look = || {
        copy_dir(&dir, copy)
            .with_context(|| format!("cannot copy {}", dir.display()))
            .and_then(|()| Store::open(copy)?.verify())
    };
    // sled 0.34 panics on some damage instead of reporting it.
    let looked =
        panic::catch_unwind(look).unwrap_or_else(|_| Err(anyhow!("sled panicked while reading {}", dir.display())));
    let (holds, complete_since) = looked?;
    Ok(format!("{holds} holds, complete since change {complete_since}"))
}

fn copy_dir(from: &Path, to: &Path) -> std::io::Result<()> {
    std::fs::create_dir_all(to)?;
    for entry in std::fs::read_dir(from)? {
        let entry = entry?;
        let target = to.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            copy_dir(&entry.path(), &target)?;
        } else {
            std::fs::copy(entry.path(), target)?;
        }
    }
    Ok(())
}

impl OnApplied for History {
    fn applied(&self, table: &LeaseTable, _: &Applied, endings: &Endings) {
        if endings.ended.is_empty() {
            self.shared.progress.through.fetch_max(table.revision(), Ordering::Release);
            if !endings.late_reports.is_empty() {
                // A report that finds no room is lost, but leaves no gap among the holds.
                let _ = self.shared.queue.try_send(Message::Ended(endings.clone()));
            }
        } else {
            self.send(Message::Ended(endings.clone()), table.revision());
        }
    }

    fn replaced(&self, table: &LeaseTable) {
        self.send(Message::Jumped(table.revision()), table.revision());
    }
}

fn set_aside(dir: &Path) -> anyhow::Result<PathBuf> {
    for n in 1..1_000 {
        let aside = dir.with_file_name(format!("history.damaged-{n}"));
        if !aside.exists() {
            fs::rename(dir, &aside)
                .with_context(|| format!("cannot set the damaged history {} aside", dir.display()))?;
            return Ok(aside);
        }
    }
    anyhow::bail!("there are too many damaged histories beside {}: remove them", dir.display())
}
