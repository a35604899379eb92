//! Defines the commands below `tenure cluster`.

use std::{path::PathBuf, time::Duration};

use clap::{Subcommand, value_parser};

use crate::base::text::parse_duration;

#[derive(Debug, Subcommand)]
pub(crate) enum Cluster {
    /// Show the members, the Raft leader and replication progress
    #[command(after_help = "Example:\n  tenure cluster status --endpoints tenure-2:7400")]
    Status {
        /// Omit the "Under way:" lines, so that the output ends with the member table
        #[arg(long)]
        table_only: bool,
    },
    /// Show each member's health and the last backup; exit with 1 if a member is unhealthy or has rejected a file
    #[command(after_help = "Example:\n  tenure cluster health")]
    Health,
    /// Bootstrap a new cluster from empty or restored replicas; run it once, after starting all of them
    #[command(after_help = "Example:\n  tenure cluster init --endpoints tenure-1:7400")]
    Init,
    /// Transfer Raft leadership to another voter
    #[command(after_help = "Example:\n  tenure cluster transfer-leader 2")]
    TransferLeader {
        /// Node ID of the new Raft leader [default: the voter that is furthest along]
        node: Option<u64>,
    },
    /// Add an empty replica, which becomes a voter once it has caught up
    #[command(after_help = "Example:\n  tenure cluster add-member 4 tenure-4:7401")]
    AddMember {
        /// Node ID of the new replica
        node: u64,
        /// Peer address of the new replica
        #[arg(value_name = "HOST:PORT")]
        peer_address: String,
        /// Keep the replica as a non-voting learner
        #[arg(long)]
        learner_only: bool,
    },
    /// Permanently remove a replica; its data directory cannot be reused
    #[command(after_help = "Example:\n  tenure cluster remove-member 3")]
    RemoveMember {
        /// Node ID of the replica
        node: u64,
    },
    /// Back up all leases to a file for `tenured restore`
    #[command(after_help = "Example:\n  tenure cluster backup prod.backup")]
    Backup {
        /// Output file; an existing file is replaced only once the new backup is complete
        file: PathBuf,
        /// Back up one replica's local state, which needs no quorum but may be out of date
        #[arg(long)]
        stale: bool,
    },
    /// Show member versions and check that a member can be restarted safely; exit with 1 if not
    #[command(after_help = "Example:\n  tenure cluster upgrade --check")]
    Upgrade {
        /// Only check; you replace the binaries yourself, one member at a time
        #[arg(long, required_unless_present = "finish")]
        check: bool,
        /// Activate the newest cluster version after all members are upgraded; you cannot downgrade afterwards
        #[arg(long, conflicts_with = "check")]
        finish: bool,
    },
    /// Show or change the cluster limits
    #[command(after_help = "Example:\n  tenure cluster limits --leases-per-namespace 100000")]
    Limits {
        /// Maximum number of leases per namespace
        #[arg(long, value_name = "N", value_parser = value_parser!(u64).range(1..))]
        leases_per_namespace: Option<u64>,
        /// Maximum number of waiters per lease
        #[arg(long, value_name = "N", value_parser = value_parser!(u32).range(1..))]
        waiters_per_lease: Option<u32>,
    },
    /// Temporarily change the log level of all replicas
    #[command(after_help = "Example:\n  tenure cluster log-level debug --for 1m")]
    LogLevel {
        /// Minimum level to log
        #[arg(value_parser = ["error", "warn", "info", "debug", "trace"])]
        level: String,
        /// Restore the configured level after this time (at most 24h)
        #[arg(long = "for", value_parser = parse_duration, value_name = "DURATION", default_value = "10m")]
        duration: Duration,
    },
}
