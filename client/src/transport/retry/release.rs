//! Hedges a release behind one address, where each attempt may meet the same frozen replica.
//!
//! **Invariant**: the usual attempts keep their time, so a hedge never makes a release fail on a slow cluster.

use std::{
    future::pending,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use tenure_proto::v1::{ReleaseRequest, release_response::Outcome};
use tokio::time::{sleep, timeout};
use tonic::Status;

use super::{
    Retry,
    patience::{SHORT_TIMEOUT, release_hedges},
};
use crate::{
    base::error::Error,
    transport::{
        channel::{AttemptChannel, SentFlag},
        link::Link,
        shared::{Transport, lease_service, with_timeout},
    },
};

/// Tells when a released hold has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Released {
    /// With this call, as far as the client can tell.
    Now,
    Before,
}

impl Retry {
    /// Sends a release as [`Retry::send`] would, and hedges its silent attempts.
    pub(crate) async fn release(mut self, request: ReleaseRequest) -> Result<Released, Error> {
        let transport = Arc::clone(&self.transport);
        loop {
            let (channel, limit) = self.attempt();
            let mut hedges = Vec::new();
            let result = tokio::select! {
                biased;
                result = self.answer(limit, send(channel, &request, limit)) => result,
                link = Box::pin(hedge(&transport, &request, limit, &mut hedges)) => {
                    transport.endpoints.move_to(&link);
                    transport.warnings.answered();
                    transport.answered(&link);
                    return Ok(Released::Now);
                }
            };
            let failure = match result {
                Ok(outcome) => {
                    transport.warnings.answered();
                    self.note_answer();
                    // An earlier attempt or a hedge may have released it.
                    let is_ours = outcome == Outcome::Released || self.in_doubt || !hedges.is_empty();
                    return Ok(if is_ours { Released::Now } else { Released::Before });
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

/// Sends the hedges of an attempt that lasts for `limit`. Returns only if one succeeds, with its connection.
async fn hedge(transport: &Transport, request: &ReleaseRequest, limit: Duration, flags: &mut Vec<SentFlag>) -> Link {
    let must_search = transport.endpoints.len() == 1 && !transport.was_renewal_slow.load(Ordering::Relaxed);
    // All timers start now.
    let timers = Vec::from_iter(release_hedges(limit, must_search).into_iter().map(sleep));
    for timer in timers {
        timer.await;
        let Ok(_permit) = transport.release_hedges.try_acquire() else { continue };
        let link = Link::new(&transport.endpoints.current_address());
        let sent = SentFlag::default();
        flags.push(sent.clone());
        let channel = AttemptChannel::new(transport.endpoints.channel(&link), transport.token.clone(), sent);
        if matches!(timeout(SHORT_TIMEOUT, send(channel, request, SHORT_TIMEOUT)).await, Ok(Ok(_))) {
            return link;
        }
    }
    pending().await
}

async fn send(channel: AttemptChannel, request: &ReleaseRequest, limit: Duration) -> Result<Outcome, Status> {
    lease_service(channel)
        .release(with_timeout(request.clone(), limit))
        .await
        .map(|response| response.get_ref().outcome())
}
