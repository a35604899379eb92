//! Tells a client without TLS that the port requires it, in the protocol that the client speaks. grpcurl and curl cannot
//! read a TLS alert: one waits for its timeout, and the other reports a broken answer.
//!
//! **Invariant**: nothing that arrives here reaches an API, and a connection costs a bounded time, input and work.

use std::{io, time::Duration};

use bytes::Bytes;
use http::{Response, StatusCode, header::CONTENT_TYPE};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};

use crate::ports::reasons;

/// The time after which the connection is closed. HTTP/2 needs three round trips.
const TIMEOUT: Duration = Duration::from_secs(2);
/// The most bytes that are read. A client of HTTP/2 may send 64 KiB of messages before it has heard anything.
const MAX_BYTES: u64 = 96 << 10;
/// The most bytes in the headers of a request.
const MAX_HEAD_BYTES: u16 = 16 << 10;
/// The most calls that are answered on a connection of HTTP/2.
const MAX_CALLS: u32 = 128;

const HTTP2_PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n";
/// The header that the SDKs for the HTTP API send with every request. They know the mistake by the alert.
const SDK_HEADER: &str = "\ntenure-timeout:";
/// A TLS record with the fatal alert `decode_error`.
const TLS_ALERT: &[u8] = &[0x15, 3, 3, 0, 2, 2, 50];

const GRPC_ADVICE: &str = "this port requires TLS: connect with the cluster's CA certificate, and with a client \
    certificate or a token. In grpcurl, replace -plaintext with -cacert FILE -cert FILE -key FILE";
const HTTP_ADVICE: &str = "this port requires TLS: start the URL with https://\n";

/// Refuses the client, and returns when the connection may be closed.
pub(super) async fn refuse(conn: impl AsyncRead + AsyncWrite + Unpin) {
    // A client that breaks off or takes too long only misses the advice.
    let _ = tokio::time::timeout(TIMEOUT, answer(conn)).await;
}

async fn answer(conn: impl AsyncRead + AsyncWrite + Unpin) -> anyhow::Result<()> {
    let (reader, mut writer) = tokio::io::split(conn);
    let mut reader = reader.take(MAX_BYTES);
    let head = read_head(&mut reader).await?;
    if head.starts_with(HTTP2_PREFACE) {
        return answer_http2(tokio::io::join(head.as_slice().chain(reader), writer)).await;
    }
    let head = String::from_utf8_lossy(&head).to_ascii_lowercase();
    if head.contains(" http/1.") && !head.contains(SDK_HEADER) {
        let length = HTTP_ADVICE.len();
        let response = format!(
            "HTTP/1.1 400 Bad Request\r\ncontent-type: text/plain\r\ncontent-length: {length}\r\n\
             connection: close\r\n\r\n{HTTP_ADVICE}"
        );
        writer.write_all(response.as_bytes()).await?;
    } else {
        writer.write_all(TLS_ALERT).await?;
    }
    // If the replica closed with bytes of the client still unread, the system would throw the answer away.
    writer.shutdown().await?;
    tokio::io::copy(&mut reader, &mut tokio::io::sink()).await?;
    Ok(())
}

/// Reads at least up to the first empty line, which ends the headers of HTTP/1 and the first line of HTTP/2. Stops
/// sooner if the bytes do not begin like a method of HTTP.
async fn read_head(reader: &mut (impl AsyncRead + Unpin)) -> io::Result<Vec<u8>> {
    let mut head = Vec::with_capacity(1024);
    loop {
        // The empty line may have begun in the bytes that were searched already.
        let searched = head.len().saturating_sub(3);
        let is_closed = reader.read_buf(&mut head).await? == 0;
        let may_be_http = head.first().is_some_and(u8::is_ascii_uppercase);
        let is_whole = head[searched..].windows(4).any(|bytes| bytes == b"\r\n\r\n");
        if is_closed || !may_be_http || is_whole || head.len() >= MAX_HEAD_BYTES.into() {
            return Ok(head);
        }
    }
}

async fn answer_http2(conn: impl AsyncRead + AsyncWrite + Unpin) -> anyhow::Result<()> {
    let mut settings = h2::server::Builder::new();
    settings.max_concurrent_streams(MAX_CALLS).max_header_list_size(MAX_HEAD_BYTES.into());
    let mut connection = settings.handshake::<_, Bytes>(conn).await?;
    for _ in 0..MAX_CALLS {
        let Some(call) = connection.accept().await else { break };
        let (request, mut respond) = call?;
        if request.headers().get(CONTENT_TYPE).is_some_and(|kind| kind.as_bytes().starts_with(b"application/grpc")) {
            respond.send_response(reasons::TLS_REQUIRED.status(GRPC_ADVICE).into_http(), true)?;
        } else {
            let response = Response::builder().status(StatusCode::BAD_REQUEST).body(())?;
            respond.send_response(response, false)?.send_data(HTTP_ADVICE.into(), true)?;
        }
        // The client then opens a new connection for its next call, so the timeout of this one cuts off no call.
        connection.graceful_shutdown();
    }
    Ok(())
}

#[cfg(test)]
#[expect(clippy::disallowed_methods, reason = "these tests read the paused clock of tokio")]
mod tests {
    use http::Request;
    use tokio::{io::DuplexStream, task::JoinHandle, time::Instant};
    use tonic::{Code, Status};
    use tonic_types::StatusExt as _;

    use super::*;

    fn connect() -> (DuplexStream, JoinHandle<()>) {
        let (ours, theirs) = tokio::io::duplex(4096);
        (ours, tokio::spawn(refuse(theirs)))
    }

    async fn answer_to(request: &str) -> Vec<u8> {
        let (mut conn, _) = connect();
        for byte in request.bytes() {
            conn.write_u8(byte).await.unwrap();
            tokio::task::yield_now().await;
        }
        let mut answer = Vec::new();
        conn.read_to_end(&mut answer).await.unwrap();
        answer
    }

    #[tokio::test(start_paused = true)]
    async fn each_client_is_told_at_once_in_its_own_protocol() {
        let began = Instant::now();
        let text = String::from_utf8(answer_to("GET /v1/leases HTTP/1.1\r\nHost: a\r\n\r\n").await).unwrap();
        assert!(text.starts_with("HTTP/1.1 400 ") && text.ends_with(HTTP_ADVICE), "{text}");
        assert_eq!(answer_to("GET /v1/leases HTTP/1.1\r\nTenure-Timeout: 3s\r\n\r\n").await, TLS_ALERT);
        assert_eq!(answer_to("\0").await, TLS_ALERT);

        let (conn, serving) = connect();
        let (mut client, connection) = h2::client::handshake(conn).await.unwrap();
        tokio::spawn(connection);
        let mut call = |kind| {
            let request = Request::post("http://a/call").header(CONTENT_TYPE, kind).body(()).unwrap();
            client.send_request(request, true).unwrap().0
        };
        let grpc = call("application/grpc");
        let json = call("application/json");
        let status = Status::from_header_map(grpc.await.unwrap().headers()).unwrap();
        assert_eq!((status.code(), status.message()), (Code::Unavailable, GRPC_ADVICE));
        assert_eq!(status.get_details_error_info().unwrap().reason, "TLS_REQUIRED");
        assert_eq!(json.await.unwrap().status(), StatusCode::BAD_REQUEST);
        serving.await.unwrap();
        assert_eq!(began.elapsed(), Duration::ZERO);
    }

    #[tokio::test(start_paused = true)]
    async fn client_that_stalls_is_closed_in_time() {
        for sent in ["G", "GET / HTTP/1.1\r\n\r\n", "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"] {
            let began = Instant::now();
            let (mut conn, serving) = connect();
            conn.write_all(sent.as_bytes()).await.unwrap();
            serving.await.unwrap();
            assert_eq!(began.elapsed(), TIMEOUT, "{sent:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn client_that_floods_is_closed_after_a_bounded_input() {
        // HTTP/2 ignores frames of an unknown type, so only the limit ends them.
        let frames = [0, 0, 0, 0xff, 0, 0, 0, 0, 0].repeat(MAX_BYTES as usize / 8);
        for first in [&b"GET /"[..], b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0"] {
            let began = Instant::now();
            let (mut conn, _) = connect();
            conn.write_all(&[first, &frames].concat()).await.unwrap_err();
            assert_eq!(began.elapsed(), Duration::ZERO);
        }
    }
}
