//! The client and its settings.

use std::{
    ffi::OsString,
    path::PathBuf,
    sync::{Arc, Mutex},
    time::Duration,
};

use tokio::sync::{Semaphore, watch};
use tokio_util::task::TaskTracker;

use crate::{
    base::{
        clock::{Clock, HolderClock, system_clock},
        error::Error,
        outage::Warnings,
        random::Random,
        secrets::without_credentials,
        setters::setters,
    },
    guard::registry::{GuardNotice, Registry},
    held::{
        keepalive::{Keepalive, SharedKeepalive},
        lease::MAX_RELEASES,
        shard_worker::Workers,
    },
    raw::{client::RawClient, discovery},
    transport::{
        endpoints::Endpoints,
        link::{Dial, Limits, NEXT_ADDRESS_DELAY},
        parking::PARKING_TIME,
        patience::Silences,
        search_timer::SearchTimer,
        shared::{CompanionTask, Transport},
        silence::{Silence, SilenceListener},
        standby,
        tls::Tls,
        token::{Token, TokenSource},
    },
};

/// The client ports of `tenured dev`.
const LOCAL_ENDPOINTS: &str = "127.0.0.1:7400,127.0.0.1:7410,127.0.0.1:7420";

/// A client for one cluster. It is cheap to clone, and clones share their connections.
///
/// Every call finishes within the [request timeout](ClientBuilder::request_timeout). Until then, the client retries
/// requests that are safe to retry, and switches replicas if that may help.
#[derive(Clone, Debug)]
pub struct Client {
    raw: RawClient,
    keepalive: Arc<SharedKeepalive>,
    workers: Arc<Workers>,
}

impl Client {
    /// Returns a builder with the default settings.
    pub fn builder() -> ClientBuilder {
        ClientBuilder::default()
    }

    /// Returns the low-level client, which takes and returns the generated protobuf messages ([`v1`](crate::v1)).
    ///
    /// ```no_run
    /// # async fn example(client: tenure_client::Client) -> Result<(), tenure_client::Error> {
    /// use tenure_client::v1;
    ///
    /// let response = client.raw().get(v1::GetRequest { name: "nightly".into(), ..Default::default() }).await?;
    /// println!("{:?}", response.lease);
    /// # Ok(())
    /// # }
    /// ```
    #[cfg(feature = "raw")]
    #[must_use]
    pub fn raw(&self) -> &RawClient {
        &self.raw
    }

    pub(crate) fn raw_calls(&self) -> &RawClient {
        &self.raw
    }

    pub(crate) fn transport(&self) -> &Arc<Transport> {
        self.raw.transport()
    }

    /// Returns the task that renews the leases of this client. Must be called on a tokio runtime.
    pub(crate) fn keepalive(&self) -> Arc<Keepalive> {
        self.keepalive.get(&self.raw)
    }

    pub(crate) fn workers(&self) -> &Workers {
        &self.workers
    }

    /// Returns a holder name that is unique to this process. It consists of the host name, the process id and a random
    /// suffix.
    #[must_use]
    pub fn unique_holder(&self) -> String {
        format!("{}-{}", host_name(), self.transport().random.holder_suffix())
    }

    /// Returns the endpoint in use.
    #[must_use]
    pub fn endpoint(&self) -> String {
        self.transport().endpoints.current_address()
    }

    /// Returns all known endpoints: first the configured ones, and then those found by
    /// [discovery](ClientBuilder::discover).
    #[must_use]
    pub fn endpoints(&self) -> Vec<String> {
        self.transport().endpoints.addresses()
    }

    /// Discovers the cluster's replicas once, and returns all known endpoints. [`ClientBuilder::discover`] does this
    /// continuously.
    ///
    /// Replicas advertise their addresses in identity leases, which have the namespace `tenure-system` and the label
    /// `tenure.dev/identity=tenured`. An address becomes an endpoint once a replica of this cluster has responded
    /// there. If the advertised addresses are unreachable, as with mapped ports, the endpoints do not change. The
    /// client prefers discovered endpoints, and removes them when their replica is gone. It keeps the configured
    /// endpoints as a fallback. A cluster with `server_identity = false` advertises no addresses.
    ///
    /// # Errors
    /// The same errors as [`Client::list`]. An unresponsive advertised address is not an error.
    pub async fn discover(&self) -> Result<Vec<String>, Error> {
        discovery::discover(&self.raw).await
    }

    /// Returns the changes in whether `tenure guard` covers this process, or `None` if this client does not register.
    #[doc(hidden)]
    #[must_use]
    pub fn guard_notices(&self) -> Option<watch::Receiver<Option<GuardNotice>>> {
        self.transport().guard.map(Registry::notices)
    }

    /// Waits until all background releases have finished. These releases withdraw an attempt that was dropped or has
    /// failed, whether it was queued or already granted. They also finish a [`Lease::release`](crate::Lease::release)
    /// whose future was dropped.
    ///
    /// You can call this with your own timeout before your application exits. Anything that has not been released by
    /// then expires.
    pub async fn settled(&self) {
        let cleanups = &self.transport().cleanups;
        cleanups.close();
        cleanups.wait().await;
    }
}

/// Returns the name of this host as the kernel has it, cut to the length of a holder name.
pub(crate) fn host_name() -> String {
    let name = rustix::system::uname()
        .nodename()
        .to_string_lossy()
        .chars()
        .filter(char::is_ascii_graphic)
        .take(200)
        .collect::<String>();
    if name.is_empty() { "localhost".to_owned() } else { name }
}

/// The settings of a [`Client`].
#[derive(Clone, Debug)]
#[must_use = "a builder does nothing until you call `build`"]
pub struct ClientBuilder {
    endpoints: Vec<String>,
    request_timeout: Duration,
    attempt_timeout: Duration,
    connect_timeout: Duration,
    clock: Option<Arc<dyn Clock>>,
    seed: Option<u64>,
    dial: Dial,
    token: Option<TokenSource>,
    discover: bool,
    standby_connection: bool,
    silence: SilenceListener,
    guarded: bool,
    guard_socket: Option<PathBuf>,
}

impl Default for ClientBuilder {
    fn default() -> Self {
        Self {
            endpoints: Vec::new(),
            request_timeout: Duration::from_secs(10),
            attempt_timeout: Duration::from_secs(3),
            connect_timeout: Duration::from_secs(1),
            clock: None,
            seed: None,
            dial: Dial::default(),
            token: None,
            discover: false,
            standby_connection: true,
            silence: SilenceListener::default(),
            guarded: true,
            guard_socket: None,
        }
    }
}

impl ClientBuilder {
    /// Sets the replicas' endpoints, each as `host:port`. All replicas are equivalent: each client prefers the nearest,
    /// and otherwise uses its own random order.
    pub fn endpoints<S: Into<String>>(mut self, endpoints: impl IntoIterator<Item = S>) -> Self {
        self.endpoints = without_credentials(endpoints.into_iter().map(Into::into).collect());
        self
    }

    /// Reads the endpoints from `TENURE_ENDPOINTS` (comma-separated `host:port`), as the CLI does. If the variable is
    /// empty or unset, it uses the endpoints of a local `tenured dev`. In that case, it logs a warning if `TENURE_URLS`
    /// is set, because only the SDKs for other languages read that variable.
    pub fn endpoints_from_env(self) -> Self {
        let endpoints = std::env::var("TENURE_ENDPOINTS").unwrap_or_default();
        if endpoints.trim().is_empty() && std::env::var_os("TENURE_URLS").is_some_and(|urls| !urls.is_empty()) {
            tracing::warn!(
                target: "tenure_client::client",
                "TENURE_URLS is set, but this SDK reads TENURE_ENDPOINTS: set that variable to the replicas' gRPC \
                 addresses, such as host:7400. Using {LOCAL_ENDPOINTS} for now"
            );
        }
        self.endpoints(split_endpoints(&endpoints))
    }

    setters! {
        /// Sets the timeout for a call, including all retries. If an acquire waits in the queue, its wait time is added
        /// once a replica has responded. Default: 10 s.
        request_timeout(timeout: Duration) => request_timeout = timeout;
        /// Sets how long the client waits for one endpoint to respond before it tries the next. Default: 3 s.
        ///
        /// Renewals depend on the lease's duration instead. They accept a late response, and are also sent to another
        /// endpoint once half of the lease's remaining time has passed.
        attempt_timeout(timeout: Duration) => attempt_timeout = timeout;
        /// Sets the timeout for opening a connection. A TLS handshake gets the attempt timeout in addition. Default:
        /// 1 s. A connection for renewals gets at least 5 s.
        ///
        /// The first DNS lookup of a host name gets the same amount of time again. If it takes longer, it continues
        /// while the client tries other endpoints. If the name server is slow or fails, later connections use the
        /// addresses from the last successful lookup.
        connect_timeout(timeout: Duration) => connect_timeout = timeout;
        /// Encrypts all connections with TLS, and verifies that each server's certificate matches the endpoint's host.
        /// Default: connections are not encrypted.
        ///
        /// ```no_run
        /// # fn main() -> Result<(), tenure_client::Error> {
        /// use tenure_client::{Client, Tls};
        ///
        /// let tls = Tls::new("certs/ca.pem").certificate("certs/me.pem", "certs/me.key");
        /// let client = Client::builder().endpoints(["a.example:7400"]).tls(tls).build()?;
        /// # Ok(())
        /// # }
        /// ```
        tls(tls: Tls) => dial.tls = Some(tls);
        /// Sends the token in this file with every request. This requires [`tls`](Self::tls). The client reloads the
        /// file after a few seconds, and immediately if a server rejects the token. If the file cannot be read, it uses
        /// the previous token. Default: no token.
        token_file(file: impl Into<PathBuf>) => token = Some(TokenSource::file(file.into()));
    }

    /// Like [`token_file`](Self::token_file), but gets the token from a function. Requests wait for the function, so it
    /// must be fast. The token is cached for a few seconds.
    pub fn token_source(
        mut self,
        source: impl Fn() -> Result<String, Box<dyn std::error::Error + Send + Sync>> + Send + Sync + 'static,
    ) -> Self {
        self.token = Some(TokenSource(Arc::new(source)));
        self
    }

    setters! {
        /// Discovers the cluster's replicas in the background, and tracks them as they join, move and leave.
        /// [`Client::discover`] runs with the first call, and again after every change. Default: `false`.
        discover(discover: bool) => discover = discover;
        /// Sets whether a client that holds a lease keeps an idle connection to a second replica, so that failover
        /// needs no TLS handshake. This applies only to direct TLS connections to replicas that advertise spare
        /// capacity. Default: `true`.
        standby_connection(keep: bool) => standby_connection = keep;
        /// Sets whether TLS handshakes take turns with those of other clients on the runtime. Benchmarks turn this off,
        /// so that their clients behave like separate processes.
        #[doc(hidden)]
        pace_handshakes(pace: bool) => dial.is_unpaced = !pace;
        /// Sets a callback for calls that have had no response for a second and are still being retried. This lets your
        /// application report an outage long before the call fails. The callback runs once per call, and once per
        /// interruption of a watch. It must not block.
        on_silence(callback: impl Fn(&Silence) + Send + Sync + 'static) =>
            silence = SilenceListener(Some(Arc::new(callback)));
        /// Sets the clock that measures leases. Default: this machine's clocks
        /// ([`SystemClock`](crate::clock::SystemClock)).
        clock(clock: Arc<dyn Clock>) => clock = Some(clock);
        /// Sets the seed for all random choices, which makes jitter, endpoint order and request ids reproducible.
        /// Concurrent clients must not share a seed, because their request ids would collide. A client with a seed is
        /// never [guarded](Self::guarded). Default: a random seed.
        seed(seed: u64) => seed = Some(seed);
        /// Sets whether this client registers its leases with the `tenure guard` at `TENURE_GUARD`. If `false`, none of
        /// its leases is [guarded](crate::LeaseBuilder::guarded). Default: `true`.
        guarded(guarded: bool) => guarded = guarded;
        /// Sets the socket of `tenure guard` in place of `TENURE_GUARD`, for tests.
        #[doc(hidden)]
        guard_socket(path: impl Into<PathBuf>) => guard_socket = Some(path.into());
    }

    /// Sets the function that creates connections, for example through a proxy or in a simulation. It is called for
    /// each new connection, on the tokio runtime that uses the connection. The channel must connect lazily and
    /// reconnect automatically. A client with this setting is never [guarded](Self::guarded). Default: direct TCP
    /// connections.
    #[cfg(feature = "raw")]
    pub fn dial(
        mut self,
        dial: impl Fn(&tonic::transport::Endpoint) -> tonic::transport::Channel + Send + Sync + 'static,
    ) -> Self {
        self.dial.make = Some(Arc::new(dial));
        self
    }

    /// Creates the client. It does not connect yet.
    ///
    /// # Errors
    /// [`Error::Misuse`] if there are no endpoints, an endpoint is not `host:port`, or a TLS file cannot be used.
    pub fn build(mut self) -> Result<Client, Error> {
        match &self.dial {
            Dial { make: Some(_), tls: Some(_), .. } => {
                return Err(Error::misuse(
                    "tls",
                    "cannot be combined with `dial`, whose function creates the connections",
                ));
            }
            Dial { tls: Some(tls), .. } => {
                self.dial.tls = Some(tls.clone().checked()?);
            }
            Dial { tls: None, .. } if self.token.is_some() => {
                let message = "a token is sent over TLS only, which needs a CA certificate";
                return Err(Error::misuse("tls", message));
            }
            Dial { tls: None, .. } => {}
        }
        let guard = self.guard_path(|| std::env::var_os("TENURE_GUARD")).map(|path| Registry::at(&path));
        let random = self.seed.map_or_else(Random::from_os, Random::seeded);
        let limits = Limits {
            lookup: self.connect_timeout,
            connect: self.connect_timeout,
            next_address: NEXT_ADDRESS_DELAY,
            handshake: PARKING_TIME,
        };
        let keeps_standby = self.standby_connection && self.dial.tls.is_some();
        let endpoints = Endpoints::new(&self.endpoints, self.dial, limits, &random)
            .map_err(|message| Error::misuse("endpoints", message))?;
        let clock = self.clock.clone().map_or_else(|| Arc::clone(HolderClock::system()), HolderClock::shared);
        let transport = Transport {
            endpoints,
            search_timer: SearchTimer::new(Arc::clone(&clock), &random),
            token: self.token.map(|source| Arc::new(Token::new(source, self.clock.unwrap_or_else(system_clock)))),
            started: clock.readings(),
            clock,
            random,
            request_timeout: self.request_timeout,
            attempt_timeout: self.attempt_timeout,
            stream_broke_at: None.into(),
            silences: Silences::default(),
            load: Mutex::default(),
            was_served: false.into(),
            release_hedges: Semaphore::new(MAX_RELEASES),
            silence: self.silence,
            warnings: Warnings::default(),
            companion: CompanionTask::new(self.discover.then_some(discovery::spawn)),
            standby: CompanionTask::new(keeps_standby.then_some(standby::spawn)),
            announced: None.into(),
            is_holding: false.into(),
            cleanups: TaskTracker::new(),
            late_releases: Arc::new(Semaphore::new(MAX_RELEASES)),
            guard,
        };
        Ok(Client { raw: RawClient::new(Arc::new(transport)), keepalive: Arc::default(), workers: Arc::default() })
    }

    /// Returns the socket of the guard, or `None` if this client does not register.
    fn guard_path(&self, variable: impl FnOnce() -> Option<OsString>) -> Option<PathBuf> {
        // A seed repeats request ids after a restart, so the guard could end the leases of the new process.
        if !self.guarded || self.seed.is_some() || self.dial.make.is_some() {
            return None;
        }
        self.guard_socket.clone().or_else(|| variable().map(PathBuf::from)).filter(|path| !path.as_os_str().is_empty())
    }
}

/// Splits a list of endpoints. Spaces around commas and empty items mean nothing; an empty list means
/// [`LOCAL_ENDPOINTS`].
fn split_endpoints(text: &str) -> Vec<String> {
    let split = |text: &str| -> Vec<String> {
        text.split(',').map(str::trim).filter(|endpoint| !endpoint.is_empty()).map(str::to_owned).collect()
    };
    Some(split(text)).filter(|endpoints| !endpoints.is_empty()).unwrap_or_else(|| split(LOCAL_ENDPOINTS))
}

#[cfg(test)]
mod tests {
    use tenure_proto::v1::{AcquireRequest, WatchRequest};

    use super::*;

    #[test]
    fn endpoints_may_be_written_with_spaces_and_empty_items() {
        assert_eq!(split_endpoints(" a:1, b:2,,"), ["a:1", "b:2"]);
        assert_eq!(split_endpoints(" , ").len(), 3, "the endpoints of tenured dev");
    }

    #[test]
    fn variable_names_the_guard_unless_the_client_is_excluded() {
        let path = |builder: ClientBuilder, value: &str| builder.guard_path(|| Some(value.into()));
        assert_eq!(path(Client::builder(), "/run/guard"), Some("/run/guard".into()));
        assert_eq!(path(Client::builder(), ""), None);
        assert_eq!(Client::builder().guard_path(|| None), None);
        let mut dialing = Client::builder();
        dialing.dial.make = Some(Arc::new(tonic::transport::Endpoint::connect_lazy));
        for excluded in [Client::builder().guarded(false), Client::builder().seed(1), dialing] {
            assert_eq!(path(excluded, "/run/guard"), None);
        }
    }

    #[tokio::test]
    async fn every_call_ends_in_time_when_a_server_accepts_connections_and_never_answers() {
        let silent = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = silent.local_addr().unwrap().to_string();
        let (attempt, whole) = (Duration::from_millis(50), Duration::from_millis(200));
        let client =
            Client::builder().endpoints([&address]).attempt_timeout(attempt).request_timeout(whole).build().unwrap();
        let raw = client.raw_calls();
        let bound = Duration::from_secs(5);

        let error = tokio::time::timeout(bound, client.get("a")).await.unwrap().unwrap_err();
        assert!(error.is_retryable(), "a read changes nothing: {error}");
        let error = tokio::time::timeout(bound, client.delete("a")).await.unwrap().unwrap_err();
        assert!(error.outcome_unknown(), "{error}");
        let mut acquire = raw.acquire(AcquireRequest::default());
        let error = tokio::time::timeout(bound, acquire.decision()).await.unwrap().unwrap_err();
        assert!(error.outcome_unknown(), "{error}");
        let error = tokio::time::timeout(bound, raw.renew(Vec::new())).await.unwrap().unwrap_err();
        assert!(error.outcome_unknown(), "{error}");
        let renewal = raw.renew_stream().send(Vec::new()).await.unwrap();
        let error = tokio::time::timeout(bound, renewal).await.unwrap().unwrap_err();
        assert!(error.outcome_unknown(), "{error}");
        let error = tokio::time::timeout(bound, raw.watch(WatchRequest::default())).await.unwrap().unwrap_err();
        assert!(error.is_retryable(), "{error}");
    }

    #[tokio::test]
    async fn call_without_any_server_was_not_applied_and_names_every_endpoint() {
        let mut addresses = Vec::new();
        for _ in 0..2 {
            // The listener is closed at once, so that nobody listens there.
            let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
            addresses.push(listener.local_addr().unwrap().to_string());
        }
        let timeout = Duration::from_millis(100);
        let client = Client::builder().endpoints(addresses.clone()).request_timeout(timeout).build().unwrap();
        let raw = client.raw_calls();
        for error in [client.delete("a").await.unwrap_err(), raw.renew(Vec::new()).await.unwrap_err()] {
            assert!(error.is_retryable(), "{error}");
            let text = error.to_string();
            assert!(addresses.iter().all(|address| text.contains(address)) && text.contains("refused"), "{text}");
        }
        let renewal = raw.renew_stream().send(Vec::new()).await.unwrap();
        assert!(renewal.await.unwrap_err().is_retryable());
    }
}
