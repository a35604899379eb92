//! Starts and asks a cluster of three `tenured serve` processes.

use std::{
    fs,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, ensure};
use tenure_launch::{Configuration, ports::Port};
use tenure_proto::v1::{TransferLeaderRequest, cluster_service_client::ClusterServiceClient};

use super::{Binaries, Delay, Launch, Member, Status, http::Metrics, log_file, ports};
use crate::connect;

/// The number of ports of a member: client, peer, HTTP, Kubernetes, and the proxy in front of the peer port.
pub(super) const PORTS: usize = 5;

/// Returns the path of the tenured binary. The default is the one beside this program.
pub(super) fn binary(named: Option<&Path>) -> anyhow::Result<PathBuf> {
    let binary = match named {
        Some(named) => named.to_owned(),
        None => std::env::current_exe()?.with_file_name("tenured"),
    };
    ensure!(
        binary.exists(),
        "{} does not exist: build it (cargo build --profile dist --bin tenured), or set --tenured-bin",
        binary.display()
    );
    Ok(binary)
}

/// Returns the members, which are not started yet.
pub(super) fn members(binaries: &Binaries, dir: &Path) -> anyhow::Result<Vec<Member>> {
    let ports = ports(PORTS)?;
    let founders: Vec<(u64, String)> =
        (1..).zip(&ports).map(|(id, ports)| (id, delay(ports, binaries).front)).collect();
    (1..).zip(ports).map(|(id, ports)| member(binaries, dir, id, ports, &founders)).collect()
}

fn delay(ports: &[Port], binaries: &Binaries) -> Delay {
    Delay::new(ports[4].addr(), ports[1].addr(), binaries)
}

/// Returns a member that is not started yet. Without `founders` it is a learner, which waits to be added.
pub(super) fn member(
    binaries: &Binaries,
    dir: &Path,
    id: usize,
    ports: Vec<Port>,
    founders: &[(u64, String)],
) -> anyhow::Result<Member> {
    let binary = binary(binaries.tenured.as_deref())?;
    let tls = binaries.client_tls()?;
    let address = |port: &Port| connect::Address { at: port.addr(), tls: tls.clone() };
    let (file, kube) = (dir.join(format!("node-{id}.toml")), binaries.kube.then_some(&ports[3]));
    let configuration = Configuration {
        id: id as u64,
        data_dir: &dir.join(format!("data-{id}")),
        bootstrap: !founders.is_empty(),
        top: if founders.is_empty() { "learner = true" } else { "" },
        ports: [&ports[0], &ports[1], &ports[2]],
        kube,
        members: founders,
    };
    let security = binaries.certificates.as_ref().map(|all| all.section(id)).unwrap_or_default();
    let delay = delay(&ports, binaries);
    let mut addresses = format!("[listen]\n{}", binaries.listen);
    if delay.front != delay.back {
        addresses = format!("[advertise]\npeer = \"{}\"\n{addresses}", delay.front);
    }
    let configuration = configuration.to_string().replace("[listen]\n", &addresses);
    fs::write(&file, format!("{configuration}{security}\n{}", binaries.settings))?;
    let arguments = ["serve", "--config", file.to_str().context("the path is not UTF-8")?].map(String::from).into();
    let (client, http, kube) = (address(&ports[0]), ports[2].addr(), kube.map(address));
    let launch = Launch { binary, arguments, log: log_file(dir, id), delay, proxy: None, _ports: ports };
    Ok(Member { client, http, kube, launch: Some(launch), child: None })
}

/// Reads the state from the metrics, because the call `Status` reads the whole lease table.
pub(super) async fn status(member: &Member) -> anyhow::Result<Status> {
    let metrics = Metrics::read(&member.http).await?;
    let get = |name: &str| metrics.get(name).with_context(|| format!("{name} is missing from the metrics"));
    let (ready, leads, term) = (get("tenure_ready")?, get("tenure_is_raft_leader")?, get("tenure_raft_term")?);
    let index = metrics.get("tenure_log_last_index").unwrap_or_default() as u64;
    Ok(Status { ready: ready > 0.0, leads: leads > 0.0, term: term as u64, index })
}

/// Transfers raft leadership to the member that is furthest along.
pub(super) async fn transfer(through: &Member) -> anyhow::Result<()> {
    let mut client = ClusterServiceClient::new(connect::channel(&through.client).await?);
    client.transfer_leader(TransferLeaderRequest::default()).await?;
    Ok(())
}
