//! The bodies of requests and answers.

use std::io::Write as _;

use bytes::Bytes;
use flate2::{Compression, write::GzEncoder};
use futures::{Stream, StreamExt as _};
use http_body::Frame;
use http_body_util::{BodyExt as _, Full, Limited, StreamBody, combinators::UnsyncBoxBody};

use crate::{Failure, Reason};

/// An error while a body is read or written. The connection is closed then.
pub type BodyError = Box<dyn std::error::Error + Send + Sync>;

/// The body of an answer. Watches and long lists are sent piece by piece.
pub type Body = UnsyncBoxBody<Bytes, BodyError>;

/// The greatest size of a request's body, as in Kubernetes.
const MAX_REQUEST_BYTES: usize = 3 << 20;

/// Reads the whole body of a request.
pub(super) async fn read<B>(body: B) -> Result<Bytes, Failure>
where
    B: http_body::Body,
    B::Error: Into<BodyError>,
{
    let too_large = || {
        let message = format!("Request entity too large: limit is {MAX_REQUEST_BYTES}");
        Failure::new(413, Reason::RequestEntityTooLarge, message)
    };
    if body.size_hint().lower() > MAX_REQUEST_BYTES as u64 {
        return Err(too_large());
    }
    match Limited::new(body, MAX_REQUEST_BYTES).collect().await {
        Ok(whole) => Ok(whole.to_bytes()),
        Err(error) if error.is::<http_body_util::LengthLimitError>() => Err(too_large()),
        Err(error) => Err(Failure::new(400, Reason::BadRequest, format!("the body cannot be read: {error}"))),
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
