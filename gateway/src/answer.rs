//! Makes an HTTP response of the answer to a gRPC call.

use std::{convert::Infallible, time::Duration};

use bytes::{Buf as _, Bytes};
use futures::{StreamExt as _, stream};
use http::{HeaderMap, HeaderValue, Response, header};
use http_body::Frame;
use http_body_util::{BodyExt as _, Full, StreamBody};
use prost::Message as _;
use tenure_proto::v1::{self, acquire_response::Result as AcquireResult};
use tonic::{Code, Status, body::Body};

use crate::{Explain, Refusal, error, json, routes::Route};

/// The time after which a waiter is told its position again. HTTP/1.1 has no other way to tell a long wait from a replica
/// that has stopped.
const REPEAT_INTERVAL: Duration = Duration::from_secs(2);
/// The bytes before each message of gRPC: one of flags, and four of length.
const PREFIX_BYTES: usize = 5;

pub(crate) const JSON: &str = "application/json";
pub(crate) const LINES: &str = "application/x-ndjson";
pub(crate) const EVENTS: &str = "text/event-stream";

/// The way in which the messages of a stream are told apart.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StreamFormat {
    Lines,
    Events,
}

impl StreamFormat {
    pub(crate) fn accepted(headers: &HeaderMap) -> Self {
        let accept = headers.get(header::ACCEPT).and_then(|accept| accept.to_str().ok());
        if accept.is_some_and(|accept| accept.contains(EVENTS)) { Self::Events } else { Self::Lines }
    }
}

/// Returns a response with one JSON document.
pub(crate) fn whole(json: impl Into<Bytes>) -> Response<Body> {
    response(JSON, Body::new(Full::new(json.into())))
}

fn response(media_type: &'static str, body: Body) -> Response<Body> {
    let mut response = Response::new(body);
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(media_type));
    response.headers_mut().insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response
}

/// Returns the response, or the error with which the call has failed before its answer began.
pub(crate) async fn translate(
    route: &'static Route,
    answer: Response<Body>,
    format: StreamFormat,
    explain: Explain,
) -> Result<Response<Body>, Status> {
    outcome(answer.headers())?;
    let format = if route.is_stream() { format } else { StreamFormat::Lines };
    let messages = Messages { body: Some(answer.into_body()), unread: Bytes::new() };
    let mut writer = Writer { route, format, explain, messages, rest: None, position: None };
    if route.is_stream() {
        let mut response =
            response(if format == StreamFormat::Events { EVENTS } else { LINES }, writer.into_body(None));
        // nginx would keep the messages back until its buffer is full.
        response.headers_mut().insert("x-accel-buffering", HeaderValue::from_static("no"));
        return Ok(response);
    }
    let first = writer.piece().await?.ok_or_else(|| explain(Refusal::BrokenAnswer))?;
    if writer.rest.is_some() {
        return Ok(response(JSON, writer.into_body(Some(first))));
    }
    writer.piece().await?;
    Ok(whole(first))
}

fn outcome(headers: &HeaderMap) -> Result<(), Status> {
    Status::from_header_map(headers).filter(|status| status.code() != Code::Ok).map_or(Ok(()), Err)
}

/// The messages in the body of a gRPC answer.
struct Messages {
    /// `None` after its end.
    body: Option<Body>,
    unread: Bytes,
}

impl Messages {
    /// Returns the next message. Cancelling this loses nothing.
    async fn next(&mut self) -> Result<Option<Bytes>, Status> {
        loop {
            let length = self.unread.get(1..PREFIX_BYTES).map(|mut length| length.get_u32() as usize);
            if let Some(length) = length.filter(|length| self.unread.len() - PREFIX_BYTES >= *length) {
                self.unread.advance(PREFIX_BYTES);
                return Ok(Some(self.unread.split_to(length)));
            }
            let Some(body) = &mut self.body else { return Ok(None) };
            match body.frame().await.transpose()?.map(Frame::into_data) {
                Some(Ok(data)) if self.unread.is_empty() => self.unread = data,
                Some(Ok(data)) => self.unread = [&self.unread[..], &data].concat().into(),
                Some(Err(trailers)) => trailers.trailers_ref().map_or(Ok(()), outcome)?,
                None => self.body = None,
            }
        }
    }
}

/// The only field of a `WatchResponse` that an event needs for its id.
#[derive(prost::Message)]
struct Bookmark {
    #[prost(uint64, tag = "3")]
    revision: u64,
}

/// The state of a response between two of its pieces.
struct Writer {
    route: &'static Route,
    format: StreamFormat,
    explain: Explain,
    messages: Messages,
    /// The rest of the message that is being written.
    rest: Option<json::Rest>,
    /// The last position of an Acquire that waits.
    position: Option<Bytes>,
}

impl Writer {
    /// Returns a body that makes each piece when the client has room for it. An error is its last message.
    fn into_body(self, first: Option<Vec<u8>>) -> Body {
        let pieces = stream::unfold(Some(self), |writer| async {
            let mut writer = writer?;
            Some(match (writer.piece().await, writer.format) {
                (Ok(piece), _) => (piece?, Some(writer)),
                (Err(status), StreamFormat::Lines) => (format!("{}\n", error::json(&status)).into(), None),
                (Err(status), StreamFormat::Events) => {
                    (format!("event: failure\ndata: {}\n\n", error::json(&status)).into(), None)
                }
            })
        });
        let frames =
            stream::iter(first).chain(pieces).map(|piece| Ok::<_, Infallible>(Frame::data(Bytes::from(piece))));
        Body::new(StreamBody::new(frames))
    }

    async fn piece(&mut self) -> Result<Option<Vec<u8>>, Status> {
        let mut out = Vec::with_capacity(512);
        let written = if let Some(rest) = self.rest.take() {
            tokio::task::yield_now().await;
            rest.write(&mut out)
        } else {
            let Some(message) = self.message().await? else { return Ok(None) };
            if self.format == StreamFormat::Events {
                if self.route.call == v1::Method::LeaseWatch
                    && let Ok(Bookmark { revision: revision @ 1.. }) = Bookmark::decode(&message[..])
                {
                    out.extend_from_slice(format!("id: {revision}\n").as_bytes());
                }
                out.extend_from_slice(b"data: ");
            }
            json::write(self.route.method.output(), message, &mut out)
        };
        self.rest = written.map_err(self.explain)?;
        if self.rest.is_none() {
            out.extend_from_slice(if self.format == StreamFormat::Events { b"\n\n" } else { b"\n" });
        }
        Ok(Some(out))
    }

    async fn message(&mut self) -> Result<Option<Bytes>, Status> {
        let next = match self.position.clone() {
            Some(position) => {
                tokio::time::timeout(REPEAT_INTERVAL, self.messages.next()).await.unwrap_or(Ok(Some(position)))
            }
            None => self.messages.next().await,
        };
        let Some(message) = next? else { return Ok(None) };
        if self.route.call == v1::Method::LeaseAcquire {
            let result = v1::AcquireResponse::decode(&message[..]).ok().and_then(|answer| answer.result);
            if matches!(result, Some(AcquireResult::Queued(_))) {
                self.position = Some(message.clone());
            } else if !matches!(result, Some(AcquireResult::Offered(_))) {
                self.position = None;
                // A replica releases a grant whose stream is dropped before its end. A client may well hang up as soon
                // as it has read its grant, so the stream must have ended before the client can see it.
                self.messages.next().await?;
            }
        } else if self.route.method.is_client_streaming() {
            // The one message of the request has its answer. A shutdown that ends the stream now takes nothing from it.
            let _ = self.messages.next().await;
        }
        Ok(Some(message))
    }
}
