//! One Acquire call: queue positions, then the decision, through broken streams and dead replicas.
//!
//! **Invariant**: every attempt sends the same request id, so that no retry makes a second grant or loses the place in
//! the queue.

use std::time::Duration;

use tenure_proto::v1::{
    AcquireRequest, AcquireResponse, ReleaseRequest, acquire_response::Result as Answer, hold::EndReason,
    release_response::Outcome,
};
use tokio::task::JoinHandle;
use tonic::{Request, Status, Streaming};

use crate::{
    base::{
        bugs::bug,
        clock::Readings,
        convert::duration,
        error::{Conclusion, Error, Failure},
    },
    guard::registration::{Registrar, Registration},
    raw::client::RawClient,
    transport::{
        retry::{Call, Effect, Retry},
        shared::{lease_service, with_timeout},
    },
};

/// The shortest wait that is sent. A request without any wait would not queue at all.
const MIN_WAIT: Duration = Duration::from_millis(1);

/// The time that a replica has to end a stream after the decision.
const STREAM_END_TIMEOUT: Duration = Duration::from_secs(1);

/// One Acquire call. Dropping it closes the stream, which the cluster notices, and so gives up its queue position.
#[derive(Debug)]
pub struct AcquireStream {
    raw: RawClient,
    request: AcquireRequest,
    /// The wait that the request asks for. It extends the time limit of the call with the first answer: until then the
    /// client waits for any replica at all, and not in a queue.
    wait: Duration,
    stream: Option<Streaming<AcquireResponse>>,
    retry: Retry,
    begun: Readings,
    /// The time before the present request id was first sent.
    sent: Readings,
    /// The time before the newest attempt was sent.
    attempt_sent: Readings,
    /// Set if this crate made the request id, and so may change it.
    own_id: bool,
    /// Set if a stream broke on which a replica may have answered this request id.
    repeated: bool,
    /// Set until the open stream brings an answer.
    fresh: bool,
    /// The time of the last message.
    heard: Readings,
    /// The longest silence of a stream that works, if the replica sends heartbeats.
    max_silence: Option<Duration>,
    decided: bool,
    /// A rejection that followed an attempt in doubt, and the release which tells whether that attempt was barred.
    rejected: Option<(Box<Failure>, JoinHandle<bool>)>,
    /// Registers each request id with `tenure guard`. Raw calls have none.
    registrar: Option<Registrar>,
    registration: Registration,
}

impl RawClient {
    /// Prepares an Acquire call, and generates a request id if there is none. Nothing is sent until the first call to
    /// [`AcquireStream::next`] or [`AcquireStream::decision`].
    #[must_use]
    pub fn acquire(&self, mut request: AcquireRequest) -> AcquireStream {
        let transport = self.transport();
        let own_id = request.request_id.is_empty();
        if own_id {
            request.request_id = transport.random.request_id();
        }
        request.heartbeats = request.wait_for.is_some() || request.shards > 0;
        let wait = duration(request.wait_for).unwrap_or_default();
        let call = Call::new("acquire", &request.namespace, &request.name, Effect::Idempotent);
        let mut retry = Retry::new(transport, call, transport.request_timeout);
        if request.heartbeats {
            retry.begin_stream();
        }
        let begun = transport.clock.readings();
        AcquireStream {
            raw: self.clone(),
            request,
            wait,
            stream: None,
            retry,
            begun,
            sent: begun,
            attempt_sent: begun,
            own_id,
            repeated: false,
            fresh: true,
            heard: begun,
            max_silence: None,
            decided: false,
            rejected: None,
            registrar: None,
            registration: Registration::default(),
        }
    }
}

impl AcquireStream {
    /// Returns the request id. An id that you provided never changes. A generated id is replaced if a replica granted
    /// the request on a closed stream and then withdrew the grant, or if very many later requests from this client have
    /// overtaken it.
    #[must_use]
    pub fn request_id(&self) -> &str {
        &self.request.request_id
    }

    /// Returns whether an attempt was interrupted before its response. That attempt may still reach the cluster and be
    /// granted briefly, even after a later attempt was denied. With a generated request id, the SDK prevents such a
    /// grant. If you provided the id, call [`AcquireStream::give_up`].
    #[must_use]
    pub fn is_repeated(&self) -> bool {
        self.repeated
    }

    /// Returns the clock reading from just before the request was first sent. A granted duration is measured from it.
    #[must_use]
    pub fn sent(&self) -> Readings {
        self.sent
    }

    /// Returns the clock reading from just before the attempt that received the last response was sent. A grant's
    /// `valid_for` is measured from it.
    #[must_use]
    pub fn attempt_sent(&self) -> Readings {
        self.attempt_sent
    }

    /// Returns the next queue position, the next offer to a worker, or the final response. After the final response, it
    /// returns `None`. If you drop the future, the next call returns the same response.
    ///
    /// # Errors
    /// [`Error::NotApplied`] if no replica responds in time, [`Error::Refused`] if the queue is full, for example, and
    /// [`Error::Misuse`] if the request is invalid. After [`Error::OutcomeUnknown`], you may hold the lease: call
    /// [`AcquireStream::give_up`] to release it.
    pub async fn next(&mut self) -> Result<Option<AcquireResponse>, Error> {
        loop {
            if let Some((failure, barring)) = &mut self.rejected {
                let is_barred = matches!(tokio::time::timeout(self.retry.remaining(), barring).await, Ok(Ok(true)));
                let failure = failure.clone();
                self.rejected = None;
                return Err(if is_barred { Error::Refused(failure) } else { Error::OutcomeUnknown(failure) });
            }
            match self.next_response().await {
                // The cluster does not remember a rejection, so it could still grant an earlier attempt.
                Err(Error::OutcomeUnknown(failure)) if self.own_id && failure.conclusion() == Conclusion::Refused => {
                    self.rejected = Some((failure, self.release_request()));
                }
                result => return result,
            }
        }
    }

    async fn next_response(&mut self) -> Result<Option<AcquireResponse>, Error> {
        while !self.decided {
            let Some(stream) = &mut self.stream else {
                self.open().await?;
                continue;
            };
            let answer = async {
                let answer = stream.message().await?.filter(|answer| answer.result.is_some());
                answer.ok_or_else(|| Status::unknown("the stream ended without a grant or a denial"))
            };
            let answer = if self.fresh {
                self.retry.answer(self.retry.attempt_timeout(), answer).await
            } else if let Some(silence) = self.max_silence {
                self.retry.answer(self.retry.rest_of(silence, self.heard).min(self.retry.remaining()), answer).await
            } else {
                self.retry.later_answer(self.retry.remaining(), answer).await
            };
            let answer = match answer {
                Ok(answer) => answer,
                Err(mut failure) => {
                    // An earlier attempt of this very call was late and took over the place, although nobody reads its
                    // stream any more: ask for the place again at once.
                    if self.repeated && failure.reason.as_deref() == Some("WAIT_MOVED") {
                        failure.retry_after = Some(Duration::ZERO);
                    }
                    self.stream = None;
                    self.repeated = true;
                    self.retry.after(failure).await?;
                    continue;
                }
            };
            self.fresh = false;
            self.heard = self.raw.transport().clock.readings();
            if let Some(Answer::Queued(queued)) = &answer.result {
                // One heartbeat may be missing, and the next one late.
                self.max_silence = duration(queued.heartbeat_interval).map(|interval| interval.saturating_mul(9) / 4);
                if self.max_silence.is_some() && queued.lease.is_none() {
                    continue;
                }
            }
            self.retry.reset_failures();
            self.retry.note_answer();
            self.retry.extend(std::mem::take(&mut self.wait));
            // A worker that comes back must not take its own shards over.
            self.request.reclaim &= self.request.shards == 0;
            if self.ended_unheard(&answer) {
                let transport = self.raw.transport();
                // The new id is free-form, so that nothing can overtake it.
                self.request.request_id = transport.random.uuid();
                self.sent = transport.clock.readings();
                self.registration.end();
                self.register();
                self.repeated = false;
                self.retry.begin_stream();
                self.stream = None;
                continue;
            }
            self.decided = !matches!(answer.result, Some(Answer::Queued(_) | Answer::Offered(_)));
            if self.decided {
                self.read_to_the_end();
                self.finish_ungranted(&answer);
            } else {
                // A place in the queue outlives its stream, and can be granted.
                self.retry.set_in_doubt();
            }
            return Ok(Some(answer));
        }
        Ok(None)
    }

    /// Waits for the final response, which is `granted`, `denied` or `ended`, but never `queued` or `offered`.
    ///
    /// # Errors
    /// The same errors as [`AcquireStream::next`], and [`Error::Misuse`] if the final response has already been
    /// returned.
    pub async fn decision(&mut self) -> Result<AcquireResponse, Error> {
        while let Some(answer) = self.next().await? {
            if self.decided {
                return Ok(answer);
            }
        }
        Err(Error::misuse("acquire", "this attempt has already finished"))
    }

    /// Gives up everything that this call has obtained or may still obtain: its queue position, its grant, or a grant
    /// to a delayed attempt. Sends nothing if no attempt was ever sent.
    ///
    /// # Errors
    /// The same errors as [`RawClient::release`].
    pub async fn give_up(self) -> Result<(), Error> {
        // The stream goes first, so that no grant is on its way to a caller that has left.
        drop(self.stream);
        if !self.retry.may_be_sent() {
            self.registration.end();
            return Ok(());
        }
        self.registration.end_if_released(self.raw.release_hedged(release_of(self.request)).await.map(drop))
    }

    /// Registers the request id, and any that replaces it, with `tenure guard`.
    pub(crate) fn registered_by(mut self, registrar: Option<Registrar>) -> Self {
        self.registrar = registrar;
        self.register();
        self
    }

    fn register(&mut self) {
        self.registration = self.registrar.map(|registrar| registrar.register(&self.request)).unwrap_or_default();
    }

    pub(crate) fn registration(&self) -> &Registration {
        &self.registration
    }

    /// Tells whether the cluster may hold something for this call that the caller has not taken.
    pub(crate) fn is_undecided(&self) -> bool {
        self.retry.may_be_sent() && !self.decided
    }

    /// Prepares the same call once more, with the same request id and its whole wait.
    pub(crate) fn again(&self) -> Self {
        Self { repeated: true, ..self.raw.acquire(self.request.clone()) }
    }

    async fn open(&mut self) -> Result<(), Error> {
        loop {
            let (channel, timeout) = self.retry.attempt();
            let mut service = lease_service(channel);
            self.attempt_sent = self.raw.transport().clock.readings();
            match self.retry.answer(timeout, service.acquire(self.attempt_request(timeout))).await {
                Ok(answer) => {
                    self.stream = Some(answer.into_inner());
                    self.fresh = true;
                    return Ok(());
                }
                Err(failure) => {
                    self.repeated |= !failure.unsent;
                    self.retry.after(failure).await?;
                }
            }
        }
    }

    /// Returns the request for another attempt, with the rest of the wait.
    fn attempt_request(&self, timeout: Duration) -> Request<AcquireRequest> {
        let transport = self.raw.transport();
        let mut request = self.request.clone();
        if bug!("bug_retry_is_another_request") && self.repeated {
            // Each attempt gets a request id of its own, as with retries by interceptors and service meshes.
            request.request_id = transport.random.uuid();
        }
        match request.wait_for {
            // A deadline helps the replica to say in time that nothing was done.
            None => return with_timeout(request, timeout),
            // A waiting stream has none: proxies would end the whole stream by it.
            Some(_) => {
                let waited = transport.clock.readings().elapsed_max(self.begun);
                let left = duration(request.wait_for).map(|wait| wait.saturating_sub(waited).max(MIN_WAIT));
                request.wait_for = left.and_then(|left| left.try_into().ok()).or(request.wait_for);
            }
        }
        Request::new(request)
    }

    /// Tells whether an earlier attempt of this call was granted and ended without anybody hearing of it, or if the
    /// cluster cannot rule that out, or if the call has lost its place while its replica was cut off. Nobody has relied on
    /// a grant then, so the call may begin anew with another request id.
    fn ended_unheard(&self, answer: &AcquireResponse) -> bool {
        let Some(Answer::Ended(ended)) = &answer.result else { return false };
        match ended.reason() {
            EndReason::Barred | EndReason::AlreadyDone => false,
            EndReason::UnknownToken => self.own_id && self.request.request_id.starts_with("tenure.dev/"),
            EndReason::Detached | EndReason::Unclaimed => self.own_id,
            _ => self.own_id && self.repeated,
        }
    }

    /// Ends a request that was decided without a grant. After a denial, an attempt that was cut off may still arrive,
    /// so it is barred. Nobody would take its grant, which would keep others waiting until it ends unclaimed.
    fn finish_ungranted(&self, answer: &AcquireResponse) {
        match answer.result {
            Some(Answer::Denied(_)) if self.own_id && self.repeated => drop(self.release_request()),
            Some(Answer::Denied(_) | Answer::Ended(_)) => self.registration.end(),
            _ => {}
        }
    }

    /// Releases this request in the background. The task tells whether the request never took effect, and never will.
    fn release_request(&self) -> JoinHandle<bool> {
        let raw = self.raw.clone();
        let request = release_of(self.request.clone());
        let registration = self.registration.clone();
        let release = async move {
            registration.end_if_released(raw.release(request).await).is_ok_and(|it| it.outcome() == Outcome::Barred)
        };
        self.raw.transport().cleanups.spawn(release)
    }

    /// Reads the stream to its end in the background. A stream that is dropped earlier is reset, and servers end
    /// connections with too many resets.
    fn read_to_the_end(&mut self) {
        if let Some(mut stream) = self.stream.take() {
            tokio::spawn(async move { tokio::time::timeout(STREAM_END_TIMEOUT, stream.message()).await.is_ok() });
        }
    }
}

/// Returns the request that gives up whatever a request has got.
pub(crate) fn release_of(request: AcquireRequest) -> ReleaseRequest {
    let AcquireRequest { namespace, name, holder, request_id, .. } = request;
    ReleaseRequest { namespace, name, holder, request_id, ..ReleaseRequest::default() }
}
