//! The flags of `tenure kubernetes`.

use std::{path::PathBuf, time::Duration};

use super::address::Address;
use crate::{base::text::parse_duration, commands::help};

#[derive(clap::Subcommand, Debug)]
pub(crate) enum Kubernetes {
    /// Print or apply the configuration that stores a Kubernetes cluster's Leases in Tenure
    #[command(after_help = help::KUBERNETES_CONNECT)]
    Connect(ConnectArgs),
    /// Check that a Kubernetes cluster stores its Leases in Tenure, and report what is missing
    #[command(after_help = help::KUBERNETES_CHECK)]
    Check {
        /// Retry for about this long until all checks pass
        #[arg(long, value_parser = parse_duration, value_name = "DURATION")]
        wait: Option<Duration>,
        #[command(flatten)]
        cluster: ClusterArgs,
    },
    /// Delete the Service and APIService that `connect` created in a Kubernetes cluster
    #[command(after_help = help::KUBERNETES_DISCONNECT)]
    Disconnect {
        #[command(flatten)]
        cluster: ClusterArgs,
    },
}

#[derive(clap::Args, Debug)]
pub(crate) struct ConnectArgs {
    /// Address at which the kube-apiservers reach Tenure: a load balancer, or a DNS name that resolves to all replicas
    /// [default port: 7404]
    #[arg(long, value_parser = Address::of_server, value_name = "HOST[:PORT]")]
    pub(super) server: Option<Address>,
    /// Print only this part
    #[arg(long, value_enum, value_name = "PART")]
    pub(super) print: Option<Part>,
    /// Comma-separated replica addresses for --print balancer [default port: 7403]
    #[arg(long, value_parser = Address::of_replica, value_delimiter = ',', value_name = "HOST[:PORT],...")]
    pub(super) replicas: Vec<Address>,
    /// Create or update the Service and APIService with kubectl
    #[arg(long, conflicts_with = "print")]
    pub(super) apply: bool,
    #[command(flatten)]
    pub(super) cluster: ClusterArgs,
}

// The variants have no doc comments, because clap would then print the help in its long form.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum Part {
    Objects,
    Policy,
    Config,
    Balancer,
}

#[derive(clap::Args, Debug)]
pub(crate) struct ClusterArgs {
    /// Kubeconfig file for the Kubernetes cluster [default: that of kubectl]
    #[arg(long, value_name = "FILE")]
    pub(super) kubeconfig: Option<PathBuf>,
    /// Context to use from the kubeconfig file [default: its current one]
    #[arg(long, value_name = "NAME")]
    pub(super) kube_context: Option<String>,
}
