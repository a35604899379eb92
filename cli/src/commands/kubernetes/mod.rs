//! The commands of `tenure kubernetes`, which make a Kubernetes cluster keep its Leases in Tenure.
//!
//! They never call Tenure. They run `kubectl`, and so see Tenure as the kube-apiserver does.

mod address;
mod advice;
pub(crate) mod args;
mod authority;
mod check;
mod connect;
mod kubectl;
mod objects;
mod settings;

use self::{args::Kubernetes, kubectl::Kubectl};
use crate::{base::fail::Failed, commands::global::Global, output::print::Printer};

pub(crate) async fn run(printer: Printer, global: &Global, command: Kubernetes) -> Result<(), Failed> {
    match command {
        Kubernetes::Connect(args) => connect::connect(printer, global, args).await,
        Kubernetes::Check { wait, cluster } => check::check(printer, &Kubectl::new(&cluster, global), wait).await,
        Kubernetes::Disconnect { cluster } => connect::disconnect(printer, &Kubectl::new(&cluster, global)).await,
    }
}
