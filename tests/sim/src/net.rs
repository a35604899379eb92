//! turmoil's TCP in the form that the server and the SDK expect. Every write goes into the trace, so that two runs can
//! be compared by the order and the content of all messages.

use std::{
    io,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};

use futures::future::BoxFuture;
use hyper_util::rt::TokioIo;
use tenure_server::net::{Conn, Connector, Incoming, Listeners};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tonic::transport::{Channel, Endpoint};
use turmoil::net::TcpStream;

use crate::{
    clock::now,
    costs::{self, Charged, Costs},
    deaths,
    kernel::{self, Accepted, Kernel},
    late_answers::{HeldBack, Lateness},
    links::{ANY_PEER, Link, Links, SLOW_BYTES},
    plan::Work,
    run_state::RunState,
    trace::Trace,
};

pub(crate) const CLIENT_PORT: u16 = 7400;
pub(crate) const PEER_PORT: u16 = 7401;
pub(crate) const HTTP_PORT: u16 = 7402;
/// The time that the SDK gives a handshake if it opens the connection itself.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(30);

/// A stream whose writes are traced.
struct Traced<S> {
    stream: S,
    label: String,
    trace: Arc<Trace>,
    lateness: Lateness,
    held_back: HeldBack,
    link: Link,
}

impl<S> Traced<S> {
    fn new(stream: S, label: String, trace: Arc<Trace>, lateness: Lateness, link: Link) -> Self {
        Self { stream, label, trace, lateness, held_back: HeldBack::default(), link }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Traced<S> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        ready!(self.link.poll_carries(cx))?;
        let Self { stream, lateness, held_back, link, .. } = &mut *self;
        if !link.is_slow() {
            return held_back.poll_read(Pin::new(stream), lateness.get(), cx, buf);
        }
        ready!(link.poll_idle(cx));
        let mut part = ReadBuf::new(buf.initialize_unfilled_to(buf.remaining().min(SLOW_BYTES)));
        ready!(held_back.poll_read(Pin::new(stream), lateness.get(), cx, &mut part))?;
        let length = part.filled().len();
        buf.advance(length);
        link.occupy();
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Traced<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        ready!(self.link.poll_carries(cx))?;
        let written = Pin::new(&mut self.stream).poll_write(cx, buf);
        if let Poll::Ready(Ok(length)) = &written {
            let sum = crc32c::crc32c(&buf[..*length]);
            self.trace.line(now(), format_args!("net {} {length} {sum:08x}", self.label));
        }
        written
    }
    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }
    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

/// Accepts connections on a port. If it `authenticates`, the other side is the user with the name of its machine,
/// except in the deaths mode.
async fn incoming(node: &str, port: u16, authenticates: bool, costs: Costs, run: &RunState) -> io::Result<Incoming> {
    let mut backlog = kernel::listen(port).await?;
    let node = node.to_owned();
    let trace = Arc::clone(&run.trace);
    let links = run.links.clone();
    let principal = (run.plan.work == Work::Deaths).then_some(deaths::PRINCIPAL);
    Ok(Box::pin(futures::stream::poll_fn(move |cx| {
        let Some(Accepted { socket, peer, machine }) = ready!(backlog.poll_recv(cx)) else { return Poll::Ready(None) };
        let label = format!("{node}:{port}>{peer}");
        let link =
            if matches!(port, CLIENT_PORT | HTTP_PORT) { Link::default() } else { links.between(ANY_PEER, &node) };
        let io = Traced::new(socket, label, Arc::clone(&trace), Lateness::default(), link);
        let io = Charged::new(io, costs.clone());
        Poll::Ready(Some(Ok(match machine.filter(|_| authenticates) {
            Some(machine) => Conn::authenticated(io, peer.to_string(), principal.unwrap_or(&machine)),
            None => Conn::new(io, peer.to_string()),
        })))
    })))
}

/// Opens the ports of a simulated replica. Must run on its host.
pub(crate) async fn listeners(node: &str, peer_port: u16, costs: &Costs, run: &RunState) -> io::Result<Listeners> {
    let free = Costs::new(Duration::ZERO);
    Ok(Listeners {
        client: incoming(node, CLIENT_PORT, run.plan.authenticated, costs.clone(), run).await?,
        peer: incoming(node, peer_port, false, free.clone(), run).await?,
        http: incoming(node, HTTP_PORT, false, free, run).await?,
        kube: None,
    })
}

/// Returns `host:port` of a replica.
pub(crate) fn address(node: &str, port: u16) -> String {
    format!("{node}:{port}")
}

/// Returns the addresses that a replica advertises.
pub(crate) fn addresses(node: &str, peer_port: u16) -> tenure_server::config::Addresses {
    let at = |port| address(node, port);
    tenure_server::config::Addresses {
        client: at(CLIENT_PORT),
        peer: at(peer_port),
        http: at(HTTP_PORT),
        kube: String::new(),
    }
}

/// The way from one simulated host to others.
#[derive(Clone, Debug)]
pub(crate) struct Dialer {
    node: String,
    pub(crate) trace: Arc<Trace>,
    lateness: Lateness,
    links: Links,
    /// Set if a client waits for a [handshake](crate::costs).
    has_handshakes: bool,
}

impl Dialer {
    pub(crate) fn new(node: &str, run: &RunState, lateness: Lateness) -> Self {
        let has_handshakes = !run.plan.request_cost.is_zero();
        Self {
            node: node.to_owned(),
            trace: Arc::clone(&run.trace),
            lateness,
            links: run.links.clone(),
            has_handshakes,
        }
    }

    async fn open<S>(self, to: &str, connect: impl Future<Output = io::Result<S>>) -> io::Result<Traced<S>> {
        let mut link = self.links.between(&self.node, to.split(':').next().unwrap_or_default());
        link.admits().await;
        let stream = connect.await?;
        // The answer that opens a connection is late as well.
        if !self.lateness.get().is_zero() {
            tokio::time::sleep(self.lateness.get()).await;
        }
        let label = format!("{}>{to}", self.node);
        Ok(Traced::new(stream, label, self.trace, self.lateness, link))
    }

    /// Returns a channel for the SDK.
    pub(crate) fn channel(&self, endpoint: &Endpoint) -> Channel {
        let dialer = self.clone();
        let endpoint =
            if self.has_handshakes { &endpoint.clone().connect_timeout(HANDSHAKE_TIMEOUT) } else { endpoint };
        endpoint.connect_with_connector_lazy(tower::service_fn(move |uri: http::Uri| {
            let (dialer, to) = (dialer.clone(), uri.authority().map(ToString::to_string).unwrap_or_default());
            async move {
                let has_handshakes = dialer.has_handshakes;
                let mut stream = dialer.open(&to, TcpStream::connect(to.clone())).await?;
                if has_handshakes {
                    costs::handshake(&mut stream).await?;
                }
                io::Result::Ok(TokioIo::new(stream))
            }
        }))
    }
}

/// The way from the process of a replica to its peers.
#[derive(Clone, Debug)]
pub(crate) struct PeerDialer {
    pub(crate) dialer: Dialer,
    pub(crate) kernel: Kernel,
    pub(crate) entries_per_append: Option<u64>,
}

impl Connector for PeerDialer {
    fn connect(&self, addr: String) -> BoxFuture<'static, io::Result<Conn>> {
        let Self { dialer, kernel, .. } = self.clone();
        Box::pin(async move { dialer.open(&addr, kernel.connect(addr.clone())).await.map(|io| Conn::new(io, addr)) })
    }

    fn max_entries_per_append(&self) -> Option<u64> {
        self.entries_per_append
    }
}
