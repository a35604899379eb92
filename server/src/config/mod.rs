//! The settings of a replica. [`Settings::load`] reads them from a file, and every value in a [`Config`] has been
//! checked.
//!
//! This module reads neither the environment nor a clock: the file alone decides.
//!
//! The comments on the keys of the file become docs/configuration.md, by `docs/site/build --update`.

mod console;
pub(crate) mod file;
mod front_proxy;
mod issuer;
mod operations;
mod security;
mod source;
mod spiffe;
mod timing;
mod units;

use std::{collections::BTreeSet, path::PathBuf, sync::Arc, time::Duration};

pub(crate) use console::published_urls;
pub use console::{ConsoleMode, ConsoleSettings};
pub use file::ConfigError;
pub use front_proxy::FrontProxy;
pub use issuer::{JwtIssuer, KeySetSource, KeySetUrl};
pub use operations::{AutopilotSettings, BackupSettings, BackupTarget, Operations};
pub use security::{
    AuditLevel, AuditOnFull, AuditSettings, ClientSecurity, DEFAULT_MAX_CONNECTION_AGE, Security, TlsMode, TlsSettings,
};
pub use tenure_kube::object::ExpiredHolder;

/// A configuration file that was read and checked: the replica's own settings, and those of the process around it.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The settings for [`crate::run()`].
    pub config: Config,
    /// The addresses to bind. They may differ from those that are advertised.
    pub listen: Addresses,
    /// True if the file does not say where to listen for Kubernetes clients. The replica then does without that port if
    /// the default address is in use.
    pub may_lack_kube: bool,
    /// The format of log lines.
    pub log: LogFormat,
    /// The level of log lines. `None`: the file names none.
    pub log_level: Option<String>,
    /// The address to bind for the failover port. `None`: the replica has no such port.
    pub(crate) failover: Option<String>,
    /// The file as it was written, to tell what a later one changes.
    document: toml::Table,
}

/// The file that a replica was started with.
#[derive(Clone, Debug)]
pub struct ConfigFile {
    pub(crate) path: PathBuf,
    /// The data directory that the file named then. `--data-dir` may have overridden it.
    pub(crate) data_dir: PathBuf,
}

/// The largest value of `limits.connections`. The limits on the calls and watches of a replica are made for it.
pub(crate) const MAX_CONNECTIONS: u64 = 60_000;

impl Settings {
    /// Returns the keys and sections that differ in `new`, and that a running replica cannot change.
    #[must_use]
    pub fn changes_that_need_a_restart(&self, new: &Self) -> Vec<String> {
        let keys: BTreeSet<&String> = self.document.keys().chain(new.document.keys()).collect();
        let changed = keys.into_iter().filter(|key| self.document.get(*key) != new.document.get(*key));
        changed.filter(|key| !["log_level", "backup", "autopilot"].contains(&key.as_str())).cloned().collect()
    }
}

/// The namespace that belongs to the cluster itself.
pub(crate) const SYSTEM_NAMESPACE: &str = "tenure-system";

/// The format of log lines.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Deserialize, clap::ValueEnum)]
#[serde(rename_all = "lowercase")]
pub enum LogFormat {
    /// Text for people.
    #[default]
    Text,
    /// One JSON object a line.
    Json,
}

/// The settings of one replica.
#[derive(Clone, Debug)]
pub struct Config {
    /// The id of this replica: 1 or more, and unique in the cluster.
    pub node_id: u64,
    /// The directory in which the replica keeps everything.
    pub data_dir: PathBuf,
    /// The addresses (host:port) at which clients, peers and probes reach this replica. The listeners may be bound to
    /// others.
    pub advertise: Addresses,
    /// The members that found the cluster, this one included: their node ids and peer addresses.
    pub initial_members: Vec<(u64, String)>,
    /// True if this replica may found a cluster, once every initial member is reachable and empty.
    pub bootstrap: bool,
    /// The timing of heartbeats and elections.
    pub raft: RaftTiming,
    /// Limits on what clients may request.
    pub limits: ServiceLimits,
    /// The number of bytes of log after which a snapshot is taken. Default [`DEFAULT_SNAPSHOT_LOG_BYTES`].
    pub snapshot_log_bytes: u64,
    /// True if the history keeps every hold that has ended.
    pub history: bool,
    /// The duration of this replica's identity lease, which is renewed every third of it. Default
    /// [`DEFAULT_SERVER_IDENTITY`]. `None`: the replica publishes no such lease.
    pub server_identity: Option<Duration>,
    /// The host name for the identity lease's name and labels. Whoever starts the replica determines it; the replica
    /// does not ask the machine.
    pub host_name: String,
    /// The holder that Kubernetes clients see in a lease whose last hold expired.
    pub expired_holder: ExpiredHolder,
    /// The certificates of the ports, and the rights of clients.
    pub security: Security,
    /// Scheduled backups, the autopilot, traces and the console. All of them are off by default.
    pub operations: Operations,
    /// The proxy that may speak for Kubernetes clients. `None`: nobody may speak for others.
    pub front_proxy: Option<Arc<FrontProxy>>,
    /// True if this replica serves clients as a learner, and is never promoted to a voter.
    pub stays_learner: bool,
    /// True if renewals may wait for others to share their log entry.
    pub batch_renewals: bool,
    /// True if the replica announces and accepts standby connections.
    pub standby_connections: bool,
    /// The file that the settings were read from.
    pub file: Option<ConfigFile>,
}

impl Config {
    /// Returns the default settings of a replica that waits to be added to a cluster.
    #[must_use]
    pub fn new(node_id: u64, data_dir: PathBuf, advertise: Addresses) -> Self {
        Self {
            node_id,
            data_dir,
            advertise,
            initial_members: Vec::new(),
            bootstrap: false,
            raft: RaftTiming::default(),
            limits: ServiceLimits::default(),
            snapshot_log_bytes: DEFAULT_SNAPSHOT_LOG_BYTES,
            history: true,
            server_identity: Some(DEFAULT_SERVER_IDENTITY),
            host_name: String::new(),
            expired_holder: ExpiredHolder::default(),
            security: Security::default(),
            operations: Operations::default(),
            front_proxy: None,
            stays_learner: false,
            batch_renewals: true,
            standby_connections: true,
            file: None,
        }
    }
}

/// Parses a duration as configuration files write it, such as "50ms" or "1.5s".
#[must_use]
pub fn duration(text: &str) -> Option<Duration> {
    <units::DurationText as units::FromText>::from_text(text).map(|span| span.0)
}

/// The default of `snapshot.log_bytes`, 64 MiB: a restart replays that much log in some seconds.
pub const DEFAULT_SNAPSHOT_LOG_BYTES: u64 = 64 << 20;

/// The default of `server_identity_duration`, 30 s. That is three renewals, so a restart or a change of raft leader
/// does not end the lease, and a crash shows soon.
pub const DEFAULT_SERVER_IDENTITY: Duration = Duration::from_secs(30);

/// The addresses of the ports of a replica, each as host:port.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Addresses {
    /// The port for clients (gRPC). Default 7400.
    pub client: String,
    /// The port for the other replicas. Default 7401.
    pub peer: String,
    /// The port for health checks and metrics (HTTP). Default 7402.
    pub http: String,
    /// The port for Kubernetes clients (HTTP). Default 7403. Empty if the replica has no such port.
    pub kube: String,
}

/// The longest round trip between replicas for which there is a timing.
pub(crate) const MAX_ROUND_TRIP: Duration = Duration::from_millis(500);

/// The timing of heartbeats and elections. Set it alike on all replicas. With the default, elections wait longer where
/// the measured round trip needs that. Any other timing is kept as it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RaftTiming {
    /// The time between two heartbeats of the raft leader. Default 50 ms.
    pub heartbeat: Duration,
    /// The shortest time without a heartbeat after which a follower starts an election. Default 150 ms.
    pub election_min: Duration,
    /// The longest such time. Default 300 ms.
    pub election_max: Duration,
}

impl RaftTiming {
    /// Returns the timing for replicas with up to this round trip. A vote may need a connection first, and time to be
    /// written to disk, so an election waits for three round trips. The timing is never faster than the default.
    #[must_use]
    pub fn for_round_trip(round_trip: Duration) -> Self {
        let default = Self::default();
        let election_min = (3 * round_trip).max(default.election_min);
        Self { heartbeat: (round_trip / 2).max(default.heartbeat), election_min, election_max: 2 * election_min }
    }

    /// Returns the longest round trip for which this timing is made.
    pub(crate) fn max_round_trip(&self) -> Duration {
        if *self == Self::default() { MAX_ROUND_TRIP } else { self.election_min / 3 }
    }
}

impl Default for RaftTiming {
    fn default() -> Self {
        Self {
            heartbeat: Duration::from_millis(50),
            election_min: Duration::from_millis(150),
            election_max: Duration::from_millis(300),
        }
    }
}

/// Limits on what clients may request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ServiceLimits {
    /// The shortest duration that a lease may have. Default 1 s, at least 100 ms.
    pub min_duration: Duration,
    /// The longest duration that a lease may have. Default and maximum 24 h. The default does not bind Kubernetes
    /// clients, and every other value does.
    pub max_duration: Duration,
    /// The number of commands that may wait to be proposed in each of two queues: one for renewals and similar
    /// commands, one for the rest. More are refused with RESOURCE_EXHAUSTED. Default 65,536.
    pub queue: usize,
    /// The greatest number of leases in a namespace. Default 2,000,000.
    pub leases_per_namespace: u64,
    /// The greatest number of waiters for a lease. Default 10,000.
    pub waiters_per_lease: u32,
    /// The greatest number of connections to each of the ports `client` and `kube`. `None`: it follows the memory.
    pub connections: Option<u64>,
    /// The greatest number of connections to the client port from one source address. Default: a quarter of what the
    /// port accepts.
    pub connections_per_source: Option<usize>,
    /// The number of events that may wait for one watch before it has to catch up from the remembered ones. 1,024;
    /// simulations have less.
    pub watch_queue: usize,
}

impl ServiceLimits {
    pub(crate) const MAX_LEASES_PER_NAMESPACE: u64 = 1 << 40;
    pub(crate) const MAX_WAITERS_PER_LEASE: u64 = 10_000;

    /// Returns `max_duration` if an operator has chosen another than the default.
    pub(crate) fn longest_if_set(&self) -> Option<Duration> {
        (self.max_duration != Self::default().max_duration).then_some(self.max_duration)
    }
}

impl Default for ServiceLimits {
    fn default() -> Self {
        Self {
            min_duration: Duration::from_secs(1),
            max_duration: Duration::from_secs(24 * 3600),
            queue: 65_536,
            leases_per_namespace: 2_000_000,
            waiters_per_lease: 10_000,
            connections: None,
            connections_per_source: None,
            watch_queue: 1_024,
        }
    }
}
