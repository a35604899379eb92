//! Uses the log without ever making the thread of Raft wait for the disk, and knows how the disk keeps up.
//!
//! Most calls of a [`Log`] only touch memory, and run at once. The others run in the pool. Syncs that pile up behind a
//! slow disk are merged, so the queue of the log's writer stays short, and the disk catches up with one sync.

use std::{collections::VecDeque, io, sync::Arc, time::Duration};

use openraft::{alias::InstantOf, async_runtime::Instant as _, type_config::TypeConfigExt as _};
use parking_lot::Mutex;
use tokio::sync::{Notify, SetOnce, oneshot};

use super::types::TypeConfig;
use crate::{
    base::{clock::Moment, telemetry::Durations},
    storage::{
        disk::{SharedDisk, run_blocking},
        log::{Flushed, Log},
    },
};

/// The number of syncs that the log's writer may have at once.
const MAX_RUNNING_SYNCS: usize = 2;
/// The age of a sync from which the disk counts as hung. The replica then takes no part in Raft until the sync ends.
const HUNG_AFTER: Duration = Duration::from_secs(5);

/// The state of the disk under the log.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SyncState {
    /// The index of the last entry that is on disk.
    pub(crate) durable_index: u64,
    /// The age of the oldest sync that has not ended, or zero.
    pub(crate) oldest: Duration,
    /// The time that the last sync took.
    pub(crate) last: Duration,
    /// The longer one of `oldest` and `last`, but `last` counts only for as long again as it took. So a disk that is slow
    /// shows that between two syncs too, and one that was slow once does not show it until the next write.
    pub(crate) recent: Duration,
}

impl SyncState {
    pub(super) fn is_hung(&self) -> bool {
        self.oldest >= HUNG_AFTER
    }
}

/// The log and its syncs. Cheap to clone.
#[derive(Clone)]
pub(super) struct LogAccess {
    /// The log, or `None` once it is closed.
    log: Arc<Mutex<Option<Box<dyn Log>>>>,
    syncs: Arc<Syncs>,
    disk: SharedDisk,
}

#[derive(Default)]
struct Syncs {
    queue: Mutex<SyncQueue>,
    ended: Notify,
    first_failure: SetOnce<String>,
    durations: Durations,
}

#[derive(Default)]
struct SyncQueue {
    /// The callers whose syncs have not ended, oldest first.
    waiting: VecDeque<(InstantOf<TypeConfig>, Flushed)>,
    /// The number of callers that have ever been answered.
    answered: usize,
    running: usize,
    /// True while a task waits to begin a sync for all callers so far.
    is_merging: bool,
    durable_index: u64,
    last: Duration,
    last_begun: Option<InstantOf<TypeConfig>>,
}

fn last_index(log: &dyn Log) -> u64 {
    let head = log.head();
    head.last.or(head.purged).map_or(0, |last| last.index)
}

impl LogAccess {
    pub(super) fn new(disk: SharedDisk, log: Box<dyn Log>) -> Self {
        let syncs = Syncs::default();
        syncs.queue.lock().durable_index = last_index(&*log);
        Self { log: Arc::new(Mutex::new(Some(log))), syncs: Arc::new(syncs), disk }
    }

    /// Runs an operation on the log: in the pool if it may block or another one does, and otherwise at once.
    pub(super) async fn with<T: Send + 'static>(
        &self,
        may_block: impl FnOnce(&mut dyn Log) -> bool + Send + Copy + 'static,
        operation: impl FnOnce(&mut dyn Log) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let closed = || io::Error::other("the log is closed");
        if let Some(mut log) = self.log.try_lock() {
            let log = log.as_deref_mut().ok_or_else(closed)?;
            if !may_block(log) {
                return operation(log);
            }
        }
        let log = Arc::clone(&self.log);
        let blocking = move || {
            let mut log = log.lock();
            let log = log.as_deref_mut().ok_or_else(closed)?;
            // The log counts the writes that are announced, and may not have heard of this one.
            may_block(log);
            operation(log)
        };
        run_blocking(&*self.disk, blocking).await?
    }

    /// Syncs everything written so far, and then calls `done`. Callers are answered in order.
    pub(super) fn flush(&self, done: impl FnOnce(io::Result<()>) + Send + 'static) {
        let has_room = {
            let mut queue = self.syncs.queue.lock();
            queue.waiting.push_back((TypeConfig::now(), Box::new(done)));
            if queue.is_merging {
                return;
            }
            queue.running < MAX_RUNNING_SYNCS
        };
        if has_room && let Some(mut log) = self.log.try_lock() {
            return self.syncs.begin(log.as_mut());
        }
        self.syncs.queue.lock().is_merging = true;
        let Self { log, syncs, disk } = self.clone();
        tokio::spawn(async move {
            while syncs.queue.lock().running >= MAX_RUNNING_SYNCS {
                syncs.ended.notified().await;
            }
            disk.offload(Box::new(move || syncs.begin(log.lock().as_mut())));
        });
    }

    /// Waits until everything written so far is on disk.
    pub(super) async fn synced(&self) -> io::Result<()> {
        let (done, wait) = oneshot::channel();
        // A caller that has gone away needs no answer.
        self.flush(move |result| drop(done.send(result)));
        wait.await.map_err(|_| io::Error::other("the log's writer has stopped"))?
    }

    /// Resolves with the reason when a sync has failed.
    pub(super) async fn failed(&self) -> String {
        self.syncs.first_failure.wait().await.clone()
    }

    pub(super) fn state(&self) -> SyncState {
        let queue = self.syncs.queue.lock();
        let oldest = queue.waiting.front().map(|(since, _)| since.elapsed()).unwrap_or_default();
        let is_last_recent = queue.last_begun.is_some_and(|begun| begun.elapsed() < 2 * queue.last);
        let recent = if is_last_recent { oldest.max(queue.last) } else { oldest };
        SyncState { durable_index: queue.durable_index, oldest, last: queue.last, recent }
    }

    /// Returns the durations of the syncs since the log was opened.
    pub(super) fn durations(&self) -> &Durations {
        &self.syncs.durations
    }

    /// See [`Log::writer_failure`].
    pub(super) async fn writer_failure(&self) -> Option<io::Error> {
        self.with(|_| true, |log| Ok(log.writer_failure())).await.ok()?
    }

    /// Writes out pending data and closes the files. Later calls fail.
    pub(super) async fn close(&self) {
        let log = Arc::clone(&self.log);
        // Dropping the log writes and fsyncs pending data, and joins the writer thread.
        if let Err(error) = run_blocking(&*self.disk, move || drop(log.lock().take())).await {
            tracing::error!(%error, "closing the log panicked");
        }
    }
}

impl Syncs {
    /// Begins one sync for all callers that wait.
    fn begin(self: &Arc<Self>, log: Option<&mut Box<dyn Log>>) {
        let callers = {
            let mut queue = self.queue.lock();
            queue.running += 1;
            queue.is_merging = false;
            queue.answered + queue.waiting.len()
        };
        let Some(log) = log else { return self.end(callers, &Err(io::Error::other("the log is closed"))) };
        let (this, index, begun) = (Arc::clone(self), last_index(&**log), Moment::now());
        let ended = move |result: io::Result<()>| {
            this.durations.ended(begun);
            this.end(callers, &result.map(|()| index));
        };
        if let Err(error) = log.flush(Box::new(ended)) {
            self.end(callers, &Err(error));
        }
    }

    /// Answers the callers up to this number. The result is the index of the last entry that the sync has covered.
    fn end(&self, callers: usize, result: &io::Result<u64>) {
        let mut queue = self.queue.lock();
        // A sync that fails to begin may end twice.
        queue.running = queue.running.saturating_sub(1);
        let count = callers.saturating_sub(queue.answered);
        let answered: Vec<_> = queue.waiting.drain(..count).collect();
        queue.answered += count;
        if let (Ok(index), Some((since, _))) = (result, answered.last()) {
            (queue.durable_index, queue.last) = (*index, since.elapsed());
            queue.last_begun = Some(*since);
        }
        drop(queue);
        self.ended.notify_one();
        if let Err(error) = result {
            let _ = self.first_failure.set(error.to_string());
        }
        for (_, done) in answered {
            done(result.as_ref().map(drop).map_err(|error| io::Error::new(error.kind(), error.to_string())));
        }
    }
}
