//! Connections to other replicas ([`Peers`]), and the metadata with which each call says who calls whom. The calls that
//! come in are answered by `peer_port`.

mod error;
mod spares;
mod timing;

use std::{collections::BTreeMap, io, str::FromStr as _, sync::Arc, time::Duration};

use futures::{FutureExt as _, future::try_join_all, stream::BoxStream};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use tenure_proto::peer::v1::{
    HelloRequest, HelloResponse, page_service_client::PageServiceClient, peer_service_client::PeerServiceClient,
};
use tokio::io::AsyncReadExt as _;
use tonic::{
    Status,
    metadata::{MetadataMap, MetadataValue},
    service::{Interceptor, interceptor::InterceptedService},
    transport::{Channel, Endpoint},
};

pub(crate) use error::PeerError;
pub(crate) use timing::{Distance, Measured, Timing};

use self::spares::Spares;
use crate::{
    base::clock::Moment,
    config::RaftTiming,
    ports::{net::SharedConnector, tls::PortTls},
    storage::identity::Identity,
};

/// The metadata key of the caller's cluster id. Only Hello goes without it.
pub(crate) const CLUSTER: &str = "tenure-cluster";
/// The metadata key of the caller: `<node id>/<replica id>`.
pub(crate) const FROM: &str = "tenure-from";
/// The metadata key of the replica that the call is for: `<node id>/<replica id>`.
pub(crate) const TO: &str = "tenure-to";
/// The metadata key of a stream of appends that has only one heartbeat.
pub(crate) const HEARTBEAT: &str = "tenure-heartbeat";

/// The largest message between replicas.
pub(crate) const MAX_MESSAGE: usize = 64 << 20;
const CONNECT_TIMEOUT: Duration = Duration::from_millis(200);
/// The time that an exiting process may need to close all its sockets.
const EXIT_TIME: Duration = Duration::from_millis(200);
pub(crate) const KEEP_ALIVE: Duration = Duration::from_secs(2);
/// The time for connecting and for the answer. It does not depend on the configured timing, because the caller may want
/// to find out how slow the network is.
const HELLO_TIMEOUT: Duration = Duration::from_secs(2);

/// A member as the cluster's membership records it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Node {
    /// The address for other replicas, `host:port`.
    pub(crate) peer_address: String,
    /// The address for clients, `host:port`.
    pub(crate) client_address: String,
    /// The address for health and metrics, `host:port`.
    pub(crate) http_address: String,
    /// The UUID of the member's data directory. A replica with another one is not this member, whatever its node id
    /// says.
    pub(crate) replica_id: String,
}

/// A client on a connection of its own, whose every call carries [`CLUSTER`], [`FROM`] and [`TO`].
pub(crate) type PeerClient = PeerServiceClient<InterceptedService<Channel, CallMetadata>>;

/// The same for the frozen tables of a replica.
pub(crate) type PageClient = PageServiceClient<InterceptedService<Channel, CallMetadata>>;

/// Dials other replicas.
#[derive(Clone, Debug)]
pub(crate) struct Peers {
    connector: SharedConnector,
    identity: Identity,
    timing: Arc<Mutex<Arc<Timing>>>,
    /// The certificates for connections. `None`: they are not encrypted.
    tls: Option<PortTls>,
    /// The records of members that were found elsewhere, each with the address at which the member answers.
    moved: Arc<Mutex<BTreeMap<u64, (Node, String)>>>,
    spares: Arc<Spares<PeerClient>>,
    keeps_spares: bool,
}

/// A connection to one replica, which is kept as long as that replica and its address stay the same.
#[derive(Default)]
pub(crate) struct Kept(Option<(u64, Node, PeerClient)>);

impl Kept {
    /// Returns the connection, dialed anew if the replica or its address differs.
    pub(crate) fn to(&mut self, peers: &Peers, id: u64, node: &Node) -> PeerClient {
        let node = peers.as_dialed(id, node);
        match &self.0 {
            Some((cached, at, client)) if *cached == id && *at == node => client.clone(),
            _ => {
                let client = peers.dial(id, &node);
                self.0 = Some((id, node, client.clone()));
                client
            }
        }
    }
}

/// Adds to each call who calls and who is meant.
#[derive(Clone, Debug)]
pub(crate) struct CallMetadata {
    identity: Identity,
    /// The caller and the callee. The cluster id is added call by call, because the replica may join a cluster after
    /// dialing.
    metadata: Result<MetadataMap, String>,
}

impl Interceptor for CallMetadata {
    fn call(&mut self, mut request: tonic::Request<()>) -> Result<tonic::Request<()>, Status> {
        let metadata = self.metadata.as_ref().map_err(|why| Status::invalid_argument(why.clone()))?;
        for pair in metadata.iter() {
            if let tonic::metadata::KeyAndValueRef::Ascii(key, value) = pair {
                request.metadata_mut().insert(key.clone(), value.clone());
            }
        }
        if let Some(cluster) = self.identity.cluster_id() {
            let value =
                MetadataValue::from_str(&cluster).map_err(|_| Status::internal("the cluster id is not ASCII"))?;
            request.metadata_mut().insert(CLUSTER, value);
        }
        Ok(request)
    }
}

impl Peers {
    pub(crate) fn new(connector: SharedConnector, identity: Identity, timing: RaftTiming) -> Self {
        let timing = Arc::new(Mutex::new(Arc::new(Timing::new(timing, BTreeMap::new()))));
        Self {
            connector,
            identity,
            timing,
            tls: None,
            moved: Arc::default(),
            spares: Arc::new(Spares::new()),
            keeps_spares: false,
        }
    }

    /// Encrypts the connections that are opened from now on, and verifies whom they reach.
    pub(crate) fn secured_by(self, tls: Option<PortTls>) -> Self {
        Self { tls, ..self }
    }

    /// Keeps spare connections, if peer ports with room for this many connections can afford them.
    pub(crate) fn with_spares_for(self, port_size: usize) -> Self {
        Self { keeps_spares: port_size >= spares::MIN_PORT_SIZE, ..self }
    }

    /// Returns the waits that are in force.
    pub(crate) fn timing(&self) -> Arc<Timing> {
        Arc::clone(&self.timing.lock())
    }

    /// See [`Timing::patience`].
    pub(crate) fn patience(&self, usual: Duration) -> Duration {
        self.timing.lock().patience(usual)
    }

    pub(crate) fn max_entries_per_append(&self) -> Option<u64> {
        self.connector.max_entries_per_append()
    }

    pub(crate) fn distance(&self) -> Distance {
        self.timing.lock().distance()
    }

    /// Takes new measurements, and closes the spare connections to all but the voters that answer.
    pub(crate) fn set_measured(&self, members: BTreeMap<u64, Measured>) {
        self.spares.retain(|id| members.get(&id).is_some_and(|member| member.is_voter && member.shortest.is_some()));
        let mut timing = self.timing.lock();
        *timing = Arc::new(Timing::new(timing.configured(), members));
    }

    /// Tells whether the machine of a member says that nothing listens on its port.
    pub(crate) async fn is_refused_by(&self, id: u64, node: &Node) -> bool {
        let connecting = self.connector.connect(self.address_of(id, node));
        let result = tokio::time::timeout(self.timing().patience_with(id, CONNECT_TIMEOUT), connecting).await;
        matches!(result, Ok(Err(error)) if error.kind() == io::ErrorKind::ConnectionRefused)
    }

    /// Tells whether a quick connection to a member fails. It may be refused, or get no response because the address has
    /// vanished with a container. A process that is exiting, or a proxy before a dead one, accepts and then closes it.
    pub(crate) async fn is_gone(&self, id: u64, node: &Node) -> bool {
        let connecting = self.connector.probe(self.address_of(id, node));
        match tokio::time::timeout(self.timing().quick_connect(id), connecting).await {
            Ok(Ok(mut connection)) => matches!(tokio::time::timeout(EXIT_TIME, connection.read_u8()).await, Ok(Err(_))),
            Ok(Err(error)) => error.kind() != io::ErrorKind::NotFound,
            Err(_) => true,
        }
    }

    /// Sends the calls for a member to this address, until its record changes.
    pub(crate) fn redirect(&self, id: u64, node: &Node, address: String) {
        self.moved.lock().insert(id, (node.clone(), address));
    }

    /// Returns the address to which the calls for a member go.
    pub(crate) fn address_of(&self, id: u64, node: &Node) -> String {
        let moved = self.moved.lock();
        moved.get(&id).filter(|(record, _)| record == node).map_or(&node.peer_address, |(_, address)| address).clone()
    }

    /// Returns the record of a member with that address.
    fn as_dialed(&self, id: u64, node: &Node) -> Node {
        Node { peer_address: self.address_of(id, node), ..node.clone() }
    }

    /// Creates a client with a connection of its own, which is a spare one, or is opened at the first call.
    pub(crate) fn dial(&self, id: u64, node: &Node) -> PeerClient {
        let spare = self.spares.take(id, &self.as_dialed(id, node));
        spare.unwrap_or_else(|| self.dial_within(id, node, CONNECT_TIMEOUT))
    }

    /// Opens the spare connections to a voter that are missing. If one of them does not work, none is kept.
    pub(crate) async fn open_spares(&self, id: u64, node: &Node) {
        if !self.keeps_spares {
            return;
        }
        let due = self.spares.refill(id, &self.as_dialed(id, node), || self.dial_within(id, node, CONNECT_TIMEOUT));
        let calls = due.into_iter().map(async |mut client| client.hello(HelloRequest {}).await);
        if !matches!(tokio::time::timeout(HELLO_TIMEOUT, try_join_all(calls)).await, Ok(Ok(_))) {
            self.spares.retain(|other| other != id);
        }
    }

    /// Creates a client with a new connection that opens at any distance, and at a busy replica.
    pub(crate) fn dial_patiently(&self, id: u64, node: &Node) -> PeerClient {
        self.dial_within(id, node, HELLO_TIMEOUT)
    }

    fn dial_within(&self, id: u64, node: &Node, connect_timeout: Duration) -> PeerClient {
        PeerServiceClient::new(self.connection(id, node, connect_timeout))
            .max_decoding_message_size(MAX_MESSAGE)
            .max_encoding_message_size(MAX_MESSAGE)
    }

    /// Creates a client for the frozen tables of a replica.
    pub(crate) fn dial_pages(&self, id: u64, node: &Node) -> PageClient {
        PageServiceClient::new(self.connection(id, node, CONNECT_TIMEOUT))
    }

    fn connection(&self, id: u64, node: &Node, connect_timeout: Duration) -> InterceptedService<Channel, CallMetadata> {
        let from = format!("{}/{}", self.identity.node_id(), self.identity.replica_id());
        let metadata = CallMetadata {
            identity: self.identity.clone(),
            metadata: caller_and_callee(&from, &format!("{id}/{}", node.replica_id)),
        };
        InterceptedService::new(self.channel(&self.address_of(id, node), Some(id), connect_timeout), metadata)
    }

    /// Keeps the addresses of the members' names at hand. The stream has their peer addresses after each change.
    pub(crate) async fn follow_members(&self, members: BoxStream<'static, Vec<String>>) {
        self.connector.follow_members(members).await;
    }

    /// Waits until addresses of the host are known. This has a time limit of its own.
    pub(crate) async fn look_up(&self, addr: &str) -> Result<(), PeerError> {
        self.connector.look_up(addr.to_owned()).await.map_err(|error| PeerError::NoAnswer(error.to_string()))
    }

    /// Asks the replica at an address for its identity.
    pub(crate) async fn hello(&self, addr: &str) -> Result<HelloResponse, PeerError> {
        self.look_up(addr).await?;
        Self::hello_on(self.channel(addr, None, HELLO_TIMEOUT), addr).await
    }

    /// Asks a member for its identity, and measures the round trip to it.
    pub(crate) async fn measure(&self, id: u64, node: &Node) -> Result<(HelloResponse, Duration), PeerError> {
        let (addr, channel) = (&node.peer_address, self.dial_for_hello(id, &node.peer_address));
        // The first call also connects, so the second one is measured.
        Self::hello_on(channel.clone(), addr).await?;
        let begun = Moment::now();
        let hello = Self::hello_on(channel, addr).await?;
        Ok((hello, Moment::now().since(begun)))
    }

    /// Returns a connection for [`Self::hello_on`], which opens at any distance.
    pub(crate) fn dial_for_hello(&self, id: u64, addr: &str) -> Channel {
        self.channel(addr, Some(id), HELLO_TIMEOUT)
    }

    pub(crate) async fn hello_on(channel: Channel, addr: &str) -> Result<HelloResponse, PeerError> {
        let mut client = PeerServiceClient::new(channel).max_decoding_message_size(64 << 10);
        let answer = tokio::time::timeout(HELLO_TIMEOUT, client.hello(HelloRequest {})).await;
        Ok(answer
            .map_err(|_| PeerError::NoAnswer(format!("{addr} did not respond within {HELLO_TIMEOUT:?}")))??
            .into_inner())
    }

    /// Returns a connection to the member `expected`, or to any replica if that is `None`.
    fn channel(&self, addr: &str, expected: Option<u64>, connect_timeout: Duration) -> Channel {
        let (connector, tls, addr) = (self.connector.clone(), self.tls.clone(), addr.to_owned());
        let timing = Arc::clone(&self.timing);
        // The URI is only a name: the connector gets the address as it is configured.
        Endpoint::from_static("http://peer")
            .http2_keep_alive_interval(KEEP_ALIVE)
            .keep_alive_timeout(KEEP_ALIVE)
            .keep_alive_while_idle(true)
            .initial_stream_window_size(4 << 20)
            .initial_connection_window_size(8 << 20)
            .connect_with_connector_lazy(tower::service_fn(move |_: http::Uri| {
                let connecting = match tls.clone() {
                    Some(tls) => tls.connect(connector.clone(), addr.clone(), expected).boxed(),
                    None => connector.connect(addr.clone()),
                };
                let patience = timing.lock().patience_with(expected.unwrap_or_default(), connect_timeout);
                async move { tokio::time::timeout(patience, connecting).await?.map(TokioIo::new) }
            }))
    }
}

fn caller_and_callee(from: &str, to: &str) -> Result<MetadataMap, String> {
    let mut metadata = MetadataMap::new();
    for (key, value) in [(FROM, from), (TO, to)] {
        let value = MetadataValue::from_str(value).map_err(|_| format!("{value:?} cannot be sent as {key}"))?;
        metadata.insert(key, value);
    }
    Ok(metadata)
}
