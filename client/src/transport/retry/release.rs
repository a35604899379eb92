//! Hedges a release behind one address, where each attempt may meet the same frozen replica.
//!
//! **Invariant**: the usual attempts keep their time, so a hedge never makes a release fail on a slow cluster.

use std::{future::pending, sync::Arc, time::Duration};

use tenure_proto::v1::{ReleaseRequest, ReleaseResponse, release_response::Outcome};
use tokio::time::{sleep, timeout};
use tonic::Status;

use super::Retry;
use crate::{
    base::{convert, error::Error},
    transport::{
        channel::{AttemptChannel, SentFlag},
        link::Link,
        patience::{SHORT_TIMEOUT, release_hedges},
        shared::{Transport, lease_service, with_timeout},
    },
};

/// Tells when a released hold has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Released {
    /// With an attempt of this call, or a proxy's copy of one.
    Now,
    Before,
}

impl Released {
    /// Judges the response to a release that has taken `elapsed`. The slack covers rounding and a slewed clock.
    fn of(response: &ReleaseResponse, elapsed: Duration) -> Self {
        let limit = elapsed + elapsed / 10 + Duration::from_millis(5);
        let is_recent = convert::duration(response.released_ago).is_some_and(|ago| ago <= limit);
        if response.outcome() == Outcome::Released || is_recent { Self::Now } else { Self::Before }
    }
}

impl Retry {
    /// Sends a release as [`Retry::send`] would, and hedges its silent attempts.
    pub(crate) async fn release(mut self, request: ReleaseRequest) -> Result<Released, Error> {
        let transport = Arc::clone(&self.transport);
        let started = transport.clock.readings();
        let judge = |response| Released::of(&response, transport.clock.readings().elapsed_max(started));
        loop {
            let (channel, limit) = self.attempt();
            let mut hedges = Vec::new();
            let result = tokio::select! {
                biased;
                result = self.answer(limit, send(channel, &request, limit)) => result,
                (link, response) = Box::pin(hedge(&transport, &request, limit, &mut hedges)) => {
                    transport.endpoints.move_to(&link);
                    transport.warnings.answered();
                    transport.answered(&link);
                    return Ok(judge(response));
                }
            };
            let failure = match result {
                Ok(response) => {
                    transport.warnings.answered();
                    self.note_answer();
                    return Ok(judge(response));
                }
                Err(failure) => failure,
            };
            if hedges.iter().any(SentFlag::may_have_been_seen) {
                self.in_doubt = true;
                self.has_stray_attempt = true;
            }
            self.after(failure).await?;
        }
    }
}

/// Sends the hedges of an attempt that lasts for `limit`. Returns only if one succeeds, with its connection and response.
async fn hedge(
    transport: &Transport,
    request: &ReleaseRequest,
    limit: Duration,
    flags: &mut Vec<SentFlag>,
) -> (Link, ReleaseResponse) {
    let must_search = transport.endpoints.len() == 1 && transport.load().is_light();
    // All timers start now.
    let timers = Vec::from_iter(release_hedges(limit, must_search).into_iter().map(sleep));
    for timer in timers {
        timer.await;
        let Ok(_permit) = transport.release_hedges.try_acquire() else { continue };
        let link = Link::new(&transport.endpoints.current_address());
        let sent = SentFlag::default();
        flags.push(sent.clone());
        let channel = AttemptChannel::new(transport.endpoints.channel(&link), transport.token.clone(), sent);
        if let Ok(Ok(response)) = timeout(SHORT_TIMEOUT, send(channel, request, SHORT_TIMEOUT)).await {
            return (link, response);
        }
    }
    pending().await
}

async fn send(channel: AttemptChannel, request: &ReleaseRequest, limit: Duration) -> Result<ReleaseResponse, Status> {
    lease_service(channel).release(with_timeout(request.clone(), limit)).await.map(tonic::Response::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn earlier_release_is_ours_only_if_it_came_during_the_call() {
        let judge = |outcome: Outcome, ago_ms: Option<u64>| {
            let released_ago = ago_ms.and_then(|ms| Duration::from_millis(ms).try_into().ok());
            let response = ReleaseResponse { outcome: outcome.into(), released_ago, ..Default::default() };
            Released::of(&response, Duration::from_millis(100))
        };
        assert_eq!(judge(Outcome::Released, None), Released::Now);
        assert_eq!(judge(Outcome::AlreadyReleased, Some(115)), Released::Now);
        assert_eq!(judge(Outcome::AlreadyReleased, Some(116)), Released::Before);
        assert_eq!(judge(Outcome::AlreadyReleased, None), Released::Before);
        assert_eq!(judge(Outcome::NotHolder, None), Released::Before);
    }
}
