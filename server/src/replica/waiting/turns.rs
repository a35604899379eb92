//! The order among the calls of one request at this replica.
//!
//! The lease table knows the session of a waiter, and not its stream. So a call has the turn of its request from before
//! its acquire until it has subscribed, and again for its detach. The end of an old stream then either comes before the
//! acquire of the new one, or finds the new one subscribed.

use std::{
    collections::HashMap,
    sync::{Arc, Weak},
};

use parking_lot::Mutex;
use tenure_lease::{LeaseKey, RequestKey};
use tokio::sync::OwnedMutexGuard;

/// Everything by which the lease table tells one request from another.
pub(crate) struct RequestName {
    pub(crate) key: LeaseKey,
    pub(crate) holder: Arc<str>,
    pub(crate) id: Arc<str>,
    pub(crate) principal: Option<Arc<str>>,
}

/// The requests that have calls at this replica.
#[derive(Clone, Default)]
pub(super) struct Requests(Arc<Mutex<HashMap<RequestKey, Weak<Turns>>>>);

impl Requests {
    pub(super) fn turns_of(&self, name: RequestName) -> Arc<Turns> {
        let digest = RequestKey::of(&name.key, &name.holder, &name.id, name.principal.as_ref());
        self.turns_of_digest(name.key, digest)
    }

    /// Returns the same for a request from the lease table, which keeps only its digest.
    pub(super) fn turns_of_digest(&self, key: LeaseKey, digest: RequestKey) -> Arc<Turns> {
        let mut requests = self.0.lock();
        requests.get(&digest).and_then(Weak::upgrade).unwrap_or_else(|| {
            let turns = Arc::new(Turns { key, digest, requests: self.clone(), lock: Arc::default() });
            requests.insert(digest, Arc::downgrade(&turns));
            turns
        })
    }

    #[cfg(test)]
    pub(super) fn is_empty(&self) -> bool {
        self.0.lock().is_empty()
    }
}

/// The lock that all calls of one request share.
pub(crate) struct Turns {
    key: LeaseKey,
    digest: RequestKey,
    requests: Requests,
    lock: Arc<tokio::sync::Mutex<()>>,
}

/// The turn of one call, which ends when it is dropped.
pub(crate) type Turn = OwnedMutexGuard<()>;

impl Turns {
    /// Waits until all who have asked before have had their turn.
    pub(crate) async fn take(&self) -> Turn {
        self.lock.clone().lock_owned().await
    }

    /// Takes the turn if nobody has it.
    pub(super) fn try_take(&self) -> Option<Turn> {
        self.lock.clone().try_lock_owned().ok()
    }

    pub(super) fn is_taken(&self) -> bool {
        self.lock.try_lock().is_err()
    }

    pub(crate) const fn key(&self) -> &LeaseKey {
        &self.key
    }
}

impl Drop for Turns {
    fn drop(&mut self) {
        let mut requests = self.requests.0.lock();
        // A new call may have taken the entry over meanwhile.
        if requests.get(&self.digest).is_some_and(|turns| turns.strong_count() == 0) {
            requests.remove(&self.digest);
        }
    }
}
