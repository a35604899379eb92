//! The server's side of a connection that may be encrypted.

use std::{
    io,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};

use futures::{FutureExt as _, future::BoxFuture};
use rustls::server::Acceptor;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, ReadBuf};
use tokio_rustls::{LazyConfigAcceptor, server::TlsStream};
use tokio_util::task::AbortOnDropHandle;

use super::{PortTls, TlsRole, UNCHECKED, explain, plaintext};
use crate::{
    config::TlsMode,
    ports::{
        certificate_owner::{CertificateOwner, VerifiedOwner},
        net::{Conn, write_through},
    },
};

/// The first byte of every TLS connection: the type of a handshake record.
const TLS_HANDSHAKE: u8 = 0x16;

/// The time that a refused client has to read why, and to close its side. If the replica closed first, with bytes of the
/// client still unread, the system would throw the reason away.
const LINGER_TIMEOUT: Duration = Duration::from_secs(1);
/// The greatest number of bytes that are read from a refused client.
const MAX_LINGER_BYTES: u64 = 64 << 10;

async fn read_to_end(mut conn: Peeked) -> io::Result<()> {
    conn.shutdown().await?;
    tokio::io::copy(&mut conn.take(MAX_LINGER_BYTES), &mut tokio::io::sink()).await.map(drop)
}

/// A connection whose first byte tells whether it is encrypted.
pub(super) struct AcceptedStream {
    state: State,
    /// The address of the other side.
    peer: String,
    tls: PortTls,
    /// The owner of the other side's certificate, once that is verified.
    owner: VerifiedOwner,
    /// The number of new files when the certificate was last checked.
    checked: u64,
}

/// An encrypted connection, and the owner of the other side's certificate if it has shown one.
type Accepted = (TlsStream<Peeked>, Option<Result<CertificateOwner, String>>);

enum State {
    /// Nothing has arrived yet.
    New(Conn),
    Handshake(BoxFuture<'static, io::Result<Accepted>>),
    Encrypted(Box<TlsStream<Peeked>>),
    Plain(Peeked),
    Failed,
}

impl AcceptedStream {
    pub(super) fn new(conn: Conn, tls: PortTls, owner: VerifiedOwner) -> Self {
        Self { peer: conn.peer.clone(), state: State::New(conn), tls, owner, checked: UNCHECKED }
    }

    /// Finishes the handshake, if the connection has one, and ends the connection if its certificate was revoked since.
    fn poll_open(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        loop {
            match &mut self.state {
                State::New(conn) => {
                    let mut first = [0];
                    let mut buf = ReadBuf::new(&mut first);
                    ready!(Pin::new(conn).poll_read(cx, &mut buf))?;
                    let is_closed = buf.filled().is_empty();
                    let State::New(conn) = std::mem::replace(&mut self.state, State::Failed) else { unreachable!() };
                    if is_closed {
                        return Poll::Ready(Err(io::ErrorKind::UnexpectedEof.into()));
                    }
                    let conn = Peeked { first: Some(first[0]), conn };
                    self.state = self.tls.begin(conn);
                }
                State::Handshake(handshake) => {
                    let done = ready!(handshake.poll_unpin(cx));
                    self.state = State::Failed;
                    let (stream, owner) = match done {
                        Ok(accepted) => accepted,
                        Err(error) => return Poll::Ready(Err(self.tls.refuse(&self.peer, explain::handshake(&error)))),
                    };
                    let refusal = match (&owner, self.tls.0.role) {
                        (Some(Ok(CertificateOwner::Member(id))), TlsRole::Peer(_)) => {
                            self.tls.has_met(*id);
                            None
                        }
                        (Some(Ok(user)), TlsRole::Peer(_)) => {
                            Some(format!("its certificate belongs to {user}, not to a member"))
                        }
                        (Some(Err(why)), TlsRole::Peer(_)) => Some(why.clone()),
                        (None, TlsRole::Peer(_)) => unreachable!("the handshake requires a certificate"),
                        // Each call is refused with a reason instead.
                        (_, TlsRole::Client | TlsRole::Kube | TlsRole::Http) => None,
                    };
                    if let Some(why) = refusal {
                        return Poll::Ready(Err(self.tls.refuse(&self.peer, why)));
                    }
                    if let Some(owner) = owner {
                        // Only this handshake sets it.
                        let _ = self.owner.set(owner);
                    }
                    let conn = &stream.get_ref().0.conn;
                    if let Some(local) = conn.local {
                        let _ = conn.tls_address.set(local);
                    }
                    self.state = State::Encrypted(Box::new(stream));
                }
                State::Encrypted(stream) => {
                    let chain = stream.get_ref().1.peer_certificates();
                    return Poll::Ready(self.tls.check_open(&mut self.checked, chain, &self.peer));
                }
                State::Plain(_) => return Poll::Ready(Ok(())),
                State::Failed => return Poll::Ready(Err(io::ErrorKind::NotConnected.into())),
            }
        }
    }
}

impl PortTls {
    /// Decides by the first byte what becomes of a connection.
    fn begin(&self, conn: Peeked) -> State {
        if conn.first == Some(TLS_HANDSHAKE) {
            State::Handshake(self.handshake(conn))
        } else if self.0.settings.mode != TlsMode::Require {
            State::Plain(conn)
        } else if matches!(self.0.role, TlsRole::Peer(_)) {
            // A stranger at the peer port gets only the alert with which the handshake fails.
            State::Handshake(self.handshake(conn))
        } else {
            State::Handshake(self.spawn_handshake(async move {
                plaintext::refuse(conn).await;
                Err(io::Error::other("it does not use TLS"))
            }))
        }
    }

    /// Does a handshake.
    ///
    /// When many clients connect at once, those that have been answered come first, so that they finish in time. For
    /// that, only a few new ones are answered at a time. Waiting for a client takes no place from others.
    fn handshake(&self, conn: Peeked) -> BoxFuture<'static, io::Result<Accepted>> {
        let (material, queue) = (self.current(), Arc::clone(&self.0.handshakes));
        let handshake = async move {
            let mut reading = Box::pin(LazyConfigAcceptor::new(Acceptor::default(), conn));
            let (error, conn) = match reading.as_mut().await {
                Ok(mut hello) => {
                    let place = queue.enter().await;
                    // The place is kept while other tasks run. Otherwise every hello would find one free, and would be
                    // answered before the second message of any earlier client is read.
                    tokio::task::yield_now().await;
                    // Under overload, most hellos are of hedged attempts that have lost their race meanwhile.
                    if hello.io.has_ended() {
                        return Err(io::Error::other("it was closed during the handshake"));
                    }
                    let mut accepting = hello.into_stream(Arc::clone(&material.server)).into_fallible();
                    // The first poll computes the answer and sends it.
                    let answered = futures::poll!(&mut accepting);
                    place.finish();
                    let accepted = match answered {
                        Poll::Ready(accepted) => accepted,
                        Poll::Pending => accepting.await,
                    };
                    match accepted {
                        Ok(stream) => {
                            let owner = material.owner(stream.get_ref().1.peer_certificates().unwrap_or_default());
                            return Ok((stream, owner));
                        }
                        Err((error, conn)) => (error, Some(conn)),
                    }
                }
                Err(error) => (error, reading.take_io()),
            };
            if let Some(conn) = conn {
                let _ = tokio::time::timeout(LINGER_TIMEOUT, read_to_end(conn)).await;
            }
            Err(error)
        };
        self.spawn_handshake(handshake)
    }

    /// Moves a handshake to the runtime that is for them. A connection that is closed meanwhile gives it up.
    fn spawn_handshake(
        &self,
        handshake: impl Future<Output = io::Result<Accepted>> + Send + 'static,
    ) -> BoxFuture<'static, io::Result<Accepted>> {
        match &self.0.pool {
            None => handshake.boxed(),
            Some(runtime) => {
                let done = AbortOnDropHandle::new(runtime.spawn(handshake));
                async move { done.await.unwrap_or_else(|_| Err(io::ErrorKind::ConnectionAborted.into())) }.boxed()
            }
        }
    }
}

impl AsyncRead for AcceptedStream {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_open(cx))?;
        match &mut self.state {
            State::Encrypted(stream) => Pin::new(stream).poll_read(cx, buf),
            State::Plain(stream) => Pin::new(stream).poll_read(cx, buf),
            _ => unreachable!("it is open"),
        }
    }
}

impl AsyncWrite for AcceptedStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        ready!(self.poll_open(cx))?;
        match &mut self.state {
            State::Encrypted(stream) => Pin::new(stream).poll_write(cx, buf),
            State::Plain(stream) => Pin::new(&mut stream.conn).poll_write(cx, buf),
            _ => unreachable!("it is open"),
        }
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut self.state {
            State::Encrypted(stream) => Pin::new(stream).poll_flush(cx),
            State::Plain(stream) => Pin::new(&mut stream.conn).poll_flush(cx),
            // Nothing is written before the connection is open.
            _ => Poll::Ready(Ok(())),
        }
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut self.state {
            State::New(conn) => Pin::new(conn).poll_shutdown(cx),
            State::Encrypted(stream) => Pin::new(stream).poll_shutdown(cx),
            State::Plain(stream) => Pin::new(&mut stream.conn).poll_shutdown(cx),
            State::Handshake(_) | State::Failed => Poll::Ready(Ok(())),
        }
    }
}

/// A connection whose next byte may have been read, and is then read again.
struct Peeked {
    first: Option<u8>,
    conn: Conn,
}

impl Peeked {
    /// Tells whether the other side is known to have closed the connection, with nothing left to read.
    fn has_ended(&mut self) -> bool {
        match self.read_u8().now_or_never() {
            Some(Ok(byte)) => {
                self.first = Some(byte);
                false
            }
            Some(Err(_)) => true,
            None => false,
        }
    }
}

impl AsyncRead for Peeked {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        if buf.remaining() > 0
            && let Some(first) = self.first.take()
        {
            buf.put_slice(&[first]);
            return Poll::Ready(Ok(()));
        }
        Pin::new(&mut self.conn).poll_read(cx, buf)
    }
}

write_through!(Peeked, conn);
