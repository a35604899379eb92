//! Starts and asks a cluster of three `etcd` processes.

use std::path::Path;

use anyhow::{Context as _, ensure};
use tenure_launch::ports::Port;

use super::{Binaries, Delay, Launch, Member, Status, log_file, ports};
use crate::{
    connect,
    etcd::pb::{MoveLeaderRequest, StatusRequest, StatusResponse, maintenance_client::MaintenanceClient},
};

/// Returns the path of the etcd binary, which has no default.
pub(super) fn binary(named: Option<&Path>) -> anyhow::Result<&Path> {
    let binary =
        named.context("set --etcd-bin to an etcd binary (bench/install-etcd.sh installs Debian's etcd-server)")?;
    ensure!(binary.exists(), "--etcd-bin: {} does not exist", binary.display());
    Ok(binary)
}

/// Returns the members, which are not started yet.
pub(super) fn members(binaries: &Binaries, dir: &Path) -> anyhow::Result<Vec<Member>> {
    let binary = binary(binaries.etcd.as_deref())?;
    let ports = ports(5)?;
    let tls = binaries.client_tls()?;
    let scheme = if tls.is_some() { "https" } else { "http" };
    let delay = |ports: &[Port]| Delay::new(ports[2].addr(), ports[1].addr(), binaries);
    let founding: Vec<String> =
        (1..).zip(&ports).map(|(id, ports)| format!("m{id}={scheme}://{}", delay(ports).front)).collect();
    let member = |(id, ports): (usize, Vec<Port>)| {
        let address = ports[0].addr();
        let client = format!("{scheme}://{address}");
        let delay = delay(&ports);
        let mut arguments = Vec::new();
        let mut flag = |name: &str, value: String| arguments.extend([format!("--{name}"), value]);
        flag("name", format!("m{id}"));
        flag("data-dir", dir.join(format!("data-{id}")).to_str().context("the path is not UTF-8")?.to_owned());
        flag("listen-client-urls", client.clone());
        flag("advertise-client-urls", client);
        flag("listen-peer-urls", format!("{scheme}://{}", delay.back));
        flag("initial-advertise-peer-urls", format!("{scheme}://{}", delay.front));
        flag("initial-cluster", founding.join(","));
        flag("initial-cluster-state", "new".to_owned());
        let mut http = address.clone();
        if let Some(certificates) = &binaries.certificates {
            // etcd recommends a separate HTTP port. On a shared TLS port, gRPC goes through Go's slower HTTP/2 server.
            flag("listen-client-http-urls", format!("https://{}", ports[3].addr()));
            http = ports[4].addr();
            flag("listen-metrics-urls", format!("http://{http}"));
            arguments.extend(certificates.etcd_flags(id));
        }
        let launch =
            Launch { binary: binary.to_owned(), arguments, log: log_file(dir, id), delay, proxy: None, _ports: ports };
        Ok(Member {
            client: connect::Address { at: address, tls: tls.clone() },
            http,
            kube: None,
            launch: Some(launch),
            child: None,
        })
    };
    (1..).zip(ports).map(member).collect()
}

async fn ask(member: &Member) -> anyhow::Result<StatusResponse> {
    Ok(MaintenanceClient::new(connect::channel(&member.client).await?).status(StatusRequest {}).await?.into_inner())
}

pub(super) async fn status(member: &Member) -> anyhow::Result<Status> {
    let status = ask(member).await?;
    let own = status.header.context("the response has no header")?.member_id;
    Ok(Status {
        ready: status.leader != 0,
        leads: status.leader == own,
        term: status.raft_term,
        index: status.raft_index,
    })
}

/// Returns the newest revision that a member knows.
pub(super) async fn revision(member: &Member) -> anyhow::Result<i64> {
    Ok(ask(member).await?.header.context("the response has no header")?.revision)
}

/// Transfers raft leadership from the member at `from` to the next one.
pub(super) async fn transfer(members: &[Member], from: usize) -> anyhow::Result<()> {
    let target_id =
        ask(&members[(from + 1) % members.len()]).await?.header.context("the response has no header")?.member_id;
    MaintenanceClient::new(connect::channel(&members[from].client).await?)
        .move_leader(MoveLeaderRequest { target_id })
        .await?;
    Ok(())
}
