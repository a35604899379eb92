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
    log_queue::{self, QueuedStderr},
};
use tracing_subscriber::{EnvFilter, fmt, layer::SubscriberExt as _, util::SubscriberInitExt as _};

use super::log_lines::{EscapedFields, EscapedJson};

/// Run replicas of Tenure, a service that grants leases and replicates them with Raft.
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
    /// Run a cluster of three replicas in this process, on loopback, for development.
    #[command(after_help = "Examples:\n  tenured dev --secure\n  tenured dev --base-port 0 --temporary --json")]
    Dev(Dev),
    /// Run one replica with the settings of a configuration file.
    #[command(after_help = "Example:\n  tenured serve --config /etc/tenure/tenured.toml")]
    Serve(Serve),
    /// Verify a data directory that no replica is using, or a backup, and change nothing in it.
    ///
    /// It verifies the identity, the log, the snapshots and the history. The exit code is 0 if all of them are sound, 1
    /// if one is damaged, and 2 if there is nothing to verify: no replica has kept data there, or one is running on it.
    #[command(after_help = "Example:\n  tenured check --backup prod.backup")]
    Check {
        /// Verify this directory.
        #[arg(long, value_name = "DIR", required_unless_present = "backup")]
        data_dir: Option<PathBuf>,
        /// Verify this backup, and say what it has.
        #[arg(long, value_name = "FILE", conflicts_with = "data_dir")]
        backup: Option<PathBuf>,
    },
    /// Verify a configuration, with the certificates and the policy that it names, and start nothing.
    #[command(after_help = "Example:\n  tenured check-config --config /etc/tenure/tenured.toml")]
    CheckConfig {
        /// Verify this TOML file.
        #[arg(long, value_name = "FILE")]
        config: PathBuf,
    },
    /// Prepare an empty data directory, so that its replica founds a new cluster with the leases of a backup.
    ///
    /// Stop all replicas of the old cluster first. Run this for one member, or for several, and then start all members
    /// of `[[members]]` with `bootstrap = true`. The others need empty data directories.
    #[command(after_help = "Example:\n  tenured restore prod.backup --config /etc/tenure/tenured.toml")]
    Restore(Restore),
    /// Make a new cluster of the members that are left, when a majority is lost for good.
    ///
    /// Stop the replicas that are left, look at the preview, run this for each of them, and start them again.
    #[command(after_help = "Example:\n  tenured recover --data-dir /var/lib/tenure/data --preview")]
    Recover(Recover),
    /// Make certificates for members, servers and users, with an authority of your own in a directory.
    #[command(subcommand)]
    #[command(after_help = "Example:\n  tenured cert init")]
    Cert(Cert),
    /// Make a token for a program that has no certificate.
    #[command(after_help = "Example:\n  tenured token ci --group builders > ci.token")]
    Token(Token),
    /// Tell whether a policy allows something, and by which role. The exit code is 0 if it does, and 1 if not.
    #[command(after_help = "Example:\n  tenured check-policy --config tenured.toml --as user:alice get nodes/node-1")]
    CheckPolicy(CheckPolicy),
    /// Print the version, as --version does.
    #[command(hide = true)]
    Version,
    /// Ask a running replica whether it is ready to serve clients, and exit with 1 if it is not.
    ///
    /// This is for health checks of containers that have no curl.
    #[command(after_help = "Example:\n  tenured health --addr tenure-1:7402")]
    Health {
        /// Ask the replica at this HTTP address.
        #[arg(long, value_name = "HOST:PORT", default_value = "127.0.0.1:7402")]
        addr: String,
        /// Give up after this time, such as 500ms or 2s.
        #[arg(long, value_name = "DURATION", default_value = "2s")]
        timeout: Timeout,
    },
}

#[derive(Debug, Subcommand)]
pub(crate) enum Cert {
    /// Make an authority: a key that signs certificates, and the certificate by which others recognise them.
    #[command(after_help = "Example:\n  tenured cert init --dir tenure-ca")]
    Init {
        /// Keep the authority in this directory.
        #[arg(long, value_name = "DIR", default_value = "./tenure-ca")]
        dir: PathBuf,
    },
    /// Make certificates for members of a cluster. One file serves all ports of a member.
    #[command(after_help = "Example:\n  tenured cert member --cluster prod --name 'tenure-{id}' 1 2 3")]
    Member {
        #[command(flatten)]
        signing: Signing,
        /// Make them for the cluster of this name, which is also `security.cluster` in the configuration.
        #[arg(long, value_name = "NAME")]
        cluster: String,
        /// Add a host name or IP address by which clients reach the member; {id} stands for its node id. localhost,
        /// 127.0.0.1 and ::1 are always there. Repeat it for several.
        #[arg(long = "name", value_name = "HOST")]
        names: Vec<String>,
        /// The node ids of the members.
        #[arg(required = true, value_name = "NODE-ID")]
        node_ids: Vec<u64>,
    },
    /// Make a certificate for the ports that clients use, if it is not to be that of the member.
    #[command(after_help = "Example:\n  tenured cert server tenure.example.com")]
    Server {
        #[command(flatten)]
        signing: Signing,
        /// The host names and IP addresses by which clients reach the server.
        #[arg(required = true, value_name = "HOST")]
        names: Vec<String>,
    },
    /// Make certificates for users.
    #[command(after_help = "Example:\n  tenured cert user --cluster prod alice")]
    User {
        #[command(flatten)]
        signing: Signing,
        /// Make them for the cluster of this name.
        #[arg(long, value_name = "NAME")]
        cluster: String,
        /// The names of the users, as the policy has them after `user:`.
        #[arg(required = true, value_name = "USER")]
        users: Vec<String>,
    },
    /// Revoke certificates: add them to the authority's revocation list, DIR/ca.crl.
    ///
    /// Replicas whose configuration names the list (`security.crl`) then refuse these certificates, and end their
    /// connections. Without a certificate, the command makes a list that revokes no more than before.
    #[command(after_help = "Example:\n  tenured cert revoke tenure-ca/user-alice.pem")]
    Revoke {
        /// Use the authority in this directory.
        #[arg(long, value_name = "DIR", default_value = "./tenure-ca")]
        dir: PathBuf,
        /// The files with the certificates, for example tenure-ca/user-alice.pem.
        #[arg(value_name = "FILE")]
        certificates: Vec<PathBuf>,
    },
}

#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Signing {
    /// Sign with the authority in this directory, and write the files there.
    #[arg(long, value_name = "DIR", default_value = "./tenure-ca")]
    pub(crate) dir: PathBuf,
    /// Make certificates that are valid for this number of days.
    #[arg(long, value_name = "DAYS", default_value_t = 90, value_parser = clap::value_parser!(u32).range(1..=3650))]
    pub(crate) days: u32,
}

#[derive(Debug, clap::Args)]
pub(crate) struct Token {
    /// The name of the user, as the policy has it after `user:`.
    pub(crate) user: String,
    /// Make the user a member of this group. Repeat it for several.
    #[arg(long = "group", value_name = "GROUP")]
    pub(crate) groups: Vec<String>,
    /// Make a token that is valid for this number of days.
    #[arg(long, value_name = "DAYS", default_value_t = 90, value_parser = clap::value_parser!(u32).range(1..=3650))]
    pub(crate) days: u32,
}

#[derive(Debug, clap::Args)]
pub(crate) struct CheckPolicy {
    /// Read the policy that this configuration names.
    #[arg(long, value_name = "FILE")]
    pub(crate) config: PathBuf,
    /// Decide for this user and these groups, for example user:alice,group:nodes.
    #[arg(long = "as", required = true, value_name = "user:NAME,...", value_delimiter = ',')]
    pub(crate) who: Vec<String>,
    /// Decide for this holder name. Without it, one that is allowed is assumed.
    #[arg(long)]
    pub(crate) holder: Option<String>,
    /// The verb: acquire, get, list, watch, history, put, delete, revoke, status, members, metrics, reflection,
    /// backup or configure.
    pub(crate) verb: String,
    /// The lease, as NAMESPACE/NAME. NAMESPACE/* stands for every lease of a namespace, and nothing for all.
    pub(crate) lease: Option<String>,
}

#[derive(Debug, clap::Args)]
pub(crate) struct Restore {
    /// The backup, from `tenure cluster backup` or from the schedule.
    pub(crate) file: PathBuf,
    /// Prepare this directory.
    #[arg(long, value_name = "DIR", required_unless_present = "config")]
    pub(crate) data_dir: Option<PathBuf>,
    /// Prepare the data directory that this configuration names.
    #[arg(long, value_name = "FILE")]
    pub(crate) config: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) quarantine: Quarantine,
}

#[derive(Debug, clap::Args)]
pub(crate) struct Recover {
    /// Recover this data directory. Repeat it for those of other members, if they are on this machine.
    #[arg(long = "data-dir", value_name = "DIR", required = true, num_args = 1..)]
    pub(crate) data_dirs: Vec<PathBuf>,
    /// Show how far each directory is and what may be missing, and change nothing.
    #[arg(long)]
    pub(crate) preview: bool,
    /// Make the cluster of these members, for example 1,4. The default is the members whose directories are given.
    #[arg(long, value_name = "NODE-ID,...", value_delimiter = ',')]
    pub(crate) survivors: Vec<u64>,
    #[command(flatten)]
    pub(crate) quarantine: Quarantine,
}

#[derive(Debug, clap::Args)]
pub(crate) struct Quarantine {
    /// Free the leases that were held at once, and not after their full duration. This is safe only if no holder of the
    /// old cluster still relies on a lease.
    #[arg(long)]
    pub(crate) no_quarantine: bool,
}

#[derive(Debug, clap::Args)]
pub(crate) struct Dev {
    /// Keep the data of the three replicas in this directory; a later start continues with it.
    #[arg(long, value_name = "DIR", default_value = "./tenure-data")]
    pub(crate) data_dir: PathBuf,
    /// Serve the clients of replica 1 on this port, its peers on the next one, health checks and metrics on the one
    /// after that, and Kubernetes clients on the fourth. The ports of replicas 2 and 3 are 10 and 20 higher. With 0,
    /// every port is a free one.
    #[arg(long, value_name = "PORT", default_value_t = 7400, value_parser = clap::value_parser!(u16).range(0..=65_512))]
    pub(crate) base_port: u16,
    /// Authenticate clients: make certificates in the data directory, and print the flags that use them.
    #[arg(long)]
    pub(crate) secure: bool,
    /// Keep the data in a new temporary directory, and remove it on exit.
    #[arg(long, conflicts_with = "data_dir")]
    pub(crate) temporary: bool,
    /// Run this many replicas, from 1 to 3. One starts fastest. Needs --temporary, because a data directory keeps its
    /// members.
    #[arg(long, value_name = "COUNT", default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..=3))]
    #[arg(requires = "temporary", conflicts_with = "data_dir")]
    pub(crate) replicas: u16,
    /// When the cluster is ready, print its endpoints as one line of JSON instead of the banner.
    #[arg(long)]
    pub(crate) json: bool,
    /// Stop when the parent process exits, or at SIGHUP.
    #[arg(long)]
    pub(crate) exit_with_parent: bool,
    #[command(flatten)]
    pub(crate) logging: Logging,
}

#[derive(Debug, clap::Args)]
pub(crate) struct Serve {
    /// Read the settings from this TOML file; cluster-configs/ has examples.
    #[arg(long, value_name = "FILE")]
    pub(crate) config: PathBuf,
    /// Keep the data in this directory, and ignore `data_dir` of the configuration.
    #[arg(long, value_name = "DIR")]
    pub(crate) data_dir: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) logging: Logging,
}

#[derive(Debug, clap::Args)]
pub(crate) struct Logging {
    /// Log messages of this level and above: error, warn, info, debug or trace. Directives such as
    /// "info,tenure_server::write=debug" work as well, and a module without a level logs everything. The default is
    /// RUST_LOG, or else `log_level` of the configuration, or else info.
    #[arg(long, global = true, value_name = "LEVEL")]
    pub(crate) log_level: Option<String>,
    /// Write log lines in this format. The default is `log` of the configuration, or else text.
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
        filter.map_err(anyhow::Error::msg).context("cannot understand the log level (--log-level or RUST_LOG)")
    }

    /// Starts logging to standard error. The arguments are the settings in the configuration file.
    pub(crate) fn start(&self, format: LogFormat, level: Option<&str>) -> anyhow::Result<LogLevel> {
        let (log_level, filter) = LogLevel::new(self.filter(level)?);
        let filtered = tracing_subscriber::registry().with(filter);
        match self.log.unwrap_or(format) {
            LogFormat::Text => {
                let lines = fmt::layer().fmt_fields(EscapedFields).with_writer(|| QueuedStderr);
                filtered.with(lines.with_ansi(io::stderr().is_terminal()).with_target(false)).init();
            }
            LogFormat::Json => {
                let lines = fmt::layer().with_writer(|| EscapedJson(QueuedStderr));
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
