//! Reads configuration files: TOML in, [`Settings`] out. Every error names the file, the line and the key, and says
//! what would be right.
//!
//! Nothing is guessed: an unknown key is an error, because a typo in a timeout would otherwise be found at 3 a.m.

use std::{
    collections::BTreeSet,
    fmt,
    ops::RangeInclusive,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use serde::Deserialize;
use tenure_text::escape::shown;
use toml::Spanned;

pub(crate) use super::source::Source;
use super::{
    Addresses, Config, DEFAULT_SERVER_IDENTITY, DEFAULT_SNAPSHOT_LOG_BYTES, ExpiredHolder, LogFormat, ServiceLimits,
    Settings,
    console::ConsoleSection,
    operations::{self, AutopilotSection, BackupSection, TracingSection},
    security::{Security, SecuritySection, check_exposure, is_loopback},
    timing::{RaftSection, raft},
    units::{ByteSizeText, DurationText},
};

const SECOND: Duration = Duration::from_secs(1);

/// An error in a configuration file, with its place.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigError {
    /// The configuration file.
    pub file: PathBuf,
    /// The line, counted from 1. `None` when the file as a whole is meant.
    pub line: Option<usize>,
    /// The key to change, with its section. Empty when there is none to name.
    pub key: String,
    /// The description of the error.
    pub message: String,
}

impl fmt::Display for ConfigError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.file.display())?;
        if let Some(line) = self.line {
            write!(f, ", line {line}")?;
        }
        if !self.key.is_empty() {
            write!(f, ", `{}`", shown(&self.key))?;
        }
        write!(f, ": {}", shown(&self.message))
    }
}

impl std::error::Error for ConfigError {}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Document {
    /// The ID of this replica. It must be unique among the members of the cluster. Range: 1 or more. Required.
    node_id: Spanned<u64>,
    /// The data directory. Every write waits for a disk sync, so a dedicated disk lowers latency. Required.
    data_dir: Spanned<PathBuf>,
    /// Bootstraps a new cluster whenever all `members` are reachable and have no data, also after they have lost it. In
    /// production, leave this off and run `tenure cluster init` once. Default: false.
    #[serde(default)]
    bootstrap: bool,
    /// Prevents this replica from becoming a voter. You cannot combine it with `bootstrap`. Default: false.
    learner: Option<Spanned<bool>>,
    /// Retains the history of each lease beyond its last 8 holders. Default: true.
    history: Option<bool>,
    /// Publishes an identity lease for this replica. Default: true.
    server_identity: Option<bool>,
    /// The duration (TTL) of the identity lease. It must be within the bounds set in `[limits]`. Range: 1s to 1h.
    /// Default: 30s.
    server_identity_duration: Option<Spanned<DurationText>>,
    /// Whether a renewal that is not urgent may wait up to 100 ms to share a log entry with others, which saves CPU.
    /// Default: true.
    batch_renewals: Option<bool>,
    /// Whether holders that connect directly over TLS may keep an idle connection to this replica, so that they need no
    /// handshake when their own replica fails. Default: true.
    standby_connections: Option<bool>,
    /// The host name in the identity lease. Set it if the machine's host name changes at every start. Default: the
    /// machine's host name.
    host_name: Option<Spanned<String>>,
    /// The log format: "text" or "json". Default: "text".
    #[serde(default)]
    log: LogFormat,
    /// The log level, from "error" to "trace". You can also set it per module, as in "info,tenure_server::write=debug".
    /// Default: "info".
    log_level: Option<Spanned<String>>,
    /// The addresses to listen on. `[::]:PORT` accepts both IPv4 and IPv6.
    listen: Option<AddressSection>,
    /// The addresses that clients and other replicas use to reach this replica. Each defaults to its `listen` address,
    /// unless that is `0.0.0.0` or `[::]`.
    advertise: Option<AddressSection>,
    /// The initial members of the cluster, including this replica. They wait for `tenure cluster init`, unless
    /// `bootstrap` is set. After bootstrap, the list is used to find members whose addresses have changed.
    #[serde(default)]
    members: Vec<Spanned<MemberSection>>,
    /// Raft election timing. By default, it adapts to the measured round-trip time, up to 500 ms.
    #[serde(default)]
    raft: RaftSection,
    #[serde(default)]
    limits: LimitsSection,
    #[serde(default)]
    snapshot: SnapshotSection,
    #[serde(default)]
    kube: KubeSection,
    #[serde(default)]
    console: ConsoleSection,
    backup: Option<BackupSection>,
    autopilot: Option<AutopilotSection>,
    tracing: Option<TracingSection>,
    security: Option<SecuritySection>,
    /// Allows listening on non-loopback addresses without TLS. Anyone who can reach the ports then controls the
    /// cluster. Default: false.
    #[serde(default)]
    insecure: bool,
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
struct AddressSection {
    /// The address for gRPC clients. Default: 127.0.0.1:7400.
    client: Option<Spanned<String>>,
    /// The address for other replicas. Default: 127.0.0.1:7401.
    peer: Option<Spanned<String>>,
    /// The address for health checks, metrics and the console. Default: 127.0.0.1:7402.
    http: Option<Spanned<String>>,
    /// The address for Kubernetes and JSON clients, or "off". If you omit this key and the default port is in use, the
    /// replica starts without these APIs. Default: 127.0.0.1:7403.
    kube: Option<Spanned<String>>,
    /// A second address for Kubernetes clients. The replica closes this port while it cannot reach a quorum. Valid only
    /// in `listen`.
    failover: Option<Spanned<String>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct MemberSection {
    /// The member's node ID. Required.
    node_id: Spanned<u64>,
    /// The member's advertised peer address. Required.
    peer: Spanned<String>,
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
struct LimitsSection {
    /// The minimum lease duration. Range: 100ms to 24h. Default: 1s.
    min_duration: Option<Spanned<DurationText>>,
    /// The maximum lease duration. At 24h, the Kubernetes API also accepts longer durations, up to 49 days.
    /// Range: 100ms to 24h. Default: 24h.
    max_duration: Option<Spanned<DurationText>>,
    /// The capacity of each of the two write queues: one for renewals and releases, and one for other writes. 100
    /// renewals count as one write. Range: 16 to 1000000. Default: 65536.
    queue: Option<Spanned<u64>>,
    /// The maximum number of leases in a namespace. After bootstrap, only `tenure cluster limits` changes it. Range: 1
    /// to 2^40. Default: 2000000.
    leases_per_namespace: Option<Spanned<u64>>,
    /// The maximum number of waiters for a lease. After bootstrap, only `tenure cluster limits` changes it. Range: 1
    /// to 10000. Default: 10000.
    waiters_per_lease: Option<Spanned<u64>>,
    /// The maximum number of connections to each client-facing port, subject to the open file limit. Range: 16
    /// to 60000. Default: one per 256 KiB of memory, from 10000 to 60000.
    connections: Option<Spanned<u64>>,
    /// The maximum number of connections from one address. Raise it if clients connect through NAT or a proxy. Range: 1
    /// to 1000000. Default: a quarter of the port's limit.
    connections_per_source: Option<Spanned<u64>>,
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
struct KubeSection {
    /// The holder that Kubernetes clients see on an expired lease. "keep" shows the last holder, and "clear" shows
    /// none. "auto" clears the holder only if the lease has an `acquireTime`, as election leases do. Default: "auto".
    expired_holder: Option<Spanned<String>>,
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
struct SnapshotSection {
    /// The amount of Raft log written between snapshots. This is roughly the most that a restart has to replay.
    /// Range: 64KiB or more. Default: 64MiB.
    log_bytes: Option<Spanned<ByteSizeText>>,
}

impl Settings {
    /// Reads and checks a file. A relative `data_dir` is resolved against the working directory, like every path on a
    /// command line.
    ///
    /// # Errors
    /// Returns a [`ConfigError`] if the file cannot be read, or if a setting in it is wrong.
    pub fn load(file: &Path) -> Result<Self, ConfigError> {
        let text = tenure_text::file::read(file).map_err(|error| ConfigError {
            file: file.to_owned(),
            line: None,
            key: String::new(),
            message: format!("cannot read the configuration: {error}"),
        })?;
        let mut settings = Self::parse(&text, file)?;
        settings.config.file =
            Some(super::ConfigFile { path: file.to_owned(), data_dir: settings.config.data_dir.clone() });
        Ok(settings)
    }

    /// Checks the text of a configuration file. `file` is only named in errors.
    ///
    /// # Errors
    /// See [`Settings::load`].
    pub fn parse(text: &str, file: &Path) -> Result<Self, ConfigError> {
        let source = Source { text, file };
        let document: Document = source.read()?;
        check(&source, document)
    }
}

fn check(source: &Source<'_>, mut document: Document) -> Result<Settings, ConfigError> {
    let node_id = *document.node_id.get_ref();
    source.within("node_id", &document.node_id, 1..=u64::MAX)?;
    if document.data_dir.get_ref().as_os_str().is_empty() {
        return Err(source.error_at(&document.data_dir, "data_dir", "must not be empty"));
    }
    let learner = document.learner.as_ref().filter(|learner| *learner.get_ref());
    if let Some(learner) = learner.filter(|_| document.bootstrap) {
        let message = "initial members must be voters: remove bootstrap = true, and add this replica with add-member \
             --learner-only";
        return Err(source.error_at(learner, "learner", message));
    }
    let mut listen = document.listen.unwrap_or_default();
    let failover = listen.failover.take().filter(|address| !is_off(address.get_ref()));
    let may_lack_kube = listen.kube.is_none() && failover.is_none();
    let mut listen = addresses(source, "listen", listen, &default_listen(), AddressUse::Bind)?;
    let mut advertise =
        addresses(source, "advertise", document.advertise.unwrap_or_default(), &listen, AddressUse::Connect)?;
    let initial_members = members(source, &document.members)?;
    if may_lack_kube && is_of_a_neighbour(&listen.kube, &advertise.peer, &initial_members) {
        listen.kube.clear();
        advertise.kube.clear();
    }
    if document.bootstrap && !initial_members.iter().any(|(id, _)| *id == node_id) {
        return Err(source.error_at(
            &document.node_id,
            "node_id",
            "no [[members]] section has this node_id; bootstrap = true needs a section for every initial member",
        ));
    }
    if let Some((_, peer)) = initial_members.iter().find(|(id, _)| *id == node_id)
        && *peer != advertise.peer
    {
        let message = format!(
            "[[members]] gives node {node_id} the peer address {peer}, but advertise.peer is {}; they must be the same",
            advertise.peer
        );
        return Err(source.error_at(&document.node_id, "node_id", message));
    }
    let server_identity = document.server_identity_duration.as_ref();
    let server_identity = source.duration(
        "server_identity_duration",
        server_identity,
        DEFAULT_SERVER_IDENTITY,
        SECOND..=SECOND * 3600,
    )?;
    let host_name = match document.host_name {
        Some(name) if name.get_ref().trim().is_empty() => {
            return Err(source.error_at(&name, "host_name", "must not be empty"));
        }
        name => name.map(Spanned::into_inner).unwrap_or_default(),
    };
    let failover = failover.map(|address| failover_port(source, address, &listen)).transpose()?;
    let front_proxy = document.security.as_mut().and_then(|section| section.front_proxy.take());
    let security = document.security.map_or(Ok(Security::default()), |section| section.check(source))?;
    let front_proxy = front_proxy.map(|section| section.check(source, security.client.is_some())).transpose()?;
    check_exposure(source, &listen, failover.as_deref(), &security, document.insecure)?;
    let is_exposed = security.client.is_none() && !document.insecure && !is_loopback(&listen.http);
    let console = document.console.check(source, is_exposed)?;
    Ok(Settings {
        config: Config {
            node_id,
            data_dir: document.data_dir.into_inner(),
            advertise,
            initial_members,
            bootstrap: document.bootstrap,
            raft: raft(source, &document.raft)?,
            limits: limits(source, &document.limits)?,
            snapshot_log_bytes: match &document.snapshot.log_bytes {
                None => DEFAULT_SNAPSHOT_LOG_BYTES,
                Some(bytes) if bytes.get_ref().0 < 64 << 10 => {
                    return Err(source.error_at(bytes, "snapshot.log_bytes", "must be at least 64KiB"));
                }
                Some(bytes) => bytes.get_ref().0,
            },
            history: document.history.unwrap_or(true),
            server_identity: document.server_identity.unwrap_or(true).then_some(server_identity),
            host_name,
            expired_holder: expired_holder(source, document.kube.expired_holder.as_ref())?,
            security,
            operations: operations::check(source, document.backup, document.autopilot, document.tracing, console)?,
            front_proxy: front_proxy.map(Arc::new),
            stays_learner: learner.is_some(),
            batch_renewals: document.batch_renewals.unwrap_or(true),
            standby_connections: document.standby_connections.unwrap_or(true),
            file: None,
        },
        listen,
        may_lack_kube,
        log: document.log,
        log_level: document.log_level.map(|level| operations::log_level(source, level)).transpose()?,
        failover,
        document: source.read()?,
    })
}

/// Checks the address of the failover port. Its number must be known, because the port is bound again and again.
fn failover_port(source: &Source<'_>, address: Spanned<String>, listen: &Addresses) -> Result<String, ConfigError> {
    let wrong = |message: String| source.error_at(&address, "listen.failover", message);
    check_address(address.get_ref(), AddressUse::Bind).map_err(wrong)?;
    if address.get_ref().ends_with(":0") {
        return Err(wrong("port 0 cannot be connected to; give a port, such as 7404".to_owned()));
    }
    if listen.kube.is_empty() {
        return Err(wrong("is a second port for Kubernetes clients, so listen.kube must not be off".to_owned()));
    }
    Ok(address.into_inner())
}

fn default_listen() -> Addresses {
    let at = |port| format!("127.0.0.1:{port}");
    Addresses { client: at(7400), peer: at(7401), http: at(7402), kube: at(7403) }
}

/// Tells whether another member on this machine has the port of an address. It could not start if this replica took the
/// port first.
fn is_of_a_neighbour(address: &str, own_peer: &str, members: &[(u64, String)]) -> bool {
    let (Some((_, port)), Some((own_host, _))) = (address.rsplit_once(':'), own_peer.rsplit_once(':')) else {
        return false;
    };
    members.iter().any(|(_, peer)| {
        let is_here = |host| host == own_host || is_loopback(peer);
        peer != own_peer && peer.rsplit_once(':').is_some_and(|(host, its)| its == port && is_here(host))
    })
}

fn expired_holder(source: &Source<'_>, given: Option<&Spanned<String>>) -> Result<ExpiredHolder, ConfigError> {
    let Some(given) = given else { return Ok(ExpiredHolder::default()) };
    match given.get_ref().as_str() {
        "auto" => Ok(ExpiredHolder::Auto),
        "keep" => Ok(ExpiredHolder::Keep),
        "clear" => Ok(ExpiredHolder::Clear),
        _ => Err(source.error_at(given, "kube.expired_holder", "must be \"auto\", \"keep\" or \"clear\"")),
    }
}

/// The use of an address. An address to bind may stand for every interface; one to connect to must name a host.
#[derive(Clone, Copy, PartialEq, Eq)]
enum AddressUse {
    Bind,
    Connect,
}

fn addresses(
    source: &Source<'_>,
    section: &str,
    given: AddressSection,
    default: &Addresses,
    purpose: AddressUse,
) -> Result<Addresses, ConfigError> {
    if let Some(address) = &given.failover {
        return Err(source.error_at(address, &format!("{section}.failover"), "belongs in the section [listen]"));
    }
    let pick = |key: &str, given: Option<Spanned<String>>, default: &str| match given {
        Some(addr) => match check_address(addr.get_ref(), purpose) {
            Ok(()) => Ok(addr.into_inner()),
            Err(message) => Err(source.error_at(&addr, &format!("{section}.{key}"), message)),
        },
        None => match check_address(default, purpose) {
            Ok(()) => Ok(default.to_owned()),
            Err(message) => Err(source.error_for_file(
                &format!("{section}.{key}"),
                format!("must be set, because listen.{key} cannot serve as its default: {message}"),
            )),
        },
    };
    // What does not listen cannot be advertised either.
    let is_off = default.kube.is_empty() || given.kube.as_ref().is_some_and(|addr| is_off(addr.get_ref()));
    Ok(Addresses {
        client: pick("client", given.client, &default.client)?,
        peer: pick("peer", given.peer, &default.peer)?,
        http: pick("http", given.http, &default.http)?,
        kube: if is_off { String::new() } else { pick("kube", given.kube, &default.kube)? },
    })
}

/// Tells whether the address of the port for Kubernetes clients says that there is to be none.
fn is_off(address: &str) -> bool {
    address.is_empty() || address == "off"
}

fn check_address(addr: &str, purpose: AddressUse) -> Result<(), String> {
    let Some((host, port)) = addr.rsplit_once(':') else {
        return Err(format!("\"{addr}\" is not host:port"));
    };
    let bare = host.strip_prefix('[').and_then(|host| host.strip_suffix(']'));
    if host.is_empty() || host.contains(char::is_whitespace) || (host.contains(':') && bare.is_none()) {
        return Err(format!("\"{addr}\" is not host:port"));
    }
    let Ok(port) = port.parse::<u16>() else {
        return Err(format!("\"{port}\" is not a port (1 to 65535)"));
    };
    if purpose == AddressUse::Connect {
        if port == 0 {
            return Err("port 0 cannot be connected to; give the port at which others reach this replica".into());
        }
        if bare.unwrap_or(host).parse::<std::net::IpAddr>().is_ok_and(|ip| ip.is_unspecified()) {
            return Err(format!(
                "{host} stands for every interface of this machine; give the address at which others reach it"
            ));
        }
    }
    Ok(())
}

fn members(source: &Source<'_>, sections: &[Spanned<MemberSection>]) -> Result<Vec<(u64, String)>, ConfigError> {
    let (mut ids, mut peers) = (BTreeSet::new(), BTreeSet::new());
    let mut members = Vec::with_capacity(sections.len());
    for member in sections.iter().map(Spanned::get_ref) {
        source.within("members.node_id", &member.node_id, 1..=u64::MAX)?;
        check_address(member.peer.get_ref(), AddressUse::Connect)
            .map_err(|message| source.error_at(&member.peer, "members.peer", message))?;
        if !ids.insert(*member.node_id.get_ref()) {
            return Err(source.error_at(
                &member.node_id,
                "members.node_id",
                format!("two members have the node id {}", member.node_id.get_ref()),
            ));
        }
        if !peers.insert(member.peer.get_ref().clone()) {
            return Err(source.error_at(
                &member.peer,
                "members.peer",
                format!("two members have the peer address {}", member.peer.get_ref()),
            ));
        }
        members.push((*member.node_id.get_ref(), member.peer.get_ref().clone()));
    }
    Ok(members)
}

fn limits(source: &Source<'_>, section: &LimitsSection) -> Result<ServiceLimits, ConfigError> {
    let default = ServiceLimits::default();
    let day = Duration::from_secs(24 * 3600);
    let shortest = Duration::from_millis(100);
    let min_duration =
        source.duration("limits.min_duration", section.min_duration.as_ref(), default.min_duration, shortest..=day)?;
    let max_duration =
        source.duration("limits.max_duration", section.max_duration.as_ref(), default.max_duration, shortest..=day)?;
    if min_duration > max_duration {
        let message = format!("min_duration ({min_duration:?}) must not exceed max_duration ({max_duration:?})");
        let at = section.min_duration.as_ref().or(section.max_duration.as_ref());
        return Err(at.map_or_else(
            || source.error_for_file("limits", message.clone()),
            |at| source.error_at(at, "limits.min_duration", message.clone()),
        ));
    }
    let number = |key, given: Option<&Spanned<u64>>, default: u64, range: RangeInclusive<u64>| match given {
        None => Ok(default),
        Some(value) => source.within(key, value, range).map(|()| *value.get_ref()),
    };
    let queue = number("limits.queue", section.queue.as_ref(), default.queue as u64, 16..=1_000_000)?;
    let waiters = number(
        "limits.waiters_per_lease",
        section.waiters_per_lease.as_ref(),
        default.waiters_per_lease.into(),
        1..=ServiceLimits::MAX_WAITERS_PER_LEASE,
    )?;
    if let Some(most) = &section.connections {
        source.within("limits.connections", most, 16..=super::MAX_CONNECTIONS)?;
    }
    if let Some(most) = &section.connections_per_source {
        source.within("limits.connections_per_source", most, 1..=1_000_000)?;
    }
    Ok(ServiceLimits {
        min_duration,
        max_duration,
        queue: usize::try_from(queue).expect("at most a million"),
        leases_per_namespace: number(
            "limits.leases_per_namespace",
            section.leases_per_namespace.as_ref(),
            default.leases_per_namespace,
            1..=ServiceLimits::MAX_LEASES_PER_NAMESPACE,
        )?,
        waiters_per_lease: u32::try_from(waiters).expect("at most ten thousand"),
        connections: section.connections.as_ref().map(|most| *most.get_ref()),
        connections_per_source: section
            .connections_per_source
            .as_ref()
            .map(|most| usize::try_from(*most.get_ref()).expect("at most a million")),
        watch_queue: default.watch_queue,
    })
}

#[cfg(test)]
mod tests;
