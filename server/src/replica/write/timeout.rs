//! The timeout of a command.

use std::{pin::Pin, time::Duration};

use tenure_proto::peer::v1::{Command, command::Kind};
use tokio::time::{error::Elapsed, timeout};

/// The time within which nearly every renewal is answered, also by a busy cluster.
const FIRST_WAIT: Duration = Duration::from_secs(1);

/// A timeout in two parts, of which the second begins when the task sees that the first is over.
///
/// A pause of the process that begins in the first part thus takes nothing from the second. Otherwise the renewals that
/// were under way would fail just before their commit. Their holders have the least time left of all, and would have to
/// connect anew behind everybody's hedged requests. A late renewal is as safe as one that was delayed in the network.
#[derive(Clone, Copy)]
pub(super) struct CommandTimeout {
    first: Duration,
    rest: Duration,
}

impl CommandTimeout {
    /// Only renewals have a second part. Other commands are not sent again after their caller's time is over.
    pub(super) fn new(command: &Command, total: Duration) -> Self {
        let is_renewal = matches!(command.kind, Some(Kind::Renew(_)));
        let first = if is_renewal { total.min(FIRST_WAIT) } else { total };
        Self { first, rest: total.saturating_sub(first) }
    }

    pub(super) async fn limit<F: Future>(self, mut future: Pin<&mut F>) -> Result<F::Output, Elapsed> {
        let result = timeout(self.first, future.as_mut()).await;
        if result.is_ok() || self.rest.is_zero() {
            return result;
        }
        timeout(self.rest, future).await
    }
}

#[cfg(test)]
mod tests {
    use std::{future::pending, pin::pin};

    use futures::poll;
    use tenure_proto::peer::v1::{Release, Renew};
    use tokio::time::advance;

    use super::*;

    /// Returns the seconds that a command with a timeout of 5 s still waits after a pause.
    async fn seconds_left(kind: Kind, pause_s: u64) -> u64 {
        let never = pin!(pending::<()>());
        let mut limited = pin!(CommandTimeout::new(&kind.into(), Duration::from_secs(5)).limit(never));
        assert!(poll!(&mut limited).is_pending());
        advance(Duration::from_secs(pause_s)).await;
        for seconds in 0..10 {
            if poll!(&mut limited).is_ready() {
                return seconds;
            }
            // Timers round up to the next millisecond.
            advance(Duration::from_millis(1_002)).await;
        }
        panic!("it never times out");
    }

    #[tokio::test(start_paused = true)]
    async fn pause_that_begins_in_the_first_wait_leaves_a_renewal_the_rest() {
        for (pause_s, left_s) in [(0, 5), (4, 4), (60, 4)] {
            assert_eq!(seconds_left(Kind::Renew(Renew::default()), pause_s).await, left_s, "after {pause_s} s");
        }
        assert_eq!(seconds_left(Kind::Release(Release::default()), 4).await, 1);
    }
}
