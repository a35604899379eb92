//! The stream of an `Acquire` that waits in the queue of a lease.

use futures::{StreamExt as _, stream};
use tenure_lease::{NoticeKind, WaiterId};
use tenure_proto::{
    peer::v1::{self as peer, command::Kind as CommandKind},
    v1::{self, acquire_response::Result as AcquireResult},
};
use tonic::Status;

use super::{
    DEFAULT_TIMEOUT,
    acquire::{
        AcquireCall, AcquireOutcome, Cleanup, Obtained, ResponseStream, UndeliveredResult, confirm_delivery,
        in_background,
    },
    change::record_grant,
    lease_name,
    offers::Offers,
    status, validate,
};
use crate::{
    replica::waiting::{QueueTicket, WaiterUpdate, WaiterUpdates},
    storage::wire::public::{ended_to_wire, lease_to_wire},
};

fn queued(position: u32, lease: Option<v1::Lease>) -> AcquireResult {
    AcquireResult::Queued(v1::Queued { position, lease, heartbeat_interval: None })
}

fn wait_moved() -> Status {
    status::WAIT_MOVED.status("the same request is now waiting on another stream")
}

/// A call that waits in the queue of a lease.
pub(super) struct QueuedCall {
    call: AcquireCall,
    /// The position that the client is sent first.
    first: Option<AcquireResult>,
    /// The updates for this waiter. This field comes before `ticket`, because it must be dropped first.
    news: WaiterUpdates,
    ticket: QueueTicket,
    waiter: WaiterId,
    offers: Offers,
    /// True if the holder has just missed a claim of this lease. It has come back, so it is slow and not dead.
    missed_recent_claim: bool,
    /// The place in the queue, or the grant that came of it.
    undelivered: UndeliveredResult,
}

/// The state of a response stream between two responses.
enum StreamState {
    Waiting(Box<QueuedCall>),
    /// The last response was produced, and may not have reached the client yet.
    Finished(Box<UndeliveredResult>),
}

impl QueuedCall {
    pub(super) fn stream(
        call: AcquireCall,
        cleanup: Cleanup,
        mut ticket: QueueTicket,
        waiter: u64,
        position: u32,
        lease: Option<v1::Lease>,
    ) -> ResponseStream {
        let waiter = WaiterId(waiter);
        let news = call.subscribe(&mut ticket, waiter, position);
        let first = Some(queued(position, lease));
        let undelivered = UndeliveredResult { cleanup, obtained: Some(Obtained::QueuePlace(waiter)) };
        let missed_recent_claim = call
            .service
            .parts
            .applied_state
            .table
            .read()
            .missed_claims(ticket.turns.key())
            .any(|holder| holder == call.acquire.holder);
        let state = StreamState::Waiting(Box::new(Self {
            call,
            first,
            news,
            ticket,
            waiter,
            offers: Offers::default(),
            missed_recent_claim,
            undelivered,
        }));
        stream::unfold(Some(state), |state| async move {
            match state? {
                StreamState::Waiting(queued) => match queued.next().await {
                    Ok((response, state)) => Some((Ok(response), Some(state))),
                    Err(error) => Some((Err(error), None)),
                },
                StreamState::Finished(undelivered) => {
                    confirm_delivery(*undelivered).await;
                    None
                }
            }
        })
        .boxed()
    }

    /// Waits for the next response. Returns it with the state of the stream after it.
    async fn next(mut self: Box<Self>) -> Result<(v1::AcquireResponse, StreamState), Status> {
        if let Some(first) = self.first.take() {
            return Ok((self.call.response(first), StreamState::Waiting(self)));
        }
        self.offers.pause().await;
        let update = loop {
            match self.next_update().await? {
                Some(WaiterUpdate::Offered) => {
                    if let Some(offer) = self.offer() {
                        return Ok((offer, StreamState::Waiting(self)));
                    }
                }
                Some(WaiterUpdate::Notice(NoticeKind::Moved)) if !self.has_moved().await => {}
                update => break update,
            }
        };
        let result = match update {
            Some(WaiterUpdate::Position(position)) => return Ok((self.moved(position), StreamState::Waiting(self))),
            Some(WaiterUpdate::Resubmit) => return self.submit_again().await,
            Some(WaiterUpdate::Notice(NoticeKind::Granted(lease))) => {
                record_grant(&self.call.permissions, &self.call.need(), lease.token, &self.call.acquire.request_id);
                self.claim_if_slow(lease.token);
                AcquireResult::Granted(self.call.granted_from_queue(&lease))
            }
            Some(WaiterUpdate::Notice(NoticeKind::Denied(lease))) => {
                AcquireResult::Denied(v1::Denied { lease: Some(self.call.lease_with_time_left(&lease)) })
            }
            Some(WaiterUpdate::Notice(NoticeKind::Ended(reason))) => AcquireResult::Ended(ended_to_wire(0, reason)),
            Some(WaiterUpdate::Offered | WaiterUpdate::Notice(NoticeKind::Offered(_))) => {
                unreachable!("offers are answered above")
            }
            Some(WaiterUpdate::Notice(NoticeKind::Moved)) | None => return Err(wait_moved()),
        };
        Ok(self.finish(result))
    }

    /// Claims a grant for a slow waiter, unless somebody has claimed the lease in time meanwhile. Otherwise waiters whose
    /// responses take longer than a claim may would pass the lease around for ever.
    fn claim_if_slow(&self, token: u64) {
        let table = &self.call.service.parts.applied_state.table;
        if self.missed_recent_claim && table.read().missed_claims(self.ticket.turns.key()).next().is_some() {
            let router = self.undelivered.cleanup.by.router.clone();
            let claim = CommandKind::Renew(peer::Renew { tokens: vec![token], ..Default::default() });
            // The waiter learns the outcome from its own claim.
            in_background(async move { drop(router.submit(validate::command(claim), DEFAULT_TIMEOUT).await) });
        }
    }

    /// Tells whether the notice of a move is meant for this stream. The raft leader may have given it its place before this
    /// replica has applied the move of an earlier stream.
    async fn has_moved(&self) -> bool {
        let parts = &self.call.service.parts;
        // Without a raft leader, the table of this replica is all that is known.
        let _ = parts.reads.barrier(DEFAULT_TIMEOUT).await;
        self.ticket.has_moved(&parts.applied_state.table.read(), &self.news)
    }

    async fn next_update(&mut self) -> Result<Option<WaiterUpdate>, Status> {
        tokio::select! {
            biased;
            update = self.news.next() => Ok(update),
            why = self.call.service.serving_ended() => {
                // The replica closes its session, which detaches all of its waiters at once.
                self.undelivered.obtained = None;
                Err(why)
            }
            why = self.call.service.shed(), if !tenure_lease::bug!("bug_keeps_waiters") => {
                // The waiter keeps its place, and can resume it at another replica. If it does not, the registry
                // detaches it as soon as this replica can write again.
                self.undelivered.obtained = None;
                Err(why)
            }
            why = self.call.permissions.ended(Some(self.call.need())) => Err(why),
        }
    }

    /// Returns the offer of the shards that the worker has not been sent yet, if there are any.
    fn offer(&mut self) -> Option<v1::AcquireResponse> {
        let (call, key) = (&self.call, validate::trusted(self.call.acquire.key.clone()?));
        let shards = self.offers.take_new(&call.service.parts.applied_state.table.read(), &key, self.waiter)?;
        for shard in &shards {
            record_grant(&call.permissions, &call.need(), shard.token, &call.acquire.request_id);
        }
        let shards = shards.iter().map(|shard| lease_to_wire(shard, None)).collect();
        Some(call.response(AcquireResult::Offered(v1::Offered { shards })))
    }

    fn finish(mut self: Box<Self>, result: AcquireResult) -> (v1::AcquireResponse, StreamState) {
        // If a grant is not delivered, the cleanup only detaches the waiter. A retry may still claim the grant.
        if !matches!(result, AcquireResult::Granted(_)) {
            self.undelivered.obtained = None;
        }
        (self.call.response(result), StreamState::Finished(Box::new(self.undelivered)))
    }

    fn moved(&self, position: u32) -> v1::AcquireResponse {
        let key = self.call.acquire.key.clone().unwrap_or_default();
        let lease = self.call.service.parts.applied_state.table.read().get(&validate::trusted(key));
        let lease = lease.map(|lease| self.call.lease_with_time_left(&lease));
        self.call.response(queued(position, lease))
    }

    /// Submits the request again, because notices may have been missed. Its request id makes that harmless.
    async fn submit_again(mut self: Box<Self>) -> Result<(v1::AcquireResponse, StreamState), Status> {
        let _turn = self.ticket.turns.take().await;
        if self.news.is_replaced() {
            return Err(wait_moved());
        }
        let again = peer::Acquire { wait_ms: self.call.remaining_wait_ms(), ..self.call.acquire.clone() };
        let Cleanup { service, by, key, .. } = &self.undelivered.cleanup;
        let outcome = service.change(by, CommandKind::Acquire(again).into(), DEFAULT_TIMEOUT).await;
        let outcome = outcome.map_err(|none| none.into_status(&lease_name(key.as_ref())))?;
        match self.call.interpret(outcome)? {
            AcquireOutcome::Finished(result) => Ok(self.finish(result)),
            AcquireOutcome::Queued { waiter, position, lease } => {
                self.waiter = WaiterId(waiter);
                self.undelivered.obtained = Some(Obtained::QueuePlace(self.waiter));
                self.news = self.call.subscribe(&mut self.ticket, self.waiter, position);
                let result = queued(position, lease);
                Ok((self.call.response(result), StreamState::Waiting(self)))
            }
        }
    }
}
