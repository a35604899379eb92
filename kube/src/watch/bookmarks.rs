//! The times at which a watch sends bookmarks: from them, a client knows from where to go on if its watch breaks.

use std::{future, pin::Pin, time::Duration};

use tokio::time::{Sleep, sleep};

/// The time between two bookmarks.
const INTERVAL: Duration = Duration::from_secs(60);

/// The time before the end of a watch at which it sends the last bookmark.
const BEFORE_END: Duration = Duration::from_secs(2);

/// The bookmarks that are still to come.
#[derive(Debug)]
pub(super) struct Bookmarks {
    next: Pin<Box<Sleep>>,
    /// The time between the next bookmark and the last one.
    left: Duration,
}

impl Bookmarks {
    /// Plans the bookmarks of a watch that lasts for this time.
    pub(super) fn new(lasting: Duration) -> Self {
        Self::after(lasting.saturating_sub(BEFORE_END))
    }

    /// Plans the next bookmark, if the last one is this far away.
    fn after(last: Duration) -> Self {
        let next = last.min(INTERVAL);
        Self { next: Box::pin(sleep(next)), left: last.saturating_sub(next) }
    }

    /// Waits for the next bookmark, and then plans the one after it.
    pub(super) async fn due(this: &mut Option<Self>) {
        let Some(bookmarks) = this else { return future::pending().await };
        bookmarks.next.as_mut().await;
        let left = bookmarks.left;
        *this = (!left.is_zero()).then(|| Self::after(left));
    }
}
