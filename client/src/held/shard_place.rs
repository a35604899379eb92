//! The stream on which a worker keeps its place and hears of its shards, and the claims of those shards.
//!
//! **Invariant**: reading the stream never waits for the program, and no shard is relied on before its claim.

use std::{sync::Arc, time::Duration};

use tenure_proto::v1::{AcquireRequest, RenewItem, acquire_response::Result as Answer};
use tokio::sync::Semaphore;

use crate::{
    base::{convert, error::Error, info::EndReason},
    held::{
        attempt::{MAX_WAIT, ended},
        hold::claim_urgency,
        shard_worker::{Offer, Worker},
    },
    raw::{
        acquire::AcquireStream,
        hedging::{Answered, Urgency},
    },
};

/// The longest pause before a request is sent again whose own retries are over.
const PAUSE: Duration = Duration::from_millis(100);
/// The number of claims without an answer. A worker has no more unclaimed shards than this.
const MAX_CLAIMS: usize = 256;

/// The place of a worker.
#[derive(Debug)]
pub(crate) struct Place {
    worker: Arc<Worker>,
    stream: AcquireStream,
    call: String,
    claim_urgency: Urgency,
    claims: Arc<Semaphore>,
}

impl Place {
    /// Waits until the cluster has confirmed the place, and keeps it in the background until the worker ends.
    pub(crate) async fn join(worker: Arc<Worker>, mut request: AcquireRequest) -> Result<(), Error> {
        request.wait_for = MAX_WAIT.try_into().ok();
        let duration = convert::duration(request.duration).unwrap_or_default();
        let mut place = Self {
            call: format!("acquire {}/{}", request.namespace, request.name),
            claim_urgency: claim_urgency(duration, worker.raw.transport().request_timeout),
            claims: Arc::new(Semaphore::new(MAX_CLAIMS)),
            stream: worker.raw.acquire(request),
            worker,
        };
        if let Err(error) = place.read().await {
            place.worker.registration.end_if_rejected(&error);
            if !place.stream.is_undecided() {
                place.worker.has_no_place();
            }
            return Err(error);
        }
        let stopped = place.worker.stopped.clone();
        tokio::spawn(stopped.run_until_cancelled_owned(place.keep()));
        Ok(())
    }

    async fn keep(mut self) {
        loop {
            match self.read().await {
                Ok(()) => {}
                Err(Error::NotApplied(_) | Error::OutcomeUnknown(_)) => self.ask_again().await,
                Err(error) => return self.worker.fail(error),
            }
        }
    }

    /// Reads until an answer shows that the worker has its place.
    async fn read(&mut self) -> Result<(), Error> {
        loop {
            match self.stream.next().await?.and_then(|answer| answer.result) {
                Some(Answer::Queued(_)) => return Ok(()),
                Some(Answer::Offered(offered)) => {
                    self.begin_claim(self.worker.new_offers(&offered.shards)).await;
                    return Ok(());
                }
                Some(Answer::Denied(_)) => {}
                Some(Answer::Ended(end)) => match convert::end_reason(end.reason).unwrap_or(EndReason::Other) {
                    EndReason::Detached | EndReason::Unclaimed => {}
                    reason @ EndReason::Reclaimed => {
                        let message = format!("another process has joined with this holder name: {reason}");
                        return Err(ended(self.call.clone(), reason, message));
                    }
                    reason => {
                        let message = format!("this worker is no longer in the group: {reason}");
                        return Err(ended(self.call.clone(), reason, message));
                    }
                },
                Some(Answer::Granted(_)) | None => {
                    return Err(Error::refused(self.call.clone(), "the response is not valid for a worker".into()));
                }
            }
            self.ask_again().await;
        }
    }

    async fn ask_again(&mut self) {
        pause(&self.worker).await;
        self.stream = self.stream.again();
    }

    /// Claims shards beside the stream, so that the next offer need not wait for the answer.
    async fn begin_claim(&self, offers: Vec<Offer>) {
        if offers.is_empty() {
            return;
        }
        let permit = Arc::clone(&self.claims).acquire_owned().await;
        let worker = Arc::clone(&self.worker);
        let urgency = self.claim_urgency;
        self.worker.claims.spawn(async move {
            claim(&worker, &offers, urgency).await;
            drop(permit);
        });
    }
}

impl Drop for Place {
    /// Fails a worker that has not stopped: the runtime of its place is gone, and its group may live on in another.
    fn drop(&mut self) {
        self.worker
            .note_failure(Error::refused(self.call.clone(), "the runtime that ran this worker has shut down".into()));
    }
}

/// Renews offered shards in one message, and gives the worker the results. They may be claimed until the cluster says
/// otherwise, because the lease clock stands still while nothing can be committed.
async fn claim(worker: &Arc<Worker>, offers: &[Offer], urgency: Urgency) {
    loop {
        let items = offers.iter().map(|offer| RenewItem { token: offer.token, ..RenewItem::default() }).collect();
        match worker.keepalive.stream().renew(items, urgency).await {
            Ok(Answered { response, sent }) => return worker.admit(offers, sent, response.results).await,
            Err(_) if worker.stopped.is_cancelled() => return,
            Err(Error::NotApplied(_) | Error::OutcomeUnknown(_)) => pause(worker).await,
            Err(error) => return worker.fail(error),
        }
    }
}

async fn pause(worker: &Worker) {
    tokio::time::sleep(worker.raw.transport().random.jitter(PAUSE)).await;
}
