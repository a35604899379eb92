//! Limits request bodies: the length of each message, the time it may take to arrive, and the memory for messages that
//! have arrived in part.
//!
//! gRPC frames its messages (a byte of flags, four bytes of length), so the end of a message is known without decoding
//! it. Other requests are one message without a frame. A message that arrives whole in one piece, as renewals do, is
//! never counted: clients that send many large
//! messages slowly cannot take the room of those that send small ones.

use std::{
    future::Future as _,
    pin::Pin,
    task::{Context, Poll},
    time::Duration,
};

use bytes::Bytes;
use http::Request;
use http_body::{Frame, SizeHint};
use tokio::time::{Sleep, sleep};
use tonic::{Status, body::Body};

use super::{Caller, port::UnfinishedBytes};
use crate::ports::reasons::{INVALID_REQUEST, REQUEST_TOO_SLOW, TOO_MUCH_UNFINISHED};

const PREFIX_BYTES: usize = 5;

/// The limits for the requests of one call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct BodyRule {
    /// True if the request is a stream of messages, which may come at any time. Otherwise it is one message.
    pub(crate) stream: bool,
    /// True if the messages have the frames of gRPC. Otherwise the whole request is one message, whose reader limits its
    /// length.
    pub(crate) is_framed: bool,
    /// The greatest length of one message with a frame.
    pub(crate) max_bytes: usize,
    /// The time that a message may take from its first byte to its last. Without `stream` it is the time from the
    /// beginning of the call to the end of the request.
    pub(crate) timeout: Duration,
}

/// Limits the body of a request that has come through a port.
pub(crate) fn limited(request: Request<Body>, rule: BodyRule) -> Request<Body> {
    let caller = request.extensions().get::<Caller>().cloned();
    request.map(|body| Body::new(LimitedBody::new(body, rule, caller)))
}

/// A request body that fails when it breaks its rule.
pub(super) struct LimitedBody {
    body: Body,
    rule: BodyRule,
    caller: Option<Caller>,
    framing: Framing,
    /// The bytes of the unfinished message, if some are counted.
    unfinished: Option<UnfinishedBytes>,
    deadline: Option<Pin<Box<Sleep>>>,
    ended: bool,
}

/// The position of the body within a message.
#[derive(Debug, Default, PartialEq, Eq)]
struct Framing {
    prefix: [u8; PREFIX_BYTES],
    prefix_bytes: usize,
    /// The bytes still to come of the message whose prefix is complete.
    missing: usize,
    finished: u64,
}

impl Framing {
    /// Advances by the bytes that arrived. Returns how many of them belong to a message that is still unfinished, and
    /// whether that message began among them.
    fn follow(&mut self, mut data: &[u8], rule: BodyRule) -> Result<(usize, bool), Status> {
        let (mut unfinished, mut began) = (0, self.prefix_bytes == 0);
        while !data.is_empty() {
            if self.prefix_bytes == 0 && self.finished > 0 && !rule.stream {
                return Err(INVALID_REQUEST.status("this call takes one request message, and a second one arrived"));
            }
            let taken = if self.prefix_bytes < PREFIX_BYTES {
                let taken = data.len().min(PREFIX_BYTES - self.prefix_bytes);
                self.prefix[self.prefix_bytes..self.prefix_bytes + taken].copy_from_slice(&data[..taken]);
                self.prefix_bytes += taken;
                if self.prefix_bytes == PREFIX_BYTES {
                    let [_, length @ ..] = self.prefix;
                    self.missing = u32::from_be_bytes(length) as usize;
                    if self.missing > rule.max_bytes {
                        return Err(INVALID_REQUEST.status(format!(
                            "the request message has {} bytes; the maximum is {}",
                            self.missing, rule.max_bytes
                        )));
                    }
                }
                taken
            } else {
                let taken = data.len().min(self.missing);
                self.missing -= taken;
                taken
            };
            unfinished += taken;
            data = &data[taken..];
            if self.prefix_bytes == PREFIX_BYTES && self.missing == 0 {
                self.prefix_bytes = 0;
                self.finished += 1;
                (unfinished, began) = (0, true);
            }
        }
        Ok((unfinished, began))
    }

    fn is_within_a_message(&self) -> bool {
        self.prefix_bytes > 0
    }
}

impl LimitedBody {
    pub(super) fn new(body: Body, rule: BodyRule, caller: Option<Caller>) -> Self {
        Self { body, rule, caller, framing: Framing::default(), unfinished: None, deadline: None, ended: false }
    }

    fn arrived(&mut self, data: &[u8]) -> Result<(), Status> {
        let (unfinished, began) = match self.rule.is_framed {
            true => self.framing.follow(data, self.rule)?,
            false if http_body::Body::is_end_stream(&self.body) => (0, true),
            false => (data.len(), false),
        };
        if began {
            self.unfinished = None;
            if self.rule.stream {
                self.deadline = None;
            }
        }
        if let Some(caller) = self.caller.as_ref().filter(|_| unfinished > 0) {
            let counted = self.unfinished.get_or_insert_with(|| UnfinishedBytes::new(caller.clone()));
            counted.add(unfinished).map_err(|full| {
                TOO_MUCH_UNFINISHED.status(format!(
                    "not applied: unfinished requests of this {full} use too much memory; send fewer large \
                         requests at a time"
                ))
            })?;
        }
        Ok(())
    }

    /// Tells whether something should have arrived by now. Called when nothing has.
    fn is_late(&mut self, cx: &mut Context<'_>) -> bool {
        if self.rule.stream && !self.framing.is_within_a_message() {
            return false;
        }
        let timeout = self.rule.timeout;
        self.deadline.get_or_insert_with(|| Box::pin(sleep(timeout))).as_mut().poll(cx).is_ready()
    }

    fn fail(&mut self, status: Status) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        self.ended = true;
        self.unfinished = None;
        // The part that arrived is not kept until the call has ended.
        self.body = Body::empty();
        Poll::Ready(Some(Err(status)))
    }
}

impl http_body::Body for LimitedBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        if self.ended {
            return Poll::Ready(None);
        }
        match Pin::new(&mut self.body).poll_frame(cx) {
            Poll::Ready(Some(Ok(frame))) => {
                let arrived = frame.data_ref().map_or(Ok(()), |data| self.arrived(data));
                arrived.map_or_else(|status| self.fail(status), |()| Poll::Ready(Some(Ok(frame))))
            }
            Poll::Ready(ended) => {
                self.ended = true;
                self.unfinished = None;
                Poll::Ready(ended)
            }
            Poll::Pending if self.is_late(cx) => {
                let timeout = self.rule.timeout;
                self.fail(
                    REQUEST_TOO_SLOW
                        .status(format!("not applied: the request was not received completely within {timeout:?}")),
                )
            }
            Poll::Pending => Poll::Pending,
        }
    }

    fn is_end_stream(&self) -> bool {
        self.ended || self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use futures::channel::mpsc::{self, UnboundedSender};
    use http_body_util::BodyExt as _;
    use tonic::Code;
    use tonic_types::StatusExt as _;

    use super::*;
    use crate::ports::{
        admission::{Admitted, Budget, Busy, Port, Rules},
        net::Conn,
    };

    const ONE: BodyRule = BodyRule { stream: false, is_framed: true, max_bytes: 100, timeout: Duration::from_secs(10) };
    const MANY: BodyRule = BodyRule { stream: true, ..ONE };

    fn port(bytes: Budget) -> Arc<Port> {
        let first_bytes = (1, Duration::from_secs(1));
        let rules = Rules {
            port: "test",
            connections: 9,
            per_source: 9,
            first_bytes,
            write_timeout: Duration::from_secs(1),
            idle: None,
            busy: Busy::WithCalls,
            unfinished: bytes,
            calls: 9,
            standby: None,
        };
        Port::new(rules)
    }

    /// Returns a connection, which the test has to keep, and its caller.
    async fn caller(port: &Arc<Port>, from: &str) -> (Admitted, Caller) {
        let conn = port.admit(Conn::new(tokio::io::duplex(1).1, from)).await.expect("room");
        let caller = tonic::transport::server::Connected::connect_info(&conn);
        (conn, caller)
    }

    /// Limits that no test reaches.
    const AMPLE: Budget = Budget { connection: 1 << 20, source: 1 << 20, port: 1 << 20 };

    fn body(rule: BodyRule, caller: Option<&Caller>) -> (UnboundedSender<Result<Frame<Bytes>, Status>>, LimitedBody) {
        let (send, frames) = mpsc::unbounded();
        (send, LimitedBody::new(Body::new(http_body_util::StreamBody::new(frames)), rule, caller.cloned()))
    }

    fn message(length: u32) -> Vec<u8> {
        [&[0][..], &length.to_be_bytes(), &vec![b'x'; length as usize]].concat()
    }

    fn send(sender: &UnboundedSender<Result<Frame<Bytes>, Status>>, data: &[u8]) {
        sender.unbounded_send(Ok(Frame::data(Bytes::copy_from_slice(data)))).expect("read");
    }

    fn reason(status: &Status) -> String {
        status.get_details_error_info().expect("a reason").reason
    }

    #[tokio::test(start_paused = true)]
    async fn unary_request_that_does_not_end_in_time_is_refused() {
        for sent in [&b""[..], &message(50)[..20], &message(50)] {
            let (sender, mut body) = body(ONE, None);
            send(&sender, sent);
            body.frame().await.expect("a frame").expect("good");
            let late = body.frame().await.expect("an end").expect_err("late");
            assert_eq!((late.code(), reason(&late)), (Code::ResourceExhausted, "REQUEST_TOO_SLOW".into()));
            assert!(body.frame().await.is_none());
        }
    }

    #[tokio::test(start_paused = true)]
    async fn stream_may_be_silent_between_messages_and_not_within_one() {
        let (sender, mut body) = body(MANY, None);
        for _ in 0..3 {
            send(&sender, &message(50));
            body.frame().await.expect("a frame").expect("good");
            assert!(tokio::time::timeout(Duration::from_secs(3_600), body.frame()).await.is_err(), "nothing is due");
        }
        send(&sender, &message(50)[..3]);
        body.frame().await.expect("a frame").expect("good");
        assert_eq!(reason(&body.frame().await.expect("an end").expect_err("late")), "REQUEST_TOO_SLOW");
    }

    #[tokio::test]
    async fn too_long_message_is_refused_by_its_length() {
        let (sender, mut body) = body(MANY, None);
        send(&sender, &[message(100), message(101)].concat()[..111]);
        let refused = body.frame().await.expect("an end").expect_err("too long");
        assert_eq!((refused.code(), reason(&refused)), (Code::InvalidArgument, "INVALID_REQUEST".into()));
        assert!(refused.message().contains("101 bytes") && refused.message().contains("100"), "{refused}");
    }

    #[tokio::test]
    async fn unfinished_bytes_are_counted_until_their_message_is_complete() {
        let port = port(Budget { connection: 60, source: 100, port: 150 });
        let (_conn, caller) = caller(&port, "10.0.0.1:1").await;
        let (first, mut first_body) = body(MANY, Some(&caller));
        let (second, mut second_body) = body(MANY, Some(&caller));
        send(&first, &message(90)[..50]);
        first_body.frame().await.expect("a frame").expect("fits");
        // A message that arrives whole is not counted, however much is counted already.
        send(&second, &message(90));
        second_body.frame().await.expect("a frame").expect("whole");
        send(&second, &message(90)[..50]);
        let full = second_body.frame().await.expect("an end").expect_err("over the limit of a connection");
        assert_eq!((full.code(), reason(&full)), (Code::ResourceExhausted, "TOO_MUCH_UNFINISHED".into()));
        // The first body goes on, and its bytes are released at its end.
        send(&first, &[&message(90)[50..], &message(90)[..60]].concat());
        first_body.frame().await.expect("a frame").expect("its own bytes were released");
        drop(first_body);
        assert_eq!(port.unfinished(), 0);
    }

    #[tokio::test]
    async fn one_source_cannot_take_the_room_of_others() {
        let port = port(Budget { connection: 60, source: 100, port: 150 });
        let mut held = Vec::new();
        for (from, fits) in [("10.0.0.1:1", true), ("10.0.0.1:2", false), ("10.0.0.2:1", true), ("10.0.0.3:1", false)] {
            let (conn, caller) = caller(&port, from).await;
            let (sender, mut body) = body(MANY, Some(&caller));
            send(&sender, &message(90)[..60]);
            assert_eq!(body.frame().await.expect("a frame").is_ok(), fits, "{from}");
            held.push((conn, sender, body));
        }
    }

    #[tokio::test]
    async fn memory_of_calls_is_shared_by_source_and_counted_until_they_end() {
        let port = port(Budget { connection: 60, source: 100, port: 150 });
        let ((_one, greedy), (_other, modest)) = (caller(&port, "10.0.0.1:1").await, caller(&port, "10.0.0.2:1").await);
        let begin = |caller: &Caller| crate::ports::admission::CountedMemory::new(caller.clone());
        let large = begin(&greedy);
        assert!(large.add(250, 1_000) && !large.add(10, 1_000));
        assert!(begin(&modest).add(100, 1_000));
        drop(large);
        assert!(begin(&greedy).add(1_000, 1_000));
    }

    #[tokio::test(start_paused = true)]
    async fn request_without_frames_is_counted_until_it_has_arrived() {
        let port = port(Budget { connection: 60, source: 100, port: 150 });
        let (_conn, caller) = caller(&port, "10.0.0.1:1").await;
        let (sender, mut body) = body(BodyRule { is_framed: false, ..ONE }, Some(&caller));
        send(&sender, &[b'{'; 50]);
        body.frame().await.expect("a frame").expect("fits");
        assert_eq!(port.unfinished(), 50);
        assert_eq!(reason(&body.frame().await.expect("an end").expect_err("late")), "REQUEST_TOO_SLOW");
        assert_eq!(port.unfinished(), 0);
    }

    #[tokio::test]
    async fn second_message_of_a_unary_call_is_refused() {
        let (sender, mut body) = body(ONE, None);
        send(&sender, &[message(0), message(1)].concat());
        assert_eq!(reason(&body.frame().await.expect("an end").expect_err("a second message")), "INVALID_REQUEST");
        let (_conn, ample) = caller(&port(AMPLE), "a:1").await;
        let (sender, mut body) = self::body(ONE, Some(&ample));
        send(&sender, &message(100));
        drop(sender);
        body.frame().await.expect("a frame").expect("good");
        assert!(body.frame().await.is_none());
    }
}
