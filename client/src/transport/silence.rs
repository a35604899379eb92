//! Tells a program early that no replica has answered a call yet, while the call is still being tried. It changes
//! nothing about the call.

use std::{
    fmt,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use tokio::task::AbortHandle;

/// The time without an answer after which the program is told.
const SILENCE_AFTER: Duration = Duration::from_secs(1);

/// The number of failed attempts that are remembered for messages.
const MAX_REMEMBERED: usize = 4;

/// A call that has had no response for a second, and is still being retried.
#[non_exhaustive]
#[derive(Clone, Debug)]
pub struct Silence {
    /// The endpoints that were tried, each with the reason why it did not respond.
    pub tried: Vec<(String, String)>,
    /// How much longer the client will keep retrying.
    pub left: Duration,
}

type Callback = dyn Fn(&Silence) + Send + Sync;

/// The program's callback for silent calls, if it has set one.
#[derive(Clone, Default)]
pub(crate) struct SilenceListener(pub(crate) Option<Arc<Callback>>);

impl fmt::Debug for SilenceListener {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SilenceListener")
    }
}

/// The attempts of one call that have failed until now, as pairs of endpoint and message.
#[derive(Clone, Debug, Default)]
pub(crate) struct FailedAttempts(Arc<Mutex<Vec<(String, String)>>>);

impl FailedAttempts {
    /// Remembers a failure, unless it is known or there are [`MAX_REMEMBERED`] already.
    pub(crate) fn add(&self, endpoint: String, message: String) {
        let (mut all, failed) = (self.0.lock().unwrap_or_else(PoisonError::into_inner), (endpoint, message));
        if all.len() < MAX_REMEMBERED && !all.contains(&failed) {
            all.push(failed);
        }
    }

    pub(crate) fn take(&self) -> Vec<(String, String)> {
        std::mem::take(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner))
    }

    fn current(&self) -> Vec<(String, String)> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

/// A timer that calls the listener once, unless it is dropped before.
#[derive(Debug)]
pub(crate) struct SilenceTimer(AbortHandle);

impl SilenceTimer {
    /// Starts the timer; `None` if the program has no listener. Must be called on a tokio runtime.
    ///
    /// `endpoint_in_use` returns nothing when the client is gone, and then nobody is told.
    pub(crate) fn start(
        listener: &SilenceListener,
        attempts: &FailedAttempts,
        left: Duration,
        endpoint_in_use: impl FnOnce() -> Option<String> + Send + 'static,
    ) -> Option<Self> {
        let (callback, attempts) = (listener.0.clone()?, attempts.clone());
        let task = tokio::spawn(async move {
            tokio::time::sleep(SILENCE_AFTER).await;
            let Some(in_use) = endpoint_in_use() else { return };
            let mut tried = attempts.current();
            if !tried.iter().any(|(endpoint, _)| *endpoint == in_use) {
                tried.push((in_use, "unresponsive".to_owned()));
            }
            callback(&Silence { tried, left: left.saturating_sub(SILENCE_AFTER) });
        });
        Some(Self(task.abort_handle()))
    }
}

impl Drop for SilenceTimer {
    fn drop(&mut self) {
        self.0.abort();
    }
}
