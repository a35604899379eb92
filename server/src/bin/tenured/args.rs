//! The command line of `tenured`, and the logging that its commands start.

use std::{
    io::{self, IsTerminal as _},
    path::PathBuf,
    str::FromStr,
    time::Duration,
};

use anyhow::Context as _;
use clap::{Parser, Subcommand};
use tenure_server::{
    config::LogFormat,
    log_level::{self, LogLevel},
    log_queue,
    recovery::Quarantine,
};
use tracing_subscriber::{EnvFilter, fmt, layer::SubscriberExt as _, util::SubscriberInitExt as _};

use super::log_lines::{ByLevel, EscapedFields, EscapedJson};

/// Run the Tenure server, a lease service replicated with Raft.
///
/// To try it out, run `tenured dev`. For production, run one `tenured serve` on each machine.
#[derive(Debug, Parser)]
#[command(name = "tenured", version = tenure_text::version::printed(), about, arg_required_else_help = true)]
#[command(after_help = "Example:\n  tenured dev")]
pub(crate) struct Args {
    #[command(subcommand)]
    pub(crate) command: Command,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Run a three-replica development cluster in one process, on loopback.
    #[command(after_help = "Examples:\n  tenured dev --secure\n  tenured dev --base-port 0 --temporary --json")]
    Dev(Dev),
    /// Run one replica from a configuration file.
    #[command(after_help = "Example:\n  tenured serve --config /etc/tenure/tenured.toml")]
    Serve(Serve),
    /// Verify a stopped replica's data directory, or a backup, without modifying it.
    ///
    /// Checks the identity, log, snapshots and history. Exits with 0 if all are intact, 1 if any is damaged, and 2 if
    /// the directory contains no replica data or is in use.
    #[command(after_help = "Example:\n  tenured check --backup prod.backup")]
    Check {
        /// Data directory to verify.
        #[arg(long, value_name = "DIR", required_unless_present = "backup")]
        data_dir: Option<PathBuf>,
        /// Backup file or `s3://BUCKET/KEY` to verify and summarise. A folder stands for its newest scheduled backup.
        #[arg(long, value_name = "FILE", conflicts_with = "data_dir")]
        backup: Option<PathBuf>,
    },
    /// Validate a configuration file, including its certificates and policy, without starting a replica.
    #[command(after_help = "Example:\n  tenured check-config --config /etc/tenure/tenured.toml")]
    CheckConfig {
        /// TOML configuration file to validate.
        #[arg(long, value_name = "FILE")]
        config: PathBuf,
    },
    /// Restore a backup into an empty data directory, to bootstrap a new cluster.
    ///
    /// First stop all replicas of the old cluster. Run this command for one or more members, and give the other members
    /// empty data directories. Then start every member in `[[members]]`, and run `tenure cluster init`.
    #[command(after_help = "Example:\n  tenured restore prod.backup --config /etc/tenure/tenured.toml")]
    Restore(Restore),
    /// Form a new cluster from the surviving members after a permanent loss of quorum.
    ///
    /// Stop the surviving replicas and review the output of --preview. Then run this command for each survivor, and
    /// restart them.
    #[command(after_help = "Example:\n  tenured recover --config /etc/tenure/tenured.toml --preview")]
    Recover(Recover),
    /// Manage a private CA, and issue member, server and user certificates.
    #[command(subcommand)]
    #[command(after_help = "Example:\n  tenured cert init")]
    Cert(CertCommand),
    /// Create a bearer token for a client that has no certificate.
    #[command(after_help = "Example:\n  tenured token ci --group builders --out ci.token")]
    Token(Token),
    /// Check whether a policy allows an action, and through which role. Exits with 0 if allowed, and 1 if denied.
    #[command(after_help = "Example:\n  tenured check-policy --config tenured.toml --as user:alice get nodes/node-1")]
    CheckPolicy(CheckPolicy),
    /// Store and print the entries of a Kubernetes config map. The Helm chart records its bootstrap with this command.
    #[command(hide = true)]
    #[command(after_help = "Example:\n  tenured marker tenure-bootstrap cluster=unknown")]
    Marker {
        /// Name of the config map, in the pod's namespace.
        name: String,
        /// Entries to store.
        #[arg(value_name = "KEY=VALUE")]
        entries: Vec<String>,
    },
    /// Print the version, as --version does.
    #[command(hide = true)]
    Version,
    /// Check whether a running replica is ready to serve clients. Exits with 1 if it is not.
    ///
    /// Use this for health checks in containers without curl.
    #[command(after_help = "Example:\n  tenured health --addr tenure-1:7402")]
    Health {
        /// HTTP address of the replica.
        #[arg(long, value_name = "HOST:PORT", default_value = "127.0.0.1:7402")]
        addr: String,
        /// Maximum time to wait, such as 500ms or 2s.
        #[arg(long, value_name = "DURATION", default_value = "2s")]
        timeout: Timeout,
    },
}

#[derive(Debug, Subcommand)]
pub(crate) enum CertCommand {
    #[command(flatten)]
    Files(Cert),
    /// Store a CA and certificates in Kubernetes Secrets. The Helm chart runs this command in a pod.
    ///
    /// Writes the Secrets PREFIX-tls-ca, PREFIX-tls-members and PREFIX-user-USER in the pod's namespace. Existing
    /// certificates are kept, but member certificates are reissued when their host names change.
    #[command(after_help = "Example:\n  tenured cert secrets --prefix tenure --cluster prod --members 3 --user admin")]
    Secrets(CertSecrets),
}

#[derive(Debug, clap::Args)]
pub(crate) struct CertSecrets {
    /// Prefix of the Secret names.
    #[arg(long)]
    pub(crate) prefix: String,
    /// Cluster name, which must match `security.cluster` in the configuration.
    #[arg(long, value_name = "NAME")]
    pub(crate) cluster: String,
    /// Host name or IP address for the member certificates (repeatable). {id} is replaced by the node ID.
    #[arg(long = "name", value_name = "HOST")]
    pub(crate) names: Vec<String>,
    /// Number of members. Their node IDs start at 1.
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u64).range(1..=100))]
    pub(crate) members: u64,
    /// User who gets a client certificate (repeatable).
    #[arg(long = "user", value_name = "USER")]
    pub(crate) users: Vec<String>,
    /// Certificate validity in days.
    #[arg(long, value_name = "DAYS", default_value_t = 3650, value_parser = clap::value_parser!(u32).range(1..=3650))]
    pub(crate) days: u32,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Cert {
    /// Create a CA: a signing key, its certificate and an empty revocation list.
    #[command(after_help = "Example:\n  tenured cert init --dir tenure-ca")]
    Init {
        /// Directory in which to store the CA.
        #[arg(long, value_name = "DIR", default_value = "./tenure-ca")]
        dir: PathBuf,
    },
    /// Issue certificates for cluster members. Each certificate covers all of a member's ports.
    #[command(after_help = "Example:\n  tenured cert member --cluster prod --name 'tenure-{id}' 1 2 3")]
    Member {
        #[command(flatten)]
        signing: Signing,
        /// Cluster name, which must match `security.cluster` in the configuration.
        #[arg(long, value_name = "NAME")]
        cluster: String,
        /// Host name or IP address that clients use to reach the member (repeatable). {id} is replaced by the node ID.
        /// localhost, 127.0.0.1 and ::1 are always included.
        #[arg(long = "name", value_name = "HOST")]
        names: Vec<String>,
        /// Node IDs of the members.
        #[arg(required = true, value_name = "NODE-ID")]
        node_ids: Vec<u64>,
    },
    /// Issue a server certificate to use on the client ports instead of the member certificate.
    #[command(after_help = "Example:\n  tenured cert server tenure.example.com")]
    Server {
        #[command(flatten)]
        signing: Signing,
        /// Host names and IP addresses that clients use to reach the server.
        #[arg(required = true, value_name = "HOST")]
        names: Vec<String>,
    },
    /// Issue client certificates for users.
    #[command(after_help = "Example:\n  tenured cert user --cluster prod alice")]
    User {
        #[command(flatten)]
        signing: Signing,
        /// Cluster name.
        #[arg(long, value_name = "NAME")]
        cluster: String,
        /// User names, as they appear after `user:` in the policy.
        #[arg(required = true, value_name = "USER")]
        users: Vec<String>,
    },
    /// Revoke certificates by adding them to the CA's revocation list, DIR/ca.crl.
    ///
    /// The earlier certificates of the same owner are revoked too. Replicas that get the new list reject the
    /// certificates and close connections that use them. Without arguments, the list gets no new entries.
    #[command(after_help = "Example:\n  tenured cert revoke --user alice")]
    Revoke(Revoke),
}

#[derive(Debug, clap::Args)]
pub(crate) struct Revoke {
    /// CA directory.
    #[arg(long, value_name = "DIR", default_value = "./tenure-ca")]
    pub(crate) dir: PathBuf,
    /// Certificate files, such as tenure-ca/member-1.pem.
    #[arg(value_name = "FILE")]
    pub(crate) certificates: Vec<PathBuf>,
    /// Revoke every certificate that the CA has issued to this user (repeatable).
    #[arg(long = "user", value_name = "USER")]
    pub(crate) users: Vec<String>,
    /// Take back the revocation of exactly the certificates in the files.
    #[arg(long, requires = "certificates", conflicts_with = "users")]
    pub(crate) undo: bool,
}

#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Signing {
    /// CA directory, where the new files are also written.
    #[arg(long, value_name = "DIR", default_value = "./tenure-ca")]
    pub(crate) dir: PathBuf,
    /// Certificate validity in days.
    #[arg(long, value_name = "DAYS", default_value_t = 90, value_parser = clap::value_parser!(u32).range(1..=3650))]
    pub(crate) days: u32,
}

#[derive(Debug, clap::Args)]
pub(crate) struct Token {
    /// User name, as it appears after `user:` in the policy.
    pub(crate) user: String,
    /// Group that the user belongs to (repeatable).
    #[arg(long = "group", value_name = "GROUP")]
    pub(crate) groups: Vec<String>,
    /// Write the token to this file with mode 0600, instead of printing it.
    #[arg(long, value_name = "FILE")]
    pub(crate) out: Option<PathBuf>,
    /// Token validity in days.
    #[arg(long, value_name = "DAYS", default_value_t = 90, value_parser = clap::value_parser!(u32).range(1..=3650))]
    pub(crate) days: u32,
}

#[derive(Debug, clap::Args)]
pub(crate) struct CheckPolicy {
    /// Configuration file that specifies the policy.
    #[arg(long, value_name = "FILE")]
    pub(crate) config: PathBuf,
    /// User and groups to check, such as user:alice,group:nodes.
    #[arg(long = "as", required = true, value_name = "user:NAME,...", value_delimiter = ',')]
    pub(crate) who: Vec<String>,
    /// Holder name to check. If omitted, an allowed name is assumed.
    #[arg(long)]
    pub(crate) holder: Option<String>,
    /// Action to check: acquire, get, list, watch, history, put, delete, revoke, status, members, metrics, reflection,
    /// backup or configure.
    pub(crate) verb: String,
    /// Lease to check, as NAMESPACE/NAME. Use NAMESPACE/* for a whole namespace, or omit it for all leases.
    pub(crate) lease: Option<String>,
}

#[derive(Debug, clap::Args)]
pub(crate) struct Restore {
    /// Backup file or `s3://BUCKET/KEY`. A folder stands for its newest scheduled backup.
    pub(crate) file: PathBuf,
    /// Data directory to restore into.
    #[arg(long, value_name = "DIR", required_unless_present_any = ["config", "preview"])]
    pub(crate) data_dir: Option<PathBuf>,
    /// Restore into the data directory specified in this configuration file.
    #[arg(long, value_name = "FILE")]
    pub(crate) config: Option<PathBuf>,
    /// Check the backup and --quarantine without changing anything. Exits with 1 if a restore would reject them.
    #[arg(long)]
    pub(crate) preview: bool,
    #[command(flatten)]
    pub(crate) quarantine: QuarantineChoice,
}

#[derive(Debug, clap::Args)]
pub(crate) struct Recover {
    /// Data directory to recover. Repeat the option for other members on this machine.
    #[arg(long = "data-dir", value_name = "DIR", required_unless_present = "config", num_args = 1..)]
    pub(crate) data_dirs: Vec<PathBuf>,
    /// Configuration file of the replica. It gives the default data directory, and its `[[members]]` list gives the
    /// addresses of survivors that joined while this replica was down.
    #[arg(long, value_name = "FILE")]
    pub(crate) config: Option<PathBuf>,
    /// Show each directory's log position and what may be lost, without changing anything.
    #[arg(long)]
    pub(crate) preview: bool,
    /// Members of the new cluster, such as 1,4. Defaults to the members whose directories you specify.
    #[arg(long, value_name = "NODE-ID,...", value_delimiter = ',')]
    pub(crate) survivors: Vec<u64>,
    #[command(flatten)]
    pub(crate) quarantine: QuarantineChoice,
}

#[derive(Debug, clap::Args)]
pub(crate) struct QuarantineChoice {
    /// How long the new cluster grants nothing. `full` is the longest duration that the old cluster has granted, and is
    /// the default if that is at most a minute. Otherwise this option is required. A shorter time is safe only if no
    /// client of the old cluster relies on a lease after it.
    #[arg(long, value_name = "full|DURATION")]
    quarantine: Option<Quarantine>,
    /// The same as --quarantine 0.
    #[arg(long, conflicts_with = "quarantine")]
    no_quarantine: bool,
}

impl QuarantineChoice {
    pub(crate) fn chosen(&self) -> Option<Quarantine> {
        self.quarantine.or(self.no_quarantine.then_some(Quarantine::Millis(0)))
    }
}

#[derive(Debug, clap::Args)]
pub(crate) struct Dev {
    /// Data directory for the three replicas. The data persists across restarts.
    #[arg(long, value_name = "DIR", default_value = "./tenure-data")]
    pub(crate) data_dir: PathBuf,
    /// Client port of replica 1. The next three ports serve peers, HTTP (health checks and metrics) and the Kubernetes
    /// API. Replicas 2 and 3 use ports 10 and 20 higher. Use 0 to pick free ports.
    #[arg(long, value_name = "PORT", default_value_t = 7400, value_parser = clap::value_parser!(u16).range(0..=65_512))]
    pub(crate) base_port: u16,
    /// Enable mTLS: create certificates in the data directory, and print the client flags for them.
    #[arg(long)]
    pub(crate) secure: bool,
    /// Store the data in a temporary directory that is removed on exit.
    #[arg(long, conflicts_with = "data_dir")]
    pub(crate) temporary: bool,
    /// Number of replicas, from 1 to 3. A single replica starts fastest. Requires --temporary, because a data directory
    /// stores the cluster membership.
    #[arg(long, value_name = "COUNT", default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..=3))]
    #[arg(requires = "temporary", conflicts_with = "data_dir")]
    pub(crate) replicas: u16,
    /// When the cluster is ready, print its endpoints as one line of JSON instead of the banner.
    #[arg(long)]
    pub(crate) json: bool,
    /// Stop when the parent process exits, or on SIGHUP.
    #[arg(long)]
    pub(crate) exit_with_parent: bool,
    #[command(flatten)]
    pub(crate) logging: Logging,
}

#[derive(Debug, clap::Args)]
pub(crate) struct Serve {
    /// TOML configuration file. See cluster-configs/ for examples.
    #[arg(long, value_name = "FILE")]
    pub(crate) config: PathBuf,
    /// Data directory. Overrides `data_dir` in the configuration.
    #[arg(long, value_name = "DIR")]
    pub(crate) data_dir: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) logging: Logging,
}

#[derive(Debug, clap::Args)]
pub(crate) struct Logging {
    /// Minimum log level: error, warn, info, debug or trace. Also accepts directives such as
    /// "info,tenure_server::write=debug"; a module without a level logs everything. Defaults to RUST_LOG, then
    /// `log_level` in the configuration, then info.
    #[arg(long, global = true, value_name = "LEVEL")]
    pub(crate) log_level: Option<String>,
    /// Log format. Defaults to `log` in the configuration, then text.
    #[arg(long, global = true, value_name = "FORMAT")]
    pub(crate) log: Option<LogFormat>,
}

impl Logging {
    /// Returns the filter for log lines. `configured` is the level in the configuration file.
    pub(crate) fn filter(&self, configured: Option<&str>) -> anyhow::Result<EnvFilter> {
        let filter = match (self.log_level.as_deref(), std::env::var("RUST_LOG")) {
            (None, Ok(directives)) if !directives.is_empty() => {
                EnvFilter::builder().parse(directives).map_err(|error| error.to_string())
            }
            (flag, _) => log_level::parse(flag.or(configured).unwrap_or("info")),
        };
        filter.map_err(anyhow::Error::msg).context("cannot parse the log level (--log-level or RUST_LOG)")
    }

    /// Starts logging to standard error. The arguments are the settings in the configuration file.
    pub(crate) fn start(&self, format: LogFormat, level: Option<&str>) -> anyhow::Result<LogLevel> {
        let (log_level, filter) = LogLevel::new(self.filter(level)?);
        let filtered = tracing_subscriber::registry().with(filter);
        match self.log.unwrap_or(format) {
            LogFormat::Text => {
                let lines = fmt::layer().fmt_fields(EscapedFields).with_writer(ByLevel(std::convert::identity));
                filtered.with(lines.with_ansi(io::stderr().is_terminal()).with_target(false)).init();
            }
            LogFormat::Json => {
                let lines = fmt::layer().with_writer(ByLevel(EscapedJson));
                filtered.with(lines.json().flatten_event(true).with_span_list(false)).init();
            }
        }
        std::panic::set_hook(Box::new(|panic| {
            let (thread, backtrace) = (std::thread::current(), std::backtrace::Backtrace::capture());
            log_queue::finish_with(&format!("thread '{}' {panic}\n{backtrace}\n", thread.name().unwrap_or_default()));
        }));
        Ok(log_level)
    }
}

/// A timeout on the command line.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Timeout(Duration);

impl From<Timeout> for Duration {
    fn from(timeout: Timeout) -> Self {
        timeout.0
    }
}

impl FromStr for Timeout {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        tenure_server::config::duration(text)
            .filter(|timeout| !timeout.is_zero())
            .map(Self)
            .ok_or_else(|| "it must be a duration above 0, such as 500ms or 2s".into())
    }
}
