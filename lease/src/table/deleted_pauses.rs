//! Remembers the pause of a deleted job for a short time.
//!
//! A runner that is still alive registers its deleted job again. The table cannot tell such a runner from a dead one, so
//! it allows the deletion, and the job comes back paused if one of its runners returns.

use std::sync::Arc;

use super::{LeaseTable, index::slots::Slot};
use crate::{LeaseKey, UnixMillis, work::RUNNER_MS};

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

impl LeaseTable {
    /// Prepares the deletion of an idle lease. Returns false if the deletion must be rejected, because a runner could then
    /// start a job that is paused now.
    pub(super) fn preserve_pause(&mut self, slot: Slot, wall: UnixMillis) -> bool {
        let Some(job) = self.job(slot).filter(|job| self.has_accounts() && job.is_paused()) else { return true };
        let runners: Vec<_> = job.runners(wall).map(|runner| runner.name.clone()).collect();
        if runners.is_empty() {
            return true;
        }
        if !self.has_relaxed_jobs() {
            return false;
        }
        let key = self.key_of(slot);
        self.deleted_pauses.retain(|pause| !pause.has_expired(wall) && !pause.is_for(&key));
        if self.deleted_pauses.len() >= MAX_DELETED_PAUSES {
            return false;
        }
        self.deleted_pauses.push(DeletedPause { namespace: key.namespace, name: key.name, runners, delete_time: wall });
        true
    }

    /// Forgets the pause of a job that is registered again. Tells whether the job starts paused, which it does unless the
    /// runner is a new one.
    pub(super) fn take_deleted_pause(&mut self, slot: Slot, runner: &Arc<str>, wall: UnixMillis) -> bool {
        let key = self.key_of(slot);
        let Some(index) = self.deleted_pauses.iter().position(|pause| pause.is_for(&key)) else { return false };
        let pause = self.deleted_pauses.remove(index);
        !pause.has_expired(wall) && pause.runners.contains(runner)
    }
}
