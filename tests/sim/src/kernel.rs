//! The sockets of a [process](crate::process) that runs outside of turmoil.
//!
//! Only a turmoil host can open, write to and close a socket, so tasks on the host do that for the process. Like a real
//! kernel, they accept connections while the process is paused. A write leaves in the same tick, and the process sees
//! received bytes in the next one.

use std::{
    future::poll_fn,
    io,
    net::SocketAddr,
    pin::Pin,
    sync::{Arc, Weak},
    task::{Context, Poll},
};

use parking_lot::Mutex;
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    runtime::Handle,
    sync::mpsc,
};
use tokio_util::task::AbortOnDropHandle;
use turmoil::net::{TcpListener, TcpStream};

/// The host that opens connections for a process.
#[derive(Clone, Debug)]
pub(crate) struct Kernel(Handle);

impl Kernel {
    /// Must run on the host.
    pub(crate) fn current() -> Self {
        Self(Handle::current())
    }

    pub(crate) async fn connect(&self, to: String) -> io::Result<Socket> {
        AbortOnDropHandle::new(self.0.spawn(async move { TcpStream::connect(to).await.map(Socket::new) })).await?
    }
}

/// A connection in the backlog of a port.
pub(crate) struct Accepted {
    pub(crate) socket: Socket,
    pub(crate) peer: SocketAddr,
    /// The name of the peer's machine.
    pub(crate) machine: Option<String>,
}

/// Opens a port and returns its backlog. Dropping that closes the port. Must run on the host.
pub(crate) async fn listen(port: u16) -> io::Result<mpsc::UnboundedReceiver<Accepted>> {
    let listener = TcpListener::bind(("0.0.0.0", port)).await?;
    let (sender, backlog) = mpsc::unbounded_channel();
    tokio::spawn(async move {
        loop {
            let (stream, peer) = tokio::select! {
                biased;
                () = sender.closed() => return,
                accepted = listener.accept() => accepted.expect("turmoil accepts without errors"),
            };
            drop(sender.send(Accepted {
                socket: Socket::new(stream),
                peer,
                machine: turmoil::reverse_lookup(peer.ip()),
            }));
        }
    });
    Ok(backlog)
}

enum Segment {
    Data(Vec<u8>),
    Fin,
}

/// The process's end of a connection.
pub(crate) struct Socket {
    /// The host owns the stream, because turmoil tells the peer of a close only if the host drops it.
    stream: Weak<Mutex<TcpStream>>,
    outgoing: mpsc::UnboundedSender<Segment>,
}

impl Socket {
    fn new(stream: TcpStream) -> Self {
        let stream = Arc::new(Mutex::new(stream));
        let (outgoing, segments) = mpsc::unbounded_channel();
        let socket = Self { stream: Arc::downgrade(&stream), outgoing };
        tokio::spawn(transmit(stream, segments));
        socket
    }

    fn send(&self, segment: Segment) -> io::Result<()> {
        self.outgoing.send(segment).map_err(|_| io::ErrorKind::BrokenPipe.into())
    }
}

/// Sends segments until the process drops its socket or the connection is reset.
async fn transmit(stream: Arc<Mutex<TcpStream>>, mut segments: mpsc::UnboundedReceiver<Segment>) -> io::Result<()> {
    while let Some(segment) = segments.recv().await {
        poll_fn(|cx| match &segment {
            // turmoil never writes only a part.
            Segment::Data(bytes) => Pin::new(&mut *stream.lock()).poll_write(cx, bytes).map_ok(drop),
            Segment::Fin => Pin::new(&mut *stream.lock()).poll_shutdown(cx),
        })
        .await?;
    }
    Ok(())
}

impl AsyncRead for Socket {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let stream = self.stream.upgrade().ok_or(io::ErrorKind::ConnectionReset)?;
        Pin::new(&mut *stream.lock()).poll_read(cx, buf)
    }
}

impl AsyncWrite for Socket {
    fn poll_write(self: Pin<&mut Self>, _: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        Poll::Ready(self.send(Segment::Data(buf.to_vec())).map(|()| buf.len()))
    }
    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(self.send(Segment::Fin))
    }
}
