//! The network of a replica. Listeners and connectors are passed in, so that the same replica runs on TCP and in a
//! simulator.

mod closable;
mod dual_stack;
pub(crate) mod hints;
mod stores;
mod tcp;

use std::{
    fmt, io,
    net::SocketAddr,
    pin::Pin,
    sync::{Arc, OnceLock},
    task::{Context, Poll},
};

use futures::{future::BoxFuture, stream::BoxStream};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

pub use self::tcp::TcpConnector;
pub(crate) use self::{closable::closable, dual_stack::bind, stores::StoreConnector, tcp::Network};
use crate::{
    base::log_throttle::LogThrottle,
    ports::certificate_owner::{CertificateOwner, VerifiedOwner},
};

/// A byte stream in both directions.
pub trait Io: AsyncRead + AsyncWrite + Send + Unpin + 'static {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin + 'static> Io for T {}

/// The local address of an accepted connection. It is empty until a TLS handshake has succeeded on it.
pub(crate) type TlsAddress = Arc<OnceLock<SocketAddr>>;

/// One connection.
pub struct Conn {
    io: Box<dyn Io>,
    /// The address of the other side. It is used in messages, and connections are counted by it.
    pub peer: String,
    /// The owner of the other side's certificate. Empty until it is verified, and for ever if there is none.
    pub(crate) owner: VerifiedOwner,
    /// The address on this side, if [`accept`] has accepted the connection.
    pub(crate) local: Option<SocketAddr>,
    pub(crate) tls_address: TlsAddress,
    /// Set if other TLS handshakes of its port had to wait when it arrived.
    pub(crate) meets_queue: bool,
}

impl Conn {
    /// Wraps a stream; `peer` is the address of the other side.
    pub fn new(io: impl Io, peer: impl Into<String>) -> Self {
        Self {
            io: Box::new(io),
            peer: peer.into(),
            owner: Arc::default(),
            local: None,
            tls_address: Arc::default(),
            meets_queue: false,
        }
    }

    /// Wraps a stream whose other side is known to be this user, without a certificate. It is for simulations, which
    /// have no TLS.
    pub fn authenticated(io: impl Io, peer: impl Into<String>, user: &str) -> Self {
        let owner = Arc::new(OnceLock::from(Ok(CertificateOwner::User(user.to_owned()))));
        Self { owner, ..Self::new(io, peer) }
    }

    /// Wraps an encrypted stream, which sets `owner` when it has verified the other side's certificate.
    pub(crate) fn encrypted(io: impl Io, peer: String, owner: VerifiedOwner) -> Self {
        Self { owner, ..Self::new(io, peer) }
    }
}

impl fmt::Debug for Conn {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Conn({})", self.peer)
    }
}

impl AsyncRead for Conn {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_read(cx, buf)
    }
}

/// Lets a stream write straight to one of its fields.
macro_rules! write_through {
    ($kind:ty, $field:ident) => {
        impl AsyncWrite for $kind {
            fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
                Pin::new(&mut self.$field).poll_write(cx, buf)
            }
            fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
                Pin::new(&mut self.$field).poll_flush(cx)
            }
            fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
                Pin::new(&mut self.$field).poll_shutdown(cx)
            }
            fn poll_write_vectored(
                mut self: Pin<&mut Self>,
                cx: &mut Context<'_>,
                bufs: &[io::IoSlice<'_>],
            ) -> Poll<io::Result<usize>> {
                Pin::new(&mut self.$field).poll_write_vectored(cx, bufs)
            }
            fn is_write_vectored(&self) -> bool {
                self.$field.is_write_vectored()
            }
        }
    };
}
pub(super) use write_through;

write_through!(Conn, io);

/// The connections that a port accepts. An error of one accept does not end the stream.
pub type Incoming = BoxStream<'static, io::Result<Conn>>;

/// The ports of a replica.
pub struct Listeners {
    /// The port for clients (gRPC).
    pub client: Incoming,
    /// The port for the other replicas.
    pub peer: Incoming,
    /// The port for health checks and metrics (HTTP).
    pub http: Incoming,
    /// The port for Kubernetes clients (HTTP). `None`: the replica has no such port.
    pub kube: Option<Incoming>,
}

/// Opens connections to other replicas.
pub trait Connector: Send + Sync + fmt::Debug + 'static {
    /// Opens a connection to `host:port`.
    fn connect(&self, addr: String) -> BoxFuture<'static, io::Result<Conn>>;

    /// Opens a connection that only shows whether the host accepts one. It waits for no name server, tries all known
    /// addresses at once, and fails with `NotFound` if there is none.
    fn probe(&self, addr: String) -> BoxFuture<'static, io::Result<Conn>> {
        self.connect(addr)
    }

    /// Waits until addresses of the host are known, so that [`Self::connect`] need not wait for a name server.
    fn look_up(&self, _addr: String) -> BoxFuture<'static, io::Result<()>> {
        Box::pin(std::future::ready(Ok(())))
    }

    /// Stays ready to connect to the members without a name server. The stream has their peer addresses after each
    /// change. The future may end at once if there is nothing to do.
    fn follow_members(&self, _members: BoxStream<'static, Vec<String>>) -> BoxFuture<'static, ()> {
        Box::pin(std::future::ready(()))
    }

    /// Returns a lower limit for the log entries in one request, so that a simulation can interrupt replication
    /// between any two entries.
    fn max_entries_per_append(&self) -> Option<u64> {
        None
    }
}

/// The shared connector that [`crate::run()`] takes.
pub type SharedConnector = Arc<dyn Connector>;

/// Runs a future for code that blocks. It gets a thread of its own, because the caller may be within a runtime.
pub(crate) fn block_on<T: Send>(future: impl Future<Output = T> + Send) -> io::Result<T> {
    let run = || Ok(tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(future));
    std::thread::scope(|scope| {
        let thread = std::thread::Builder::new().spawn_scoped(scope, run)?;
        thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}

/// Accepts connections for as long as the stream is polled, even after the process ran out of file descriptors.
pub fn accept(listener: tokio::net::TcpListener) -> Incoming {
    Box::pin(futures::stream::unfold((listener, LogThrottle::default()), move |(listener, failures)| async move {
        let conn = match listener.accept().await {
            Ok((stream, peer)) => {
                let local = stream.local_addr().ok();
                stream.set_nodelay(true).map(|()| Conn { local, ..Conn::new(stream, dual_stack::caller(peer)) })
            }
            Err(error) => {
                if let Some(times) = failures.record() {
                    tracing::warn!(%error, times, addr = ?listener.local_addr(), "cannot accept a connection");
                }
                // After EMFILE the socket stays readable, so without a pause this would spin.
                tokio::time::sleep(std::time::Duration::from_millis(50)).await;
                Err(error)
            }
        };
        Some((conn, (listener, failures)))
    }))
}
