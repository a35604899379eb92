//! Starts and asks a cluster of three `tenured serve` processes.

use std::{
    fmt::Write as _,
    fs,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, ensure};
use tenure_proto::v1::{TransferLeaderRequest, cluster_service_client::ClusterServiceClient};

use super::{Binaries, Launch, MEMBERS, Member, Status, http::Metrics, log_file, ports};
use crate::connect;

/// Returns the path of the tenured binary. The default is the one beside this program.
pub(super) fn binary(named: Option<&Path>) -> anyhow::Result<PathBuf> {
    let binary = match named {
        Some(named) => named.to_owned(),
        None => std::env::current_exe()?.with_file_name("tenured"),
    };
    ensure!(
        binary.exists(),
        "{} does not exist: build it (cargo build --profile dist -p tenure-server), or set --tenured-bin",
        binary.display()
    );
    Ok(binary)
}

/// Returns the members, which are not started yet.
pub(super) fn members(binaries: &Binaries, dir: &Path) -> anyhow::Result<Vec<Member>> {
    let binary = binary(binaries.tenured.as_deref())?;
    let addresses = ports::free(4 * MEMBERS)?;
    let ports: Vec<&[String]> = addresses.chunks(4).collect();
    let mut founding = String::new();
    for (at, ports) in ports.iter().enumerate() {
        write!(founding, "\n[[members]]\nnode_id = {}\npeer = \"{}\"\n", at + 1, ports[1])?;
    }
    let mut members = Vec::new();
    for (at, ports) in ports.iter().enumerate() {
        let id = at + 1;
        let (data, config) = (dir.join(format!("data-{id}")), dir.join(format!("node-{id}.toml")));
        let mut listen =
            format!("[listen]\nclient = \"{}\"\npeer = \"{}\"\nhttp = \"{}\"\n", ports[0], ports[1], ports[2]);
        let kube = binaries.kube.then(|| ports[3].clone());
        listen.extend(kube.as_ref().map(|kube| format!("kube = \"{kube}\"\n")));
        let security = binaries.certificates.as_ref().map(|all| all.section(id)).unwrap_or_default();
        fs::write(
            &config,
            format!("node_id = {id}\ndata_dir = {data:?}\nbootstrap = true\n\n{listen}{founding}{security}"),
        )?;
        let arguments =
            vec!["serve".to_owned(), "--config".to_owned(), config.to_str().context("a path in UTF-8")?.to_owned()];
        let launch = Launch { binary: binary.clone(), arguments, log: log_file(dir, id) };
        members.push(Member {
            client: ports[0].clone(),
            http: ports[2].clone(),
            kube,
            launch: Some(launch),
            child: None,
        });
    }
    Ok(members)
}

/// Reads the state from the metrics, because the call `Status` reads the whole lease table.
pub(super) async fn status(member: &Member) -> anyhow::Result<Status> {
    let metrics = Metrics::read(&member.http).await?;
    let get = |name: &str| metrics.get(name).with_context(|| format!("{name} in the metrics"));
    let (ready, leads, term) = (get("tenure_ready")?, get("tenure_is_raft_leader")?, get("tenure_raft_term")?);
    Ok(Status { ready: ready > 0.0, leads: leads > 0.0, term: term as u64 })
}

/// Transfers raft leadership to the member that is furthest along.
pub(super) async fn transfer(through: &Member) -> anyhow::Result<()> {
    let mut client = ClusterServiceClient::new(connect::channel(&through.client).await?);
    client.transfer_leader(TransferLeaderRequest::default()).await?;
    Ok(())
}
