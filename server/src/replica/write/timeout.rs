//! The timeout of a command.

use std::{pin::Pin, time::Duration};

use tenure_proto::peer::v1::{Command, command::Kind};
use tokio::time::{Instant, error::Elapsed, timeout, timeout_at};

use crate::base::{clock::timer_now, pause::PauseDetector};

/// The time that Raft's thread has to run again after a pause of the whole process.
const RESUME_WAIT: Duration = Duration::from_millis(250);

/// A timeout that gives a renewal back the time for which the replica was paused.
///
/// Otherwise the renewals that were in flight would fail just before their commit. Their holders have the least time
/// left of all, and would have to reconnect behind everybody's hedged requests. A late renewal is as safe as one that
/// was delayed in the network.
#[derive(Clone, Copy)]
pub(super) struct CommandTimeout<'a> {
    total: Duration,
    /// `None` for other commands, which are not sent again after their caller's time is over.
    pauses: Option<&'a PauseDetector>,
}

impl<'a> CommandTimeout<'a> {
    pub(super) fn new(command: &Command, total: Duration, pauses: &'a PauseDetector) -> Self {
        let is_renewal = matches!(command.kind, Some(Kind::Renew(_)));
        Self { total, pauses: is_renewal.then_some(pauses) }
    }

    pub(super) async fn limit<F: Future>(self, mut future: Pin<&mut F>) -> Result<F::Output, Elapsed> {
        let start = timer_now();
        let paused_before = self.paused(start);
        let elapsed = match timeout_at(start + self.total, future.as_mut()).await {
            Ok(output) => return Ok(output),
            Err(elapsed) => elapsed,
        };
        let lost = self.paused(timer_now()).saturating_sub(paused_before);
        if lost.is_zero() || tenure_lease::bug!("bug_pause_uses_up_timeout") {
            return Err(elapsed);
        }
        let result = timeout(RESUME_WAIT, future.as_mut()).await;
        // If Raft's thread alone is frozen, no commit will come. The holder needs its time to try another replica.
        if result.is_ok() || self.pauses.is_some_and(|pauses| pauses.is_paused(timer_now())) {
            return result;
        }
        // There is only one extension, so the wait is bounded even if the replica stays starved.
        timeout(lost.min(self.total).saturating_sub(RESUME_WAIT), future).await
    }

    fn paused(self, now: Instant) -> Duration {
        self.pauses.map_or(Duration::ZERO, |pauses| pauses.paused(now))
    }
}

#[cfg(test)]
mod tests {
    use std::{future::pending, pin::pin};

    use futures::poll;
    use tenure_proto::peer::v1::{Release, Renew};
    use tokio::time::{advance, sleep};

    use super::*;

    /// Returns the seconds, rounded, that a command with a timeout of 5 s still waits after a pause.
    async fn seconds_left(kind: Kind, before_s: u64, pause_s: u64) -> u64 {
        let pauses = PauseDetector::default();
        tokio::spawn(pauses.clone().run());
        // An earlier pause must not count.
        advance(Duration::from_secs(60)).await;
        sleep(Duration::from_secs(1)).await;
        let never = pin!(pending::<()>());
        let mut limited = pin!(CommandTimeout::new(&kind.into(), Duration::from_secs(5), &pauses).limit(never));
        assert!(poll!(&mut limited).is_pending());
        sleep(Duration::from_secs(before_s)).await;
        advance(Duration::from_secs(pause_s)).await;
        let resumed = timer_now();
        assert!(limited.await.is_err());
        (resumed.elapsed() + Duration::from_millis(500)).as_secs()
    }

    #[tokio::test(start_paused = true)]
    async fn frozen_raft_thread_does_not_double_the_timeout() {
        let never_ticked = PauseDetector::default();
        let limit = CommandTimeout::new(&Kind::Renew(Renew::default()).into(), Duration::from_secs(5), &never_ticked);
        let start = timer_now();
        assert!(limit.limit(pin!(pending::<()>())).await.is_err());
        assert_eq!(start.elapsed().as_secs(), 5);
    }

    #[tokio::test(start_paused = true)]
    async fn pause_does_not_use_up_the_timeout_of_a_renewal() {
        for (before_s, pause_s, left_s) in [(0, 0, 5), (0, 4, 5), (0, 60, 5), (2, 3, 3)] {
            let left = seconds_left(Kind::Renew(Renew::default()), before_s, pause_s).await;
            assert_eq!(left, left_s, "after {before_s} s and a pause of {pause_s} s");
        }
        assert_eq!(seconds_left(Kind::Release(Release::default()), 0, 4).await, 1);
    }
}
