//! One lazily made HTTP/2 connection to an endpoint. It closes when its last handle and its last call are gone.

use std::{
    fmt, io,
    net::IpAddr,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use hyper_util::rt::TokioIo;
use tenure_names::{Names, Patience, first_to_open, name_in};
use tokio::net::TcpStream;
use tokio_util::sync::CancellationToken;
use tonic::{
    codegen::http::{Uri, uri::Scheme},
    transport::{Channel, Endpoint},
};
use tower::service_fn;

use crate::{
    base::per_runtime::PerRuntime,
    transport::{
        pacing::handshake_turn,
        tls::{Connection, Tls},
        watchdog::{SharedWatchdog, Watchdog},
    },
};

/// The silence after which a connection with calls is pinged, and the time for the answer. A ping that fails closes the
/// connection, so both are long enough for a late renewal. Waiters and watches have a quicker [`Watchdog`].
const PING_INTERVAL: Duration = Duration::from_secs(10);
const PING_TIMEOUT: Duration = Duration::from_secs(10);

/// The longest time that one address of a name has before the next one is tried beside it.
pub(crate) const NEXT_ADDRESS_DELAY: Duration = Duration::from_millis(250);

/// The address to which a channel has connected last.
type InUse = Arc<Mutex<Option<IpAddr>>>;

type MakeChannel = dyn Fn(&Endpoint) -> Channel + Send + Sync;

/// The way in which connections are made: lazily over the machine's TCP, where the addresses of a name take turns, or
/// by a function of the program.
#[derive(Clone, Default)]
pub(crate) struct Dial {
    pub(crate) make: Option<Arc<MakeChannel>>,
    /// The files for encrypted connections. Without them, connections are not encrypted.
    pub(crate) tls: Option<Tls>,
    /// Set if TLS handshakes do not wait for those of other clients on the runtime.
    pub(crate) is_unpaced: bool,
}

impl fmt::Debug for Dial {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Dial")
    }
}

/// The times for the steps of making a connection.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Limits {
    /// The time to wait for a name of which no address is known. The lookup goes on afterwards, for the next attempt.
    pub(crate) lookup: Duration,
    pub(crate) connect: Duration,
    /// The time that one address of a name has before the next one is tried beside it.
    pub(crate) next_address: Duration,
    /// The time for a TLS handshake. It outlasts an attempt, because a busy server lets handshakes wait, and a client
    /// that began anew would only add to its work.
    pub(crate) handshake: Duration,
}

/// Checks an address, which is `host:port` or `http://host:port`, and returns it as `host:port`.
pub(crate) fn checked_address(address: &str) -> Result<&str, String> {
    let bare = address.strip_prefix("http://").unwrap_or(address).trim_end_matches('/');
    let port = bare.rsplit_once(':').filter(|(host, _)| !host.is_empty()).and_then(|(_, port)| port.parse().ok());
    if bare.contains("://") || bare.contains('/') || port.is_none_or(|port: u16| port == 0) {
        return Err(format!("endpoint {address:?} is not host:port"));
    }
    match Endpoint::from_shared(format!("http://{bare}")) {
        Ok(_) => Ok(bare),
        Err(error) => Err(format!("endpoint {address:?} is not host:port: {error}")),
    }
}

/// A handle to a connection. Handles are equal if they are clones of each other.
#[derive(Clone, Debug)]
pub(crate) struct Link(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    address: String,
    channels: PerRuntime<(Channel, SharedWatchdog)>,
    in_use: InUse,
    has_answered: AtomicBool,
    /// Ends a connection that is still being made, whose handshake would cost a busy replica for nothing.
    dropped: CancellationToken,
    /// A token that is cancelled when the first connection ends.
    closed: CancellationToken,
}

impl Drop for Inner {
    fn drop(&mut self) {
        self.dropped.cancel();
    }
}

impl PartialEq for Link {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl Link {
    /// Makes no connection yet. The address must come from [`checked_address`].
    pub(crate) fn new(address: &str) -> Self {
        Self(Arc::new(Inner {
            address: address.to_owned(),
            channels: PerRuntime::default(),
            in_use: InUse::default(),
            has_answered: AtomicBool::new(false),
            dropped: CancellationToken::new(),
            closed: CancellationToken::new(),
        }))
    }

    /// Waits until the first connection has ended.
    pub(crate) async fn closed(&self) {
        self.0.closed.cancelled().await;
    }

    pub(crate) fn address(&self) -> &str {
        &self.0.address
    }

    /// Returns the channel of the present runtime, if there is one.
    pub(crate) fn channel(&self) -> Option<Channel> {
        self.0.channels.get().map(|(channel, _)| channel)
    }

    /// Makes the channel of the present runtime, unless another caller is faster.
    pub(crate) fn open(&self, dial: &Dial, limits: Limits) -> Channel {
        // No lock is held meanwhile, because the function that makes connections may be the program's.
        let made = self.make_channel(dial, limits);
        self.0.channels.get_or_make(|| (made, SharedWatchdog::default())).0
    }

    fn make_channel(&self, dial: &Dial, mut limits: Limits) -> Channel {
        let mut endpoint = Endpoint::from_shared(format!("http://{}", self.address()))
            .and_then(|endpoint| endpoint.user_agent(concat!("tenure-client/", env!("CARGO_PKG_VERSION"))))
            .expect("the address was checked")
            .connect_timeout(limits.connect)
            .tcp_nodelay(true)
            .http2_keep_alive_interval(PING_INTERVAL)
            .keep_alive_timeout(PING_TIMEOUT);
        if let Some(make) = &dial.make {
            return make(&endpoint);
        }
        if dial.tls.is_some() {
            // Servers and proxies see this scheme. With `https` in the address itself, tonic might encrypt once more.
            let mut origin = endpoint.uri().clone().into_parts();
            origin.scheme = Some(Scheme::HTTPS);
            endpoint = endpoint.origin(Uri::from_parts(origin).expect("only the scheme of a valid URI has changed"));
        } else {
            limits.handshake = Duration::ZERO;
        }
        // `connect` limits its steps itself, and says which one took too long. This limit bounds the pacing.
        let all_steps = limits.lookup.saturating_add(limits.connect).saturating_add(limits.handshake);
        let in_use = Arc::clone(&self.0.in_use);
        let dropped = self.0.dropped.clone();
        let (dial, closed) = (dial.clone(), self.0.closed.clone());
        endpoint.connect_timeout(all_steps.saturating_mul(2)).connect_with_connector_lazy(service_fn(move |uri| {
            let connecting = connect(uri, Arc::clone(&in_use), limits, dial.clone(), closed.clone());
            let connecting = dropped.clone().run_until_cancelled_owned(Box::pin(connecting));
            async { connecting.await.unwrap_or_else(|| Err(io::ErrorKind::ConnectionAborted.into())) }
        }))
    }

    /// Returns the watchdog that all waiters and watches on this connection share; `None` without a channel.
    pub(crate) fn watchdog(&self) -> Option<Arc<Watchdog>> {
        self.0.channels.get().map(|(channel, shared)| shared.get(channel))
    }

    pub(crate) fn has_answered(&self) -> bool {
        self.0.has_answered.load(Ordering::Relaxed)
    }

    /// Returns true for the first answer.
    pub(crate) fn note_answer(&self) -> bool {
        !self.0.has_answered.swap(true, Ordering::Relaxed)
    }

    /// Makes the next connection go to another address of the name, if it has several.
    pub(crate) fn avoid_its_address(&self) {
        // Name servers change the order of their answers, so the address itself is remembered and not its place.
        let used = self.0.in_use.lock().unwrap_or_else(PoisonError::into_inner).take();
        if let (Some(host), Some(used)) = (name_in(self.address()), used) {
            Names::shared().avoid(host, used);
        }
    }
}

/// Connects to one of the addresses of a name. A name may stand for all replicas (a headless service), and one of them
/// may accept connections but never answer. So each failure of the endpoint makes its address the last.
async fn connect(
    uri: Uri,
    in_use: InUse,
    limits: Limits,
    dial: Dial,
    closed: CancellationToken,
) -> io::Result<TokioIo<Connection>> {
    let host = uri.host().unwrap_or_default();
    let address = format!("{host}:{}", uri.port_u16().unwrap_or_default());
    let host = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
    let addresses = Names::shared().resolve(&address, Patience::up_to(limits.lookup)).await?;
    if dial.tls.is_some() && !dial.is_unpaced {
        handshake_turn().await;
    }
    let count = addresses.len();
    // An address that does not answer at all must leave time for the others.
    let delay = limits.next_address.min(limits.connect / u32::try_from(count).unwrap_or(u32::MAX));
    let (tls, in_use) = (dial.tls.as_ref(), &in_use);
    let opening = first_to_open(addresses, delay, |address| async move {
        let stream = tokio::time::timeout(limits.connect, TcpStream::connect(address)).await;
        let stream = stream.map_err(|_| io::ErrorKind::TimedOut)??;
        stream.set_nodelay(true)?;
        let connection = match tls {
            Some(tls) => tls.encrypt(stream, host).await?,
            None => Connection::plain(stream),
        };
        *in_use.lock().unwrap_or_else(PoisonError::into_inner) = Some(address.ip());
        Ok(connection)
    });
    tokio::time::timeout(limits.connect.saturating_add(limits.handshake), opening)
        .await
        .map_err(|_| io::ErrorKind::TimedOut)?
        .map(|mut connection| {
            connection.open = Some(closed.drop_guard());
            TokioIo::new(connection)
        })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn name_that_fails_is_tried_at_its_next_address() {
        let addresses: [IpAddr; 2] = [[127, 0, 0, 1].into(), [127, 0, 0, 2].into()];
        // No name server is asked for a name with an empty label.
        Names::shared().remember("all..invalid", &addresses);
        let next = async || Names::shared().resolve("all..invalid:1", Patience::up_to(Duration::ZERO)).await.unwrap();
        let links = addresses.map(|address| {
            let link = Link::new("all..invalid:1");
            *link.0.in_use.lock().unwrap() = Some(address);
            link
        });
        links[0].avoid_its_address();
        assert_eq!(next().await[0].ip(), addresses[1]);
        links[1].avoid_its_address();
        links[0].avoid_its_address();
        assert_eq!(next().await[0].ip(), addresses[0], "calls that fail together count once");
    }
}
