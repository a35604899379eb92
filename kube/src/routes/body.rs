//! The bodies of requests and answers.

use std::{
    io::Write as _,
    pin::{Pin, pin},
    task::{Context, Poll},
    time::Duration,
};

use bytes::{BufMut as _, Bytes};
use flate2::{Compression, write::GzEncoder};
use futures::{Stream, StreamExt as _};
use http_body::{Frame, SizeHint};
use http_body_util::{BodyExt as _, Full, StreamBody, combinators::UnsyncBoxBody};

use crate::{Failure, Reason, size::MAX_REQUEST_BYTES, store::StoreError};

/// An error while a body is read or written. The connection is closed then.
pub type BodyError = Box<dyn std::error::Error + Send + Sync>;

/// The body of an answer. Watches and long lists are sent piece by piece.
pub type Body = UnsyncBoxBody<Bytes, BodyError>;

/// The time for which the rest of a body that is too large is read and discarded. Many clients of HTTP/1.1 look for the
/// answer only when they have sent everything, and would see a broken connection instead.
const DISCARD_TIMEOUT: Duration = Duration::from_secs(1);

/// Reads the whole body of a request. A server that refuses the rest of it makes it fail with a [`StoreError`].
pub(super) async fn read<B>(body: B) -> Result<Bytes, Failure>
where
    B: http_body::Body,
    B::Error: Into<BodyError>,
{
    let failed = |error: B::Error| match error.into().downcast::<StoreError>() {
        Ok(refusal) => (*refusal).into(),
        Err(error) => Failure::new(400, Reason::BadRequest, format!("the body cannot be read: {error}")),
    };
    let (mut body, mut whole) = (pin!(body), Vec::new());
    while body.size_hint().lower().saturating_add(whole.len() as u64) <= MAX_REQUEST_BYTES as u64 {
        let Some(frame) = body.frame().await else { return Ok(whole.into()) };
        // Each piece is copied at once. Even a tiny one would keep the whole buffer into which it was read.
        if let Ok(piece) = frame.map_err(failed)?.into_data() {
            whole.put(piece);
        }
    }
    drop(whole);
    let rest = async { while body.frame().await.is_some_and(|frame| frame.is_ok()) {} };
    let _ = tokio::time::timeout(DISCARD_TIMEOUT, rest).await;
    let message = format!("Request entity too large: limit is {MAX_REQUEST_BYTES}");
    Err(Failure::new(413, Reason::RequestEntityTooLarge, message))
}

/// Returns a body that keeps `caller` until its last byte is sent. A server drops the body itself earlier, when it has
/// queued that byte.
pub(super) fn keeping<C: Clone + Send + 'static>(body: Body, caller: C) -> Body {
    Keeping { inner: body, caller: Box::new(caller) }.boxed_unsync()
}

/// A body, or a piece of one, with the caller that it is for.
struct Keeping<T, C> {
    inner: T,
    caller: C,
}

impl<C> AsRef<[u8]> for Keeping<Bytes, C> {
    fn as_ref(&self) -> &[u8] {
        &self.inner
    }
}

impl<C: Clone + Send + 'static> http_body::Body for Keeping<Body, Box<C>> {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let polled = Pin::new(&mut self.inner).poll_frame(cx);
        polled.map_ok(|frame| {
            frame.map_data(|inner| Bytes::from_owner(Keeping { inner, caller: C::clone(&self.caller) }))
        })
    }

    fn is_end_stream(&self) -> bool {
        self.inner.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.inner.size_hint()
    }
}

/// Returns a body that is complete.
pub(super) fn whole(bytes: impl Into<Bytes>) -> Body {
    Full::new(bytes.into()).map_err(|never| match never {}).boxed_unsync()
}

/// Returns a body that is sent as it comes. An error breaks it off, so that the client does not take it for complete.
pub(super) fn streamed(pieces: impl Stream<Item = Result<Bytes, BodyError>> + Send + 'static) -> Body {
    StreamBody::new(pieces.map(|piece| piece.map(Frame::data))).boxed_unsync()
}

/// Compresses a body piece by piece.
#[derive(Debug)]
pub(super) struct Gzip(GzEncoder<Vec<u8>>);

impl Gzip {
    pub(super) fn new() -> Self {
        Self(GzEncoder::new(Vec::new(), Compression::fast()))
    }

    /// Takes the next piece, and returns what is ready to be sent.
    pub(super) fn piece(&mut self, piece: &[u8]) -> Vec<u8> {
        self.0.write_all(piece).expect("writing to memory does not fail");
        std::mem::take(self.0.get_mut())
    }

    /// Returns the end of the body.
    pub(super) fn end(self) -> Vec<u8> {
        self.0.finish().expect("writing to memory does not fail")
    }
}
