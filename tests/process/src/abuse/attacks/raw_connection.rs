//! An HTTP/2 connection without manners: windows of any size, messages that end in the middle, answers that nobody
//! reads, and an end without GOAWAY. It speaks gRPC with the crate `h2`, because tonic allows none of that.

use std::{
    future::poll_fn,
    net::{Ipv4Addr, SocketAddr},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU32, Ordering},
    },
    time::Duration,
};

use anyhow::{Context as _, ensure};
use bytes::{BufMut as _, Bytes, BytesMut};
use h2::{
    RecvStream, SendStream,
    client::{Builder, ResponseFuture, SendRequest},
};
use http::{HeaderMap, Request};
use prost::Message;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::{TcpSocket, TcpStream},
    task::AbortHandle,
};

use super::encryption;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// The largest number of hosts that the attacker pretends to be.
const MAX_HOSTS: u32 = 200;
static NEXT_HOST: AtomicU32 = AtomicU32::new(0);

/// The source address of a connection.
#[derive(Clone, Copy, Debug)]
pub(super) enum From {
    /// The same host every time.
    OneHost,
    /// One of this number of hosts after the other.
    Hosts(u32),
}

/// Bytes in both directions.
pub(super) trait Duplex: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Duplex for T {}

/// A connection to a replica, encrypted or not.
pub(super) type Stream = Box<dyn Duplex>;

/// Opens a connection to a client port or a peer port, which is encrypted if the cluster is secured.
///
/// # Errors
/// There is no connection in time, or the replica refuses the attacker's certificate.
pub(super) async fn connect(addr: &str, from: From) -> anyhow::Result<Stream> {
    encryption::encrypt(connect_plainly(addr, from).await?).await
}

/// Opens a connection without any encryption, from an address that neither the bystander nor a replica uses.
pub(super) async fn connect_plainly(addr: &str, from: From) -> anyhow::Result<TcpStream> {
    let host = match from {
        From::OneHost => 0,
        From::Hosts(hosts) => NEXT_HOST.fetch_add(1, Ordering::Relaxed) % hosts.min(MAX_HOSTS),
    };
    let socket = TcpSocket::new_v4()?;
    socket.bind(SocketAddr::from((Ipv4Addr::new(127, 0, 0, 2 + u8::try_from(host)?), 0)))?;
    let stream = tokio::time::timeout(CONNECT_TIMEOUT, socket.connect(addr.parse()?))
        .await
        .context("no connection in time")??;
    stream.set_nodelay(true)?;
    Ok(stream)
}

/// The number of bytes that this side of a connection is ready to receive.
#[derive(Clone, Copy, Debug)]
pub(super) struct Windows {
    pub(super) stream: u32,
    pub(super) connection: u32,
}

impl Windows {
    pub(super) const USUAL: Self = Self { stream: 1 << 20, connection: 16 << 20 };
    /// Windows that accept nothing of any answer.
    pub(super) const NONE: Self = Self { stream: 0, connection: 65_535 };
}

struct Cut(AbortHandle);

impl Drop for Cut {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// A connection. It breaks when its last clone is dropped.
#[derive(Clone)]
pub(super) struct RawConnection {
    send: SendRequest<Bytes>,
    ended: Arc<AtomicBool>,
    _cut: Arc<Cut>,
}

impl RawConnection {
    pub(super) async fn open(addr: &str) -> anyhow::Result<Self> {
        Self::with(connect(addr, From::OneHost).await?, Windows::USUAL).await
    }

    pub(super) async fn with(stream: Stream, windows: Windows) -> anyhow::Result<Self> {
        let (send, connection) = Builder::new()
            .initial_window_size(windows.stream)
            .initial_connection_window_size(windows.connection)
            .enable_push(false)
            .handshake::<_, Bytes>(stream)
            .await?;
        let ended = Arc::new(AtomicBool::new(false));
        let has_ended = Arc::clone(&ended);
        let task = tokio::spawn(async move {
            drop(connection.await);
            has_ended.store(true, Ordering::Relaxed);
        });
        Ok(Self { send, ended, _cut: Arc::new(Cut(task.abort_handle())) })
    }

    /// Tells whether the connection has ended.
    pub(super) fn ended(&self) -> bool {
        self.ended.load(Ordering::Relaxed)
    }

    /// Begins a call as soon as the other side allows one more.
    pub(super) async fn begin(
        &self,
        path: &str,
        metadata: &[(&'static str, String)],
        end: bool,
    ) -> anyhow::Result<(ResponseFuture, SendStream<Bytes>)> {
        let mut request = Request::post(format!("http://tenure{path}"))
            .header("content-type", "application/grpc")
            .header("te", "trailers");
        for (key, value) in metadata {
            request = request.header(*key, value);
        }
        self.request(request.body(())?, end).await
    }

    /// Begins any request as soon as the other side allows one more.
    pub(super) async fn request(
        &self,
        head: Request<()>,
        end: bool,
    ) -> anyhow::Result<(ResponseFuture, SendStream<Bytes>)> {
        Ok(self.send.clone().ready().await?.send_request(head, end)?)
    }

    /// Sends a whole call with one message. Dropping the answer resets the call.
    pub(super) async fn call(
        &self,
        path: &str,
        metadata: &[(&'static str, String)],
        message: Bytes,
    ) -> anyhow::Result<Answer> {
        let (response, mut body) = self.begin(path, metadata, false).await?;
        body.send_data(message, true)?;
        Ok(Answer { response, _body: body })
    }

    /// Sends a whole call, and returns the first message of its answer.
    pub(super) async fn ask<M: Message + Default>(&self, path: &str, message: &impl Message) -> anyhow::Result<M> {
        let (code, bytes) = self.call(path, &[], framed(message)).await?.whole().await?;
        ensure!(code == 0 && bytes.len() >= PREFIX, "{path} ended with code {code}");
        Ok(M::decode(bytes.slice(PREFIX..))?)
    }
}

/// The answer to a call, which may still have to arrive.
pub(super) struct Answer {
    response: ResponseFuture,
    _body: SendStream<Bytes>,
}

impl Answer {
    /// Reads the whole answer. Returns its code and its messages.
    pub(super) async fn whole(self) -> anyhow::Result<(u32, Bytes)> {
        let response = self.response.await?;
        let at_once = code(response.headers());
        let mut body = response.into_body();
        let mut bytes = BytesMut::new();
        while let Some(data) = next(&mut body).await? {
            bytes.extend_from_slice(&data);
        }
        let late = body.trailers().await?.as_ref().and_then(code);
        Ok((at_once.or(late).unwrap_or(2), bytes.freeze()))
    }

    /// Reads the whole answer. Returns its code.
    pub(super) async fn code(self) -> anyhow::Result<u32> {
        let response = self.response.await?;
        let at_once = code(response.headers());
        let mut body = response.into_body();
        while next(&mut body).await?.is_some() {}
        let late = body.trailers().await?.as_ref().and_then(code);
        Ok(at_once.or(late).unwrap_or(2))
    }
}

/// Returns the next bytes of an answer, and makes room for more.
pub(super) async fn next(body: &mut RecvStream) -> anyhow::Result<Option<Bytes>> {
    let Some(data) = body.data().await else { return Ok(None) };
    let data = data?;
    body.flow_control().release_capacity(data.len())?;
    Ok(Some(data))
}

/// Reads an answer to its end. Returns the number of its bytes and its code.
pub(super) async fn drain(response: ResponseFuture) -> anyhow::Result<(u64, u32)> {
    let response = response.await?;
    let at_once = code(response.headers());
    let mut body = response.into_body();
    let mut bytes = 0;
    while let Some(data) = next(&mut body).await? {
        bytes += data.len() as u64;
    }
    let late = body.trailers().await?.as_ref().and_then(code);
    Ok((bytes, at_once.or(late).unwrap_or(2)))
}

fn code(headers: &HeaderMap) -> Option<u32> {
    headers.get("grpc-status")?.to_str().ok()?.parse().ok()
}

/// Sends bytes as fast as the other side accepts them.
pub(super) async fn send_all(body: &mut SendStream<Bytes>, mut bytes: Bytes, end: bool) -> anyhow::Result<()> {
    while !bytes.is_empty() {
        body.reserve_capacity(bytes.len());
        let room = poll_fn(|cx| body.poll_capacity(cx)).await.context("the call has ended")??;
        let part = bytes.split_to(room.min(bytes.len()));
        if !part.is_empty() {
            body.send_data(part, end && bytes.is_empty())?;
        }
    }
    Ok(())
}

const PREFIX: usize = 5;

/// Returns the five bytes before a message.
pub(super) fn prefix(length: u32) -> [u8; PREFIX] {
    let [a, b, c, d] = length.to_be_bytes();
    [0, a, b, c, d]
}

/// Returns a message with its prefix, as gRPC sends it.
pub(super) fn framed(message: &impl Message) -> Bytes {
    let length = message.encoded_len();
    let mut bytes = BytesMut::with_capacity(PREFIX + length);
    bytes.put_slice(&prefix(u32::try_from(length).unwrap_or(u32::MAX)));
    bytes.put(Bytes::from(message.encode_to_vec()));
    bytes.freeze()
}
