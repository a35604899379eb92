//! Defines the commands below `tenure cluster`.

use std::{path::PathBuf, time::Duration};

use clap::{Subcommand, value_parser};

use crate::base::text::parse_duration;

#[derive(Debug, Subcommand)]
pub(crate) enum Cluster {
    /// Show the members, the raft leader and how far each replica is
    #[command(after_help = "Example:\n  tenure cluster status --endpoints tenure-2:7400")]
    Status,
    /// Show whether each member is healthy, why not, and since when; exits with 1 unless all are
    #[command(after_help = "Example:\n  tenure cluster health")]
    Health,
    /// Hand raft leadership over to another voter
    #[command(after_help = "Example:\n  tenure cluster transfer-leader 2")]
    TransferLeader {
        /// Node id of the next raft leader [default: the voter that is furthest along]
        node: Option<u64>,
    },
    /// Add a new, empty replica; it gets a vote when it has caught up
    #[command(after_help = "Example:\n  tenure cluster add-member 4 tenure-4:7401")]
    AddMember {
        /// Node id of the new replica
        node: u64,
        /// Address at which the new replica listens for other replicas
        #[arg(value_name = "HOST:PORT")]
        peer_address: String,
        /// Do not give the replica a vote
        #[arg(long)]
        learner_only: bool,
    },
    /// Remove a replica for ever; its data directory cannot be used again
    #[command(after_help = "Example:\n  tenure cluster remove-member 3")]
    RemoveMember {
        /// Node id of the replica
        node: u64,
    },
    /// Write a backup of all leases to a file, for `tenured restore`
    #[command(after_help = "Example:\n  tenure cluster backup prod.backup")]
    Backup {
        /// File to write; one that exists is replaced when the new backup is whole
        file: PathBuf,
        /// Take what the answering replica has, which works without a majority and may be outdated
        #[arg(long)]
        stale: bool,
    },
    /// Show the versions of the members, and whether one can be restarted now; exits with 1 if not
    #[command(after_help = "Example:\n  tenure cluster upgrade --check")]
    Upgrade {
        /// Only check; you replace the programs yourself, one member at a time
        #[arg(long, required_unless_present = "finish")]
        check: bool,
        /// Begin to use the newest cluster version, after the last member is upgraded; no member can go back then
        #[arg(long, conflicts_with = "check")]
        finish: bool,
    },
    /// Show the limits of the cluster, or change them
    #[command(after_help = "Example:\n  tenure cluster limits --leases-per-namespace 100000")]
    Limits {
        /// Allow this number of leases in each namespace
        #[arg(long, value_name = "N", value_parser = value_parser!(u64).range(1..))]
        leases_per_namespace: Option<u64>,
        /// Allow this number of waiters for each lease
        #[arg(long, value_name = "N", value_parser = value_parser!(u32).range(1..))]
        waiters_per_lease: Option<u32>,
    },
    /// Change the log level of all replicas for a while
    #[command(after_help = "Example:\n  tenure cluster log-level debug --for 1m")]
    LogLevel {
        /// Level from which messages are logged
        #[arg(value_parser = ["error", "warn", "info", "debug", "trace"])]
        level: String,
        /// Go back to the configured level after this time, at most 24h
        #[arg(long = "for", value_parser = parse_duration, value_name = "DURATION", default_value = "10m")]
        duration: Duration,
    },
}
