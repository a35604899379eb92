//! The body of a gRPC request, buffered here and not in h2.
//!
//! h2 needs about 256 bytes for each unread DATA frame, however small it is, and flow control counts only the payload.
//! A stream of renewals has one small frame for each message. So frames are moved into large chunks as soon as they
//! arrive, but their share of the window is released only when the handler reads them.
//!
//! **Invariant**: the buffered bytes of a connection never exceed its flow-control window, and h2 keeps the frames of a
//! call only until that call's next turn.

use std::{
    collections::VecDeque,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, Waker},
};

use bytes::{Bytes, BytesMut};
use h2::{Reason, RecvStream};
use http_body::Frame;
use parking_lot::Mutex;

/// The greatest size to which frames are joined, which is that of one full frame.
const MAX_CHUNK_BYTES: usize = 16 << 10;

/// The side of a body that receives. The future of the call polls it, whether the handler reads or not.
pub(super) struct Receiver(Arc<Mutex<Buffer>>);

/// The side of a body that the handler reads.
pub(super) struct RequestBody(Arc<Mutex<Buffer>>);

struct Buffer {
    /// `None`: the handler has dropped the body, or the call has ended.
    stream: Option<RecvStream>,
    chunks: VecDeque<BytesMut>,
    has_ended: bool,
    error: Option<h2::Error>,
    reader: Option<Waker>,
}

pub(super) fn split(stream: RecvStream) -> (Receiver, RequestBody) {
    let has_ended = stream.is_end_stream();
    let buffer = Buffer { stream: Some(stream), chunks: VecDeque::new(), has_ended, error: None, reader: None };
    let buffer = Arc::new(Mutex::new(buffer));
    (Receiver(Arc::clone(&buffer)), RequestBody(buffer))
}

impl Receiver {
    /// Takes the frames that have arrived, and tells whether there were any. The caller must poll the handler next.
    pub(super) fn receive(&self, cx: &mut Context<'_>) -> bool {
        let buffer = &mut *self.0.lock();
        let mut has_received = false;
        while !buffer.has_ended
            && let Some(stream) = &mut buffer.stream
            && let Poll::Ready(frame) = stream.poll_data(cx)
        {
            has_received = true;
            match frame {
                Some(Ok(data)) => match buffer.chunks.back_mut() {
                    Some(last) if last.len() + data.len() <= MAX_CHUNK_BYTES => last.extend_from_slice(&data),
                    _ => buffer.chunks.push_back(BytesMut::from(&data[..])),
                },
                end => {
                    buffer.has_ended = true;
                    // A reset without an error only ends the request early (RFC 9113, 8.1).
                    buffer.error = end.and_then(Result::err).filter(|error| error.reason() != Some(Reason::NO_ERROR));
                }
            }
        }
        if let Some(reader) = buffer.reader.take_if(|reader| has_received && !reader.will_wake(cx.waker())) {
            reader.wake();
        }
        has_received
    }
}

impl Drop for Receiver {
    /// Nothing arrives after the end of the call, so a reader in another task must not wait.
    fn drop(&mut self) {
        let mut buffer = self.0.lock();
        // Nobody would take further frames, so h2 must discard them.
        let unread = buffer.chunks.iter().map(BytesMut::len).sum();
        buffer.release(unread);
        buffer.stream = None;
        if !std::mem::replace(&mut buffer.has_ended, true) {
            buffer.error = Some(Reason::CANCEL.into());
            buffer.reader.take().into_iter().for_each(Waker::wake);
        }
    }
}

impl Buffer {
    fn release(&mut self, bytes: usize) {
        if let Some(stream) = self.stream.as_mut().filter(|_| bytes > 0) {
            // This fails only for a stream that was reset, whose share h2 releases itself.
            let _ = stream.flow_control().release_capacity(bytes);
        }
    }
}

impl http_body::Body for RequestBody {
    type Data = Bytes;
    type Error = h2::Error;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, h2::Error>>> {
        let mut buffer = self.0.lock();
        if let Some(chunk) = buffer.chunks.pop_front() {
            buffer.release(chunk.len());
            return Poll::Ready(Some(Ok(Frame::data(chunk.freeze()))));
        }
        if buffer.has_ended {
            return Poll::Ready(buffer.error.take().map(Err));
        }
        if !buffer.reader.as_ref().is_some_and(|reader| reader.will_wake(cx.waker())) {
            buffer.reader = Some(cx.waker().clone());
        }
        Poll::Pending
    }

    fn is_end_stream(&self) -> bool {
        let buffer = self.0.lock();
        buffer.has_ended && buffer.chunks.is_empty() && buffer.error.is_none()
    }
}

impl Drop for RequestBody {
    fn drop(&mut self) {
        let mut buffer = self.0.lock();
        let unread = std::mem::take(&mut buffer.chunks).iter().map(BytesMut::len).sum();
        buffer.release(unread);
        buffer.stream = None;
        buffer.reader = None;
    }
}
