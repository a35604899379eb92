//! The registration of one request, which follows it from the Acquire call to the release.
//!
//! **Invariant**: every registration is removed, at the latest one lease duration after its last clone is dropped.

use std::{sync::Arc, time::Duration};

use tenure_proto::v1::AcquireRequest;

use crate::{
    base::{convert, error::Error},
    guard::{
        protocol::{Kind, add_line},
        registry::Registry,
    },
};

/// The registration of a request. The default stands for a request that is not registered, and does nothing.
#[derive(Clone, Debug, Default)]
pub(crate) struct Registration(Option<Arc<Entry>>);

#[derive(Debug)]
struct Entry {
    registry: &'static Registry,
    key: u64,
    duration: Duration,
}

/// The guard with which requests are registered, and their kind.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Registrar {
    pub(crate) registry: &'static Registry,
    pub(crate) kind: Kind,
}

impl Registrar {
    /// Registers a request that has its id, and has not been sent yet.
    pub(crate) fn register(self, request: &AcquireRequest) -> Registration {
        let key = add_line(request, self.kind).and_then(|line| self.registry.add(&request.request_id, line));
        let duration = convert::duration(request.duration).unwrap_or_default();
        Registration(key.map(|key| Arc::new(Entry { registry: self.registry, key, duration })))
    }
}

impl Registration {
    /// Removes the registration now, because the guard has nothing to end.
    pub(crate) fn end(&self) {
        if let Some(entry) = &self.0 {
            entry.registry.remove(entry.key);
        }
    }

    /// Removes the registration if this release has succeeded, and returns its result.
    pub(crate) fn end_if_released<T, E>(&self, released: Result<T, E>) -> Result<T, E> {
        released.inspect(|_| self.end())
    }

    /// Removes the registration if this error of its Acquire call rules out a grant.
    pub(crate) fn end_if_rejected(&self, error: &Error) {
        if !error.outcome_unknown() {
            self.end();
        }
    }

    /// Removes the registration after one lease duration: the renewals have stopped, but the lease may still be held.
    pub(crate) fn expire(&self) {
        if let Some(entry) = &self.0 {
            entry.registry.remove_after(entry.key, entry.duration);
        }
    }

    /// Notes that the application has dropped its handle. That is how it keeps a lease until its expiry, even after an
    /// exit, so the registration is removed now. It stays after a panic, and if the renewals had stopped before.
    pub(crate) fn note_dropped_handle(&self) {
        if std::thread::panicking() {
            self.expire();
        } else if let Some(entry) = &self.0 {
            entry.registry.remove_unless_expiring(entry.key);
        }
    }
}

impl Drop for Entry {
    fn drop(&mut self) {
        self.registry.remove_after(self.key, self.duration);
    }
}
