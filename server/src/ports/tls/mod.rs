//! TLS on the ports of a replica.
//!
//! On the peer port, both sides of a connection show a certificate, and `certificate_owner` says whom it names. A
//! replica connects only to the member that it means, and accepts only members of its cluster. On the other ports, a
//! client may show a certificate. Whether it has to is decided call by call, so that a refusal can say what is missing.
//!
//! The files can be replaced while the replica runs. New connections use the new ones. Open connections go on, unless a
//! new list revokes the certificate of the other side.
//!
//! The keys of connections are drawn from the operating system, and not from the replica's seed, which others could
//! guess. So the simulation runs without TLS.

mod accept;
mod crl;
mod dialed;
mod explain;
mod front_proxy;
mod handshakes;
mod material;
pub(crate) mod pem;
mod plaintext;
mod public_server;
mod reload;
mod revocation;
mod stored_lists;
#[cfg(test)]
pub(crate) mod tests;
mod verifiers;
mod x509;

use std::{
    io,
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use parking_lot::Mutex;
use rustls::pki_types::{CertificateDer, ServerName};
use tokio::runtime::Handle;
use tokio_rustls::TlsConnector;

pub use self::crl::time_and_number_of_list;
use self::{
    accept::AcceptedStream,
    dialed::DialedStream,
    handshakes::HandshakeQueue,
    material::{Files, Material, WallClock},
    revocation::Revocations,
    stored_lists::StoredLists,
};
pub(crate) use self::{handshakes::Handshakes, public_server::connect_by_host_name};
use crate::{
    base::{clock::Clock, log_throttle::LogThrottle},
    config::{FrontProxy, TlsMode, TlsSettings},
    ports::net::{Conn, SharedConnector},
    storage::{
        disk::{SharedDisk, run_blocking},
        reload::{Fault, FileError},
    },
};

/// The longest time for which a start waits for its certificate to begin. Authorities begin a certificate at the second
/// of signing, by a clock that may be ahead.
const MAX_WAIT_FOR_BEGINNING: Duration = Duration::from_secs(15);
/// The number of new files that no connection has seen. So each connection is checked once after its handshake, during
/// which new files may have come.
const UNCHECKED: u64 = u64::MAX;

/// The port that certificates are for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TlsRole {
    /// The peer port of the member with this node id.
    Peer(u64),
    /// The port for clients, which speak HTTP/2.
    Client,
    /// The port for Kubernetes clients, which speak HTTP/1.1 or HTTP/2. It has the settings of the port for clients.
    Kube,
    /// The port for health checks and metrics, whose clients speak HTTP/1.1.
    Http,
}

impl TlsRole {
    /// Returns the section of the configuration that has the settings.
    pub(crate) const fn section(self) -> &'static str {
        match self {
            Self::Peer(_) => "security.peer",
            Self::Client | Self::Kube => "security.client",
            Self::Http => "security.http",
        }
    }
}

/// The certificates of one port, and the certificates that it requires of others. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct PortTls(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    settings: TlsSettings,
    front_proxy: Option<Arc<FrontProxy>>,
    role: TlsRole,
    /// The clock by which certificates are valid.
    clock: Arc<WallClock>,
    current: Mutex<Arc<Material>>,
    /// The digest of the file of revocation lists, if there is nothing to do or to report about it.
    lists_in_use: Mutex<Option<[u8; 32]>>,
    stored_lists: Option<StoredLists>,
    /// The number of times that new files were taken.
    replaced: AtomicU64,
    /// The runtime that does the handshakes of accepted connections. `None`: the one that reads the connection.
    pool: Option<Handle>,
    handshakes: Arc<HandshakeQueue>,
    refusals: LogThrottle,
    /// Whether the cluster is known to have other members, which must accept the certificate of the peer port.
    has_peers: AtomicBool,
    /// The warnings about the present files, which were logged.
    warned: Mutex<Vec<String>>,
}

impl PortTls {
    /// Loads the files that the settings name, and the revocation lists that are stored in `data_dir`.
    ///
    /// # Errors
    /// A file cannot be read, the certificate and the key do not belong together, or the certificate is not signed by
    /// the authority and valid now. That of a peer port must also name this member of this cluster.
    pub(crate) async fn load(
        settings: TlsSettings,
        front_proxy: Option<Arc<FrontProxy>>,
        role: TlsRole,
        data_dir: Option<&Path>,
        clock: Arc<dyn Clock>,
        disk: &SharedDisk,
        handshakes: Handshakes,
    ) -> anyhow::Result<Self> {
        let clock = Arc::new(WallClock(clock));
        let stored_lists = data_dir.map(|dir| StoredLists::new(dir, role));
        let (paths, proxy, stored) = (settings.clone(), front_proxy.clone(), stored_lists.clone());
        let reading = run_blocking(&**disk, move || {
            let files = Files::read(&paths, proxy.as_ref())?;
            let remembered = stored.map_or(Ok(Vec::new()), |stored| stored.load())?;
            let bytes = match reload::read_lists(&paths) {
                Err(error) if error.fault == Fault::Missing && !remembered.is_empty() => None,
                read => read?,
            };
            let lists = reload::parse_lists(bytes.as_deref(), &paths.revocation_file())?;
            anyhow::Ok((files, Revocations::remembered(remembered), lists))
        });
        let (files, remembered, lists) = reading.await??;
        let early = Duration::from_secs(files.begins_at().unwrap_or_default().saturating_sub(clock.now().as_secs()));
        if !early.is_zero() && early <= MAX_WAIT_FOR_BEGINNING {
            tracing::info!(cert = %settings.cert.display(), ?early, "waiting for the certificate to become valid");
            tokio::time::sleep(early).await;
        }
        let (paths, its_clock) = (settings.clone(), Arc::clone(&clock));
        let checking = run_blocking(&**disk, move || {
            let material = Material::new(files, &remembered, &paths, role, &its_clock)?;
            material.with_revocations(material.revocations.with_file(lists, &material.list_signers).revocations)
        });
        let current = Mutex::new(Arc::new(checking.await??));
        let (lists_in_use, replaced, refusals, has_peers, warned) = Default::default();
        let shared = Shared {
            settings,
            front_proxy,
            role,
            clock,
            current,
            lists_in_use,
            stored_lists,
            replaced,
            pool: handshakes.pool,
            handshakes: HandshakeQueue::new(handshakes.delay),
            refusals,
            has_peers,
            warned,
        };
        Ok(Self(Arc::new(shared)))
    }

    /// Notes that the cluster has this member.
    pub(crate) fn has_met(&self, member: u64) {
        if self.0.role != TlsRole::Peer(member) {
            self.0.has_peers.store(true, Ordering::Relaxed);
        }
    }

    /// Checks the present files as if they came to replace good ones.
    ///
    /// # Errors
    /// There are other members, and they would refuse the connections of this one.
    pub(crate) fn check_for_peers(&self) -> Result<(), FileError> {
        self.check_material_for_peers(&self.current())
    }

    fn check_material_for_peers(&self, material: &Material) -> Result<(), FileError> {
        if self.0.has_peers.load(Ordering::Relaxed) { material.check_for_calls() } else { Ok(()) }
    }

    /// Lets a configuration check reject the wrong file of revocation lists, although a replica would start with it.
    ///
    /// # Errors
    /// No trusted CA has signed any of the lists.
    pub(crate) fn require_trusted_list(&self) -> Result<(), FileError> {
        let is_wrong = self.current().revocations.file_has_only_unknown_signers();
        if is_wrong { Err(revocation::unknown_signer(&self.0.settings)) } else { Ok(()) }
    }

    /// Returns a reason for which the other side of a new connection rejects the present certificate.
    pub(crate) fn fault_of_certificate(&self) -> Option<String> {
        self.current().faults_of_certificate().into_iter().next()
    }

    fn current(&self) -> Arc<Material> {
        Arc::clone(&self.0.current.lock())
    }

    /// Returns the first end of the present certificate and of its authorities, in seconds since 1970.
    pub(crate) fn expires_at(&self) -> Option<u64> {
        self.0.current.lock().validity.map(|validity| validity.ends_at)
    }

    /// Returns the beginning of the certificate that has this first end, in seconds since 1970.
    pub(crate) fn begins_at(&self) -> Option<u64> {
        self.0.current.lock().validity.map(|validity| validity.begins_at)
    }

    /// Returns the time at which a revocation list is to be replaced, in seconds since 1970, if there is one.
    pub(crate) fn next_revocation_list_at(&self) -> Option<u64> {
        self.0.current.lock().revocations.next_update()
    }

    /// Returns the section of the configuration that has the settings.
    pub(crate) fn section(&self) -> &'static str {
        self.0.role.section()
    }

    /// Wraps an accepted connection. The handshake takes place when the connection is read or written for the first
    /// time, so that the limits for slow connections hold for it, too.
    pub(crate) fn accept(&self, conn: Conn) -> Conn {
        let (peer, owner) = (conn.peer.clone(), Arc::default());
        let tls_address = Arc::clone(&conn.tls_address);
        let mut conn = Conn::encrypted(AcceptedStream::new(conn, self.clone(), Arc::clone(&owner)), peer, owner);
        conn.tls_address = tls_address;
        conn.meets_queue = self.0.handshakes.is_full();
        conn
    }

    /// Connects to the replica at an address. It must be the member `expected`, or any member if that is `None`.
    pub(crate) async fn connect(
        self,
        connector: SharedConnector,
        addr: String,
        expected: Option<u64>,
    ) -> io::Result<Conn> {
        if let Some(member) = expected {
            self.has_met(member);
        }
        let conn = connector.connect(addr.clone()).await?;
        let config = self.current().client(expected);
        let name = ServerName::try_from("tenure.invalid").expect("is a host name");
        match TlsConnector::from(config).connect(name, conn).await {
            Ok(stream) => Ok(Conn::new(DialedStream::new(stream, self, addr.clone()), addr)),
            Err(error) if self.0.settings.mode == TlsMode::Accept && speaks_no_tls(&error) => {
                connector.connect(addr).await
            }
            Err(error) => {
                if let Some(times) = self.0.refusals.record() {
                    let error = explain::handshake(&error);
                    tracing::warn!(addr, %error, times, "cannot establish a TLS connection to another replica");
                }
                Err(error)
            }
        }
    }

    /// Ends an open connection if the other side's certificate was revoked meanwhile. `checked` is the number of new
    /// files at the last check, and [`UNCHECKED`] before the first.
    fn check_open(&self, checked: &mut u64, chain: Option<&[CertificateDer<'_>]>, peer: &str) -> io::Result<()> {
        let replaced = self.0.replaced.load(Ordering::Relaxed);
        if *checked != replaced {
            if self.current().revocations.include_any(chain.unwrap_or_default()) {
                return Err(self.refuse(peer, "its certificate was revoked".to_owned()));
            }
            *checked = replaced;
        }
        Ok(())
    }

    fn refuse(&self, peer: &str, why: String) -> io::Error {
        if let Some(times) = self.0.refusals.record() {
            let section = self.0.role.section();
            tracing::warn!(peer, section, why, times, "rejected a connection");
        }
        io::Error::new(io::ErrorKind::PermissionDenied, why)
    }
}

/// Tells whether a handshake failed because the other side does not use TLS yet: it answers with something else, or
/// closes the connection.
fn speaks_no_tls(error: &io::Error) -> bool {
    let cause = error.get_ref().and_then(|cause| cause.downcast_ref::<rustls::Error>());
    matches!(cause, Some(rustls::Error::InvalidMessage(_)))
        || matches!(error.kind(), io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset)
}
