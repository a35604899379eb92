//! A simulated machine with a replica on it. Its disk and its clocks outlive the process.

use std::{
    cell::{Cell, RefCell},
    path::PathBuf,
    rc::Rc,
    sync::{Arc, atomic::AtomicBool},
    time::Duration,
};

use rand::RngExt as _;
use tenure_checker::history::HistoryEvent;
use tenure_server::{
    Environment,
    config::{ClientSecurity, Config, DEFAULT_MAX_CONNECTION_AGE, Operations, Security, ServiceLimits},
    disk::Disk as _,
};
use tokio::sync::watch;

use crate::{
    clock::MachineClock,
    costs::Costs,
    disk::SimDisk,
    kernel::Kernel,
    late_answers::Lateness,
    net::{self, Dialer, PEER_PORT, PeerDialer},
    observer::{CommittedLog, ReplicaObserver},
    plan::{Clocks, Plan},
    process::{Cpu, Scheduler},
    run_state::RunState,
};

/// Returns the settings of a replica whose listener authenticates clients, and which lets each of them do everything.
fn client_security() -> ClientSecurity {
    ClientSecurity {
        tls: None,
        policy: Some(concat!(env!("CARGO_MANIFEST_DIR"), "/policy.toml").into()),
        admin_certificate: None,
        tokens: None,
        jwt: Vec::new(),
        max_connection_age: DEFAULT_MAX_CONNECTION_AGE,
        audit: None,
    }
}

/// A replica marks its data directory as diverged only after a rollback, and no simulated disk is rolled back.
pub(crate) const DIVERGED: &str = "diverged";

/// Only a replica of a cluster that the operator has replaced stops for its successor.
const REPLACED: &str = "replaced";

/// The settings that decide how an empty replica joins a cluster.
#[derive(Clone, Debug, Default)]
pub(crate) struct Setup {
    /// The node ids and peer addresses of `[[members]]`.
    pub(crate) members: Vec<(u64, String)>,
    pub(crate) bootstrap: bool,
}

/// A machine and its replica.
#[derive(Clone)]
pub(crate) struct Machine {
    pub(crate) id: u64,
    pub(crate) name: String,
    pub(crate) disk: SimDisk,
    pub(crate) clock: MachineClock,
    pub(crate) costs: Costs,
    /// The settings with which the next process starts.
    pub(crate) setup: Rc<RefCell<Setup>>,
    scheduler: Rc<Scheduler>,
    boots: Rc<Cell<u64>>,
    peer_port: Rc<Cell<u16>>,
    is_kept_down: Rc<Cell<bool>>,
    stop: Rc<watch::Sender<bool>>,
    run: Arc<RunState>,
    committed: Arc<CommittedLog>,
}

/// Picks the drifts of a machine's two clocks, in parts per billion.
pub(crate) fn drifts(plan: &Plan, rng: &mut impl rand::Rng) -> [i64; 2] {
    let most = if plan.clocks == Clocks::Wild { 50_000_000 } else { 480_000 };
    [rng.random_range(-most..=most), rng.random_range(-most..=most)]
}

impl Machine {
    pub(crate) fn new(id: u64, initial: bool, run: &Arc<RunState>, committed: &Arc<CommittedLog>) -> Self {
        let name = format!("n{id}");
        let mut rng = run.plan.rng(&name);
        let clock = MachineClock::new(
            drifts(&run.plan, &mut rng),
            rng.random_range(0..1 << 40),
            if run.plan.wall_clocks_agree { 0 } else { rng.random_range(-100_000..100_000) },
            run.plan.slew(&name),
        );
        let disk = SimDisk::new(id, rng.random(), run.plan.slowest_sync, Arc::clone(&committed.durability));
        let founders = (1..=run.plan.replicas).map(|id| (id, net::address(&format!("n{id}"), PEER_PORT)));
        let setup = if initial { Setup { members: founders.collect(), bootstrap: true } } else { Setup::default() };
        let costs = Costs::new(run.plan.request_cost);
        Self {
            id,
            name,
            disk,
            clock,
            setup: Rc::new(RefCell::new(setup)),
            // 61 is the default of tokio, and so of `tenured`.
            scheduler: Rc::new(Scheduler::new([1, 4, 61, 61][rng.random_range(0..4)], costs.clone())),
            costs,
            boots: Rc::default(),
            peer_port: Rc::new(Cell::new(PEER_PORT)),
            is_kept_down: Rc::default(),
            stop: Rc::new(watch::Sender::new(false)),
            run: Arc::clone(run),
            committed: Arc::clone(committed),
        }
    }

    fn config(&self) -> Config {
        let plan = &self.run.plan;
        let setup = self.setup.borrow().clone();
        Config {
            initial_members: setup.members,
            bootstrap: setup.bootstrap,
            raft: plan.raft,
            limits: ServiceLimits {
                min_duration: Duration::from_millis(100),
                watch_queue: plan.watch_queue,
                ..ServiceLimits::default()
            },
            snapshot_log_bytes: plan.snapshot_log_bytes,
            history: false,
            server_identity: None,
            host_name: self.name.clone(),
            operations: Operations { autopilot: plan.autopilot, ..Operations::default() },
            security: Security { client: plan.authenticated.then(client_security), ..Security::default() },
            ..Config::new(self.id, self.data_dir(), net::addresses(&self.name, self.peer_port.get()))
        }
    }

    pub(crate) fn data_dir(&self) -> PathBuf {
        format!("/{}/data", self.name).into()
    }

    pub(crate) fn peer_address(&self) -> String {
        net::address(&self.name, self.peer_port.get())
    }

    pub(crate) fn run_state(&self) -> &Arc<RunState> {
        &self.run
    }

    /// Gives the next process another address for its peers.
    pub(crate) fn move_peer_port(&self) {
        self.peer_port.set(self.peer_port.get() + 10);
    }

    /// Keeps the service manager from starting the process again, or lets it.
    pub(crate) fn keep_down(&self, is_kept_down: bool) {
        self.is_kept_down.set(is_kept_down);
    }

    pub(crate) fn is_kept_down(&self) -> bool {
        self.is_kept_down.get()
    }

    /// Pauses, starves or resumes the process. This also applies to the processes that start later.
    pub(crate) fn set_cpu(&self, cpu: Cpu) {
        self.scheduler.cpu.set(cpu);
    }

    /// Runs the process for one tick. Call this before each step of turmoil.
    pub(crate) fn step(&self, now: Duration) {
        let _span = tracing::info_span!("node", name = self.name).entered();
        self.scheduler.step(now);
    }

    /// Asks the process to shut down in an orderly way.
    pub(crate) fn stop(&self) {
        self.stop.send_replace(true);
    }

    /// Runs the process from its start to its end. The trace notes the reason of the end, and the machine goes on.
    pub(crate) async fn run(self) -> turmoil::Result {
        if self.is_kept_down() {
            return Ok(());
        }
        let boot = self.boots.get() + 1;
        self.boots.set(boot);
        self.stop.send_replace(false);
        let listeners = net::listeners(&self.name, self.peer_port.get(), &self.costs, &self.run).await?;
        let observer = ReplicaObserver {
            id: self.id,
            node: self.name.clone(),
            disk: self.disk.clone(),
            committed: Arc::clone(&self.committed),
            started: AtomicBool::new(false),
        };
        let environment = Environment {
            failover: None,
            listeners,
            clients: None,
            connector: Arc::new(PeerDialer {
                dialer: Dialer::new(&self.name, &self.run, Lateness::default()),
                kernel: Kernel::current(),
                entries_per_append: self.run.plan.entries_per_append,
            }),
            clock: Arc::new(self.clock.clone()),
            disk: Arc::new(self.disk.clone()),
            descriptors: tenure_server::descriptors::Descriptors::boundless(),
            seed: self.run.plan.derived(&format!("{} boot {boot}", self.name)),
            observer: Some(Arc::new(observer)),
            handshakes: None,
            supervision: Default::default(),
            reload: Arc::default(),
        };
        self.scheduler.run(self.clone().serve(environment)).await;
        Ok(())
    }

    /// The main function of the process.
    async fn serve(self, environment: Environment) {
        let environment = Environment { clients: self.scheduler.clients.take(), ..environment };
        self.run.record(HistoryEvent::Boot { node: self.name.clone() });
        let mut stop = self.stop.subscribe();
        let stopped = async move {
            // The sender lives as long as the machine.
            let _ = stop.wait_for(|stop| *stop).await;
        };
        let ended = tenure_server::run(self.config(), environment, stopped).await;
        // `Debug` would include a backtrace where RUST_BACKTRACE is set, and that differs from build to build.
        let how = ended.map_or_else(|error| format!("{error:#}"), |()| "well".to_owned());
        self.run.trace.line(crate::clock::now(), format_args!("ended {} {how}", self.name));
        let files = self.disk.list(&self.data_dir()).unwrap_or_default();
        let is_marked =
            |mark| files.iter().filter_map(|path| path.file_name()?.to_str()).any(|it| it.starts_with(mark));
        let Some(rule) = [DIVERGED, REPLACED].into_iter().find(|rule| is_marked(*rule)) else { return };
        if rule == REPLACED && self.disk.owner().is_some_and(|it| self.committed.durability.is_retired(&it.cluster)) {
            self.run.count("former member stopped");
        } else {
            self.run.violation(crate::clock::now(), rule, format!("{} has stopped for good: {how}", self.name));
        }
        self.keep_down(true);
    }
}
