//! `Renew`: submits every message at once, and answers in the order of the messages.
//!
//! The work is done while the response stream is polled, so a client that does not take its answers is not read from
//! either. A message that breaks a rule ends the stream after all messages before it were answered. That costs no
//! lease, because its holder can renew through another stream.

use std::{
    collections::VecDeque,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};

use futures::{
    FutureExt, Stream, StreamExt,
    future::{self, BoxFuture},
    stream::{BoxStream, FuturesUnordered},
};
use tenure_proto::{
    peer::v1::{self as peer, command::Kind as CommandKind, outcome::Kind as OutcomeKind},
    v1::{self, renew_result::Result as Renewed},
};
use tonic::{Status, Streaming};

use super::{
    Author, DEFAULT_TIMEOUT, Service, call::Call, holder_data, in_order::InOrder, lost, routine::is_routine, status,
    submit, validate,
};
use crate::{
    api::access::Permissions,
    ports::admission::{Caller, CountedMemory},
    replica::write::Router,
    storage::wire::public::duration_to_wire,
};

/// The number of messages of one stream that may be under way; with so many, no more are read.
const MAX_IN_FLIGHT: usize = 256;
/// The memory for the messages that all streams have read behind their first. A stream whose source address has more than
/// its share of it reads on only when all of its messages are answered.
const MAX_AHEAD_BYTES: usize = 256 << 20;
/// The memory of a message under way, and of each of its items, roughly.
const MESSAGE_BYTES: usize = 2 << 10;
const ITEM_BYTES: usize = 128;

type Response = Result<v1::RenewResponse, Status>;

/// Returns the response stream. The timeout of the call holds for each message.
pub(super) fn renew(
    service: &Arc<Service>,
    call: Call<Streaming<v1::RenewRequest>>,
    caller: Option<Caller>,
) -> BoxStream<'static, Response> {
    let Call { request: messages, timeout, router, permissions, .. } = call;
    let ended = {
        let (service, permissions) = (service.clone(), permissions.clone());
        let ended = async move {
            tokio::select! {
                biased;
                why = service.stream_ended(&permissions, None) => why,
                why = service.shed() => why,
            }
        };
        FuturesUnordered::from_iter([ended.boxed()])
    };
    let answer = {
        let (service, timeout) = (service.clone(), timeout.min(DEFAULT_TIMEOUT));
        let caller = caller.clone();
        move |message| answer(&service, &router, &permissions, caller.as_ref(), message, timeout)
    };
    let ahead = ReadAhead { caller, ..ReadAhead::default() };
    Pipeline { messages: Some(messages), answers: InOrder::new(), answer, ended, ahead }.boxed()
}

fn answer(
    service: &Arc<Service>,
    router: &Router,
    permissions: &Permissions,
    caller: Option<&Caller>,
    mut message: v1::RenewRequest,
    timeout: Duration,
) -> BoxFuture<'static, Response> {
    let (data, mut renew) =
        match (holder_data::take(&mut message), validate::renew(message, &service.parts.config.limits)) {
            (Ok(data), Ok(renew)) => (data, renew),
            (_, Err(error)) | (Err(error), _) => return future::ready(Err(error)).boxed(),
        };
    // Somebody may wait for the data that a renewal publishes.
    let is_routine = caller.is_some_and(|caller| is_routine(&service.parts, caller, &renew.tokens)) && data.is_empty();
    let (service, router, permissions) = (service.clone(), router.clone().routine(is_routine), permissions.clone());
    async move {
        if renew.tokens.is_empty() {
            return Ok(v1::RenewResponse { header: service.header(), ..v1::RenewResponse::default() });
        }
        let lost = lost::take_lost(&service.parts, &permissions, &mut renew).await;
        let n = renew.tokens.len();
        let kind = if n == 0 {
            None
        } else {
            submit(&router, validate::command(CommandKind::Renew(renew)), timeout).await?.kind
        };
        let outcome = match kind {
            Some(OutcomeKind::Renewed(outcome)) if outcome.durations_ms.len() == n => outcome,
            Some(OutcomeKind::Refused(refusal)) => return Err(status::refused(refusal, "")),
            None if n == 0 => peer::RenewOutcome::default(),
            _ => return Err(status::unknown_answer()),
        };
        permissions.count_renewals(outcome.durations_ms.iter().filter(|ms| **ms > 0).count() as u64);
        if permissions.are_audited() {
            lost::record_holds_of_others(&service.parts, &permissions, &outcome.lost);
        }
        let longest = outcome.durations_ms.iter().max().map_or_default(|ms| Duration::from_millis((*ms).into()));
        let overloaded = service.parts.members.queue_delay.is_overloaded_for(longest);
        let (mut results, renew_within) = results(outcome, lost);
        if !data.is_empty() {
            let publisher = holder_data::Publisher {
                service: &service,
                by: &Author { permissions, router, caller: None },
                timeout,
            };
            // The box keeps the future of every other renewal small.
            Box::pin(publisher.publish_all(data, &mut results)).await;
        }
        Ok(v1::RenewResponse { header: service.header(), results, renew_within, overloaded })
    }
    .boxed()
}

/// Returns the results in the order of the message, and a third of the shortest duration. `known` has the results that
/// were found without a command, with their index in the message.
fn results(
    outcome: peer::RenewOutcome,
    known: Vec<(usize, v1::Lost)>,
) -> (Vec<v1::RenewResult>, Option<prost_types::Duration>) {
    let mut lost = outcome.lost.into_iter();
    let shortest = outcome.durations_ms.iter().filter(|ms| **ms > 0).min().copied();
    let result = |(place, ms): (u32, u32)| match ms {
        0 => Renewed::Lost(lost.next().unwrap_or_default()),
        ms => Renewed::Renewed(v1::Renewed {
            duration: Some(duration_to_wire(ms.into())),
            data_error: None,
            yield_in: outcome.yield_in_ms.get(&place).copied().map(duration_to_wire),
        }),
    };
    let mut results: Vec<Renewed> = (0..).zip(outcome.durations_ms).map(result).collect();
    if !known.is_empty() {
        let (mut known, mut submitted) = (known.into_iter().peekable(), results.into_iter());
        let in_order = |index| {
            known.next_if(|(at, _)| *at == index).map(|(_, lost)| Renewed::Lost(lost)).or_else(|| submitted.next())
        };
        results = (0..).map_while(in_order).collect();
    }
    let results = results.into_iter().map(|result| v1::RenewResult { result: Some(result) }).collect();
    (results, shortest.map(|ms| duration_to_wire(u64::from(ms) / 3)))
}

/// The messages of a stream that are under way behind the first.
#[derive(Default)]
struct ReadAhead {
    /// The connection. `None` in tests without a port.
    caller: Option<Caller>,
    messages: VecDeque<CountedMemory>,
    /// True if the last of them took its source address over its share.
    is_over_share: bool,
}

impl ReadAhead {
    fn count(&mut self, message: &v1::RenewRequest) {
        let Some(memory) = self.caller.clone().map(CountedMemory::new) else { return };
        let bytes =
            |item: &v1::RenewItem| ITEM_BYTES + item.holder_data.as_ref().map_or(0, |data| MESSAGE_BYTES + data.len());
        self.is_over_share =
            !memory.add(MESSAGE_BYTES + message.items.iter().map(bytes).sum::<usize>(), MAX_AHEAD_BYTES);
        self.messages.push_back(memory);
    }

    /// Notes that the first message is answered.
    fn advance(&mut self) {
        self.is_over_share &= self.messages.pop_front().is_some();
    }
}

/// The stream of responses to a stream of messages.
struct Pipeline<S, F> {
    /// `None` once no more messages are read.
    messages: Option<S>,
    answers: InOrder<Response>,
    answer: F,
    ahead: ReadAhead,
    /// Has one future, which resolves with the status that ends the stream. This collection polls it only when it was
    /// woken, and not with every message.
    ended: FuturesUnordered<BoxFuture<'static, Status>>,
}

impl<S, F> Stream for Pipeline<S, F>
where
    S: Stream<Item = Result<v1::RenewRequest, Status>> + Unpin,
    F: Fn(v1::RenewRequest) -> BoxFuture<'static, Response> + Unpin,
{
    type Item = Response;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Response>> {
        let this = self.get_mut();
        if this.messages.is_some()
            && let Poll::Ready(Some(why)) = this.ended.poll_next_unpin(cx)
        {
            // The status comes after the answers to all messages that were read.
            this.messages = None;
            this.answers.push_back(future::ready(Err(why)).boxed());
        }
        while this.answers.len() < MAX_IN_FLIGHT
            && !this.ahead.is_over_share
            && let Some(messages) = &mut this.messages
        {
            match messages.poll_next_unpin(cx) {
                Poll::Ready(Some(Ok(message))) => {
                    if !this.answers.is_empty() {
                        this.ahead.count(&message);
                    }
                    this.answers.push_back((this.answer)(message));
                }
                Poll::Ready(Some(Err(error))) => {
                    this.messages = None;
                    this.answers.push_back(future::ready(Err(error)).boxed());
                }
                Poll::Ready(None) => this.messages = None,
                Poll::Pending => break,
            }
        }
        match ready!(this.answers.poll_next(cx)) {
            Some(Err(error)) => {
                this.messages = None;
                this.answers = InOrder::new();
                Poll::Ready(Some(Err(error)))
            }
            Some(answer) => {
                this.ahead.advance();
                Poll::Ready(Some(answer))
            }
            None if this.messages.is_none() => Poll::Ready(None),
            // The next message wakes this stream.
            None => Poll::Pending,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::sync::{mpsc, oneshot};
    use tokio_util::sync::CancellationToken;

    type ResponseSender = oneshot::Sender<Response>;

    /// Returns a pipeline whose answers the test sends itself.
    fn pipeline(
        stopping: &CancellationToken,
        caller: Option<Caller>,
    ) -> (
        futures::channel::mpsc::UnboundedSender<Result<v1::RenewRequest, Status>>,
        mpsc::UnboundedReceiver<ResponseSender>,
        BoxStream<'static, Response>,
    ) {
        // This is not tokio's channel, whose cooperative budget would interrupt a long read.
        let (send, messages) = futures::channel::mpsc::unbounded();
        let (asked, replies) = mpsc::unbounded_channel();
        let answer = move |_message| {
            let (reply, replied) = oneshot::channel::<Response>();
            let asked = asked.clone();
            async move {
                asked.send(reply).expect("the test listens");
                replied.await.expect("the test answers")
            }
            .boxed()
        };
        let (messages, ahead) = (Some(messages), ReadAhead { caller, ..ReadAhead::default() });
        let ended = stopping.clone().cancelled_owned().map(|()| status::shutting_down()).boxed();
        let ended = FuturesUnordered::from_iter([ended]);
        (send, replies, Pipeline { messages, answers: InOrder::new(), answer, ended, ahead }.boxed())
    }

    fn numbered(n: u64) -> Response {
        Ok(v1::RenewResponse {
            header: Some(v1::ResponseHeader { revision: n, ..Default::default() }),
            ..Default::default()
        })
    }

    fn number(answer: Option<Response>) -> u64 {
        answer.expect("not at its end").expect("an answer").header.expect("a header").revision
    }

    #[tokio::test]
    async fn messages_are_submitted_before_earlier_ones_are_answered_and_answers_keep_their_order() {
        let (send, mut asked, mut answers) = pipeline(&CancellationToken::new(), None);
        for _ in 0..3 {
            send.unbounded_send(Ok(v1::RenewRequest::default())).unwrap();
        }
        drop(send);
        let collected = tokio::spawn(async move {
            (
                number(answers.next().await),
                number(answers.next().await),
                number(answers.next().await),
                answers.next().await.is_none(),
            )
        });
        let replies = [asked.recv().await.unwrap(), asked.recv().await.unwrap(), asked.recv().await.unwrap()];
        for (n, reply) in replies.into_iter().enumerate().rev() {
            reply.send(numbered(n as u64)).unwrap();
        }
        assert_eq!(collected.await.unwrap(), (0, 1, 2, true), "a half-closed stream gets all its answers");
    }

    #[tokio::test]
    async fn reading_pauses_when_too_much_is_in_flight() {
        let (send, mut asked, mut answers) = pipeline(&CancellationToken::new(), None);
        for _ in 0..MAX_IN_FLIGHT + 10 {
            send.unbounded_send(Ok(v1::RenewRequest::default())).unwrap();
        }
        assert!(futures::poll!(answers.next()).is_pending());
        assert_eq!(asked.len(), MAX_IN_FLIGHT);
        asked.recv().await.unwrap().send(numbered(0)).unwrap();
        assert_eq!(number(answers.next().await), 0);
        assert!(futures::poll!(answers.next()).is_pending());
        assert_eq!(asked.len(), MAX_IN_FLIGHT, "one answered, one more read");
    }

    #[tokio::test]
    async fn stream_of_a_source_with_too_much_under_way_goes_on_with_two_messages_at_a_time() {
        let port = crate::ports::admission::Port::new(crate::api::grpc::rules(8, None));
        let connection = port.admit(crate::ports::net::Conn::new(tokio::io::duplex(1).1, "10.0.0.1:1")).await.unwrap();
        let caller = tonic::transport::server::Connected::connect_info(&connection);
        let other_streams = CountedMemory::new(caller.clone());
        other_streams.add(MAX_AHEAD_BYTES / 2, MAX_AHEAD_BYTES);
        let (send, mut asked, mut answers) = pipeline(&CancellationToken::new(), Some(caller));
        for _ in 0..10 {
            send.unbounded_send(Ok(v1::RenewRequest::default())).unwrap();
        }
        for n in 0..4 {
            assert!(futures::poll!(answers.next()).is_pending());
            assert_eq!(asked.len() as u64, 2 - n % 2);
            asked.recv().await.unwrap().send(numbered(n)).unwrap();
            assert_eq!(number(answers.next().await), n);
        }
        drop(other_streams);
        assert!(futures::poll!(answers.next()).is_pending());
        assert_eq!(asked.len(), 6);
    }

    #[tokio::test]
    async fn error_comes_after_the_answers_before_it_and_ends_the_stream() {
        let (send, mut asked, mut answers) = pipeline(&CancellationToken::new(), None);
        send.unbounded_send(Ok(v1::RenewRequest::default())).unwrap();
        send.unbounded_send(Err(Status::out_of_range("too large"))).unwrap();
        assert!(futures::poll!(answers.next()).is_pending());
        asked.recv().await.unwrap().send(numbered(1)).unwrap();
        assert_eq!(number(answers.next().await), 1);
        assert_eq!(answers.next().await.unwrap().unwrap_err().code(), tonic::Code::OutOfRange);
        assert!(answers.next().await.is_none());
    }

    #[tokio::test]
    async fn shutdown_ends_the_stream_after_the_messages_in_flight() {
        let stopping = CancellationToken::new();
        let (send, mut asked, mut answers) = pipeline(&stopping, None);
        send.unbounded_send(Ok(v1::RenewRequest::default())).unwrap();
        assert!(futures::poll!(answers.next()).is_pending());
        stopping.cancel();
        assert!(futures::poll!(answers.next()).is_pending());
        asked.recv().await.unwrap().send(numbered(1)).unwrap();
        assert_eq!(number(answers.next().await), 1);
        assert_eq!(answers.next().await.unwrap().unwrap_err().code(), tonic::Code::Unavailable);
        assert!(answers.next().await.is_none());
    }

    #[test]
    fn results_keep_their_order_and_the_shortest_duration_sets_renew_within() {
        let lost = v1::Lost { reason: v1::hold::EndReason::Expired.into(), holder: "b".into(), token: 2 };
        let answered =
            peer::RenewOutcome { durations_ms: vec![9_000, 0, 3_000], lost: vec![lost.clone()], ..Default::default() };
        let (results, within) = results(answered.clone(), Vec::new());
        assert_eq!(results[1].result, Some(Renewed::Lost(lost)));
        assert!(
            matches!(&results[2].result, Some(Renewed::Renewed(renewed)) if renewed.duration == Some(duration_to_wire(3_000)))
        );
        assert_eq!(within, Some(duration_to_wire(1_000)));

        let known = |token| v1::Lost { token, ..v1::Lost::default() };
        let (all, _) = super::results(answered, vec![(0, known(7)), (2, known(8)), (5, known(9))]);
        let tokens: Vec<_> = all
            .iter()
            .map(|result| if let Some(Renewed::Lost(lost)) = &result.result { lost.token } else { 0 })
            .collect();
        assert_eq!(tokens, [7, 0, 8, 2, 0, 9], "known results are at their place in the message");
    }
}
