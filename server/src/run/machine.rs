//! The sockets, threads and random numbers of this machine, with which a replica runs outside of a simulation.

use std::{sync::Arc, thread};

use anyhow::Context as _;
use rand::TryRng as _;
use tokio::{
    net::TcpListener,
    runtime::Handle,
    sync::{Notify, oneshot},
};

use crate::{
    base::{clock::SystemClock, descriptors::Descriptors, memory},
    config::{Addresses, Config, Settings},
    ports::{
        admission::ConnectionLimits,
        net::{Listeners, Network, accept},
    },
    run::lifecycle::{Environment, Supervision},
    storage::disk::SystemDisk,
};

/// Creates a runtime for one thread. A replica has two of them, one for Raft and one for its clients, which is faster
/// than a pool (docs/decisions/threads.md). Disks have threads of their own.
///
/// # Errors
/// The process has too few file descriptors left.
pub fn runtime() -> anyhow::Result<tokio::runtime::Runtime> {
    let mut builder = tokio::runtime::Builder::new_current_thread();
    builder.global_queue_interval(REMOTE_WAKEUP_INTERVAL).event_interval(EVENT_INTERVAL);
    builder.enable_all().build().context("cannot start the async runtime")
}

/// Creates a pool with a thread for each core but one, and with at most `max_threads`.
pub(crate) fn runtime_for_handshakes(max_threads: usize) -> anyhow::Result<tokio::runtime::Runtime> {
    let threads = thread::available_parallelism().map_or(1, |cores| cores.get() - 1).clamp(1, max_threads);
    let mut builder = tokio::runtime::Builder::new_multi_thread();
    builder.worker_threads(threads).thread_name("handshakes");
    // Tasks that another thread wakes always come first. They are the handshakes that a client has just continued, and
    // new ones that take their place in the port's queue. Otherwise the crowd would wait in tokio's queue instead, and
    // each client would wait there a second time to finish.
    builder.global_queue_interval(1);
    builder.enable_time().build().context("cannot start the threads for TLS handshakes")
}

/// The largest number of threads for handshakes. One thread has to serve all connections that they open.
const MAX_HANDSHAKE_THREADS: usize = 8;
/// The interval, in tasks, at which tasks woken by the other thread run: every second one. tokio's default of 31 let
/// the answer of one client's renewal wait for up to 2 s behind connections with thousands of calls.
const REMOTE_WAKEUP_INTERVAL: u32 = 2;
/// The number of tasks that run before sockets and timers are polled again. tokio's default is 61, but here one task
/// may be the turn of a whole connection.
const EVENT_INTERVAL: u32 = 16;

/// A thread that works for clients, so that no number of them delays Raft's heartbeats. One reads requests and writes
/// answers, and another one owns the pool for TLS handshakes. Dropping this ends the thread, and all that still runs on it.
struct ClientThread {
    handle: Handle,
    /// The thread runs until this sender is dropped. Both fields are `None` only while this value is dropped.
    keep_running: Option<oneshot::Sender<()>>,
    thread: Option<thread::JoinHandle<()>>,
}

impl ClientThread {
    /// Starts the thread. `span` marks all of its log lines.
    fn start(name: impl Into<String>, span: tracing::Span, runtime: tokio::runtime::Runtime) -> anyhow::Result<Self> {
        let handle = runtime.handle().clone();
        let (keep_running, ended) = oneshot::channel();
        let thread = thread::Builder::new().name(name.into()).spawn(move || {
            let _span = span.entered();
            // The sender is only ever dropped, and that error ends the runtime.
            let _ = runtime.block_on(ended);
        });
        let thread = thread.context("cannot start the thread that serves clients")?;
        Ok(Self { handle, keep_running: Some(keep_running), thread: Some(thread) })
    }

    /// Returns the handle of the runtime on which to serve clients.
    fn handle(&self) -> Handle {
        self.handle.clone()
    }
}

impl Drop for ClientThread {
    fn drop(&mut self) {
        self.keep_running = None;
        if let Some(Err(_)) = self.thread.take().map(thread::JoinHandle::join) {
            tracing::error!("the thread that serves clients has panicked");
        }
    }
}

/// Returns the host name that the kernel reports, as `uname -n` prints it. Nothing is cut or replaced (except bytes
/// that are not UTF-8), because the name of this replica's identity lease is a digest of all of it. `host_name` in the
/// configuration takes precedence.
fn kernel_host_name() -> String {
    rustix::system::uname().nodename().to_string_lossy().into_owned()
}

/// Returns a random seed from the operating system. This is the only source of randomness in the process; all other
/// random numbers derive from it.
fn seed() -> anyhow::Result<u64> {
    rand::rngs::SysRng.try_next_u64().context("the operating system returned no random numbers")
}

/// The listening sockets of a replica. They are bound, and not yet part of a runtime.
#[derive(Debug)]
pub struct Sockets {
    client: std::net::TcpListener,
    peer: std::net::TcpListener,
    http: std::net::TcpListener,
    /// `None`: the replica has no port for Kubernetes clients.
    kube: Option<std::net::TcpListener>,
    network: Network,
    /// The address of the failover port, which is bound only while the replica is ready.
    failover: Option<std::net::SocketAddr>,
}

impl Sockets {
    /// Binds the sockets. `source` returns the setting that an address came from, given its key, so that an error names
    /// what to change.
    ///
    /// # Errors
    /// An address is in use, or is not one of this machine.
    pub fn bind(addresses: &Addresses, source: impl Fn(&str) -> String) -> anyhow::Result<Self> {
        Self::bind_without_kube(Network::default(), addresses, &source)?.with_kube(&addresses.kube, source)
    }

    /// Binds the sockets of a configuration, as [`Self::bind`] does. If it says nothing of the port for Kubernetes
    /// clients and the default one is in use, the replica does without.
    ///
    /// # Errors
    /// An address is in use, or is not one of this machine.
    pub fn of(settings: &Settings, source: impl Fn(&str) -> String) -> anyhow::Result<Self> {
        let network = Network::default().remembering_in(&settings.config.data_dir);
        let sockets = Self::bind_without_kube(network, &settings.listen, &source)?;
        let mut sockets = if settings.may_lack_kube {
            sockets.with_kube_if_free(&settings.listen.kube)
        } else {
            sockets.with_kube(&settings.listen.kube, &source)?
        };
        if let Some(addr) = &settings.failover {
            let tried = sockets.network.listen(addr).and_then(|listener| listener.local_addr());
            sockets.failover =
                Some(tried.with_context(|| format!("cannot listen on {addr} ({})", source("failover")))?);
        }
        Ok(sockets)
    }

    /// Returns the bound addresses, with the ports that the kernel has chosen for port 0.
    ///
    /// # Errors
    /// The kernel does not report an address.
    pub fn local_addresses(&self) -> std::io::Result<Addresses> {
        let of = |listener: &std::net::TcpListener| listener.local_addr().map(|address| address.to_string());
        let kube = self.kube.as_ref().map(of).transpose()?.unwrap_or_default();
        Ok(Addresses { client: of(&self.client)?, peer: of(&self.peer)?, http: of(&self.http)?, kube })
    }

    /// Binds all sockets but the one for Kubernetes clients.
    fn bind_without_kube(
        mut network: Network,
        addresses: &Addresses,
        source: impl Fn(&str) -> String,
    ) -> anyhow::Result<Self> {
        let mut bind = |key: &str, addr: &str| {
            network.listen(addr).with_context(|| format!("cannot listen on {addr} ({})", source(key)))
        };
        Ok(Self {
            client: bind("client", &addresses.client)?,
            peer: bind("peer", &addresses.peer)?,
            http: bind("http", &addresses.http)?,
            kube: None,
            network,
            failover: None,
        })
    }

    /// Binds the socket for Kubernetes clients, unless its address is empty.
    fn with_kube(mut self, addr: &str, source: impl Fn(&str) -> String) -> anyhow::Result<Self> {
        if !addr.is_empty() {
            let listener = self.network.listen(addr);
            self.kube = Some(listener.with_context(|| format!("cannot listen on {addr} ({})", source("kube")))?);
        }
        Ok(self)
    }

    /// Binds the socket for Kubernetes clients, unless its address is in use. A configuration that says nothing of it
    /// must work, also for several replicas on one machine.
    fn with_kube_if_free(mut self, addr: &str) -> Self {
        match self.network.listen(addr) {
            Ok(listener) => self.kube = Some(listener),
            Err(error) => tracing::warn!(
                addr,
                %error,
                "this replica serves no Kubernetes clients: set listen.kube to another address, or to \"off\""
            ),
        }
        self
    }

    /// Runs a replica on these sockets, with the machine's clock, disk and network, until `stop` resolves. Await this in
    /// a [`runtime`], which then is that of Raft. [`Environment`] explains the other arguments.
    ///
    /// # Errors
    /// The errors of [`crate::run()`].
    pub async fn run(
        self,
        mut config: Config,
        descriptors: Descriptors,
        reload: Arc<Notify>,
        supervision: Supervision,
        stop: impl Future<Output = ()> + Send,
    ) -> anyhow::Result<()> {
        if config.host_name.is_empty() {
            config.host_name = kernel_host_name();
        }
        config.limits.connections =
            config.limits.connections.or_else(|| memory::limit().map(ConnectionLimits::for_memory));
        config.operations.console.published_urls =
            crate::config::published_urls(&std::env::var("TENURE_CONSOLE_URLS").unwrap_or_default());
        if let Some(client) = config.security.client.as_mut().filter(|client| client.admin_certificate.is_none()) {
            client.admin_certificate = std::env::var_os("TENURE_ADMIN_CERTIFICATE").map(Into::into);
        }
        if self.kube.is_none() {
            config.advertise.kube.clear();
        }
        let Addresses { client, peer, http, kube } = self.local_addresses()?;
        let kube = if kube.is_empty() { "off" } else { &kube };
        let failover = self.failover.map(tracing::field::display);
        tracing::info!(node = config.node_id, %client, %peer, %http, %kube, failover, "listening");
        let clients = ClientThread::start("clients", tracing::Span::current(), runtime()?)?;
        let pool = runtime_for_handshakes(MAX_HANDSHAKE_THREADS)?;
        let handshakes = ClientThread::start("handshakes", tracing::Span::current(), pool)?;
        let (client, kube) = {
            let _entered = clients.handle.enter();
            (accept(TcpListener::from_std(self.client)?), self.kube.map(TcpListener::from_std).transpose()?.map(accept))
        };
        let listeners = Listeners {
            client,
            peer: accept(TcpListener::from_std(self.peer)?),
            http: accept(TcpListener::from_std(self.http)?),
            kube,
        };
        let (clock, disk) = (SystemClock::shared(), SystemDisk::shared());
        let environment = Environment {
            listeners,
            failover: self.failover,
            clients: Some(clients.handle()),
            connector: Arc::new(self.network.remembering_in(&config.data_dir)),
            clock,
            disk,
            descriptors,
            seed: seed()?,
            observer: None,
            handshakes: Some(handshakes.handle()),
            reload,
            supervision,
        };
        crate::run(config, environment, stop).await
    }
}

#[cfg(test)]
mod tests {
    use std::{
        sync::{
            Arc,
            atomic::{AtomicUsize, Ordering},
        },
        thread,
    };

    use tokio::{
        sync::oneshot,
        task::{JoinSet, yield_now},
    };

    use super::*;

    #[test]
    fn task_woken_by_another_thread_does_not_wait_for_many_turns_of_busy_tasks() {
        const WOKEN: usize = 64;
        let turns = Arc::new(AtomicUsize::new(0));
        let taken = runtime().expect("a runtime").block_on(async {
            let (senders, receivers): (Vec<_>, Vec<_>) = (0..WOKEN).map(|_| oneshot::channel::<()>()).unzip();
            let mut answered: JoinSet<_> = receivers.into_iter().collect();
            for _ in 0..WOKEN {
                // All of them wait after this.
                yield_now().await;
            }
            for _ in 0..100 {
                let turns = Arc::clone(&turns);
                tokio::spawn(async move {
                    loop {
                        turns.fetch_add(1, Ordering::Relaxed);
                        yield_now().await;
                    }
                });
            }
            let elsewhere =
                thread::spawn(move || senders.into_iter().for_each(|sender| sender.send(()).expect("somebody waits")));
            elsewhere.join().expect("it only sends");
            while answered.join_next().await.is_some() {}
            turns.load(Ordering::Relaxed)
        });
        assert!(taken <= WOKEN * 3, "{taken} turns of busy tasks came before {WOKEN} answers");
    }
}
