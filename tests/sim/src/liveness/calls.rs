//! The calls by which the judge looks at a cluster, as a user, a balancer and an operator would.

use std::{cell::RefCell, rc::Rc, time::Duration};

use tenure_proto::v1::{self, cluster_service_client::ClusterServiceClient, lease_service_client::LeaseServiceClient};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    task::spawn_local,
    time::{sleep, timeout},
};
use tonic::transport::{Channel, Endpoint};
use turmoil::net::TcpStream;

use super::scenario::Change;
use crate::{
    clock::now,
    net::{CLIENT_PORT, Dialer, HTTP_PORT, PEER_PORT, address},
    users::{NAMESPACE, UserMachine},
};

/// The time between the beginnings of two probes of one replica.
pub(super) const PROBE_INTERVAL: Duration = Duration::from_secs(1);
/// The time in which a write and a read must have passed. They need up to four round trips of 500 ms, and two syncs.
const PROBE_TIMEOUT: Duration = Duration::from_secs(4);
const STATUS_TIMEOUT: Duration = Duration::from_secs(15);

/// One look at one replica. The times are true ones.
#[derive(Clone, Copy, Debug)]
pub(super) struct Probe {
    pub(super) node: u64,
    pub(super) begun: u64,
    /// `None`: the probe is still under way.
    pub(super) ended: Option<u64>,
    /// True if `/readyz` has passed.
    pub(super) is_ready: bool,
    /// True if a write and a read have passed.
    pub(super) has_served: bool,
}

pub(super) type Probes = Rc<RefCell<Vec<Probe>>>;

pub(crate) fn name_of(node: u64) -> String {
    format!("n{node}")
}

pub(crate) fn channel(dialer: &Dialer, node: u64) -> Channel {
    channel_to(dialer, node, CLIENT_PORT)
}

pub(super) fn channel_to(dialer: &Dialer, node: u64, port: u16) -> Channel {
    let url = format!("http://{}", address(&name_of(node), port));
    dialer.channel(&Endpoint::from_shared(url).expect("a host and a port"))
}

/// Probes these replicas until the run winds down.
pub(super) async fn probe_all(user: UserMachine, nodes: Vec<u64>, probes: Probes) -> turmoil::Result {
    while !user.run_state().is_winding_down() {
        for node in &nodes {
            spawn_local(probe(user.dialer(), *node, Rc::clone(&probes)));
        }
        sleep(PROBE_INTERVAL).await;
    }
    Ok(())
}

async fn probe(dialer: Dialer, node: u64, probes: Probes) {
    let number = probes.borrow().len();
    let unanswered = Probe { node, begun: now(), ended: None, is_ready: false, has_served: false };
    probes.borrow_mut().push(unanswered);
    let is_ready = matches!(timeout(PROBE_INTERVAL, is_ready(node)).await, Ok(Ok(true)));
    let has_served = matches!(timeout(PROBE_TIMEOUT, write_and_read(channel(&dialer, node), number)).await, Ok(Ok(())));
    dialer.trace.line(now(), format_args!("probe n{node} ready {is_ready} served {has_served}"));
    probes.borrow_mut()[number] = Probe { ended: Some(now()), is_ready, has_served, ..unanswered };
}

async fn is_ready(node: u64) -> std::io::Result<bool> {
    let mut stream = TcpStream::connect(address(&name_of(node), HTTP_PORT)).await?;
    stream.write_all(b"GET /readyz HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n").await?;
    let mut status = [0; 12];
    stream.read_exact(&mut status).await?;
    Ok(status.ends_with(b"200"))
}

pub(super) fn acquire_request(name: &str, seconds: i64) -> v1::AcquireRequest {
    v1::AcquireRequest {
        namespace: NAMESPACE.into(),
        name: name.into(),
        holder: "judge".into(),
        request_id: name.into(),
        duration: Some(prost_types::Duration { seconds, nanos: 0 }),
        ..Default::default()
    }
}

/// Acquires a lease whose name has this number, and reads it.
pub(crate) async fn write_and_read(channel: Channel, number: usize) -> Result<(), tonic::Status> {
    let name = format!("probe-{number}");
    let mut leases = LeaseServiceClient::new(channel);
    let mut answers = leases.acquire(acquire_request(&name, 1)).await?.into_inner();
    while answers.message().await?.is_some() {}
    leases.get(v1::GetRequest { namespace: NAMESPACE.into(), name, ..Default::default() }).await.map(drop)
}

/// Returns the status with the health of the members, from the first replica that hears of it from a raft leader.
pub(crate) async fn health(dialer: Dialer, nodes: Vec<u64>) -> Option<v1::StatusResponse> {
    for node in nodes {
        let mut cluster = ClusterServiceClient::new(channel(&dialer, node));
        let request = v1::StatusRequest { include_health: true, include_state_hash: false };
        if let Ok(Ok(status)) = timeout(STATUS_TIMEOUT, cluster.status(request)).await
            && status.get_ref().progress_known
        {
            return Some(status.into_inner());
        }
    }
    None
}

/// The calls of an operator through one replica. Each tells whether it has passed.
pub(super) struct Operator(ClusterServiceClient<Channel>);

impl Operator {
    pub(super) fn at(dialer: &Dialer, node: u64) -> Self {
        Self(ClusterServiceClient::new(channel(dialer, node)))
    }

    pub(super) async fn add(mut self, node_id: u64, learner_only: bool) -> bool {
        let peer_address = address(&name_of(node_id), PEER_PORT);
        self.0.add_member(v1::AddMemberRequest { node_id, peer_address, learner_only }).await.is_ok()
    }

    pub(super) async fn transfer(mut self, node_id: u64) -> bool {
        self.0.transfer_leader(v1::TransferLeaderRequest { node_id }).await.is_ok()
    }

    pub(super) async fn change(mut self, change: Change, spare: u64) -> bool {
        match change {
            Change::AddSpare => self.add(spare, false).await,
            Change::RemoveSpare => self.0.remove_member(v1::RemoveMemberRequest { node_id: spare }).await.is_ok(),
            Change::Transfer => self.transfer(0).await,
            Change::FinishUpgrade => {
                self.0.set_limits(v1::SetLimitsRequest { finish_upgrade: true, ..Default::default() }).await.is_ok()
            }
        }
    }
}

/// Acquires a lease of 15 s with the SDK's own settings, and keeps it for longer than that. Returns what went wrong.
pub(super) async fn hold(user: UserMachine) -> Result<(), String> {
    let client = user.default_client(user.run_state().plan.derived("holder")).map_err(|error| error.to_string())?;
    let asked = client.lease("kept").namespace(NAMESPACE).duration(Duration::from_secs(15)).acquire();
    let lease = asked.await.map_err(|error| format!("got no lease: {error}"))?;
    timeout(Duration::from_secs(20), lease.lost()).await.map_or(Ok(()), |why| Err(format!("lost its lease: {why:?}")))
}
