//! Values whose tasks run on a tokio runtime, such as connections. A client may outlive a runtime, or be used on
//! several, so it has such a value once for each.
//!
//! **Invariant**: no caller gets the value of another runtime, which may have ended or stand still.

use std::sync::{Mutex, MutexGuard, PoisonError};

use tokio::{
    runtime::{Handle, Id},
    sync::oneshot,
};

/// One value for each runtime that has asked for it and has not ended.
#[derive(Debug)]
pub(crate) struct PerRuntime<T>(Mutex<Vec<Entry<T>>>);

#[derive(Debug)]
struct Entry<T> {
    runtime: Id,
    /// A channel whose receiver is a task of the runtime, so that it closes when the runtime ends.
    alive: oneshot::Sender<()>,
    value: T,
}

impl<T> Default for PerRuntime<T> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<T: Clone> PerRuntime<T> {
    /// Returns the value of the present runtime, if it has one. Must be called on a tokio runtime.
    pub(crate) fn get(&self) -> Option<T> {
        find(&self.entries())
    }

    /// Returns the value of the present runtime, which is made if there is none.
    pub(crate) fn get_or_make(&self, make: impl FnOnce() -> T) -> T {
        let mut entries = self.entries();
        find(&entries).unwrap_or_else(|| {
            let (value, (alive, receiver)) = (make(), oneshot::channel());
            tokio::spawn(receiver);
            entries.push(Entry { runtime: Handle::current().id(), alive, value: value.clone() });
            value
        })
    }

    /// Returns the values of all runtimes. May be called on any thread.
    pub(crate) fn all(&self) -> Vec<T> {
        self.entries().iter().map(|entry| entry.value.clone()).collect()
    }

    fn entries(&self) -> MutexGuard<'_, Vec<Entry<T>>> {
        let mut entries = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        entries.retain(|entry| !entry.alive.is_closed());
        entries
    }
}

fn find<T: Clone>(entries: &[Entry<T>]) -> Option<T> {
    let runtime = Handle::current().id();
    entries.iter().find(|entry| entry.runtime == runtime).map(|entry| entry.value.clone())
}
