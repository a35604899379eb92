//! A holder that does without the SDK. It speaks the wire protocol itself, computes its own deadline by its own clock,
//! and records its beliefs.
//!
//! This is a second implementation on purpose. The users of `tenure-users` see a cluster through the SDK, so a mistake
//! of the SDK could hide from them. Keep the two apart: share the format of the history, but no logic.

use std::{future::Future, sync::Arc, time::Duration};

use tokio::{
    sync::{mpsc, watch},
    task::JoinHandle,
};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};

use tenure_checker::history::{Belief, Call, EndReason, HistoryEvent, Outcome as Answer};

use tenure_users::from_wire::{self, Acquired, unknown};

use crate::{
    api::{self, Api, may_retry, millis},
    clock,
    history::History,
    v1,
    wait::soon,
};

/// The longest wait for one answer before the next replica is tried.
const ATTEMPT_TIMEOUT: Duration = Duration::from_millis(700);

/// The number of times that a holder asks anew after its grant was taken back.
const MAX_NEW_REQUESTS: usize = 10;

/// The behaviour of a holder.
#[derive(Clone, Debug)]
pub struct Plan {
    /// The namespace of the lease.
    pub namespace: String,
    /// The name of the lease.
    pub lease: String,
    /// The name of the holder; unique in the test.
    pub holder: String,
    /// The duration that it asks for.
    pub duration_ms: u64,
    /// The time between two renewals.
    pub every: Duration,
    /// The longest time in the queue.
    pub wait_ms: Option<u64>,
    /// The labels of the lease, if the acquire creates it.
    pub labels: Vec<(String, String)>,
    /// The replicas, tried in turn from the first.
    pub replicas: Vec<Api>,
}

impl Plan {
    /// Plans a holder that renews every third of the duration, and begins at replica number `first`.
    #[must_use]
    pub fn new(namespace: &str, lease: &str, holder: &str, duration_ms: u64, replicas: &[Api], first: usize) -> Self {
        let mut replicas = replicas.to_vec();
        let first = first % replicas.len().max(1);
        replicas.rotate_left(first);
        Self {
            namespace: namespace.into(),
            lease: lease.into(),
            holder: holder.into(),
            duration_ms,
            every: Duration::from_millis(duration_ms / 3),
            wait_ms: None,
            labels: Vec::new(),
            replicas,
        }
    }
}

/// The way in which a holder stops.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ending {
    /// It releases the lease.
    Release,
    /// It stops renewing.
    Silence,
}

/// The end of a hold.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// Somebody else had the lease.
    Denied,
    /// The request was ended before a grant arrived.
    Ended,
    /// A replica released the grant of an attempt that the holder had given up, before the holder could rely on it.
    TakenBack,
    /// The holder stopped as planned.
    Stopped(Ending),
    /// The cluster ended the hold.
    Lost(EndReason),
    /// The deadline of the holder passed.
    DeadlinePassed,
}

/// The record of one hold.
#[derive(Clone, Debug)]
pub struct Hold {
    /// The fencing token, 0 if nothing was granted.
    pub token: u64,
    /// The number of acknowledged renewals.
    pub renewals: u64,
    /// The end of the hold.
    pub outcome: Outcome,
    /// The time at which the holder stopped, released or lost the lease.
    pub ended_at: u64,
    /// The last deadline that the holder computed.
    pub deadline: u64,
}

/// A holder in a task of its own.
#[derive(Debug)]
pub struct Holder {
    /// The plan that it follows.
    pub plan: Plan,
    stop: watch::Sender<Option<Ending>>,
    holds: watch::Receiver<u64>,
    task: JoinHandle<Hold>,
}

impl Holder {
    /// Acquires the lease and keeps it until [`Self::stop`].
    #[must_use]
    pub fn spawn(plan: Plan, history: Arc<History>) -> Self {
        let (stop, mut stopping) = watch::channel(None);
        let (granted, holds) = watch::channel(0);
        let own = plan.clone();
        let task = tokio::spawn(async move {
            let stopped = async move {
                match stopping.wait_for(Option::is_some).await {
                    Ok(ending) => ending.unwrap_or(Ending::Silence),
                    Err(_) => Ending::Silence,
                }
            };
            hold(&own, &history, stopped, Some(granted)).await
        });
        Self { plan, stop, holds, task }
    }

    /// Waits for the grant. Returns its token.
    pub async fn granted(&mut self) -> anyhow::Result<u64> {
        match soon(self.holds.wait_for(|token| *token > 0)).await {
            Ok(Ok(token)) => Ok(*token),
            Ok(Err(_)) => anyhow::bail!("{} ended without a grant", self.plan.holder),
            Err(_) => anyhow::bail!("{} has no grant of {}", self.plan.holder, self.plan.lease),
        }
    }

    /// Stops the holder. Returns the record of its hold.
    pub async fn stop(self, ending: Ending) -> anyhow::Result<Hold> {
        self.stop.send_replace(Some(ending));
        Ok(self.task.await?)
    }
}

/// A stream of renewals to one replica.
struct Renewals {
    requests: mpsc::Sender<v1::RenewRequest>,
    answers: Streaming<v1::RenewResponse>,
}

impl Renewals {
    /// Sends a message on the open stream, or opens one, and returns the answer.
    async fn renew(open: &mut Option<Self>, api: &Api, request: v1::RenewRequest) -> Result<v1::RenewResponse, Status> {
        let renewals = if let Some(renewals) = open.as_mut() {
            renewals.requests.send(request).await.map_err(|_| Status::unavailable("the stream of renewals ended"))?;
            renewals
        } else {
            let (requests, receiver) = mpsc::channel(4);
            requests.send(request).await.map_err(|_| Status::unavailable("closed"))?;
            let answers = api.lease.clone().renew(ReceiverStream::new(receiver)).await?.into_inner();
            open.insert(Self { requests, answers })
        };
        renewals.answers.message().await?.ok_or_else(|| Status::unavailable("the stream of renewals ended"))
    }
}

/// Returns the deadline of a holder by its own clock: 0.2 % and 1 ms before the duration has passed since `sent`, the
/// time right before the request was sent.
#[must_use]
pub fn deadline(sent: u64, duration_ms: u64) -> u64 {
    sent + (duration_ms * 998_000).saturating_sub(1_000_000)
}

async fn sleep_until(at: u64) {
    tokio::time::sleep(Duration::from_nanos(at.saturating_sub(clock::now()))).await;
}

enum Got {
    Granted { token: u64, must_renew: bool, is_repeat: bool },
    Not(Outcome),
}

/// Sends one request again and again until it is answered. All attempts are one operation.
async fn ask(plan: &Plan, history: &History, op: u64, request: &v1::AcquireRequest, turn: &mut usize) -> Got {
    let longest = plan.wait_ms.map_or(ATTEMPT_TIMEOUT, |ms| ATTEMPT_TIMEOUT + Duration::from_millis(ms));
    let mut is_repeat = false;
    loop {
        let api = &plan.replicas[*turn % plan.replicas.len()];
        let mut queued = false;
        let attempt = async {
            let mut answers = api.lease.clone().acquire(request.clone()).await?.into_inner();
            while let Some(answer) = answers.message().await? {
                match from_wire::acquired(&answer) {
                    Acquired::Queued(position) => {
                        queued = true;
                        history.record(HistoryEvent::Queued { op, position });
                    }
                    Acquired::Decided(outcome) => {
                        let got = match &outcome {
                            Answer::Granted { lease, must_renew, .. } => {
                                Got::Granted { token: lease.token, must_renew: *must_renew, is_repeat }
                            }
                            Answer::Denied { .. } => Got::Not(Outcome::Denied),
                            Answer::Ended { token: 1.., reason: EndReason::Released } if is_repeat => {
                                Got::Not(Outcome::TakenBack)
                            }
                            _ => Got::Not(Outcome::Ended),
                        };
                        history.end(op, outcome);
                        return Ok(got);
                    }
                }
            }
            Err(Status::unavailable("Acquire ended without an answer"))
        };
        match tokio::time::timeout(longest, attempt).await {
            Ok(Ok(got)) => return got,
            Ok(Err(status)) if may_retry(&status) => {}
            Ok(Err(status)) => history.refusal(format!("Acquire of {} at {}: {status}", plan.lease, api.addr)),
            Err(_) => {}
        }
        if queued {
            history.record(HistoryEvent::Detached { op });
        }
        is_repeat = true;
        *turn += 1;
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

/// Acquires the lease, renews it until `stopped` resolves, and records everything.
pub async fn hold(
    plan: &Plan,
    history: &History,
    stopped: impl Future<Output = Ending>,
    granted: Option<watch::Sender<u64>>,
) -> Hold {
    let mut stopped = std::pin::pin!(stopped);
    let mut new_requests = 0;
    loop {
        let hold = hold_by_one_request(plan, history, stopped.as_mut(), granted.as_ref()).await;
        // A request whose grant was taken back is never granted again, so the holder needs a new one.
        if hold.outcome != Outcome::TakenBack || new_requests == MAX_NEW_REQUESTS {
            return hold;
        }
        new_requests += 1;
    }
}

async fn hold_by_one_request(
    plan: &Plan,
    history: &History,
    stopped: impl Future<Output = Ending>,
    granted: Option<&watch::Sender<u64>>,
) -> Hold {
    let mut turn = 0;
    let sent = clock::now();
    let request = v1::AcquireRequest {
        request_id: format!("{}-{sent}", plan.holder),
        wait_for: plan.wait_ms.and_then(millis),
        labels: plan.labels.iter().cloned().collect(),
        ..api::acquire(&plan.namespace, &plan.lease, &plan.holder, plan.duration_ms)
    };
    let lease = format!("{}/{}", plan.namespace, plan.lease);
    let call = Call::Acquire {
        lease: lease.clone(),
        holder: plan.holder.clone(),
        request_id: request.request_id.clone(),
        duration_ms: plan.duration_ms,
        wait_ms: plan.wait_ms,
        reclaim: false,
    };
    let op = history.begin(&plan.holder, call);
    let (token, must_renew, is_repeat) = match ask(plan, history, op, &request, &mut turn).await {
        Got::Granted { token, must_renew, is_repeat } => (token, must_renew, is_repeat),
        Got::Not(outcome) => return Hold { token: 0, renewals: 0, outcome, ended_at: clock::now(), deadline: 0 },
    };

    // A grant that must be renewed first does not count yet. The belief begins with the answer to that renewal.
    let mut believes = !must_renew;
    let belief = history.next_id();
    let believe = |deadline| {
        history.record(HistoryEvent::Believe(Belief {
            belief,
            lease: lease.clone(),
            holder: plan.holder.clone(),
            token,
            deadline,
        }))
    };
    let mut until = deadline(sent, plan.duration_ms);
    let mut next = if must_renew { clock::now() } else { clock::now() + clock::nanos(plan.every) };
    let mut renewals = 0;
    let mut stream = None;
    let mut stopped = std::pin::pin!(stopped);
    if believes {
        believe(until);
        if let Some(granted) = granted {
            granted.send_replace(token);
        }
    }

    let outcome = loop {
        let last_word = if believes { until } else { until + 5_000_000_000 };
        tokio::select! {
            biased;
            ending = &mut stopped => break Outcome::Stopped(ending),
            () = sleep_until(last_word) => break Outcome::DeadlinePassed,
            () = sleep_until(next) => {}
        }
        let renewal_sent = clock::now();
        let op = history.begin(&plan.holder, Call::Renew { lease: lease.clone(), token, duration_ms: None });
        let request = v1::RenewRequest { items: vec![api::renewal(token)] };
        let api = &plan.replicas[turn % plan.replicas.len()];
        let answer = tokio::select! {
            answer = tokio::time::timeout(ATTEMPT_TIMEOUT, Renewals::renew(&mut stream, api, request)) => answer.unwrap_or_else(|_| Err(Status::deadline_exceeded("no answer in time"))),
            ending = &mut stopped => break Outcome::Stopped(ending),
        };
        match answer {
            Ok(answer) => match from_wire::renewed(&answer, 0) {
                Answer::Renewed { duration_ms, revision } => {
                    history.end(op, Answer::Renewed { duration_ms, revision });
                    // An answer that arrives after the deadline does not bring the hold back.
                    if believes && clock::now() >= until {
                        break Outcome::DeadlinePassed;
                    }
                    renewals += 1;
                    let renewed_until = deadline(renewal_sent, duration_ms);
                    until = if believes { until.max(renewed_until) } else { renewed_until };
                    believe(until);
                    if !believes {
                        believes = true;
                        if let Some(granted) = granted {
                            granted.send_replace(token);
                        }
                    }
                    next = renewal_sent + clock::nanos(plan.every);
                }
                Answer::Lost { reason, holder } => {
                    history.end(op, Answer::Lost { reason, holder });
                    let is_taken_back = is_repeat && !believes && reason == EndReason::Released;
                    break if is_taken_back { Outcome::TakenBack } else { Outcome::Lost(reason) };
                }
                broken => {
                    history.end(op, broken);
                    next = clock::now() + 5_000_000;
                }
            },
            Err(status) => {
                history.end(op, unknown(&status));
                if !may_retry(&status) {
                    history.refusal(format!("Renew of {} at {}: {status}", plan.lease, api.addr));
                }
                stream = None;
                turn += 1;
                next = clock::now() + 5_000_000;
            }
        }
    };

    let ended_at = clock::now();
    // A holder that only stops renewing believes until its deadline.
    if believes && outcome != Outcome::Stopped(Ending::Silence) && ended_at < until {
        history.record(HistoryEvent::Doubt { belief });
    }
    if outcome == Outcome::Stopped(Ending::Release) {
        release(plan, history, &lease, token, &mut turn).await;
    }
    Hold { token, renewals, outcome, ended_at, deadline: until }
}

async fn release(plan: &Plan, history: &History, lease: &str, token: u64, turn: &mut usize) {
    let sent = clock::now();
    // A release is worth a retry only while the lease lives. Each attempt is an operation of its own, because the first
    // one may have taken effect.
    while clock::since(sent) < Duration::from_millis(plan.duration_ms) {
        let api = &plan.replicas[*turn % plan.replicas.len()];
        let op = history.begin(
            &plan.holder,
            Call::Release { lease: lease.to_owned(), token, holder: String::new(), request_id: String::new() },
        );
        match tokio::time::timeout(ATTEMPT_TIMEOUT, api.release(&plan.namespace, &plan.lease, token)).await {
            Ok(Ok(answer)) => {
                history.end(op, from_wire::released(&answer));
                return;
            }
            Ok(Err(status)) if !may_retry(&status) => {
                history.refusal(format!("Release of {} at {}: {status}", plan.lease, api.addr));
                return;
            }
            _ => {}
        }
        *turn += 1;
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}
