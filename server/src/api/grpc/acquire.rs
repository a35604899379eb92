//! `Acquire`: submits one command, and answers a client that waits with its positions in the queue until the wait ends.
//! A worker is answered with its shards instead.
//!
//! A client that goes away must not leave a lease held or a place in a queue taken. When a call is dropped before its
//! client has taken the response, [`Cleanup`] releases a direct grant, or detaches the waiter. An undelivered grant
//! from the queue expires unclaimed. Nothing here decides about leases: a grant that another attempt of the same
//! request has renewed is left alone.

use std::{
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use futures::{
    StreamExt,
    future::BoxFuture,
    stream::{self, BoxStream},
};
use tenure_lease::{LeaseTime, LeaseView, WaiterId, bug};
use tenure_proto::{
    peer::v1::{self as peer, Outcome, command::Kind as CommandKind, outcome::Kind as OutcomeKind},
    v1::{self, acquire_response::Result as AcquireResult},
};
use tonic::{Request, Status};

use super::{
    Author, DEFAULT_TIMEOUT, NoOutcome, Service,
    call::{ChangeCall, of_lease},
    lease_name,
    queued::QueuedCall,
    status, validate,
};
use crate::{
    api::access::{Need, Permissions, Verb},
    base::clock::Readings,
    replica::{
        waiting::{QueueTicket, RequestName, Turn, Turns, WaiterUpdates},
        write::{OpenCall, SubmitError},
    },
    storage::wire::{outcome::shards_mismatch_from_wire, public::lease_to_wire},
};

pub(super) type ResponseStream = BoxStream<'static, Result<v1::AcquireResponse, Status>>;

pub(super) async fn acquire(
    service: &Arc<Service>,
    request: Request<v1::AcquireRequest>,
) -> Result<ResponseStream, Status> {
    // A replica whose wall clock is behind refuses no run that the majority would accept.
    let majority_ms = request.get_ref().due_time.map_or(0, |_| service.parts.members.majority_unix_ms());
    let wall_ms = service.parts.clock.wall_unix_ms().max(majority_ms);
    let convert = |request| validate::acquire(request, &service.parts.config.limits, wall_ms);
    let ChangeCall { command: mut acquire, by, timeout } = service.begin_change(request, convert)?;
    let permissions = by.permissions.clone();
    let minted = acquire.request_id.is_empty();
    if minted {
        acquire.request_id = service.ids.numbered_request_id();
    }
    let ticket = (acquire.wait_ms > 0).then(|| service.parts.waiting.ticket(name_of(&acquire, &permissions)));
    if ticket.is_some() {
        acquire.session = service.parts.waiting.session().0;
    }
    let received_at = service.parts.clock.readings();
    let time_left = || {
        timeout
            .saturating_sub(Duration::from_millis(service.parts.clock.readings().elapsed_min(received_at) / 1_000_000))
    };
    let turns = ticket.as_ref().map(|ticket| ticket.turns.clone());
    let cleanup = Cleanup { service: service.clone(), by, key: acquire.key.clone(), turns };
    // An earlier call keeps its turn for long only while no raft leader answers it.
    let turn = tokio::time::timeout(timeout, cleanup.turn()).await;
    let _turn = turn.map_err(|_| status::submit(&SubmitError::NoLeader(timeout)))?;
    let mut outcome = CancelSafeSubmit::new(&cleanup, &acquire, minted, time_left()).await;
    if minted && outcome.as_ref().is_ok_and(is_overtaken) {
        // The caller knows nothing of numbers, and nothing overtakes a free-form id.
        acquire.request_id = service.mint_request_id();
        outcome = CancelSafeSubmit::new(&cleanup, &acquire, minted, time_left()).await;
    }
    let outcome = outcome.map_err(|none| match none {
        NoOutcome::Submit(error) => status::acquire(&error, acquire.request_id.clone(), minted),
        none => none.into_status(&lease_name(acquire.key.as_ref())),
    })?;
    let queued_at = match &outcome.kind {
        Some(OutcomeKind::Queued(queued)) if ticket.is_some() => queued.stamp_ms.map(LeaseTime),
        _ => None,
    };
    let mut call = AcquireCall { service: service.clone(), permissions, acquire, received_at, queued_at };
    if bug!("bug_valid_since_first_attempt") {
        call.queued_at = call.queued_at.and(call.waiting_since());
    }
    respond(call, outcome, cleanup, ticket)
}

/// Returns the responses for the outcome of a call. A call that was queued has subscribed when this returns.
fn respond(
    call: AcquireCall,
    outcome: Outcome,
    cleanup: Cleanup,
    ticket: Option<QueueTicket>,
) -> Result<ResponseStream, Status> {
    match (call.interpret(outcome)?, ticket) {
        (AcquireOutcome::Queued { waiter, position, lease }, Some(ticket)) => {
            Ok(QueuedCall::stream(call, cleanup, ticket, waiter, position, lease))
        }
        (AcquireOutcome::Queued { .. }, None) => Err(status::unknown_answer()),
        (AcquireOutcome::Finished(result), _) => {
            let obtained = match &result {
                AcquireResult::Granted(v1::Granted { lease: Some(lease), must_renew: false, .. }) => {
                    Some(Obtained::Grant { token: lease.token })
                }
                _ => None,
            };
            Ok(single_response(call.response(result), UndeliveredResult { cleanup, obtained }))
        }
    }
}

fn name_of(acquire: &peer::Acquire, permissions: &Permissions) -> RequestName {
    RequestName {
        key: validate::trusted(acquire.key.clone().unwrap_or_default()),
        holder: acquire.holder.as_str().into(),
        id: acquire.request_id.as_str().into(),
        principal: permissions.principal().map(|principal| principal.name.clone()),
    }
}

/// Tells whether a numbered request came after so many later ones of its client that the table cannot tell it from a
/// repeat. It holds nothing, and never will.
fn is_overtaken(outcome: &Outcome) -> bool {
    matches!(&outcome.kind, Some(OutcomeKind::Ended(ended)) if ended.reason() == v1::hold::EndReason::UnknownToken)
}

/// An `Acquire` that is being answered.
pub(super) struct AcquireCall {
    pub(super) service: Arc<Service>,
    pub(super) permissions: Permissions,
    pub(super) acquire: peer::Acquire,
    received_at: Readings,
    /// The stamp of the entry that answered this very call with a place in the queue, if the caller may act before its
    /// claim. The place can be older than the call, because any process may repeat a request.
    queued_at: Option<LeaseTime>,
}

/// The outcome of an acquire command that was not refused.
pub(super) enum AcquireOutcome {
    Finished(AcquireResult),
    Queued { waiter: u64, position: u32, lease: Option<v1::Lease> },
}

impl AcquireCall {
    pub(super) fn interpret(&self, outcome: Outcome) -> Result<AcquireOutcome, Status> {
        Ok(match outcome.kind {
            Some(OutcomeKind::Granted(peer::LeaseOutcome { lease, must_renew })) => {
                AcquireOutcome::Finished(AcquireResult::Granted(v1::Granted { lease, must_renew, valid_for: None }))
            }
            Some(OutcomeKind::Queued(peer::QueuedOutcome { position, waiter, lease, .. })) => {
                AcquireOutcome::Queued { waiter, position, lease }
            }
            Some(OutcomeKind::Denied(lease)) => {
                AcquireOutcome::Finished(AcquireResult::Denied(v1::Denied { lease: Some(lease) }))
            }
            Some(OutcomeKind::Ended(ended)) => AcquireOutcome::Finished(AcquireResult::Ended(ended)),
            Some(OutcomeKind::Refused(refusal)) => {
                let lease = lease_name(self.acquire.key.as_ref());
                return Err(match shards_mismatch_from_wire(&refusal) {
                    Some(in_use) => status::shards_mismatch(self.shards(), in_use, &lease),
                    None => status::refused(refusal, &lease),
                });
            }
            _ => return Err(status::unknown_answer()),
        })
    }

    /// Returns the number of shards in the group that the call joins; 0 if it is not that of a worker.
    fn shards(&self) -> u32 {
        self.acquire.terms.as_ref().map_or(0, |terms| terms.shards)
    }

    /// Subscribes to the updates for the place that the call has got.
    pub(super) fn subscribe(&self, ticket: &mut QueueTicket, waiter: WaiterId, position: u32) -> WaiterUpdates {
        if self.shards() == 0 { ticket.subscribe(waiter, position) } else { ticket.subscribe_worker(waiter) }
    }

    pub(super) fn need(&self) -> Need<'_> {
        let (namespace, name) = self.acquire.key.as_ref().map_or(("", ""), |key| (&*key.namespace, &*key.name));
        Need { holder: Some(&self.acquire.holder), ..of_lease(Verb::Acquire, namespace, name) }
    }

    pub(super) fn response(&self, result: AcquireResult) -> v1::AcquireResponse {
        let lease = match &result {
            AcquireResult::Granted(granted) => granted.lease.as_ref(),
            AcquireResult::Queued(queued) => queued.lease.as_ref(),
            AcquireResult::Denied(denied) => denied.lease.as_ref(),
            AcquireResult::Offered(offered) => offered.shards.last(),
            AcquireResult::Ended(_) => None,
        };
        v1::AcquireResponse {
            header: self.service.header_showing(lease),
            request_id: self.acquire.request_id.clone(),
            result: Some(result),
        }
    }

    /// Returns the part of the requested wait that has not passed yet, in milliseconds and at least 1, for submitting
    /// the request again.
    pub(super) fn remaining_wait_ms(&self) -> u64 {
        let waited_ms = self.service.parts.clock.readings().elapsed_min(self.received_at) / 1_000_000;
        self.acquire.wait_ms.saturating_sub(waited_ms).max(1)
    }

    /// Returns the answer for a grant from the queue. The lease clock runs no faster than time, and the call was sent
    /// before it was queued, so the hold lasts for `valid_for` from that send.
    pub(super) fn granted_from_queue(&self, lease: &LeaseView) -> v1::Granted {
        let valid_ms = lease.deadline.zip(self.queued_at).map(|(deadline, queued_at)| deadline.since(queued_at));
        let valid_for = valid_ms.and_then(|ms| Duration::from_millis(ms).try_into().ok());
        v1::Granted { lease: Some(lease_to_wire(lease, None)), must_renew: true, valid_for }
    }

    /// Returns the time at which the holder has got its place. Only a deliberate mistake counts from it.
    fn waiting_since(&self) -> Option<LeaseTime> {
        let table = self.service.parts.applied_state.table.read();
        let places = table.first_waiters(&validate::trusted(self.acquire.key.clone()?), usize::MAX);
        let waited_ms = places.iter().find(|place| *place.holder == *self.acquire.holder)?.waited_ms?;
        Some(LeaseTime(table.clock().0 - waited_ms))
    }

    /// Converts a lease for a response, with the time that its holder has left.
    pub(super) fn lease_with_time_left(&self, lease: &LeaseView) -> v1::Lease {
        lease_to_wire(lease, Some(self.service.parts.applied_state.progress().clock))
    }
}

/// An acquire command that has been submitted and that survives the cancellation of its call.
///
/// If the call is dropped first, a command that still waits at this replica is dropped too. For any other, a background
/// task waits for the outcome and releases what was obtained. If the outcome stays unknown, a client that chose the
/// request id can repeat the request; a request whose id was minted here is barred, or its grant released.
struct CancelSafeSubmit {
    outcome: Option<BoxFuture<'static, Result<Outcome, NoOutcome>>>,
    cleanup: Cleanup,
    /// Holder and request id, if the id was minted here, so that only this call could repeat the request.
    unrepeatable: Option<(String, String)>,
    _call: OpenCall,
}

impl CancelSafeSubmit {
    fn new(cleanup: &Cleanup, acquire: &peer::Acquire, minted: bool, timeout: Duration) -> Self {
        let (service, mut by, command) =
            (cleanup.service.clone(), cleanup.by.clone(), CommandKind::Acquire(acquire.clone()));
        let call = OpenCall::default();
        by.router = by.router.during(&call);
        let unrepeatable = minted.then(|| (acquire.holder.clone(), acquire.request_id.clone()));
        Self {
            outcome: Some(Box::pin(async move { service.change(&by, command.into(), timeout).await })),
            cleanup: cleanup.clone(),
            unrepeatable,
            _call: call,
        }
    }
}

impl Future for CancelSafeSubmit {
    type Output = Result<Outcome, NoOutcome>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let polled = self.outcome.as_mut().expect("is not polled after its end").as_mut().poll(cx);
        if polled.is_ready() {
            self.outcome = None;
        }
        if matches!(polled, Poll::Ready(Err(NoOutcome::Submit(SubmitError::Unknown))))
            && let Some((holder, request_id)) = self.unrepeatable.take()
        {
            in_background(self.cleanup.clone().bar_request(holder, request_id));
        }
        polled
    }
}

impl Drop for CancelSafeSubmit {
    fn drop(&mut self) {
        if let Some(outcome) = self.outcome.take() {
            let (cleanup, unrepeatable) = (self.cleanup.clone(), self.unrepeatable.take());
            in_background(async move {
                match (outcome.await.map(|outcome| outcome.kind), unrepeatable) {
                    (
                        Ok(Some(OutcomeKind::Granted(peer::LeaseOutcome { lease: Some(lease), must_renew: false }))),
                        _,
                    ) => cleanup.release_grant(lease.token).await,
                    (Ok(Some(OutcomeKind::Queued(queued))), _) => cleanup.leave_queue(WaiterId(queued.waiter)).await,
                    (Err(NoOutcome::Submit(SubmitError::Unknown)), Some((holder, request_id))) => {
                        cleanup.bar_request(holder, request_id).await
                    }
                    _ => {}
                }
            });
        }
    }
}

/// Releases a grant or a queue place whose answer never reached the client.
#[derive(Clone)]
pub(super) struct Cleanup {
    pub(super) service: Arc<Service>,
    /// The caller, towards whose share of the queue these commands count.
    pub(super) by: Author,
    pub(super) key: Option<peer::Key>,
    /// The order among the calls of the request, if this one may wait.
    turns: Option<Arc<Turns>>,
}

impl Cleanup {
    async fn turn(&self) -> Option<Turn> {
        Some(self.turns.as_ref()?.take().await)
    }

    /// Releases a grant. Apply ignores this release if the grant was renewed, because then another attempt of the same
    /// request has brought the token to its holder. (Looking into the table here would race with that renewal.)
    async fn release_grant(self, token: u64) {
        self.submit(CommandKind::Release(peer::Release {
            key: self.key.clone(),
            token,
            undelivered: true,
            ..Default::default()
        }))
        .await;
    }

    /// Releases whatever the request got, and bars it from getting anything later. The result is the same whether this
    /// is applied before the request or after it.
    async fn bar_request(self, holder: String, request_id: String) {
        let release = peer::Release { key: self.key.clone(), holder, request_id, ..Default::default() };
        self.submit(CommandKind::Release(release)).await;
    }

    /// Gives up a place in the queue, unless another stream has it. A grant that came meanwhile stays until its claim
    /// deadline, because another attempt may rely on it. Before cluster version 7, the next waiter gets it at once.
    async fn leave_queue(self, waiter: WaiterId) {
        let _turn = self.turn().await;
        if self.service.parts.waiting.has_stream(waiter) {
            return;
        }
        let session = self.service.parts.waiting.session().0;
        self.submit(CommandKind::Detach(peer::Detach { key: self.key.clone(), session, waiter: waiter.0 })).await;
    }

    async fn submit(&self, command: CommandKind) {
        if let Err(error) = self.by.router.submit(validate::command(command), DEFAULT_TIMEOUT).await {
            tracing::debug!(
                %error,
                lease = lease_name(self.key.as_ref()),
                "could not release what a disconnected client had obtained: it will expire"
            );
        }
    }
}

pub(super) fn in_background(work: impl Future<Output = ()> + Send + 'static) {
    // Without a runtime the process is ending, and whatever is not released expires.
    if let Ok(runtime) = tokio::runtime::Handle::try_current() {
        runtime.spawn(work);
    }
}

/// A result that its client has not taken yet. Dropping it releases what the call had obtained.
pub(super) struct UndeliveredResult {
    pub(super) cleanup: Cleanup,
    /// `None` once the client has taken the result, or when there is nothing to release.
    pub(super) obtained: Option<Obtained>,
}

/// Something that must be released if the client never learns of it.
pub(super) enum Obtained {
    Grant { token: u64 },
    QueuePlace(WaiterId),
}

impl Drop for UndeliveredResult {
    fn drop(&mut self) {
        let cleanup = self.cleanup.clone();
        match self.obtained.take() {
            Some(Obtained::Grant { token }) => in_background(cleanup.release_grant(token)),
            Some(Obtained::QueuePlace(waiter)) => in_background(cleanup.leave_queue(waiter)),
            None => {}
        }
    }
}

/// Marks the last response as delivered once the transport asks for more after it.
///
/// tonic polls ahead while it fills a frame, so its first poll proves nothing. hyper polls for another frame only when
/// the client has made room for the one before, so this yields once and counts the poll after that.
pub(super) async fn confirm_delivery(mut undelivered: UndeliveredResult) {
    tokio::task::yield_now().await;
    undelivered.obtained = None;
}

fn single_response(response: v1::AcquireResponse, undelivered: UndeliveredResult) -> ResponseStream {
    stream::unfold((Some(response), undelivered), |(response, undelivered)| async move {
        match response {
            Some(response) => Some((Ok(response), (None, undelivered))),
            None => {
                confirm_delivery(undelivered).await;
                None
            }
        }
    })
    .boxed()
}
