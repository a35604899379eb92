//! Starts replicas on this machine, for tests and benchmarks: their ports, configurations and processes.

pub mod ports;

use std::{
    fmt,
    fs::{self, File},
    path::Path,
    process::{Child, Command, Stdio},
};

use anyhow::Context as _;
use bytes::Bytes;
use http::{Request, StatusCode, header};
use http_body_util::{BodyExt as _, Empty};
use hyper_util::rt::TokioIo;

use crate::ports::Port;

/// The configuration file of one replica. More sections can follow its text.
#[derive(Debug)]
pub struct Configuration<'a> {
    /// The node id.
    pub id: u64,
    /// The data directory.
    pub data_dir: &'a Path,
    /// True if the replica may found the cluster.
    pub bootstrap: bool,
    /// More lines before the first section.
    pub top: &'a str,
    /// The ports for clients, for other replicas, and for health and metrics.
    pub ports: [&'a Port; 3],
    /// The port for Kubernetes clients.
    pub kube: Option<&'a Port>,
    /// The node ids and peer addresses of the founders.
    pub members: &'a [(u64, String)],
}

impl fmt::Display for Configuration<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { id, data_dir, bootstrap, top, ports, kube, members } = self;
        writeln!(f, "node_id = {id}\ndata_dir = {data_dir:?}\nbootstrap = {bootstrap}\n{top}\n[listen]")?;
        for (name, port) in ["client", "peer", "http", "kube"].iter().zip(ports.iter().chain(kube)) {
            writeln!(f, "{name} = \"{}\"", port.addr())?;
        }
        members.iter().try_for_each(|(id, peer)| writeln!(f, "\n[[members]]\nnode_id = {id}\npeer = \"{peer}\""))
    }
}

/// Starts a process that appends all its output to a log.
pub fn spawn(command: &mut Command, log: &Path) -> anyhow::Result<Child> {
    let log = File::options().create(true).append(true).open(log)?;
    let spawned = command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log).spawn();
    spawned.with_context(|| format!("cannot start {}", command.get_program().display()))
}

/// Returns the last lines of a log.
#[must_use]
pub fn tail(log: &Path, lines: usize) -> String {
    let bytes = fs::read(log).unwrap_or_default();
    let text = String::from_utf8_lossy(&bytes);
    let all: Vec<&str> = text.lines().collect();
    all[all.len().saturating_sub(lines)..].join("\n")
}

/// Returns the status and the body of the answer to a GET over HTTP.
pub async fn page(addr: &str, path: &str) -> anyhow::Result<(StatusCode, String)> {
    let stream = tokio::net::TcpStream::connect(addr).await?;
    let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
    tokio::spawn(connection);
    let answer =
        sender.send_request(Request::get(path).header(header::HOST, addr).body(Empty::<Bytes>::new())?).await?;
    let status = answer.status();
    Ok((status, String::from_utf8(answer.collect().await?.to_bytes().into())?))
}
