//! The command line of `tenured`, and the logging that its commands start.

use std::{io, path::PathBuf, str::FromStr, time::Duration};

use anyhow::Context as _;
use clap::{Parser, Subcommand};
use tenure_server::config::LogFormat;
use tracing_subscriber::{EnvFilter, fmt::format::FmtSpan};

/// Run replicas of Tenure, a service that grants leases and replicates them with Raft.
///
/// To try it out, run `tenured dev`. For production, run one `tenured serve` on each machine.
#[derive(Debug, Parser)]
#[command(name = "tenured", version, about, arg_required_else_help = true)]
pub(crate) struct Args {
    #[command(subcommand)]
    pub(crate) command: Command,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Run a cluster of three replicas in this process, on loopback, for development.
    Dev(Dev),
    /// Run one replica with the settings of a configuration file.
    Serve(Serve),
    /// Verify a data directory that no replica is using, and change nothing in it.
    ///
    /// It verifies the identity, the log, the snapshots and the history. The exit code is 0 if all of them are sound, 1
    /// if one is damaged, and 2 if there is nothing to verify: no replica has kept data there, or one is running on it.
    Check {
        /// Verify this directory.
        #[arg(long, value_name = "DIR")]
        data_dir: PathBuf,
    },
    /// Make certificates for members, servers and users, with an authority of your own in a directory.
    #[command(subcommand)]
    Cert(Cert),
    /// Make a token for a program that has no certificate.
    Token(Token),
    /// Tell whether a policy allows something, and by which role. The exit code is 0 if it does, and 1 if not.
    CheckPolicy(CheckPolicy),
    /// Print the version, as --version does.
    #[command(hide = true)]
    Version,
    /// Ask a running replica whether it is ready to serve clients, and exit with 1 if it is not.
    ///
    /// This is for health checks of containers that have no curl.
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
    Init {
        /// Keep the authority in this directory.
        #[arg(long, value_name = "DIR", default_value = "./tenure-ca")]
        dir: PathBuf,
    },
    /// Make certificates for members of a cluster. One file serves all ports of a member.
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
    Server {
        #[command(flatten)]
        signing: Signing,
        /// The host names and IP addresses by which clients reach the server.
        #[arg(required = true, value_name = "HOST")]
        names: Vec<String>,
    },
    /// Make certificates for users.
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
    /// The verb: acquire, get, list, watch, history, put, delete, revoke, status, members, metrics or reflection.
    pub(crate) verb: String,
    /// The lease, as NAMESPACE/NAME. NAMESPACE/* stands for every lease of a namespace, and nothing for all.
    pub(crate) lease: Option<String>,
}

#[derive(Debug, clap::Args)]
pub(crate) struct Dev {
    /// Keep the data of the three replicas in this directory; a later start continues with it.
    #[arg(long, value_name = "DIR", default_value = "./tenure-data")]
    pub(crate) data_dir: PathBuf,
    /// Serve the clients of replica 1 on this port, its peers on the next one, health checks and metrics on the one
    /// after that, and Kubernetes clients on the fourth. The ports of replicas 2 and 3 are 10 and 20 higher.
    #[arg(long, value_name = "PORT", default_value_t = 7400, value_parser = clap::value_parser!(u16).range(1..=65_512))]
    pub(crate) base_port: u16,
    /// Authenticate clients: make certificates in the data directory, and print the flags that use them.
    #[arg(long)]
    pub(crate) secure: bool,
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
    /// "info,tenure_server::write=debug" work as well. The default is RUST_LOG, or else info.
    #[arg(long, global = true, value_name = "LEVEL")]
    pub(crate) log_level: Option<String>,
    /// Write log lines in this format. The default is `log` of the configuration, or else text.
    #[arg(long, global = true, value_name = "FORMAT")]
    pub(crate) log: Option<LogFormat>,
}

/// The log levels of dependencies. Below these levels they repeat what the replica itself logs better, or are noise.
const DEPENDENCY_LEVELS: &str = "openraft=error,raft_log=warn,chunked_wal=warn,sled=warn,h2=warn,hyper=warn,tonic=warn";

impl Logging {
    /// Starts logging to standard error.
    pub(crate) fn start(&self, configured: LogFormat) -> anyhow::Result<()> {
        let directives = match (&self.log_level, std::env::var("RUST_LOG")) {
            (Some(level), _) => format!("{DEPENDENCY_LEVELS},{level}"),
            (None, Ok(directives)) if !directives.is_empty() => directives,
            _ => format!("{DEPENDENCY_LEVELS},info"),
        };
        let filter = EnvFilter::builder()
            .parse(&directives)
            .with_context(|| format!("cannot understand the log level \"{directives}\" (--log-level or RUST_LOG)"))?;
        let lines =
            tracing_subscriber::fmt().with_env_filter(filter).with_writer(io::stderr).with_span_events(FmtSpan::NONE);
        match self.log.unwrap_or(configured) {
            LogFormat::Text => lines.with_ansi(io::IsTerminal::is_terminal(&io::stderr())).with_target(false).init(),
            LogFormat::Json => lines.json().flatten_event(true).with_span_list(false).init(),
        }
        Ok(())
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
