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
mod dialed;
mod material;
mod revocation;
#[cfg(test)]
pub(crate) mod tests;
mod verifiers;

use std::{
    io,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use parking_lot::Mutex;
use rustls::pki_types::{CertificateDer, ServerName};
use tokio::{
    runtime::Handle,
    sync::{Notify, Semaphore},
};
use tokio_rustls::TlsConnector;
use tokio_util::sync::CancellationToken;

use self::{
    accept::AcceptedStream,
    dialed::DialedStream,
    material::{Files, Material, WallClock},
};
use crate::{
    admission::LogThrottle,
    clock::Clock,
    config::{TlsMode, TlsSettings},
    disk::{SharedDisk, run_blocking},
    net::{Conn, SharedConnector},
};

/// The time between two looks at the files.
pub(crate) const RELOAD_INTERVAL: Duration = Duration::from_secs(5);
/// The greatest number of new connections of one port whose handshakes are answered at a time.
const MAX_HANDSHAKES: usize = 64;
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
    role: TlsRole,
    /// The clock by which certificates are valid.
    clock: Arc<WallClock>,
    current: Mutex<Arc<Material>>,
    /// The number of times that new files were taken.
    replaced: AtomicU64,
    /// The runtime that does the handshakes of accepted connections. `None`: the one that reads the connection.
    handshakes: Option<Handle>,
    places: Arc<Semaphore>,
    refusals: LogThrottle,
}

impl PortTls {
    /// Loads the files that the settings name.
    ///
    /// # Errors
    /// A file cannot be read, the certificate and the key do not belong together, or the certificate is not signed by
    /// the authority and valid now. That of a peer port must also name this member of this cluster.
    pub(crate) async fn load(
        settings: TlsSettings,
        role: TlsRole,
        clock: Arc<dyn Clock>,
        disk: &SharedDisk,
        handshakes: Option<Handle>,
    ) -> anyhow::Result<Self> {
        let clock = Arc::new(WallClock(clock));
        let paths = settings.clone();
        let files = run_blocking(&**disk, move || Files::read(&paths)).await??;
        let current = Mutex::new(Arc::new(Material::new(files, &settings, role, &clock)?));
        let (places, refusals) = (Arc::new(Semaphore::new(MAX_HANDSHAKES)), LogThrottle::default());
        let replaced = AtomicU64::default();
        Ok(Self(Arc::new(Shared { settings, role, clock, current, replaced, handshakes, places, refusals })))
    }

    /// Looks at the files every few seconds until `closing`, and takes new ones when two looks have found the same. When
    /// `reload` is notified, it takes them at once. Files that cannot be used are logged once, and change nothing.
    pub(crate) async fn follow_files(&self, disk: SharedDisk, reload: Arc<Notify>, closing: CancellationToken) {
        let (mut refused, mut seen, mut outdated) = (None, None, None);
        loop {
            self.warn_of_outdated_lists(&mut outdated);
            let asked = tokio::select! {
                () = closing.cancelled() => return,
                () = reload.notified() => true,
                () = tokio::time::sleep(RELOAD_INTERVAL) => false,
            };
            let (settings, before) = (self.0.settings.clone(), seen.take());
            let Ok(read) = run_blocking(&*disk, move || Files::read(&settings)).await else { continue };
            let read = read.map_err(|error| format!("{error:#}"));
            if read.as_ref().is_ok_and(|files| *files == self.current().files) {
                refused = None;
            } else if refused.as_ref() != Some(&read) {
                // A file that is being written may have some of its authorities or revocation lists already.
                if asked || before.as_ref() == Some(&read) {
                    refused = self.replace(read);
                } else {
                    seen = Some(read);
                }
            }
        }
    }

    /// Logs once that a revocation list is older than its authority has meant it to become.
    fn warn_of_outdated_lists(&self, warned: &mut Option<u64>) {
        let next_update = self.current().revocations.next_update;
        if *warned != next_update && next_update.is_some_and(|at| at <= self.0.clock.now().as_secs()) {
            *warned = next_update;
            let (section, crl) = (self.0.role.section(), self.0.settings.crl.as_deref());
            tracing::warn!(
                section,
                ?crl,
                "a revocation list has expired: what it revokes stays revoked, but certificates that were revoked later are accepted until there is a new list"
            );
        }
    }

    /// Takes new files. Returns them if they cannot be used.
    fn replace(&self, read: Result<Files, String>) -> Option<Result<Files, String>> {
        let section = self.0.role.section();
        let take = |files: Files| {
            let material = Material::new(files, &self.0.settings, self.0.role, &self.0.clock);
            *self.0.current.lock() = Arc::new(material.map_err(|error| format!("{error:#}"))?);
            self.0.replaced.fetch_add(1, Ordering::Relaxed);
            Ok(())
        };
        match read.clone().and_then(take) {
            Ok(()) => {
                tracing::info!(section, cert = %self.0.settings.cert.display(), "took new certificates");
                None
            }
            Err(error) => {
                // A revocation must not wait until somebody has corrected a certificate.
                let lists = read.as_ref().ok().and_then(|files| self.current().files.with_new_lists_of(files));
                let took_lists = lists.is_some_and(|files| take(files).is_ok());
                tracing::error!(
                    section,
                    %error,
                    took_lists,
                    "the new certificates cannot be used: going on with the old ones"
                );
                Some(read)
            }
        }
    }

    fn current(&self) -> Arc<Material> {
        Arc::clone(&self.0.current.lock())
    }

    /// Returns the time at which the present certificate ends, in seconds since 1970, if it is known.
    pub(crate) fn expires_at(&self) -> Option<u64> {
        self.0.current.lock().expires_at
    }

    /// Returns the time at which a revocation list is to be replaced, in seconds since 1970, if there is one.
    pub(crate) fn next_revocation_list_at(&self) -> Option<u64> {
        self.0.current.lock().revocations.next_update
    }

    /// Returns the section of the configuration that has the settings.
    pub(crate) fn section(&self) -> &'static str {
        self.0.role.section()
    }

    /// Wraps an accepted connection. The handshake takes place when the connection is read or written for the first
    /// time, so that the limits for slow connections hold for it, too.
    pub(crate) fn accept(&self, conn: Conn) -> Conn {
        let (peer, owner) = (conn.peer.clone(), Arc::default());
        Conn::encrypted(AcceptedStream::new(conn, self.clone(), Arc::clone(&owner)), peer, owner)
    }

    /// Connects to the replica at an address. It must be the member `expected`, or any member if that is `None`.
    pub(crate) async fn connect(
        self,
        connector: SharedConnector,
        addr: String,
        expected: Option<u64>,
    ) -> io::Result<Conn> {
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
                    tracing::warn!(addr, %error, times, "cannot make a secure connection to another replica");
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
            tracing::warn!(peer, section, why, times, "refused a connection");
        }
        io::Error::new(io::ErrorKind::PermissionDenied, why)
    }
}

/// Encrypts a connection to a server that is no replica, whose certificate must be for this host name.
pub(crate) async fn connect_by_host_name(
    conn: Conn,
    host: &str,
    authorities: Vec<CertificateDer<'static>>,
    clock: Arc<dyn Clock>,
) -> anyhow::Result<Conn> {
    let name = ServerName::try_from(host.to_owned())?;
    let addr = conn.peer.clone();
    let stream = TlsConnector::from(material::public_client(authorities, clock)?).connect(name, conn).await?;
    Ok(Conn::new(stream, addr))
}

/// Tells whether a handshake failed because the other side does not use TLS yet: it answers with something else, or
/// closes the connection.
fn speaks_no_tls(error: &io::Error) -> bool {
    let cause = error.get_ref().and_then(|cause| cause.downcast_ref::<rustls::Error>());
    matches!(cause, Some(rustls::Error::InvalidMessage(_)))
        || matches!(error.kind(), io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset)
}
