//! The attacker's side of encrypted connections. Every attack on a secured cluster uses it, through
//! [`connect`](super::raw_connection::connect).

use std::{
    io::Cursor,
    sync::{
        OnceLock,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use anyhow::Context as _;
use rustls::ClientConnection;
use tokio::{
    io::{AsyncReadExt as _, join, split},
    net::TcpStream,
};
use tokio_rustls::TlsConnector;

use super::{AttackReport, Orders, raw_connection::Stream};
use crate::abuse::{
    Attack,
    certificates::{UserFiles, server_name},
};

/// The time for a handshake. The attacker is patient: it has the lowest priority, so a handshake may take long although
/// the replica is fast.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// The pause before an attack that was refused begins again.
const RETRY_DELAY: Duration = Duration::from_millis(50);

/// The encryption of all connections of this process. Empty if the cluster is not secured.
static ENCRYPTION: OnceLock<Encryption> = OnceLock::new();

struct Encryption {
    connector: TlsConnector,
    /// The number of connections on which the replica said something after the handshake.
    accepted: AtomicU64,
    /// The number of connections that the replica closed after the handshake without a word.
    refused: AtomicU64,
}

/// Encrypts all connections that are made from now on, with the certificate of a user. Call it before the process takes
/// the lowest priority: the first random numbers take much processor time.
pub(super) fn begin(files: &UserFiles) -> anyhow::Result<()> {
    let connector = TlsConnector::from(files.config().context("the attacker's certificate")?);
    client_hello(files)?;
    let _ = ENCRYPTION.set(Encryption { connector, accepted: AtomicU64::new(0), refused: AtomicU64::new(0) });
    Ok(())
}

/// Encrypts a connection if the cluster is secured.
///
/// In TLS 1.3 a client takes the handshake for complete before the replica has looked at its certificate. So this waits
/// for the first byte, which every HTTP/2 server sends unasked.
pub(super) async fn encrypt(stream: TcpStream) -> anyhow::Result<Stream> {
    let Some(Encryption { connector, accepted, refused }) = ENCRYPTION.get() else { return Ok(Box::new(stream)) };
    let shaking = async {
        let mut stream = connector.connect(server_name(), stream).await?;
        let mut first = [0];
        let read = stream.read_exact(&mut first).await;
        let counter = if read.is_ok() { accepted } else { refused };
        counter.fetch_add(1, Ordering::Relaxed);
        read.context("the replica refused the certificate")?;
        let (reading, writing) = split(stream);
        let stream: Stream = Box::new(join(Cursor::new(first).chain(reading), writing));
        anyhow::Ok(stream)
    };
    tokio::time::timeout(HANDSHAKE_TIMEOUT, shaking).await.context("no handshake in time")?
}

/// Encrypts a connection if the cluster is secured, for a port on which the client speaks first.
pub(super) async fn encrypt_without_waiting(stream: TcpStream) -> anyhow::Result<Stream> {
    let Some(Encryption { connector, .. }) = ENCRYPTION.get() else { return Ok(Box::new(stream)) };
    Ok(Box::new(connector.connect(server_name(), stream).await?))
}

/// Returns the first message of a handshake.
pub(super) fn client_hello(files: &UserFiles) -> anyhow::Result<Vec<u8>> {
    let mut hello = Vec::new();
    ClientConnection::new(files.config()?, server_name())?.write_tls(&mut hello)?;
    Ok(hello)
}

/// Runs an attack on the peer port as a user, for whom each connection must end with its handshake. An attack that gives
/// up begins again, until its orders say that it is over.
pub(super) async fn attack_as_a_stranger(attack: Attack, orders: Orders) -> AttackReport {
    while !orders.is_over() {
        // The attack fails as soon as it needs an answer, which nobody gives it.
        drop(attack(orders.clone()).await);
        tokio::time::sleep(RETRY_DELAY.min(orders.left())).await;
    }
    let number = |of: fn(&Encryption) -> &AtomicU64| ENCRYPTION.get().map_or(0, |all| of(all).load(Ordering::Relaxed));
    let (accepted, refused) = (number(|all| &all.accepted), number(|all| &all.refused));
    let mut report = AttackReport::of(format!("{refused} connections refused at the handshake, {accepted} not"));
    report.refused = refused;
    if accepted > 0 || refused == 0 {
        report.complaints.push(format!("the peer port did not refuse a user: {}", report.counts));
    }
    report
}
