//! The flags of `tenure kubernetes`.

use std::{path::PathBuf, time::Duration};

use super::address::Address;
use crate::{base::text::parse_duration, commands::help};

#[derive(clap::Subcommand, Debug)]
pub(crate) enum Kubernetes {
    /// Print or apply what makes a Kubernetes cluster keep its Leases in Tenure
    #[command(after_help = help::KUBERNETES_CONNECT)]
    Connect(ConnectArgs),
    /// Tell whether a Kubernetes cluster keeps its Leases in Tenure, and what is missing
    #[command(after_help = help::KUBERNETES_CHECK)]
    Check {
        /// Check again until nothing is missing, for about this long
        #[arg(long, value_parser = parse_duration, value_name = "DURATION")]
        wait: Option<Duration>,
        #[command(flatten)]
        cluster: ClusterArgs,
    },
    /// Delete the Service and the APIService of `connect` from a Kubernetes cluster
    #[command(after_help = help::KUBERNETES_DISCONNECT)]
    Disconnect {
        #[command(flatten)]
        cluster: ClusterArgs,
    },
}

#[derive(clap::Args, Debug)]
pub(crate) struct ConnectArgs {
    /// Where the kube-apiservers reach Tenure: a balancer, or a name with the addresses of all replicas [default port:
    /// 7404]
    #[arg(long, value_parser = Address::of_server, value_name = "HOST[:PORT]")]
    pub(super) server: Option<Address>,
    /// Print only this part
    #[arg(long, value_enum, value_name = "PART")]
    pub(super) print: Option<Part>,
    /// Replicas behind the balancer of --print balancer, separated by commas [default port: 7403]
    #[arg(long, value_parser = Address::of_replica, value_delimiter = ',', value_name = "HOST[:PORT],...")]
    pub(super) replicas: Vec<Address>,
    /// Create or change the Service and the APIService with kubectl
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
    /// Kubeconfig of the Kubernetes cluster [default: that of kubectl]
    #[arg(long, value_name = "FILE")]
    pub(super) kubeconfig: Option<PathBuf>,
    /// Context in that kubeconfig [default: its current one]
    #[arg(long, value_name = "NAME")]
    pub(super) kube_context: Option<String>,
}
