//! The state machine of openraft: passes committed entries to the replicated state, and takes snapshots of it. Nothing
//! else writes to the applied state.
//!
//! An entry that cannot be decoded stops the replica. Skipping it would make this replica's state differ from the
//! others' for ever.

use std::{
    io::{self, Read, Write},
    sync::Arc,
};

use bytes::Bytes;
use futures::{Stream, TryStreamExt as _};
use openraft::{
    EntryPayload, OptionalSend, RaftSnapshotBuilder,
    entry::RaftEntry as _,
    storage::{EntryResponder, RaftStateMachine},
};
use parking_lot::Mutex;
use tenure_lease::{Outcome, RaftLeaderId};
use tokio::sync::watch;

use super::{
    outgoing::FlushSignal,
    snapshot::{Snapshot, SnapshotFile, Snapshots},
    types::{LogId, Outcomes, SnapshotMeta, StoredMembership, TypeConfig, core_leader},
};
use crate::{base::failpoint, storage::disk::run_blocking};

/// A function that writes out a frozen state. It runs on a blocking thread.
pub(crate) type SnapshotWriter = Box<dyn FnOnce(&mut dyn Write) -> io::Result<()> + Send + Sync>;

/// The effects of applying one entry.
#[derive(Debug, Default)]
pub(crate) struct Effects {
    /// The outcomes of the entry's commands, in order.
    pub(crate) outcomes: Vec<Outcome>,
    /// True if a caller at another replica may wait for this entry without waiting for an outcome.
    pub(crate) awaited: bool,
}

/// The replicated state, as consensus sees it.
pub(crate) trait Replicated: Send + Sync + 'static {
    /// Applies a committed entry. `None` stands for an entry without commands: a blank one, or a membership. An error
    /// stops the replica.
    fn apply(&self, index: u64, committed_by: RaftLeaderId, entry: Option<&Bytes>) -> io::Result<Effects>;
    /// Captures the present state at little cost. Later entries do not change the captured state.
    fn freeze(&self) -> SnapshotWriter;
    /// Replaces the state by one that a [`SnapshotWriter`] wrote. Blocks the thread.
    fn replace(&self, index: u64, leader: RaftLeaderId, body: &mut dyn Read) -> io::Result<()>;
}

/// openraft with the types of this crate.
pub(crate) type Raft = openraft::Raft<TypeConfig, StateMachine>;

/// The adapter between openraft and [`Replicated`].
pub(crate) struct StateMachine {
    state: Arc<dyn Replicated>,
    last: Option<LogId>,
    /// The newest membership that was applied. It is committed, unlike a newer one in the log.
    membership: watch::Sender<StoredMembership>,
    snapshots: Snapshots,
    /// The newest verified snapshot, shared with the task that builds the next one.
    newest: Arc<Mutex<Option<SnapshotFile>>>,
    flush: FlushSignal,
    /// The leader id of the last applied entry. Receivers are notified only when it changes.
    applied_leader: watch::Sender<RaftLeaderId>,
}

impl StateMachine {
    /// Wraps `state`, which must hold the content of `newest`.
    pub(crate) fn new(
        state: Arc<dyn Replicated>,
        snapshots: Snapshots,
        newest: Option<SnapshotFile>,
        flush: FlushSignal,
    ) -> Self {
        let meta = newest.as_ref().map(|file| file.meta.clone()).unwrap_or_default();
        Self {
            state,
            applied_leader: watch::Sender::new(meta.last_log_id.as_ref().map(core_leader).unwrap_or_default()),
            last: meta.last_log_id,
            membership: watch::Sender::new(meta.last_membership),
            snapshots,
            newest: Arc::new(Mutex::new(newest)),
            flush,
        }
    }

    pub(crate) fn applied_leader(&self) -> watch::Receiver<RaftLeaderId> {
        self.applied_leader.subscribe()
    }

    pub(crate) fn membership(&self) -> watch::Receiver<StoredMembership> {
        self.membership.subscribe()
    }

    fn applied(&mut self, id: LogId) {
        let leader = core_leader(&id);
        self.applied_leader.send_if_modified(|known| std::mem::replace(known, leader) != leader);
        self.last = Some(id);
    }
}

impl RaftStateMachine<TypeConfig> for StateMachine {
    type SnapshotData = SnapshotFile;
    type SnapshotBuilder = Builder;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        Ok((self.last, self.membership.borrow().clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<TypeConfig>>> + Unpin + OptionalSend,
    {
        while let Some((entry, responder)) = entries.try_next().await? {
            let id = entry.log_id();
            let bytes = match &entry.payload {
                EntryPayload::Blank => None,
                EntryPayload::Normal(blob) => Some(&blob.0),
                EntryPayload::Membership(membership) => {
                    failpoint::pass("membership_before_apply");
                    self.membership.send_replace(StoredMembership::new(Some(id), membership.clone()));
                    None
                }
            };
            failpoint::pass("apply_before_one");
            let effects = self
                .state
                .apply(id.index(), core_leader(&id), bytes)
                .inspect_err(|error| tracing::error!(%error, "this replica is stopping"))?;
            self.applied(id);
            failpoint::pass("apply_after_one");
            if matches!(entry.payload, EntryPayload::Membership(_)) {
                failpoint::pass("membership_after_apply");
            }
            if let Some(responder) = responder {
                responder.send(Outcomes(effects.outcomes));
            }
            if effects.awaited {
                self.flush.send();
            }
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Builder {
        // Entries are applied by the same caller, so state, last id and membership belong together.
        Builder {
            write: Some(self.state.freeze()),
            meta: SnapshotMeta { last_log_id: self.last, last_membership: self.membership.borrow().clone() },
            snapshots: self.snapshots.clone(),
            newest: Arc::clone(&self.newest),
        }
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, snapshot: SnapshotFile) -> io::Result<()> {
        failpoint::pass("install_before_replace");
        let last = meta.last_log_id;
        let (state, file) = (Arc::clone(&self.state), snapshot.clone());
        run_blocking(&**self.snapshots.disk(), move || {
            let mut body = file.body().map_err(io::Error::other)?;
            state.replace(
                last.map_or(0, |id| id.index()),
                last.as_ref().map(core_leader).unwrap_or_default(),
                &mut body,
            )
        })
        .await??;
        failpoint::pass("install_after_replace");
        if let Some(last) = last {
            self.applied(last);
        }
        self.last = last;
        self.membership.send_replace(meta.last_membership.clone());
        *self.newest.lock() = Some(snapshot);
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        let newest = self.newest.lock().clone();
        Ok(newest.map(|file| Snapshot { meta: file.meta.clone(), snapshot: file }))
    }
}

/// Writes one snapshot while entries are being applied.
pub(crate) struct Builder {
    write: Option<SnapshotWriter>,
    meta: SnapshotMeta,
    snapshots: Snapshots,
    newest: Arc<Mutex<Option<SnapshotFile>>>,
}

impl RaftSnapshotBuilder<TypeConfig> for Builder {
    type SnapshotData = SnapshotFile;

    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        let write = self.write.take().ok_or_else(|| io::Error::other("this snapshot was built already"))?;
        let (meta, snapshots) = (self.meta.clone(), self.snapshots.clone());
        failpoint::pass("snapshot_before_build");
        let file = match run_blocking(&**self.snapshots.disk(), move || snapshots.write(&meta, write))
            .await
            .map_err(io::Error::from)
            .flatten()
        {
            Ok(file) => file,
            Err(error) => {
                // The log is kept and grows longer. openraft would stop at an error, while it ignores an older
                // snapshot.
                tracing::error!(%error, "cannot write a snapshot; the log is kept and grows until a later attempt succeeds");
                let newest = self.newest.lock().clone().unwrap_or_else(|| self.snapshots.none());
                return Ok(Snapshot { meta: newest.meta.clone(), snapshot: newest });
            }
        };
        tracing::info!(path = %file.path.display(), bytes = file.size, "snapshot written");
        let mut newest = self.newest.lock();
        // A newer snapshot may have been received in the meantime.
        if newest.as_ref().is_none_or(|known| known.meta.last_log_id <= file.meta.last_log_id) {
            *newest = Some(file.clone());
        }
        Ok(Snapshot { meta: file.meta.clone(), snapshot: file })
    }
}
