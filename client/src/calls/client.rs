//! The client and its settings.

use std::{ffi::OsString, path::PathBuf, sync::Arc, time::Duration};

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

/// A client of one cluster. Cheap to clone; clones share their connections.
///
/// Every call ends by the [request timeout](ClientBuilder::request_timeout). Until then the client sends it again, to
/// another replica where that may help, as long as a second call is harmless.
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

    /// Makes a client with the default settings and the [endpoints of the
    /// environment](ClientBuilder::endpoints_from_env). Connects to no replica yet.
    ///
    /// This client uses no TLS. [`Client::from_env_with_credentials`] also reaches a secure cluster.
    ///
    /// # Errors
    /// [`Error::Misuse`] if an endpoint is not `host:port`.
    pub fn from_env() -> Result<Self, Error> {
        Self::builder().endpoints_from_env().build()
    }

    /// Returns the calls that take and return the generated messages ([`v1`](crate::v1)).
    ///
    /// ```no_run
    /// # async fn example(client: tenure_client::Client) -> Result<(), tenure_client::Error> {
    /// use tenure_client::v1;
    ///
    /// let answer = client.raw().get(v1::GetRequest { name: "nightly".into(), ..Default::default() }).await?;
    /// println!("{:?}", answer.lease);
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

    /// Returns a holder name that no other process has: the name of this host, the process id and a random part.
    #[must_use]
    pub fn unique_holder(&self) -> String {
        format!("{}-{}", host_name(), self.transport().random.holder_suffix())
    }

    /// Returns the endpoint in use.
    #[must_use]
    pub fn endpoint(&self) -> String {
        self.transport().endpoints.current_address()
    }

    /// Returns all endpoints to choose from: first those that were given to the builder, then those that
    /// [discovery](ClientBuilder::discover) has learned.
    #[must_use]
    pub fn endpoints(&self) -> Vec<String> {
        self.transport().endpoints.addresses()
    }

    /// Looks for the servers of the cluster once, and returns the endpoints that are known then.
    /// [`ClientBuilder::discover`] does it again and again.
    ///
    /// Servers advertise their addresses in identity leases: namespace `tenure-system`, label
    /// `tenure.dev/identity=tenured`. An address becomes an endpoint once a server of this cluster has answered there.
    /// Where the advertised addresses lead nowhere, as with mapped ports, nothing is learned and nothing is lost.
    /// Learned endpoints are preferred from then on, and forgotten when their server is gone; endpoints that were given
    /// to the builder stay as a last resort. A cluster with `server_identity = false` advertises nothing.
    ///
    /// # Errors
    /// The errors of [`Client::list`]. An advertised address without an answer is no error.
    pub async fn discover(&self) -> Result<Vec<String>, Error> {
        discovery::discover(&self.raw).await
    }

    /// Returns the changes in whether `tenure guard` covers this process, or `None` if this client does not register.
    #[doc(hidden)]
    #[must_use]
    pub fn guard_notices(&self) -> Option<watch::Receiver<Option<GuardNotice>>> {
        self.transport().guard.map(Registry::notices)
    }

    /// Waits until no release is under way in the background. Such releases give back the place in a queue, or the
    /// grant, of an attempt that was dropped or has failed, and complete a [`Lease::release`](crate::Lease::release)
    /// that was dropped.
    ///
    /// A program that ends may call this with a time limit of its own. Whatever is not released by then runs out by
    /// itself.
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
#[must_use = "a builder does nothing before `build`"]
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
    strict_writes: bool,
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
            strict_writes: false,
            standby_connection: true,
            silence: SilenceListener::default(),
            guarded: true,
            guard_socket: None,
        }
    }
}

impl ClientBuilder {
    /// Sets the endpoints of the replicas, each `host:port`. All replicas are equal: each client prefers them in a random
    /// order of its own, and the nearest first.
    pub fn endpoints<S: Into<String>>(mut self, endpoints: impl IntoIterator<Item = S>) -> Self {
        self.endpoints = without_credentials(endpoints.into_iter().map(Into::into).collect());
        self
    }

    /// Takes the endpoints from the variable `TENURE_ENDPOINTS` (`host:port`, comma-separated), as the command line
    /// does. If it is empty or not set, takes those of `tenured dev` on this machine, and logs a warning if
    /// `TENURE_URLS` is set, which only the SDKs for other languages read.
    pub fn endpoints_from_env(self) -> Self {
        let endpoints = std::env::var("TENURE_ENDPOINTS").unwrap_or_default();
        if endpoints.trim().is_empty() && std::env::var_os("TENURE_URLS").is_some_and(|urls| !urls.is_empty()) {
            tracing::warn!(
                target: "tenure_client::client",
                "TENURE_URLS names replicas, but this SDK reads TENURE_ENDPOINTS: set it to their ports for gRPC \
                 clients, such as host:7400. It now uses {LOCAL_ENDPOINTS}"
            );
        }
        self.endpoints(split_endpoints(&endpoints))
    }

    setters! {
        /// Sets the time for a call, all attempts together. If an attempt to get a lease waits in the queue, its wait
        /// is added once a replica has answered. Default: 10 s.
        request_timeout(timeout: Duration) => request_timeout = timeout;
        /// Sets the time that one endpoint has for an answer before the next one is tried. Default: 3 s.
        ///
        /// The renewals of a lease go by its duration instead: a late answer counts, and another endpoint is asked as
        /// well when half of the time that the lease had left has passed.
        attempt_timeout(timeout: Duration) => attempt_timeout = timeout;
        /// Sets the time for making a connection. A TLS handshake has the attempt timeout in addition. Default: 1 s.
        /// A connection for renewals gets at least 5 s.
        ///
        /// The first lookup of a host name gets as much time again. If it takes longer, it goes on while other
        /// endpoints are tried. Later connections use the last good addresses of the name whenever the name server is
        /// slow or fails.
        connect_timeout(timeout: Duration) => connect_timeout = timeout;
        /// Encrypts all connections, and verifies that the servers are those that are meant: their certificates must be
        /// for the hosts of the endpoints. Default: connections are not encrypted.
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
        /// Sends the token in this file with every call, which needs [`tls`](Self::tls). The file is read again after a
        /// few seconds, and at once if a server does not accept the token. If it cannot be read, the last token is
        /// used. Default: no token.
        token_file(file: impl Into<PathBuf>) => token = Some(TokenSource::file(file.into()));
    }

    /// Sends the token that a function returns with every call, as [`token_file`](Self::token_file) does with a file.
    /// Calls wait for the function, so it must be fast. A token that it returns is used for a few seconds.
    pub fn token_source(
        mut self,
        source: impl Fn() -> Result<String, Box<dyn std::error::Error + Send + Sync>> + Send + Sync + 'static,
    ) -> Self {
        self.token = Some(TokenSource(Arc::new(source)));
        self
    }

    setters! {
        /// Learns in the background where the servers of the cluster are, and follows those that come, move and go:
        /// [`Client::discover`] runs with the first call and whenever something changes. Default: no.
        discover(discover: bool) => discover = discover;
        /// Reports [`Error::OutcomeUnknown`] instead of retrying a write that could undo a later one, such as a put
        /// without a condition. Such a write never leaves a replica that is only slow. But by default it is retried if
        /// its connection breaks or the replica reports an unknown outcome, so that restarts do not fail it. A copy
        /// that a proxy or a replica has forwarded can then still arrive. Default: no.
        strict_writes(strict: bool) => strict_writes = strict;
        /// Sets whether a client that holds a lease keeps an idle connection to a second replica, so that it needs no
        /// TLS handshake when its replica fails. It does so only over direct TLS connections to replicas that announce
        /// room for it. Default: yes.
        standby_connection(keep: bool) => standby_connection = keep;
        /// Sets whether TLS handshakes take turns with those of other clients on the runtime. Benchmarks turn this off,
        /// so that their clients behave like separate processes.
        #[doc(hidden)]
        pace_handshakes(pace: bool) => dial.is_unpaced = !pace;
        /// Sets a function that is called when a call has had no answer for a second and is still being tried, so that
        /// a program can say so long before the call fails. It is called once for a call, and once for each
        /// interruption of a watch. It must not block.
        on_silence(callback: impl Fn(&Silence) + Send + Sync + 'static) =>
            silence = SilenceListener(Some(Arc::new(callback)));
        /// Sets the clock that leases are measured with. Default: the clocks of this machine
        /// ([`SystemClock`](crate::clock::SystemClock)).
        clock(clock: Arc<dyn Clock>) => clock = Some(clock);
        /// Sets the seed of all random choices, which makes jitter, the order of the endpoints and request ids
        /// repeatable. Two clients at the same time must not share a seed, because their request ids would
        /// collide. A client with a seed is never [guarded](Self::guarded). Default: a random one.
        seed(seed: u64) => seed = Some(seed);
        /// Sets whether this client registers its leases with the `tenure guard` that `TENURE_GUARD` names. With
        /// `false`, none of them is [guarded](crate::LeaseBuilder::guarded). Default: yes.
        guarded(guarded: bool) => guarded = guarded;
        /// Sets the socket of `tenure guard` in place of `TENURE_GUARD`, for tests.
        #[doc(hidden)]
        guard_socket(path: impl Into<PathBuf>) => guard_socket = Some(path.into());
    }

    /// Sets the function that makes connections, for example through a proxy or in a simulation. It is called for each
    /// new connection, on the tokio runtime that uses it. The channel must connect lazily, and reconnect by itself.
    /// Such a client is never [guarded](Self::guarded). Default: the TCP of this machine.
    #[cfg_attr(not(feature = "raw"), doc(hidden), deprecated(note = "enable the feature `raw`"))]
    pub fn dial(
        mut self,
        dial: impl Fn(&tonic::transport::Endpoint) -> tonic::transport::Channel + Send + Sync + 'static,
    ) -> Self {
        self.dial.make = Some(Arc::new(dial));
        self
    }

    /// Makes the client. Connects to no replica yet.
    ///
    /// # Errors
    /// [`Error::Misuse`] if there is no endpoint, if one is not `host:port`, or if a file for encrypted connections
    /// cannot be used.
    pub fn build(mut self) -> Result<Client, Error> {
        match &self.dial {
            Dial { make: Some(_), tls: Some(_), .. } => {
                return Err(Error::misuse("tls", "the function of `dial` makes connections without it"));
            }
            Dial { tls: Some(tls), .. } => {
                self.dial.tls = Some(tls.clone().checked()?);
            }
            Dial { tls: None, .. } if self.token.is_some() => {
                let message = "a token is sent over TLS only, which needs the certificates of an authority";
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
            handshake: self.attempt_timeout,
        };
        let keeps_standby = self.standby_connection && self.dial.tls.is_some();
        let endpoints = Endpoints::new(&self.endpoints, self.dial, limits, &random)
            .map_err(|message| Error::misuse("endpoints", message))?;
        let clock = self.clock.clone().map_or_else(|| Arc::clone(HolderClock::system()), HolderClock::shared);
        let transport = Transport {
            endpoints,
            search_timer: SearchTimer::new(Arc::clone(&clock), &random),
            token: self.token.map(|source| Arc::new(Token::new(source, self.clock.unwrap_or_else(system_clock)))),
            clock,
            random,
            request_timeout: self.request_timeout,
            attempt_timeout: self.attempt_timeout,
            stream_broke_at: None.into(),
            is_slow: false.into(),
            was_renewal_slow: false.into(),
            release_hedges: Semaphore::new(MAX_RELEASES),
            strict_writes: self.strict_writes,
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
