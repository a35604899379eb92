//! Bounds the calls that have been read and not started.
//!
//! HTTP/2 limits only open calls. A client that cancels each call at once can therefore send any number, and a
//! connection reads more of them in its turn than it starts.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering},
};

/// The backlog above which a connection starts its calls before it reads more. The client then waits in TCP.
const MAX_OF_CONNECTION: usize = 256;
/// The backlog of a source address above which its connections start their calls before they read more.
const MAX_OF_SOURCE: usize = 16 * 1_024;

/// The backlog of one connection.
#[derive(Debug, Default)]
pub(super) struct Backlog {
    own: AtomicUsize,
    of_source: Arc<AtomicUsize>,
}

impl Backlog {
    pub(super) fn new(of_source: Arc<AtomicUsize>) -> Self {
        Self { own: AtomicUsize::new(0), of_source }
    }

    pub(super) fn add(&self, calls: usize) {
        self.own.fetch_add(calls, Ordering::Relaxed);
        self.of_source.fetch_add(calls, Ordering::Relaxed);
    }

    pub(super) fn remove_one(&self) {
        self.own.fetch_sub(1, Ordering::Relaxed);
        self.of_source.fetch_sub(1, Ordering::Relaxed);
    }

    /// Tells whether the connection may read. One without a backlog always may, so its renewals go on.
    pub(super) fn may_read(&self) -> bool {
        let own = self.own.load(Ordering::Relaxed);
        own == 0 || own <= MAX_OF_CONNECTION && self.of_source.load(Ordering::Relaxed) <= MAX_OF_SOURCE
    }
}

impl Drop for Backlog {
    fn drop(&mut self) {
        self.of_source.fetch_sub(*self.own.get_mut(), Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn full_source_stops_only_the_connections_with_a_backlog() {
        let source = Arc::default();
        let [flooding, modest] = [(); 2].map(|()| Backlog::new(Arc::clone(&source)));
        flooding.add(MAX_OF_CONNECTION);
        assert!(flooding.may_read());
        flooding.add(1);
        assert!(!flooding.may_read());
        flooding.add(MAX_OF_SOURCE);
        assert!(modest.may_read());
        modest.add(2);
        assert!(!modest.may_read());
        modest.remove_one();
        drop(flooding);
        assert_eq!(source.load(Ordering::Relaxed), 1);
    }
}
