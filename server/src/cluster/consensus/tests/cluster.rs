//! Replicas in one process, on real loopback sockets and real directories.

use std::{
    collections::BTreeMap,
    io,
    path::PathBuf,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    task::{Context, Poll},
    time::Duration,
};

use bytes::Bytes;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tempfile::TempDir;
use tenure_lease::RaftLeaderId;
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::TcpListener,
    sync::oneshot,
    task::JoinHandle,
};
use uuid::Uuid;

use super::EntryList;
use crate::{
    api::peer_port::{self, PeerService},
    cluster::{
        consensus::{Consensus, RaftLeadership, Recovered, open_log},
        peer::{Node, Peers},
    },
    config::{Addresses, Config, RaftTiming},
    ports::net::{self, Conn, Connector, TcpConnector},
    storage::{disk::SystemDisk, identity::Identity},
};

pub(super) const TEST_TIMEOUT: Duration = Duration::from_secs(20);

/// The direction in which connections to an address are blocked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Silence {
    /// Nothing passes in either direction.
    Both,
    /// Nothing from that address arrives.
    FromPeer,
    /// Nothing reaches that address.
    ToPeer,
}

/// A TCP connector that counts connections, and that can block them.
#[derive(Clone, Debug, Default)]
pub(super) struct TestConnector {
    dialed: Arc<AtomicU64>,
    silent: Arc<Mutex<BTreeMap<String, Silence>>>,
}

impl TestConnector {
    pub(super) fn dialed(&self) -> u64 {
        self.dialed.load(Ordering::Relaxed)
    }

    /// Blocks the connections to this address, which stay open. `None` unblocks them.
    pub(super) fn silence(&self, addr: &str, silence: impl Into<Option<Silence>>) {
        let mut silent = self.silent.lock();
        match silence.into() {
            Some(silence) => silent.insert(addr.to_owned(), silence),
            None => silent.remove(addr),
        };
    }
}

impl Connector for TestConnector {
    fn connect(&self, addr: String) -> BoxFuture<'static, io::Result<Conn>> {
        self.dialed.fetch_add(1, Ordering::Relaxed);
        let silent = Arc::clone(&self.silent);
        Box::pin(async move {
            let conn = TcpConnector.connect(addr.clone()).await?;
            Ok(Conn::new(
                TestConn { conn, addr: addr.clone(), silent, next_read_check: None, next_write_check: None },
                addr,
            ))
        })
    }
}

/// A connection of a [`TestConnector`].
struct TestConn {
    conn: Conn,
    addr: String,
    silent: Arc<Mutex<BTreeMap<String, Silence>>>,
    /// The timer after which a blocked read or write checks again whether it may pass.
    next_read_check: Retry,
    next_write_check: Retry,
}

type Retry = Option<Pin<Box<tokio::time::Sleep>>>;

impl TestConn {
    fn poll_may_read(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        may_pass(&self.silent, &self.addr, Silence::ToPeer, &mut self.next_read_check, cx)
    }

    fn poll_may_write(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        may_pass(&self.silent, &self.addr, Silence::FromPeer, &mut self.next_write_check, cx)
    }
}

/// Waits while the address is blocked, unless only the `other` direction is.
fn may_pass(
    silent: &Mutex<BTreeMap<String, Silence>>,
    addr: &str,
    other: Silence,
    again: &mut Retry,
    cx: &mut Context<'_>,
) -> Poll<()> {
    while silent.lock().get(addr).is_some_and(|silence| *silence != other) {
        let waiting = again.get_or_insert_with(|| Box::pin(tokio::time::sleep(Duration::from_millis(10))));
        std::task::ready!(waiting.as_mut().poll(cx));
        *again = None;
    }
    Poll::Ready(())
}

impl AsyncRead for TestConn {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        std::task::ready!(self.poll_may_read(cx));
        Pin::new(&mut self.conn).poll_read(cx, buf)
    }
}

impl AsyncWrite for TestConn {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        std::task::ready!(self.poll_may_write(cx));
        Pin::new(&mut self.conn).poll_write(cx, buf)
    }
    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.conn).poll_flush(cx)
    }
    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.conn).poll_shutdown(cx)
    }
}

/// The parts of a replica that runs.
pub(super) struct Running {
    pub(super) consensus: Consensus,
    pub(super) identity: Identity,
    pub(super) peers: Peers,
    pub(super) state: Arc<EntryList>,
    stop: oneshot::Sender<()>,
    server: JoinHandle<()>,
}

/// A replica with its address and directory, running or not.
pub(super) struct Replica {
    pub(super) id: u64,
    pub(super) node: Node,
    pub(super) connector: TestConnector,
    dir: TempDir,
    listener: Option<std::net::TcpListener>,
    snapshot_log_bytes: u64,
    running: Option<Running>,
}

impl Replica {
    pub(super) fn new(id: u64, snapshot_log_bytes: u64) -> Self {
        // The listener is bound once and cloned for every start, so that a restarted replica has its old port.
        let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
        listener.set_nonblocking(true).expect("nonblocking");
        let peer_address = listener.local_addr().expect("bound").to_string();
        let node = Node {
            peer_address,
            client_address: String::new(),
            http_address: String::new(),
            replica_id: replica_id(id).to_string(),
        };
        let dir = tempfile::tempdir().expect("a temporary directory");
        Self {
            id,
            node,
            connector: TestConnector::default(),
            dir,
            listener: Some(listener),
            snapshot_log_bytes,
            running: None,
        }
    }

    pub(super) fn path(&self) -> PathBuf {
        self.dir.path().into()
    }

    fn config(&self) -> Config {
        Config {
            // The timing is wider than the default, because these tests share two cores with others.
            raft: RaftTiming {
                heartbeat: Duration::from_millis(50),
                election_min: Duration::from_millis(300),
                election_max: Duration::from_millis(600),
            },
            snapshot_log_bytes: self.snapshot_log_bytes,
            history: false,
            server_identity: None,
            ..Config::new(
                self.id,
                self.path(),
                Addresses { peer: self.node.peer_address.clone(), ..Addresses::default() },
            )
        }
    }

    pub(super) fn run(&self) -> &Running {
        self.running.as_ref().expect("this replica runs")
    }

    pub(super) async fn start(&mut self) {
        self.try_start().await.expect("a replica starts");
    }

    pub(super) async fn try_start(&mut self) -> anyhow::Result<()> {
        let config = self.config();
        let identity = Identity::open(SystemDisk::shared(), &config.data_dir, self.id, replica_id(self.id))?;
        let recovered = Recovered::open(&SystemDisk::shared(), &config.data_dir)?;
        let state = Arc::new(match recovered.newest() {
            Some(file) => EntryList::restore(&mut file.body()?)?,
            None => EntryList::default(),
        });
        let log = open_log(&SystemDisk::shared(), &config.data_dir, &identity, &recovered, config.snapshot_log_bytes)?;
        let peers = Peers::new(Arc::new(self.connector.clone()), identity.clone(), config.raft);
        let consensus =
            Consensus::start(&config, identity.clone(), peers.clone(), Arc::clone(&state) as _, recovered, log).await?;
        let service = PeerService::raft_only(identity.clone(), consensus.clone(), config.advertise.clone());
        let listener = match &self.listener {
            Some(listener) => listener.try_clone()?,
            None => std::net::TcpListener::bind(&self.node.peer_address)?,
        };
        listener.set_nonblocking(true)?;
        let incoming = net::accept(TcpListener::from_std(listener)?);
        let (stop, stopped) = oneshot::channel::<()>();
        let server = tokio::spawn(async move {
            let served = peer_port::serve(
                incoming,
                crate::ports::admission::Port::new(peer_port::rules(64)),
                service,
                async move { drop(stopped.await) },
            )
            .await;
            served.expect("the peer port is served");
        });
        self.running = Some(Running { consensus, identity, peers, state, stop, server });
        Ok(())
    }

    pub(super) async fn stop(&mut self) {
        let running = self.running.take().expect("this replica runs");
        drop(running.stop);
        running.server.await.expect("the server ends");
        running.consensus.shutdown().await;
    }

    /// Stops the replica and closes its port.
    pub(super) async fn vanish(&mut self) {
        self.stop().await;
        self.listener = None;
    }

    /// Stops the replica and gives it another port.
    pub(super) async fn move_away(&mut self) {
        self.stop().await;
        let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
        self.node.peer_address = listener.local_addr().expect("bound").to_string();
        self.listener = Some(listener);
    }

    /// Replaces the data directory by an empty one.
    pub(super) fn wipe(&mut self) {
        self.dir = tempfile::tempdir().expect("a temporary directory");
    }
}

fn replica_id(id: u64) -> Uuid {
    Uuid::from_u128(u128::from(id) << 64 | u128::from(NEXT.fetch_add(1, Ordering::Relaxed)))
}

/// A counter that gives every directory another replica id, as in production.
static NEXT: AtomicU64 = AtomicU64::new(1);

/// A cluster of replicas.
pub(super) struct Cluster {
    pub(super) replicas: Vec<Replica>,
}

impl Cluster {
    /// Starts replicas, founds a cluster of them, and waits until every replica has joined it.
    pub(super) async fn founded(count: u64, snapshot_log_bytes: u64) -> Self {
        // RUST_LOG shows the log of a test. All tests but the first find the subscriber installed.
        drop(
            tracing_subscriber::fmt()
                .with_env_filter(tracing_subscriber::EnvFilter::from_default_env())
                .with_test_writer()
                .try_init(),
        );
        let mut cluster = Self { replicas: (1..=count).map(|id| Replica::new(id, snapshot_log_bytes)).collect() };
        for replica in &mut cluster.replicas {
            replica.start().await;
            replica.node.replica_id = replica.run().identity.replica_id().to_owned();
        }
        let members: BTreeMap<u64, Node> =
            cluster.replicas.iter().map(|replica| (replica.id, replica.node.clone())).collect();
        let first = cluster.replicas[0].run();
        first.identity.join("test-cluster").await.expect("joined");
        first.consensus.initialize(members).await.expect("founded");
        // A quorum elects the leader and commits writes, so neither shows that the other replicas have the log.
        for replica in &cluster.replicas {
            let has_joined = |known: &RaftLeadership| known.raft_leader.is_some() && !known.nodes.is_empty();
            wait_until(replica.run(), "every replica joins the cluster", has_joined).await;
        }
        cluster
    }

    pub(super) fn replica(&mut self, id: u64) -> &mut Replica {
        self.replicas.iter_mut().find(|replica| replica.id == id).expect("a replica of that id")
    }

    /// Waits for a raft leader that may propose, and returns its node id and its leader id.
    pub(super) async fn raft_leader(&self) -> (u64, RaftLeaderId) {
        let running: Vec<_> = self.replicas.iter().filter(|replica| replica.running.is_some()).collect();
        let searches = running.iter().map(|replica| {
            Box::pin(async move {
                let mut leadership = replica.run().consensus.leadership();
                let known = leadership.wait_for(|known| known.leading.is_some()).await.expect("it runs");
                (replica.id, known.leading.expect("just seen"))
            })
        });
        tokio::time::timeout(TEST_TIMEOUT, futures::future::select_all(searches)).await.expect("somebody leads").0
    }

    /// Writes an entry through the raft leader, whichever replica that is.
    pub(super) async fn write(&self, entry: &str) {
        let deadline = TEST_TIMEOUT;
        let attempt = async {
            loop {
                let (id, leading) = self.raft_leader().await;
                let replica = self.replicas.iter().find(|replica| replica.id == id).expect("it runs");
                if replica.run().consensus.propose(leading, Bytes::copy_from_slice(entry.as_bytes())).await.is_ok() {
                    return;
                }
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        tokio::time::timeout(deadline, attempt).await.expect("the entry is committed");
    }

    /// Waits until every running replica has exactly these entries, in this order.
    pub(super) async fn agree_on(&self, entries: &[String]) {
        for replica in self.replicas.iter().filter(|replica| replica.running.is_some()) {
            let agreed = async {
                while replica.run().state.entries() != entries {
                    tokio::time::sleep(Duration::from_millis(10)).await;
                }
            };
            if tokio::time::timeout(TEST_TIMEOUT, agreed).await.is_err() {
                let has = replica.run().state.entries();
                panic!("replica {} has {} entries of {}: {:?}", replica.id, has.len(), entries.len(), has.last());
            }
        }
    }

    pub(super) async fn stop(&mut self) {
        for replica in &mut self.replicas {
            if replica.running.is_some() {
                replica.stop().await;
            }
        }
    }
}

/// Waits until a replica's view of the leadership fulfils the condition.
pub(super) async fn wait_until(running: &Running, what: &str, condition: impl FnMut(&RaftLeadership) -> bool) {
    let mut leadership = running.consensus.leadership();
    tokio::time::timeout(TEST_TIMEOUT, leadership.wait_for(condition))
        .await
        .unwrap_or_else(|_| panic!("{what}"))
        .expect("it runs");
}
