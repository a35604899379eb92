//! The endpoints of the replicas, with one lazily made HTTP/2 connection each, of which one is in use.
//!
//! Any replica takes any call, so one good connection is enough; it is kept until it fails, or a nearer one is found.
//! Endpoints that were given to the builder are never forgotten; those that discovery has learned come and go. Each
//! endpoint has a number that no other ever gets.

use std::{
    collections::VecDeque,
    fmt, io,
    net::IpAddr,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use hyper_util::rt::TokioIo;
use tenure_names::{Names, Patience, first_to_open, name_in};
use tokio::{net::TcpStream, sync::Notify};
use tonic::{
    codegen::http::{Uri, uri::Scheme},
    transport::{Channel, Endpoint},
};
use tower::service_fn;

use crate::{
    base::per_runtime::PerRuntime,
    transport::tls::{Connection, Tls},
};

/// The time between HTTP/2 pings. They find a dead server after [`PING_INTERVAL`] + [`PING_TIMEOUT`], also during calls
/// that may rightly be silent for long. A connection without calls gets none.
const PING_INTERVAL: Duration = Duration::from_secs(2);
const PING_TIMEOUT: Duration = Duration::from_secs(2);

/// The longest time that one address of a name has before the next one is tried beside it.
const NEXT_ADDRESS_DELAY: Duration = Duration::from_millis(250);

/// The number of forgotten endpoints whose addresses are kept, for messages about calls that were sent there.
const MAX_FORGOTTEN: usize = 32;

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
    /// The time for a TLS handshake. It is that of an answer, because a busy server lets handshakes wait, and a client
    /// that began anew would only add to its work.
    pub(crate) handshake: Duration,
}

/// The times for the two steps of making a connection.
#[derive(Clone, Copy, Debug)]
struct Limits {
    /// The time to wait for a name of which no address is known. The lookup goes on afterwards, for the next attempt.
    lookup: Duration,
    connect: Duration,
}

impl Dial {
    /// Makes a connection, which notes its address in `in_use`.
    fn channel(&self, endpoint: &Endpoint, in_use: &InUse, limits: Limits) -> Channel {
        if let Some(make) = &self.make {
            return make(endpoint);
        }
        let (in_use, tls) = (Arc::clone(in_use), self.tls.clone());
        let handshake = if tls.is_some() { self.handshake } else { Duration::ZERO };
        // `connect` limits its steps itself, and says which one took too long. This limit is never reached.
        let all_steps = limits.lookup.saturating_add(limits.connect).saturating_add(handshake);
        let mut endpoint = endpoint.clone().connect_timeout(all_steps.saturating_mul(2));
        if tls.is_some() {
            // Servers and proxies see this scheme. With `https` in the address itself, tonic might encrypt once more.
            let mut origin = endpoint.uri().clone().into_parts();
            origin.scheme = Some(Scheme::HTTPS);
            endpoint = endpoint.origin(Uri::from_parts(origin).expect("only the scheme of a valid URI has changed"));
        }
        endpoint.connect_with_connector_lazy(service_fn(move |uri: Uri| {
            connect(uri, Arc::clone(&in_use), limits, handshake, tls.clone())
        }))
    }
}

/// Connects to one of the addresses of a name. A name may stand for all replicas (a headless service), and one of them
/// may accept connections but never answer. So each failure of the endpoint makes its address the last.
async fn connect(
    uri: Uri,
    in_use: InUse,
    limits: Limits,
    handshake: Duration,
    tls: Option<Tls>,
) -> io::Result<TokioIo<Connection>> {
    let host = uri.host().unwrap_or_default();
    let address = format!("{host}:{}", uri.port_u16().unwrap_or_default());
    let host = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
    let addresses = Names::shared().resolve(&address, Patience::up_to(limits.lookup)).await?;
    let count = addresses.len();
    // An address that does not answer at all must leave time for the others.
    let delay = NEXT_ADDRESS_DELAY.min(limits.connect / u32::try_from(count).unwrap_or(u32::MAX));
    let (tls, in_use) = (tls.as_ref(), &in_use);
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
    tokio::time::timeout(limits.connect.saturating_add(handshake), opening)
        .await
        .map_err(|_| io::ErrorKind::TimedOut)?
        .map(TokioIo::new)
}

impl fmt::Debug for Dial {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Dial")
    }
}

#[derive(Debug)]
pub(crate) struct Endpoints {
    state: Mutex<State>,
    dial: Dial,
    connect_timeout: Duration,
    failures: Arc<Notify>,
}

#[derive(Debug)]
struct State {
    /// The endpoints in the order in which they are tried, over and over. Never empty.
    all: Vec<KnownEndpoint>,
    /// The index in `all` of the endpoint in use.
    current: usize,
    next_id: usize,
    forgotten: VecDeque<(usize, String)>,
}

#[derive(Debug)]
struct KnownEndpoint {
    id: usize,
    address: String,
    endpoint: Endpoint,
    channel: Arc<PerRuntime<Channel>>,
    in_use: InUse,
    /// Set if the endpoint was given to the builder, and not learned.
    given: bool,
    /// Set if the endpoint failed, or if no server advertises it. It is then used only when there is no other.
    avoided: bool,
}

impl KnownEndpoint {
    fn new(id: usize, address: &str, connect_timeout: Duration, given: bool) -> Result<Self, String> {
        let bare = address.strip_prefix("http://").unwrap_or(address).trim_end_matches('/');
        let port = bare
            .rsplit_once(':')
            .and_then(|(host, port)| (!host.is_empty()).then(|| port.parse::<u16>().ok()).flatten());
        if bare.contains("://") || bare.contains('/') || port.is_none_or(|port| port == 0) {
            return Err(format!("endpoint {address:?} is not host:port"));
        }
        let endpoint = Endpoint::from_shared(format!("http://{bare}"))
            .map_err(|error| format!("endpoint {address:?} is not host:port: {error}"))?
            .connect_timeout(connect_timeout)
            .tcp_nodelay(true)
            .http2_keep_alive_interval(PING_INTERVAL)
            .keep_alive_timeout(PING_TIMEOUT)
            .user_agent(concat!("tenure-client/", env!("CARGO_PKG_VERSION")))
            .map_err(|error| format!("endpoint {address:?}: {error}"))?;
        let (channel, in_use) = Default::default();
        Ok(Self { id, address: bare.to_owned(), endpoint, channel, in_use, given, avoided: false })
    }

    /// Makes the next connection go to another address of the name, if it has several. Returns false for an endpoint
    /// that is an address.
    fn next_address(&mut self) -> bool {
        let Some(host) = name_in(&self.address) else { return false };
        // Name servers change the order of their answers, so the address itself is remembered and not its place.
        if let Some(address) = *std::mem::take(&mut self.in_use).lock().unwrap_or_else(PoisonError::into_inner) {
            Names::shared().avoid(host, address);
        }
        self.channel = Arc::default();
        true
    }
}

impl Endpoints {
    /// Checks the addresses, which are `host:port`, `http://host:port` or, with TLS, `https://host:port`. Makes no
    /// connection yet.
    pub(crate) fn new(
        addresses: &[String],
        connect_timeout: Duration,
        start: usize,
        dial: Dial,
    ) -> Result<Self, String> {
        if addresses.is_empty() {
            return Err("no endpoints: give at least one host:port".into());
        }
        let known = |(id, address): (usize, &String)| match address.strip_prefix("https://") {
            Some(_) if dial.tls.is_none() => {
                Err(format!("endpoint {address:?} uses TLS, which needs the certificates of an authority"))
            }
            bare => KnownEndpoint::new(id, bare.unwrap_or(address), connect_timeout, true),
        };
        let all = addresses.iter().enumerate().map(known).collect::<Result<Vec<_>, String>>()?;
        let state = State { current: start % all.len(), next_id: all.len(), all, forgotten: VecDeque::new() };
        Ok(Self { state: Mutex::new(state), dial, connect_timeout, failures: Arc::default() })
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn len(&self) -> usize {
        self.state().all.len()
    }

    /// Tells whether a call that fails can go elsewhere: to another endpoint, or to another address of the only one.
    pub(crate) fn has_others(&self) -> bool {
        match &self.state().all[..] {
            [only] => {
                self.dial.make.is_none()
                    && name_in(&only.address).is_some_and(|host| Names::shared().known(host).len() > 1)
            }
            _ => true,
        }
    }

    /// Returns the address of an endpoint for messages. Some that were forgotten are still known.
    pub(crate) fn address(&self, id: usize) -> String {
        let state = self.state();
        let known = state.all.iter().find(|known| known.id == id).map(|known| &known.address);
        let known = known.or_else(|| state.forgotten.iter().find(|(gone, _)| *gone == id).map(|(_, address)| address));
        known.cloned().unwrap_or_else(|| "a former endpoint".to_owned())
    }

    /// Returns all addresses, first those that were given to the builder.
    pub(crate) fn addresses(&self) -> Vec<String> {
        self.state().all.iter().map(|known| known.address.clone()).collect()
    }

    pub(crate) fn current_address(&self) -> String {
        let state = self.state();
        state.all[state.current].address.clone()
    }

    /// Returns the number of the endpoint in use, and a connection to it. Must be called on a tokio runtime.
    pub(crate) fn current(&self) -> (usize, Channel) {
        let (id, endpoint, in_use, channel) = {
            let state = self.state();
            let known = &state.all[state.current];
            if let Some(channel) = known.channel.get() {
                return (known.id, channel);
            }
            (known.id, known.endpoint.clone(), Arc::clone(&known.in_use), Arc::clone(&known.channel))
        };
        self.look_up_unknown_names();
        let limits = Limits { lookup: self.connect_timeout, connect: self.connect_timeout };
        // No lock is held meanwhile, because the function that makes connections may be the program's.
        let made = self.dial.channel(&endpoint, &in_use, limits);
        (id, channel.get_or_make(|| made))
    }

    /// Starts to look up all names without a known address. The name server may be gone when the client needs them.
    fn look_up_unknown_names(&self) {
        for address in self.addresses() {
            if let Some(host) = self.unknown_name_in(&address) {
                Names::shared().refresh(host);
            }
        }
    }

    /// Returns the host of an endpoint if this client must look it up and knows no address of it.
    pub(crate) fn unknown_name_in<'a>(&self, address: &'a str) -> Option<&'a str> {
        name_in(address).filter(|host| self.dial.make.is_none() && Names::shared().known(host).is_empty())
    }

    /// Moves on to the next endpoint that is not avoided, unless another call has done so already.
    pub(crate) fn failed(&self, id: usize) {
        self.state().failed(id);
        self.failures.notify_one();
    }

    /// Tells whether there are several endpoints, to which this client connects by itself.
    pub(crate) fn can_compare(&self) -> bool {
        self.dial.make.is_none() && self.len() > 1
    }

    /// Uses another endpoint from now on. The present connection closes when its calls have ended.
    pub(crate) fn move_to(&self, address: &str) {
        let state = &mut *self.state();
        if let Some(at) = state.all.iter().position(|known| known.address == address) {
            state.all[state.current].channel = Arc::default();
            state.current = at;
        }
    }

    pub(crate) fn current_id(&self) -> usize {
        let state = self.state();
        state.all[state.current].id
    }

    /// Returns a notification that fires after each [`Endpoints::failed`].
    pub(crate) fn failures(&self) -> Arc<Notify> {
        Arc::clone(&self.failures)
    }

    /// Makes a separate connection to try an address with; `None` if it is no address. It waits up to `lookup` for the
    /// name server. Must be called on a tokio runtime.
    pub(crate) fn probe(&self, address: &str, lookup: Duration) -> Option<Channel> {
        let limits = Limits { lookup, connect: self.connect_timeout };
        KnownEndpoint::new(0, address, self.connect_timeout, false)
            .ok()
            .map(|known| self.dial.channel(&known.endpoint, &Arc::default(), limits))
    }

    /// Prefers the endpoints `live` from now on. Forgets all others that were learned, unless one is in use, and keeps
    /// those that were given to the builder as a last resort.
    pub(crate) fn learn(&self, live: &[String]) {
        let mut state = self.state();
        for address in live {
            if !state.all.iter().any(|known| known.address == *address)
                && let Ok(known) = KnownEndpoint::new(state.next_id, address, self.connect_timeout, false)
            {
                state.next_id += 1;
                state.all.push(known);
            }
        }
        let in_use = state.all[state.current].id;
        let wanted = |known: &KnownEndpoint| known.given || known.id == in_use || live.contains(&known.address);
        let (kept, gone): (Vec<KnownEndpoint>, Vec<KnownEndpoint>) =
            std::mem::take(&mut state.all).into_iter().partition(wanted);
        state.all = kept;
        state.forgotten.extend(gone.into_iter().map(|known| (known.id, known.address)));
        let too_many = state.forgotten.len().saturating_sub(MAX_FORGOTTEN);
        state.forgotten.drain(..too_many);
        state.current = state.all.iter().position(|known| known.id == in_use).unwrap_or_default();
        for known in &mut state.all {
            known.avoided = !live.contains(&known.address);
        }
    }
}

impl State {
    fn failed(&mut self, id: usize) {
        if self.all[self.current].id != id {
            return;
        }
        self.all[self.current].avoided = true;
        if self.all.iter().all(|known| known.avoided) {
            self.all.iter_mut().for_each(|known| known.avoided = known.id == id);
        }
        let before = self.current;
        let around = (1..=self.all.len()).map(|step| (self.current + step) % self.all.len());
        self.current = around.clone().find(|at| !self.all[*at].avoided).unwrap_or(self.current);
        if self.all[before].next_address() && self.current == before {
            // The endpoint stays in use and gets another number: later failures of calls on the old connection say
            // nothing about the new one.
            let known = &mut self.all[before];
            self.forgotten.push_back((known.id, known.address.clone()));
            known.id = self.next_id;
            self.next_id += 1;
            let too_many = self.forgotten.len().saturating_sub(MAX_FORGOTTEN);
            self.forgotten.drain(..too_many);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn endpoints(addresses: &[&str]) -> Result<Endpoints, String> {
        Endpoints::new(
            &addresses.iter().map(ToString::to_string).collect::<Vec<_>>(),
            Duration::from_secs(1),
            0,
            Dial::default(),
        )
    }

    #[test]
    fn invalid_address_is_named() {
        for bad in ["", "localhost", "127.0.0.1:port", "https://a:1", ":7400", "a:0", "a:1/path", "a b:1"] {
            let error = endpoints(&["127.0.0.1:7400", bad]).unwrap_err();
            assert!(error.contains(&format!("{bad:?}")), "{error}");
        }
        assert_eq!(endpoints(&[]).unwrap_err(), "no endpoints: give at least one host:port");
        assert_eq!(endpoints(&["http://[::1]:7400/"]).unwrap().current_address(), "[::1]:7400");
    }

    #[test]
    fn address_may_begin_with_https_if_connections_are_encrypted() {
        let dial = Dial { tls: Some(Tls::new("ca.pem")), ..Dial::default() };
        let known = Endpoints::new(&["https://a:1/".into(), "b:2".into()], Duration::from_secs(1), 0, dial).unwrap();
        assert_eq!(known.addresses(), ["a:1", "b:2"]);
    }

    #[test]
    fn calls_that_fail_together_move_on_once() {
        let endpoints = endpoints(&["a:1", "b:1", "c:1"]).unwrap();
        endpoints.failed(0);
        endpoints.failed(0);
        assert_eq!(endpoints.current_address(), "b:1");
        endpoints.failed(1);
        endpoints.failed(2);
        assert_eq!(endpoints.current_address(), "a:1");
    }

    #[tokio::test]
    async fn name_that_fails_is_tried_at_its_next_address() {
        let addresses: [IpAddr; 2] = [[127, 0, 0, 1].into(), [127, 0, 0, 2].into()];
        // No name server is asked for a name with an empty label.
        Names::shared().remember("all..invalid", &addresses);
        let alone = endpoints(&["all..invalid:1"]).unwrap();
        assert!(alone.has_others() && !endpoints(&["127.0.0.1:1"]).unwrap().has_others());
        let fail_at = async |id, address| {
            *alone.state().all[0].in_use.lock().unwrap() = Some(address);
            alone.failed(id);
            Names::shared().resolve("all..invalid:1", Patience::up_to(Duration::ZERO)).await.unwrap()[0].ip()
        };
        assert_eq!(fail_at(0, addresses[0]).await, addresses[1]);
        assert_eq!(fail_at(0, addresses[1]).await, addresses[1], "calls that fail together count once");
        assert_eq!(alone.address(0), "all..invalid:1");
        assert_eq!(fail_at(1, addresses[1]).await, addresses[0]);
    }

    #[test]
    fn only_endpoint_stays_in_use_however_often_it_fails() {
        let endpoints = endpoints(&["a:1"]).unwrap();
        (0..3).for_each(|_| endpoints.failed(0));
        assert_eq!(endpoints.current_address(), "a:1");
    }

    fn learn(endpoints: &Endpoints, live: &[&str]) {
        endpoints.learn(&live.iter().map(ToString::to_string).collect::<Vec<_>>());
    }

    #[test]
    fn learned_endpoints_are_tried_first_and_given_ones_are_never_forgotten() {
        let endpoints = endpoints(&["a:1", "b:1"]).unwrap();
        learn(&endpoints, &["c:1", "d:1", "no address"]);
        assert_eq!(endpoints.addresses(), ["a:1", "b:1", "c:1", "d:1"]);
        assert_eq!(endpoints.current_address(), "a:1", "it works, so it stays in use");
        let mut order = Vec::new();
        for id in [0, 2, 3, 0, 1, 2] {
            endpoints.failed(id);
            order.push(endpoints.current_address());
        }
        assert_eq!(order, ["c:1", "d:1", "a:1", "b:1", "c:1", "d:1"], "the given ones come last");
        learn(&endpoints, &[]);
        assert_eq!(endpoints.addresses(), ["a:1", "b:1", "d:1"], "d is in use");
        endpoints.failed(3);
        learn(&endpoints, &["a:1"]);
        assert_eq!(endpoints.addresses(), ["a:1", "b:1"]);
    }

    #[test]
    fn forgotten_endpoint_is_not_mistaken_for_another() {
        let endpoints = endpoints(&["a:1"]).unwrap();
        learn(&endpoints, &["b:1"]);
        learn(&endpoints, &["c:1"]);
        assert_eq!((endpoints.address(1), endpoints.address(2)), ("b:1".into(), "c:1".into()));
        endpoints.failed(0);
        endpoints.failed(1);
        assert_eq!(endpoints.current_address(), "c:1", "a late failure at b says nothing of c");
        for n in 0..100 {
            learn(&endpoints, &["c:1", &format!("x:{}", n + 1)]);
        }
        assert_eq!(endpoints.address(1), "a former endpoint");
        assert_eq!(endpoints.len(), 3);
    }
}
