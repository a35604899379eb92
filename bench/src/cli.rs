//! Defines the command line.

use std::{path::PathBuf, time::Duration};

use clap::{Parser, Subcommand};

use crate::{
    against::Against, apiserver::Apiserver, cluster::Target, compare::Compare, connect::TlsFiles, jobs::Jobs,
    scenario::generators::Hold, shards::Shards, sharing::Sharing,
};

/// Measure a Tenure cluster under load, and etcd under the same load.
#[derive(Debug, Parser)]
#[command(name = "tenure-bench", version)]
pub(crate) struct Args {
    #[command(flatten)]
    pub(crate) setup: Setup,
    #[command(subcommand)]
    pub(crate) command: Command,
}

#[derive(Debug, clap::Args)]
pub(crate) struct Setup {
    /// Systems to measure, in turns if there are several.
    #[arg(long, global = true, value_enum, value_delimiter = ',', default_value = "tenure")]
    pub(crate) target: Vec<Target>,
    /// Client addresses of a running cluster, separated by commas. The load is spread over them.
    #[arg(
        long,
        global = true,
        env = "TENURE_ENDPOINTS",
        value_delimiter = ',',
        default_value = "127.0.0.1:7400,127.0.0.1:7410,127.0.0.1:7420"
    )]
    pub(crate) endpoints: Vec<String>,
    #[command(flatten)]
    pub(crate) tls: TlsFiles,
    /// Start three new replicas for each measurement instead of using --endpoints. For etcd this is always so.
    #[arg(long, global = true)]
    pub(crate) start: bool,
    /// Use mutual TLS on the client and peer ports, and an access policy in Tenure. This implies --start.
    #[arg(long, global = true, conflicts_with = "ca")]
    pub(crate) secure: bool,
    /// The tenured binary for --start [default: the one beside this program].
    #[arg(long, global = true, value_name = "FILE")]
    pub(crate) tenured_bin: Option<PathBuf>,
    /// The etcd binary [default of compare: the newest of Debian, which is unpacked into --out].
    #[arg(long, global = true, value_name = "FILE")]
    pub(crate) etcd_bin: Option<PathBuf>,
    /// Folder for the data of --start, which is removed at the end [default: the system's temporary folder].
    #[arg(long, global = true, value_name = "DIR")]
    pub(crate) data_dir: Option<PathBuf>,
    /// Round trip between the members that are started, such as 30ms. Clients have no delay. This implies --start.
    #[arg(long, global = true, value_name = "MS", value_parser = round_trip)]
    pub(crate) round_trip: Option<Duration>,
    /// Seconds to measure a steady load, after a second of warm-up.
    #[arg(long, global = true, default_value_t = 5, value_parser = clap::value_parser!(u64).range(1..=3_600))]
    pub(crate) seconds: u64,
    /// Requests per second of all clients together, each measured from the time at which it was due. Without this flag,
    /// each client sends its next request when it receives a response.
    #[arg(long, global = true)]
    pub(crate) rate: Option<u32>,
    /// Number of times to measure each target, in turns.
    #[arg(long, global = true, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=100))]
    pub(crate) rounds: u32,
    /// Print each result as a line of JSON.
    #[arg(long, global = true)]
    pub(crate) json: bool,
}

fn round_trip(text: &str) -> Result<Duration, &'static str> {
    let ms = text.strip_suffix("ms").unwrap_or(text).parse::<f64>().ok().filter(|ms| (0.0..=500.0).contains(ms));
    Ok(Duration::from_secs_f64(ms.ok_or("specify 0 to 500 milliseconds, such as 30ms")? / 1e3))
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Compare Tenure with etcd: measure every goal in turns, and print PASS or what is missing.
    Compare(Compare),
    /// Compare this tenured with another one in turns, or TLS with plain connections: ratios, and counts that depend
    /// little on the state of the machine.
    Against(Against),
    /// Renew the leases of nodes through a real kube-apiserver, in turns with Leases in Tenure and in etcd.
    KubeApiserver(Apiserver),
    /// Measure semaphores, readers and writers, sets of leases and switchovers, and print each figure with its goal.
    /// This takes about two minutes.
    Sharing(Sharing),
    /// Measure a group of workers: its start, a join, a death, a restart and a change of Raft leader, and print each
    /// figure with its goal. This takes about two minutes, and implies --start.
    Shards(Shards),
    /// Measure what jobs with three runners each cost, and print each figure with its goal. This takes about a minute, and
    /// implies --start.
    Jobs(Jobs),
    /// Kill the Raft leader with kill -9 under many clients of the SDK, each with a certificate, a connection and a
    /// lease. This implies --secure.
    Reconnect {
        /// Number of clients. The replicas that survive need descriptors for all of them.
        #[arg(long, default_value_t = 10_000)]
        clients: usize,
        /// Duration of each lease in milliseconds; it is renewed three times in it.
        #[arg(long, default_value_t = 10_000, value_parser = clap::value_parser!(u64).range(1_000..=600_000))]
        lease_ms: u64,
        /// Let the clients keep no standby connections.
        #[arg(long)]
        no_standby: bool,
        /// Number of learners that serve clients beside the three voters.
        #[arg(long, default_value_t = 0, value_parser = clap::value_parser!(u8).range(0..=6))]
        learners: u8,
    },
    /// Kill the Raft leader with kill -9 under very many clients of the SDK, each with a connection and a lease, and
    /// with --secure a certificate. In etcd they send LeaseKeepAlive, and connect to every member if `ulimit -Hn`
    /// allows it. This implies --start.
    Holders {
        /// Number of clients. Each replica needs descriptors for half of them.
        #[arg(long, default_value_t = 50_000)]
        clients: usize,
        /// Search for the largest number of clients of which none loses its lease, up to --clients or to what the
        /// descriptors allow. This takes up to five runs.
        #[arg(long)]
        most: bool,
        /// Duration of each lease in milliseconds. etcd needs whole seconds, and at least two.
        #[arg(long, default_value_t = 15_000, value_parser = clap::value_parser!(u64).range(1_000..=600_000))]
        lease_ms: u64,
    },
    /// Count the heartbeats that are lost while the replicas share a CPU quota, and the nodes that are alive two lease
    /// durations later. Without --stall-ms, lower the quota until leases are lost, and then to 80 % of the last one that
    /// lost none. This implies --secure, and needs root.
    Overload {
        /// Number of nodes, each with a certificate and a client.
        #[arg(long, default_value_t = 2_000)]
        clients: usize,
        /// Duration of each lease in milliseconds.
        #[arg(long, default_value_t = 10_000, value_parser = clap::value_parser!(u64).range(1_000..=600_000))]
        lease_ms: u64,
        /// Stop all replicas for this many milliseconds.
        #[arg(long, value_parser = clap::value_parser!(u64).range(0..=600_000))]
        stall_ms: Option<u64>,
        /// The quota around the stall, as a multiple of the CPU that the replicas use without one.
        #[arg(long, default_value_t = 2.0, requires = "stall_ms")]
        cpu: f64,
    },
    /// Be some of the clients of `holders`, `overload` or `reconnect`.
    #[command(hide = true)]
    Hold(Hold),
    /// Be one of the processes of `succession --kills`.
    #[command(hide = true)]
    Victim(crate::scenario::Victim),
    /// Measure the time from an elected leader's resignation or crash until its successor leads: first in a healthy
    /// cluster, then with one follower partitioned from its peers. This implies --secure.
    Succession {
        /// Number of elections whose leader resigns. In as many others, the leader crashes.
        #[arg(long, default_value_t = 54)]
        elections: usize,
        /// Duration of each lease in milliseconds. etcd needs whole seconds, and at least two.
        #[arg(long, default_value_t = 15_000, value_parser = clap::value_parser!(u64).range(1_000..=600_000))]
        lease_ms: u64,
        /// Make etcd's candidates use WithRequireLeader, which its Go client does not do by default.
        #[arg(long)]
        require_leader: bool,
        /// Instead, kill this many leaders that are real processes. Tenure's use `tenure guard`, whose costs are also
        /// measured. This needs the program `tenure` beside `tenured`.
        #[arg(long, value_name = "COUNT", conflicts_with_all = ["elections", "require_leader"])]
        kills: Option<usize>,
    },
    /// Acquire and release at the full rate for minutes, and measure rejections and the growth of memory. This implies
    /// --start.
    Endurance {
        /// Minutes of load, which may be a fraction.
        #[arg(long, default_value_t = 10.0)]
        minutes: f64,
        /// Number of clients.
        #[arg(long, default_value_t = 64)]
        clients: usize,
        /// Number of connections that the clients share.
        #[arg(long, default_value_t = 16)]
        connections: usize,
    },
    /// Renew leases, with one stream per client and one message in flight. In etcd this is a compare + put.
    Renew {
        /// Numbers of streams, each measured separately.
        #[arg(long, value_delimiter = ',', default_value = "64")]
        streams: Vec<usize>,
        /// Number of connections that the streams share.
        #[arg(long, default_value_t = 16)]
        connections: usize,
        /// Leases per message, each number measured separately. In etcd these are records per transaction.
        #[arg(long, value_delimiter = ',', default_value = "1")]
        leases: Vec<usize>,
        /// Open a new stream for each renewal.
        #[arg(long)]
        unary: bool,
    },
    /// Send LeaseKeepAlive to etcd, which is not durable, with one stream per lease.
    KeepAlive {
        /// Numbers of streams, each measured separately.
        #[arg(long, value_delimiter = ',', default_value = "64")]
        streams: Vec<usize>,
        /// Number of connections that the streams share.
        #[arg(long, default_value_t = 16)]
        connections: usize,
    },
    /// Acquire and release leases that nobody else wants. In etcd this is lock + unlock.
    Pair {
        /// Numbers of clients, each measured separately.
        #[arg(long, value_delimiter = ',', default_value = "1")]
        clients: Vec<usize>,
        /// Number of connections that the clients share.
        #[arg(long, default_value_t = 16)]
        connections: usize,
    },
    /// Let many clients wait for one lease. Each holder releases it at once and waits again. In etcd this is a lock.
    Contend {
        /// Numbers of waiting clients, each measured separately.
        #[arg(long, value_delimiter = ',', default_value = "16,64,1000")]
        waiters: Vec<usize>,
        /// Number of connections that the clients share.
        #[arg(long, default_value_t = 16)]
        connections: usize,
        /// Release each grant without the first renewal that claims it. No holder may rely on such a grant, but this
        /// shows the cost of the queue alone.
        #[arg(long)]
        unclaimed: bool,
        /// Claim every grant before it is released, as the SDKs do by default. Without this flag only a late grant is
        /// claimed, as by a program that acts before its claim.
        #[arg(long, conflicts_with = "unclaimed")]
        claim_first: bool,
    },
    /// Kill the Raft leader with kill -9, and measure the time without a write.
    Failover {
        /// Number of repetitions.
        #[arg(long, default_value_t = 20)]
        times: usize,
    },
    /// Count the terms that elected leaders lose while one replica at a time fails. Uses the SDK. This implies --secure.
    Terms {
        /// Number of leaders, each with its own client.
        #[arg(long, default_value_t = 100)]
        leaders: usize,
        /// Duration of each lease in milliseconds.
        #[arg(long, default_value_t = 1_000, value_parser = clap::value_parser!(u64).range(1_000..=600_000))]
        lease_ms: u64,
        /// Faults, each measured separately.
        #[arg(long, value_enum, value_delimiter = ',', default_value = "kill")]
        faults: Vec<crate::scenario::terms::Fault>,
        /// Number of repetitions of each fault.
        #[arg(long, default_value_t = 50)]
        times: usize,
    },
    /// Transfer Raft leadership as planned, and measure the time without a write.
    Transfer {
        /// Number of repetitions.
        #[arg(long, default_value_t = 20)]
        times: usize,
    },
    /// Measure how late leases expire on an idle cluster. In etcd this is a key with a lease of 2 s.
    Expiry {
        /// Number of leases.
        #[arg(long, default_value_t = 500)]
        times: usize,
    },
    /// Let many leases expire at the same time while others are renewed.
    MassExpiry {
        /// Number of leases.
        #[arg(long, default_value_t = 100_000)]
        leases: usize,
    },
    /// Acquire many new leases as fast as possible.
    Storm {
        /// Number of leases.
        #[arg(long, default_value_t = 100_000)]
        leases: usize,
    },
    /// Renew very many leases while snapshots are taken, a follower and the Raft leader are killed, and all restart.
    Million {
        /// Number of leases.
        #[arg(long, default_value_t = 1_000_000)]
        leases: usize,
        /// Seconds between two renewals of a lease.
        #[arg(long, default_value_t = 10)]
        every_seconds: u64,
        /// Minutes of renewals before a replica is killed.
        #[arg(long, default_value_t = 10)]
        minutes: u64,
    },
    /// Kill all replicas with kill -9 while they have many leases, and measure the restart.
    Restart {
        /// Number of leases.
        #[arg(long, default_value_t = 1_000_000)]
        leases: usize,
    },
    /// Watch with many clients, each one namespace in a thousand or all of them. Measures how late they get changes,
    /// and how much they slow down renewals.
    Watch {
        /// Numbers of clients that watch one namespace, each measured separately.
        #[arg(long, value_delimiter = ',', default_value = "1000,10000")]
        watchers: Vec<usize>,
        /// Number of additional clients that watch everything.
        #[arg(long, default_value_t = 0)]
        of_everything: usize,
        /// Changes per second.
        #[arg(long, default_value_t = 1_000)]
        changes: u32,
    },
    /// Read leases: one, all with a label, and all. In etcd this is a range.
    Reads {
        /// Numbers of leases to read from, each measured separately.
        #[arg(long, value_delimiter = ',', default_value = "10000,100000,1000000")]
        leases: Vec<usize>,
    },
    /// Measure the Kubernetes API: renewals by PUT beside those over gRPC, watches, lists and memory. This implies
    /// --start.
    Kube {
        /// Numbers of clients that renew, each measured separately.
        #[arg(long, value_delimiter = ',', num_args = 0..=1, default_value = "1,64,256")]
        clients: Vec<usize>,
        /// Numbers of clients that watch one lease, each measured separately.
        #[arg(long, value_delimiter = ',', num_args = 0..=1, default_value = "1,100")]
        watchers: Vec<usize>,
        /// Numbers of leases to list, each measured separately.
        #[arg(long, value_delimiter = ',', num_args = 0..=1, default_value = "20000")]
        leases: Vec<usize>,
        /// Number of times to measure the renewals in protobuf and in JSON, in turns.
        #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=100))]
        pairs: u32,
    },
    /// Measure renewals by JSON over HTTP/1.1 beside those on gRPC streams, without TLS. This implies --start.
    Http {
        /// Numbers of clients, each with a connection of its own.
        #[arg(long, value_delimiter = ',', default_value = "256")]
        clients: Vec<usize>,
    },
    /// Let the elected leader resign, and measure the time until the next one leads. Uses the SDK.
    Handover {
        /// Numbers of waiting candidates, each measured separately.
        #[arg(long, value_delimiter = ',', default_value = "1,16,64")]
        waiters: Vec<usize>,
        /// Hand-overs per measurement.
        #[arg(long, default_value_t = 300)]
        rounds_each: usize,
    },
    /// Let the elected leader stop without resigning, and measure the time from the end of its lease until the next one
    /// leads. Uses the SDK.
    Takeover {
        /// Duration of the lease in milliseconds.
        #[arg(long, default_value_t = 1_000)]
        lease_ms: u64,
        /// Number of elections at the same time, with three candidates each.
        #[arg(long, default_value_t = 10)]
        elections: usize,
        /// Takeovers per election.
        #[arg(long, default_value_t = 20)]
        rounds_each: usize,
    },
    /// Keep many leases with one process and one stream, and measure its CPU, and with --start that of the replicas.
    /// Uses the SDK.
    Keep {
        /// Number of leases.
        #[arg(long, default_value_t = 10_000)]
        leases: usize,
        /// Duration of each lease in milliseconds; it is renewed three times in it.
        #[arg(long, default_value_t = 10_000)]
        lease_ms: u64,
    },
    /// Measure the CPU and the memory of an idle cluster. This needs --start.
    Idle,
    /// Run handover, takeover and keep with their defaults.
    Sdk,
}
