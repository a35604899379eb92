//! Puts one replica together, runs it, and takes it apart in an order that loses no acknowledged write and no answer.
//!
//! Nothing here decides anything about leases. A replica ends at a request from outside, or at a failure that makes it
//! useless.

mod data_dir;
mod file_check;
mod migration;
mod ports;
mod probe;
mod supervision;
mod tasks;

use std::{future::Future, net::SocketAddr, sync::Arc, time::Duration};

use anyhow::Context as _;
use bytes::Bytes;
use futures::future::BoxFuture;
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use tenure_lease::SessionId;
use tokio::{runtime::Handle, sync::Notify, task::JoinHandle, time::timeout};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use self::{
    data_dir::{LockedDataDir, OpenedDataDir},
    ports::{Certificates, Ports, secured},
    tasks::Until,
};
pub use self::{ports::check_files, supervision::Supervision};
use crate::{
    api::{
        access::{Access, Permissions},
        console,
        grpc::{self, ReplicaParts, Service},
        http, metrics,
        peer_port::{self, OwnState, PeerService},
    },
    base::{
        clock::Clock,
        descriptors::Descriptors,
        remedy::with_remedy,
        supervisor::Supervisor,
        telemetry::{CallMetrics, MeasureLayer, Tracer},
    },
    cluster::{
        consensus::{Consensus, ProposeError},
        members::Members,
        peer::Peers,
        readiness::Readiness,
        shedding::Shedding,
    },
    config::Config,
    ports::{
        admission::{Port, SourceKey},
        net::{Incoming, Listeners, SharedConnector},
        tls::Handshakes,
    },
    recovery::backup::BackupMetrics,
    replica::{
        applied::{AppliedState, ApplyObserver, OnApplied},
        history::History,
        read::LinearizableReader,
        server_identity::ServerIdentity,
        waiting::WaiterRegistry,
        watch::WatchHub,
        write::{Proposer, Router, Sender},
    },
    storage::{
        backup_file::Restored,
        disk::{SharedDisk, run_blocking},
        identity::{Identity, Unusable},
        reload::Reloader,
    },
};

/// The time for which a raft leader that shuts down looks for a successor, where replicas are near each other. Without
/// one it stops all the same, and the others elect a raft leader.
const HAND_OVER_TIMEOUT: Duration = Duration::from_secs(1);
/// The time in which calls under way may finish. The client port itself gives them a second less
/// (api/grpc/transport.rs).
const DRAIN_TIMEOUT: Duration = Duration::from_secs(6);
/// The time in which the replica's own tasks may end after they were told to.
const TASKS_TIMEOUT: Duration = Duration::from_secs(2);

/// Everything that a replica has of the world around it: the machine's, or a simulation's.
pub struct Environment {
    /// The ports of the replica.
    pub listeners: Listeners,
    /// The address of the failover port, which the replica binds by itself. `None`: it has no such port.
    pub failover: Option<SocketAddr>,
    /// The runtime that serves the client port, on another thread than the one that runs the replica. `None` stands for
    /// the replica's own runtime.
    pub clients: Option<Handle>,
    /// The way to reach other replicas.
    pub connector: SharedConnector,
    /// The only source of time.
    pub clock: Arc<dyn Clock>,
    /// The only disk. The history alone does not go through it.
    pub disk: SharedDisk,
    /// The file descriptors of the process, which bound the number of connections that the ports take.
    pub descriptors: Descriptors,
    /// The only source of randomness: identities, session ids, request ids and jitter follow from it.
    pub seed: u64,
    /// An observer of everything that the replica applies.
    pub observer: Option<Arc<dyn ApplyObserver>>,
    /// The runtime that does the TLS handshakes of clients. `None` stands for the one that serves them.
    pub handshakes: Option<Handle>,
    /// Makes the replica look at once whether the files of its certificates and policy have changed. It looks every few
    /// seconds anyway.
    pub reload: Arc<Notify>,
    /// The means by which the program watches the replica, and changes its settings.
    pub supervision: Supervision,
}

/// Runs one replica until `shutdown` resolves and everything acknowledged is on disk.
///
/// # Errors
/// The data directory cannot be used, the replica may not take part in its cluster, or its storage failed while it ran.
pub fn run<'a>(
    config: Config,
    environment: Environment,
    shutdown: impl Future<Output = ()> + Send + 'a,
) -> BoxFuture<'a, anyhow::Result<()>> {
    run_boxed(config, environment, Box::pin(shutdown))
}

/// Runs the replica as a future that is boxed here and not generic, so that the compiler translates the server once,
/// with this crate, and not again for every program that runs one: that took minutes for each.
fn run_boxed(
    config: Config,
    environment: Environment,
    shutdown: BoxFuture<'_, ()>,
) -> BoxFuture<'_, anyhow::Result<()>> {
    Box::pin(async move {
        let data_dir = config.data_dir.clone();
        run_to_its_end(config, environment, shutdown).await.map_err(|error| with_remedy(error, &data_dir))
    })
}

async fn run_to_its_end(config: Config, environment: Environment, shutdown: BoxFuture<'_, ()>) -> anyhow::Result<()> {
    let mut rng = StdRng::seed_from_u64(environment.seed);
    let [fresh_replica_id, fresh_cluster_id] = [uuid(&mut rng), uuid(&mut rng)];
    tracing::info!(node = config.node_id, version = env!("CARGO_PKG_VERSION"), data_dir = %config.data_dir.display(), "starting");
    environment.supervision.operations.send_replace(config.operations.clone());
    let descriptors = environment.descriptors;
    let ports = Ports::share_out(&config, environment.listeners.kube.is_some(), descriptors, &environment.clock)?;
    let (replica, listeners) = Replica::construct(config, environment, &ports, fresh_replica_id, &mut rng).await?;
    replica.spawn_tasks();
    let serving = replica.open_ports(listeners, ports, descriptors, &mut rng);
    replica.spawn_operations();
    let outcome = replica.serve(serving, fresh_cluster_id, shutdown).await;
    replica.shut_down(outcome.is_ok()).await?;
    outcome
}

/// The parts of a running replica.
struct Replica {
    config: Config,
    failover: Option<SocketAddr>,
    identity: Identity,
    applied: Arc<AppliedState>,
    consensus: Consensus,
    peers: Peers,
    certificates: Certificates,
    access: Option<Access>,
    reloader: Reloader,
    supervision: Supervision,
    restored: Option<Restored>,
    calls: Arc<CallMetrics>,
    backups: BackupMetrics,
    proposer: Proposer,
    router: Router,
    reads: LinearizableReader,
    members: Members,
    watches: WatchHub,
    waiting: WaiterRegistry,
    history: Option<History>,
    readiness: Readiness,
    shedding: Shedding,
    supervisor: Supervisor,
    clock: Arc<dyn Clock>,
    disk: SharedDisk,
    /// The runtime that serves clients.
    clients: Handle,
    /// The runtime of Raft.
    raft: Handle,
    /// All distinct runtimes.
    runtimes: Vec<Handle>,
    /// Is cancelled once the replica has looked for a successor of its cluster. Until then, it accepts no clients.
    may_serve: CancellationToken,
    /// Ends streams, and the tasks that only streams need.
    stopping: CancellationToken,
    /// Ends with `stopping`, or when the cluster has removed this replica.
    serving: CancellationToken,
    /// Ends everything that calls under way still need.
    closing: CancellationToken,
    /// The tasks that end with `stopping`.
    outer_tasks: TaskTracker,
    /// The tasks that end with `closing`.
    inner_tasks: TaskTracker,
}

/// The servers of the client port and of the peer port, which end only when they are told to.
struct Servers {
    client: JoinHandle<anyhow::Result<()>>,
    peer: JoinHandle<Result<(), tonic::transport::Error>>,
}

impl Replica {
    /// Reads the data directory, constructs the parts and starts Raft. Returns the listeners for
    /// [`Self::open_ports`].
    async fn construct(
        config: Config,
        environment: Environment,
        ports: &Ports,
        fresh_replica_id: uuid::Uuid,
        rng: &mut StdRng,
    ) -> anyhow::Result<(Self, Listeners)> {
        let Environment { listeners: sockets, clients, connector, clock, disk, observer, handshakes, reload, .. } =
            environment;
        let runtimes = Vec::from_iter([Handle::current()].into_iter().chain(clients.clone()).chain(handshakes.clone()));
        let locked = LockedDataDir::read(&config, &disk, fresh_replica_id).await?;
        let (has_kube, data_dir) = (sockets.kube.is_some(), Some(&*config.data_dir));
        let handshakes = Handshakes { pool: handshakes, delay: ports.delay.clone() };
        let certificates = Certificates::load(&config, has_kube, data_dir, &clock, &disk, handshakes).await?;
        let peers = Peers::new(Arc::clone(&connector), locked.identity.clone(), config.raft)
            .secured_by(certificates.peer.clone())
            .with_spares_for(ports.peer.rules.connections);
        if let Some(members) = &locked.members_to_ask {
            migration::check_members(&config, &locked.identity, &peers, members).await?;
        }
        let OpenedDataDir { locked, history, log, restored } = locked.open(&config, &disk, Arc::clone(&clock)).await?;
        certificates.store_lists(&disk).await?;
        let LockedDataDir { identity, table, progress, recovered, .. } = locked;
        let watches = WatchHub::new(config.limits.watch_queue);
        let waiting = WaiterRegistry::new(SessionId(rng.random()));
        let mut listeners: Vec<Box<dyn OnApplied>> = vec![Box::new(watches.clone()), Box::new(waiting.clone())];
        listeners.extend(history.clone().map(|history| Box::new(history) as Box<dyn OnApplied>));
        for listener in &listeners {
            listener.replaced(&table);
        }
        if let Some(observer) = &observer {
            observer.replaced(progress.index, &table);
        }
        let applied = AppliedState::new(table, progress, listeners, observer);
        applied.endings.lock().report_after(config.node_id, log.opened_at);

        let access = match config.security.client.clone() {
            Some(settings) => {
                let clock = Arc::clone(&clock);
                let loading = Access::load(settings, config.node_id, Some(&config.data_dir), clock, &disk, connector);
                Some(loading.await.context("security.client")?)
            }
            None => None,
        };
        let tracer =
            Tracer::start(config.operations.traces_url.as_deref(), config.node_id).context("tracing.endpoint")?;
        let state = Arc::clone(&applied) as _;
        let consensus = Consensus::start(&config, identity.clone(), peers.clone(), state, recovered, log).await?;
        let proposer = Proposer::new(
            consensus.clone(),
            Arc::clone(&applied),
            Arc::clone(&clock),
            &config.limits,
            clients.clone(),
            tracer,
        );
        let (to_raft_leader, seed) = (peers.clone(), rng.random());
        let router =
            Router::new(consensus.clone(), proposer.clone(), to_raft_leader, &config.limits, clients.clone(), seed);
        let reads = LinearizableReader::new(consensus.clone(), Arc::clone(&applied), peers.clone());
        let readiness = Readiness::new().confirmed_by(runtimes.len()).timed_by(consensus.pauses().clone());
        let members = Members::new(&config, identity.clone(), consensus.clone(), peers.clone(), Arc::clone(&clock))
            .serving_at(ports.for_clients(), readiness.clone(), ports.delay.clone());
        let stopping = CancellationToken::new();
        let replica = Self {
            config,
            failover: environment.failover,
            identity,
            applied,
            consensus,
            peers,
            certificates,
            access,
            reloader: Reloader::new(Arc::clone(&disk), reload),
            supervision: environment.supervision,
            restored,
            calls: CallMetrics::new(),
            backups: BackupMetrics::default(),
            proposer,
            router,
            reads,
            members,
            watches,
            waiting,
            history,
            shedding: Shedding::new(readiness.clone()),
            readiness,
            supervisor: Supervisor::default(),
            clock,
            disk,
            clients: clients.unwrap_or_else(Handle::current),
            raft: Handle::current(),
            runtimes,
            may_serve: CancellationToken::new(),
            serving: stopping.child_token(),
            stopping,
            closing: CancellationToken::new(),
            outer_tasks: TaskTracker::new(),
            inner_tasks: TaskTracker::new(),
        };
        Ok((replica, sockets))
    }

    /// Opens the ports, and publishes the lease that says that this replica lives.
    fn open_ports(&self, listeners: Listeners, ports: Ports, descriptors: Descriptors, rng: &mut StdRng) -> Servers {
        if let Some(server_identity) = ServerIdentity::of(&self.config, &self.identity) {
            // The lease belongs to the member, so that no client can release it.
            let principal = self.access.as_ref().map(|_| Bytes::from(format!("member:{}", self.config.node_id)));
            let sender = Sender { principal, ..Sender::default() };
            let router = self.router.for_sender(SourceKey::default(), sender);
            self.spawn("server identity", &self.raft, Until::Serving, |end| {
                server_identity.publish(router, self.consensus.leadership(), StdRng::from_rng(rng), end)
            });
        }
        self.spawn_loop("queue delay", &self.clients, Until::Stopping, ports.delay.clone().run());
        let parts = ReplicaParts {
            config: self.config.clone(),
            identity: self.identity.clone(),
            applied_state: Arc::clone(&self.applied),
            consensus: self.consensus.clone(),
            router: self.router.clone(),
            peers: self.peers.clone(),
            reads: self.reads.clone(),
            members: self.members.clone(),
            watches: self.watches.clone(),
            waiting: self.waiting.clone(),
            history: self.history.clone(),
            readiness: self.readiness.clone(),
            shedding: self.shedding.clone(),
            clock: Arc::clone(&self.clock),
            disk: Arc::clone(&self.disk),
            access: self.access.clone(),
            measure: MeasureLayer { metrics: Arc::clone(&self.calls), tracer: self.proposer.tracer().clone() },
            seed: rng.random(),
            serving: self.serving.clone(),
        };
        let service = Service::new(parts);
        let peer = self.open_peer_port(listeners.peer, Arc::clone(&ports.peer), Arc::clone(&service));
        self.open_http_port(listeners.http, &ports, descriptors, &service);
        if let (Some(incoming), Some(port)) = (listeners.kube, ports.kube) {
            self.open_kube_ports(incoming, port, Arc::clone(&service));
        }
        let stopping = self.stopping.clone().cancelled_owned();
        let incoming = secured(self.held_back(listeners.client), &self.certificates.client);
        let client =
            self.outer_tasks.spawn_on(grpc::serve_clients(incoming, ports.client, service, stopping), &self.clients);
        Servers { client, peer }
    }

    fn open_peer_port(
        &self,
        incoming: Incoming,
        port: Arc<Port>,
        lists: Arc<Service>,
    ) -> JoinHandle<Result<(), tonic::transport::Error>> {
        let service = PeerService::new(
            self.identity.clone(),
            self.consensus.clone(),
            self.proposer.clone(),
            self.members.clone(),
            self.config.advertise.clone(),
        )
        .with(OwnState {
            applied: Some(Arc::clone(&self.applied)),
            restored: self.restored.as_ref().map(|restored| restored.head.clone()),
            log_level: self.supervision.log_level.clone(),
            check_files: self.file_check(),
            read_page: Some(Arc::new(move |request| Box::pin(Arc::clone(&lists).read_page(request)))),
        });
        let incoming = secured(incoming, &self.certificates.peer);
        self.inner_tasks.spawn(peer_port::serve(incoming, port, service, self.closing.clone().cancelled_owned()))
    }

    fn open_http_port(&self, incoming: Incoming, ports: &Ports, descriptors: Descriptors, service: &Arc<Service>) {
        let sources = Arc::new(metrics::Sources {
            applied_state: Arc::clone(&self.applied),
            consensus: self.consensus.clone(),
            watches: self.watches.clone(),
            members: self.members.clone(),
            ports: ports.all(),
            certificates: self.certificates.different().collect(),
            access: self.access.clone(),
            has_console: self.config.operations.console.mode != crate::config::ConsoleMode::Off,
            rejected_files: self.reloader.rejected.clone(),
            history: self.history.clone(),
            open_files: descriptors.open,
            proposer: self.proposer.clone(),
            calls: Arc::clone(&self.calls),
            backups: self.backups.clone(),
        });
        let (for_console, readiness) = (Arc::clone(&sources), self.readiness.clone());
        let console = console::console(service, Box::new(move || for_console.text(readiness.is_ready(), None)));
        // Probes and scrapers without certificates keep working until the port has some.
        let access = self.access.clone().filter(|_| self.certificates.http.is_some());
        let metrics = Box::new(move |ready, reader: Option<&Permissions>| sources.text(ready, reader));
        let pages = http::Pages { readiness: self.readiness.clone(), access, metrics, console };
        let incoming = secured(incoming, &self.certificates.http);
        self.spawn("http port", &self.raft, Until::Closing, |end| {
            http::serve(incoming, Arc::clone(&ports.http), pages, end)
        });
    }

    /// Takes part in the cluster until `shutdown` resolves (`Ok`) or the replica fails.
    async fn serve(
        &self,
        servers: Servers,
        fresh_cluster_id: uuid::Uuid,
        shutdown: BoxFuture<'_, ()>,
    ) -> anyhow::Result<()> {
        tokio::select! {
            () = shutdown => Ok(()),
            why = self.consensus.failed() => Err(anyhow::anyhow!("{why}")),
            why = self.supervisor.failed() => Err(anyhow::anyhow!("{why}")),
            clone = self.members.keep_own_addresses() => Err(clone.into()),
            old = self.watch_for_old_cluster() => Err(old.into()),
            replaced = self.members.watch_for_successor(&self.may_serve) => {
                // Clients must not be served while the disk is written.
                self.stopping.cancel();
                if let Err(error) = self.identity.mark_unusable(Unusable::Replaced, replaced.to_string()).await {
                    tracing::error!(%error, "cannot mark the data directory as replaced: do not start this replica again");
                }
                Err(replaced.into())
            }
            failed = self.take_part(fresh_cluster_id) => match failed {
                // The reason for which Raft has stopped is also the reason for this error.
                Err(error) if matches!(error.downcast_ref::<ProposeError>(), Some(ProposeError::Stopped(_))) => {
                    Err(anyhow::anyhow!("{}", self.consensus.failed().await))
                }
                failed => failed,
            },
            ended = servers.client => Err(ended_early("client", ended)),
            ended = servers.peer => Err(ended_early("peer", ended)),
        }
    }

    /// Founds or joins the cluster, catches up, and is then ready whenever it can serve. Returns only errors.
    async fn take_part(&self, fresh_cluster_id: uuid::Uuid) -> anyhow::Result<()> {
        let Self { config, consensus, .. } = self;
        self.members.found_or_join(self.restored.as_ref(), fresh_cluster_id, &self.stopping).await?;
        consensus.log_committed().await.context("recovering")?;
        self.applied.until_served().await;
        self.may_serve.cancelled().await;
        tracing::info!(node = config.node_id, "recovered");
        if let Some(restored) = &self.restored {
            restored.discard().await;
        }
        warn_of_limits_without_effect(config, self.applied.table.read().limits());
        let probe = self.probe();
        self.readiness.follow(consensus.leadership(), || probe.run()).await;
        std::future::pending().await
    }

    /// Shuts down: reports that the replica is not ready, hands over raft leadership, ends streams, lets calls finish,
    /// and then stops Raft and closes the disk. After a failure there is nothing to hand over.
    async fn shut_down(self, hand_over_leadership: bool) -> anyhow::Result<()> {
        self.readiness.set_shutting_down();
        if hand_over_leadership {
            hand_over(&self.consensus, self.peers.patience(HAND_OVER_TIMEOUT)).await;
        }
        self.stopping.cancel();
        self.outer_tasks.close();
        if timeout(DRAIN_TIMEOUT, self.outer_tasks.wait()).await.is_err() {
            tracing::warn!("calls were still in progress after {DRAIN_TIMEOUT:?}: cancelling them");
        }
        self.closing.cancel();
        self.inner_tasks.close();
        if timeout(TASKS_TIMEOUT, self.inner_tasks.wait()).await.is_err() {
            tracing::debug!("some connections did not end within {TASKS_TIMEOUT:?}");
        }
        if let Some(access) = self.access {
            let _ = run_blocking(&*self.disk, move || access.flush_audit()).await;
        }
        self.consensus.shutdown().await;
        if let Some(last_spans) = self.proposer.tracer().clone().shutdown() {
            let _ = run_blocking(&*self.disk, last_spans).await;
        }
        if let Some(history) = self.history {
            run_blocking(&*self.disk, move || history.close()).await.context("closing the history")?;
        }
        tracing::info!(node = self.config.node_id, "stopped");
        Ok(())
    }
}

/// Warns of configured limits that have no effect: some limits are the cluster's since its founding.
fn warn_of_limits_without_effect(config: &Config, limits: tenure_lease::Limits) {
    let of_cluster = [
        ("limits.leases_per_namespace", config.limits.leases_per_namespace, limits.leases_per_namespace),
        ("limits.waiters_per_lease", config.limits.waiters_per_lease.into(), limits.waiters_per_lease.into()),
    ];
    for (key, configured, in_force) in of_cluster {
        if configured != in_force {
            tracing::warn!(
                key,
                configured,
                in_force,
                "the configured limit has no effect, because the cluster has a different one (see `tenure cluster \
                 limits`)"
            );
        }
    }
}

async fn hand_over(consensus: &Consensus, within: Duration) {
    if consensus.leadership().current().raft_leader != Some(consensus.node_id()) {
        return;
    }
    match timeout(within, consensus.transfer_leader(None, within)).await {
        Ok(Ok(to)) => tracing::info!(to, "handed over Raft leadership"),
        Ok(Err(error)) => tracing::info!(%error, "Raft leadership was not handed over"),
        Err(_) => tracing::info!("Raft leadership was not handed over within {within:?}"),
    }
}

fn ended_early<T, E: std::fmt::Display>(
    port: &str,
    ended: Result<Result<T, E>, tokio::task::JoinError>,
) -> anyhow::Error {
    match ended {
        Ok(Ok(_)) => anyhow::anyhow!("the {port} port has closed unexpectedly"),
        Ok(Err(error)) => anyhow::anyhow!("the {port} port has failed: {error}"),
        Err(error) => anyhow::anyhow!("the {port} port has failed: {error}"),
    }
}

fn uuid(rng: &mut StdRng) -> uuid::Uuid {
    uuid::Builder::from_random_bytes(rng.random()).into_uuid()
}
