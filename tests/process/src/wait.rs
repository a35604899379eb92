//! The way in which tests wait. A wait that fails names its place in the source, and the last state that it has seen.

use std::{fmt, panic::Location, time::Duration};

use anyhow::{Context as _, anyhow};
use tokio::time::{sleep, timeout};

use crate::{api, clock};

/// The time after which a test reports a hang. A busy machine may be slow.
pub const HANG_TIMEOUT: Duration = Duration::from_secs(30);
/// The time after which [`answered`] gives an attempt up.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(10);
const MIN_PAUSE: Duration = Duration::from_millis(2);
const MAX_PAUSE: Duration = Duration::from_millis(100);

/// Marks an error that ends a wait at once, because a later success must not hide it: `result.context(Fatal)?`.
#[derive(Debug)]
pub struct Fatal;

impl fmt::Display for Fatal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("waiting cannot mend this")
    }
}

/// Waits for a future, and fails if it hangs.
#[track_caller]
pub fn soon<T>(future: impl IntoFuture<Output = T>) -> impl Future<Output = anyhow::Result<T>> {
    let place = Location::caller();
    let future = future.into_future();
    async move { timeout(HANG_TIMEOUT, future).await.map_err(|_| anyhow!("{place}: not within {HANG_TIMEOUT:?}")) }
}

/// Repeats a check until it passes. The error of the check describes the state that it has seen.
#[track_caller]
pub fn eventually<T>(check: impl AsyncFnMut() -> anyhow::Result<T>) -> impl Future<Output = anyhow::Result<T>> {
    // A check may itself wait for something that hangs, and its message is the better one.
    eventually_within(2 * HANG_TIMEOUT, check)
}

/// Waits as [`eventually`] does, where the time limit is part of the claim.
#[track_caller]
pub fn eventually_within<T>(
    limit: Duration,
    mut check: impl AsyncFnMut() -> anyhow::Result<T>,
) -> impl Future<Output = anyhow::Result<T>> {
    let place = Location::caller();
    async move {
        let mut patience = Patience::new(place, limit);
        loop {
            if let Some(value) = patience.attempt(check()).await? {
                return Ok(value);
            }
        }
    }
}

/// Repeats a call for as long as a client may, as during a change of raft leader. Other errors are fatal.
#[track_caller]
pub fn answered<T, F: Future<Output = Result<T, tonic::Status>>>(
    mut call: impl FnMut() -> F,
) -> impl Future<Output = anyhow::Result<T>> {
    let place = Location::caller();
    // This does not call `eventually`, because the future of an async closure cannot be shown to be `Send`.
    async move {
        let mut patience = Patience::new(place, 2 * HANG_TIMEOUT);
        loop {
            if let Some(answer) = patience.attempt(retryable(call())).await? {
                return Ok(answer);
            }
        }
    }
}

async fn retryable<T>(call: impl Future<Output = Result<T, tonic::Status>>) -> anyhow::Result<T> {
    match timeout(ATTEMPT_TIMEOUT, call).await.context("the call has no answer")? {
        Err(status) if !api::may_retry(&status) => Err(status).context(Fatal),
        result => Ok(result?),
    }
}

/// The progress of one wait.
struct Patience {
    place: &'static Location<'static>,
    limit: Duration,
    begun: u64,
    last_state: anyhow::Error,
}

impl Patience {
    fn new(place: &'static Location<'static>, limit: Duration) -> Self {
        Self { place, limit, begun: clock::now(), last_state: anyhow!("the first check has not returned") }
    }

    /// Runs one check. `None` asks for another one.
    async fn attempt<T>(&mut self, check: impl Future<Output = anyhow::Result<T>>) -> anyhow::Result<Option<T>> {
        match timeout(self.limit.saturating_sub(clock::since(self.begun)), check).await {
            Ok(Ok(value)) => return Ok(Some(value)),
            Ok(Err(error)) if error.is::<Fatal>() => return Err(error.context(self.place)),
            Ok(Err(error)) => self.last_state = error,
            Err(_) => {}
        }
        let Self { place, limit, begun, last_state } = self;
        let waited = clock::since(*begun);
        if waited >= *limit {
            return Err(anyhow!("{place}: not within {limit:?}; the last state: {last_state:#}"));
        }
        // A short wait ends promptly, and a long one leaves the processor to those for whom it waits.
        sleep((waited / 10).clamp(MIN_PAUSE, MAX_PAUSE)).await;
        Ok(None)
    }
}

#[cfg(test)]
mod tests {
    use anyhow::{bail, ensure};
    use tonic::Status;

    use super::*;

    #[tokio::test]
    async fn wait_that_fails_shows_its_place_and_the_last_state_also_if_a_later_check_hangs() {
        let mut checks = 0;
        let check = async || -> anyhow::Result<()> {
            checks += 1;
            if checks > 1 {
                std::future::pending::<()>().await;
            }
            bail!("state {checks}")
        };
        let error = eventually_within(Duration::from_millis(100), check).await.expect_err("no check passes");
        assert!(error.to_string().starts_with(file!()) && error.to_string().ends_with("state 1"), "{error}");
    }

    #[tokio::test]
    async fn check_is_repeated_until_it_passes_or_is_fatal() {
        let mut checks = 0;
        let mut third = async || {
            checks += 1;
            ensure!(checks % 3 == 0);
            Ok(checks)
        };
        assert_eq!(eventually(&mut third).await.ok(), Some(3));
        assert!(eventually(async || third().await.context(Fatal).context("with more words")).await.is_err());
        assert_eq!(checks, 4);
    }

    #[tokio::test]
    async fn call_is_repeated_only_if_a_client_may_repeat_it() {
        let mut answers = vec![Ok(()), Err(Status::not_found("for good")), Err(Status::unavailable("for now"))];
        let error = answered(|| std::future::ready(answers.pop().expect("is there"))).await.expect_err("is refused");
        assert!(format!("{error:#}").contains("for good"), "{error:#}");
    }
}
