//! Remembers the pause of a deleted job for a short time.
//!
//! A runner that is still alive registers its deleted job again. The table cannot tell such a runner from a dead one,
//! so it allows the deletion, and the job comes back paused if one of its runners returns.

use std::sync::Arc;

use crate::types::{LeaseKey, RUNNER_MS, UnixMillis};

const MAX_DELETED_PAUSES: usize = 1_024;

/// A job that was deleted while it was paused and had runners.
#[derive(Clone, Debug)]
pub(crate) struct DeletedPause {
    pub(crate) namespace: Arc<str>,
    pub(crate) name: Arc<str>,
    pub(crate) runners: Vec<Arc<str>>,
    pub(crate) delete_time: UnixMillis,
}

impl DeletedPause {
    fn is_for(&self, key: &LeaseKey) -> bool {
        self.name == key.name && self.namespace == key.namespace
    }

    fn has_expired(&self, wall: UnixMillis) -> bool {
        wall.0.saturating_sub(self.delete_time.0) > RUNNER_MS
    }
}

/// The pauses of deleted jobs, oldest first.
#[derive(Debug, Default)]
pub(super) struct DeletedPauses(pub(super) Vec<DeletedPause>);

impl DeletedPauses {
    /// Remembers a pause. Returns false if there is no room for it.
    pub(super) fn remember(&mut self, key: LeaseKey, runners: Vec<Arc<str>>, wall: UnixMillis) -> bool {
        self.0.retain(|pause| !pause.has_expired(wall) && !pause.is_for(&key));
        if self.0.len() >= MAX_DELETED_PAUSES {
            return false;
        }
        self.0.push(DeletedPause { namespace: key.namespace, name: key.name, runners, delete_time: wall });
        true
    }

    /// Forgets the pause of a job that is registered again. Tells whether the job starts paused, which it does unless
    /// the runner is a new one.
    pub(super) fn take(&mut self, key: &LeaseKey, runner: &Arc<str>, wall: UnixMillis) -> bool {
        let Some(index) = self.0.iter().position(|pause| pause.is_for(key)) else { return false };
        let pause = self.0.remove(index);
        !pause.has_expired(wall) && pause.runners.contains(runner)
    }
}
