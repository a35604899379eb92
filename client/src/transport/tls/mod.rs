//! The files for encrypted connections, and plain words for what can go wrong with them.
//!
//! **Invariant**: a failure is [`io::ErrorKind::ConnectionRefused`] or a wrong setting only if the server has taken no
//! call on that connection.

mod pem;
mod server_id;

use std::{
    fmt, io,
    path::PathBuf,
    pin::Pin,
    sync::{Arc, Mutex, PoisonError},
    task::{Context, Poll, ready},
};

use rustls::{
    AlertDescription, CertificateError, ClientConfig, NamedGroup, RootCertStore, client::Resumption,
    pki_types::ServerName,
};
use sha2::{Digest as _, Sha256};
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::TcpStream,
};
use tokio_rustls::TlsConnector;
use tokio_util::sync::DropGuard;

use self::{
    pem::{PemFile, PemSource},
    server_id::ServerId,
};
use crate::base::{
    cause::{CERTIFICATE_IS_NOT, Cause, OWN_CERTIFICATE, REQUIRES_TLS, WITHOUT_TLS},
    error::Error,
    outage::{PORT_ADVICE, wrong_setting},
    secrets::shown,
    setters::setters,
};

/// The first byte of a TLS alert. An HTTP/2 connection never begins with it: the first frame of a server is short, and
/// its length comes first.
const TLS_ALERT: u8 = 0x15;

/// The TLS settings for [`ClientBuilder::tls`](crate::ClientBuilder::tls). All files must be in PEM format.
///
/// The files are reloaded for each new connection, so you can replace them without a restart. Open connections are not
/// affected. While the files are invalid, for example because the certificate has been replaced but its key has not,
/// the client uses the last valid ones.
#[derive(Clone)]
#[must_use = "TLS settings have no effect until you pass them to `ClientBuilder::tls`"]
pub struct Tls {
    ca_file: PemSource,
    /// The certificate of this client, and its key.
    identity: Option<(PemSource, PemSource)>,
    /// The pattern for the SPIFFE ids of servers. `None`: their host names count.
    server_id: Option<String>,
    /// The last files that could be used. Only the copy that a client has made for itself has them.
    last_good: Option<Arc<Mutex<Loaded>>>,
}

/// Settings for connections, and a digest of the files that they were made from.
#[derive(Clone)]
struct Loaded {
    config: Arc<ClientConfig>,
    digest: [u8; 32],
}

impl fmt::Debug for Tls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tls")
            .field("ca_file", &shown(&self.ca_file.name))
            .field("identity", &self.identity.as_ref().map(|(cert, key)| (shown(&cert.name), shown(&key.name))))
            .field("server_id", &self.server_id)
            .finish_non_exhaustive()
    }
}

impl Tls {
    /// Creates TLS settings that verify server certificates against the CA certificates in this file.
    pub fn new(ca_file: impl Into<PathBuf>) -> Self {
        Self { ca_file: PemSource::file(ca_file.into()), identity: None, server_id: None, last_good: None }
    }

    /// Like [`new`](Self::new), but takes the CA certificates themselves, for example from a secret store.
    pub fn from_pem(ca: impl AsRef<[u8]>) -> Self {
        Self {
            ca_file: PemSource::memory("the given CA", ca.as_ref()),
            identity: None,
            server_id: None,
            last_good: None,
        }
    }

    setters! {
        /// Sets the client certificate and its private key. Any intermediate CA certificates must follow the client
        /// certificate in the same file. Default: none.
        certificate(cert_file: impl Into<PathBuf>, key_file: impl Into<PathBuf>) =>
            identity = Some((PemSource::file(cert_file.into()), PemSource::file(key_file.into())));
        /// Like [`certificate`](Self::certificate), but takes the certificate and the key themselves. To replace them,
        /// build a new client.
        certificate_pem(cert: impl AsRef<[u8]>, key: impl AsRef<[u8]>) => identity = Some((
            PemSource::memory("the given certificate", cert.as_ref()),
            PemSource::memory("the given key", key.as_ref()),
        ));
        /// Verifies servers by the SPIFFE id in their certificates instead of by host name. An id that ends in `*`,
        /// such as `spiffe://example.org/tenure/*`, matches all ids with that prefix. Default: servers are verified by
        /// host name.
        server_id(id: impl Into<String>) => server_id = Some(id.into());
    }

    /// Returns the copy for one client, which remembers the last good files. Blocks the thread.
    ///
    /// # Errors
    /// A message that names the file and what is wrong with it.
    pub(crate) fn checked(self) -> Result<Self, Error> {
        let misuse = |message: String| Error::misuse("tls", message);
        if let Some(id) = &self.server_id {
            server_id::check(id).map_err(|message| misuse(message).because(Cause::WrongServerId))?;
        }
        Ok(Self { last_good: Some(Arc::new(Mutex::new(self.load(None).map_err(misuse)?))), ..self })
    }

    /// Returns the settings for a new connection. Blocks the thread.
    fn newest(&self) -> Result<Arc<ClientConfig>, String> {
        let Some(last_good) = &self.last_good else { return Ok(self.load(None)?.config) };
        let mut last_good = last_good.lock().unwrap_or_else(PoisonError::into_inner);
        match self.load(Some(&last_good)) {
            Ok(loaded) => *last_good = loaded,
            Err(error) => {
                tracing::warn!(
                    target: "tenure_client::tls",
                    error,
                    "cannot reload the TLS files; using the last valid ones"
                )
            }
        }
        Ok(Arc::clone(&last_good.config))
    }

    /// Reads the files, and parses them unless they are those of `previous`. Blocks the thread.
    fn load(&self, previous: Option<&Loaded>) -> Result<Loaded, String> {
        let ca = self.ca_file.read()?;
        let identity = match &self.identity {
            Some((cert, key)) => Some([cert.read()?, key.read()?]),
            None => None,
        };
        let mut hasher = Sha256::new();
        for file in identity.iter().flatten().chain([&ca]) {
            hasher.update(file.bytes.len().to_le_bytes());
            hasher.update(&file.bytes);
        }
        let digest: [u8; 32] = hasher.finalize().into();
        match previous {
            Some(previous) if previous.digest == digest => Ok(previous.clone()),
            _ => Ok(Loaded { config: self.parse(&ca, identity)?, digest }),
        }
    }

    fn parse(&self, ca: &PemFile<'_>, identity: Option<[PemFile<'_>; 2]>) -> Result<Arc<ClientConfig>, String> {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(ca.certificates()?);
        if roots.is_empty() {
            return Err(format!("{} has no CA certificate", self.ca_file.name.display()));
        }
        let mut provider = rustls::crypto::aws_lc_rs::default_provider();
        // A hello has a key for the first classical group beside the post-quantum one. That of X25519 is a part of the
        // latter, whereas a P-384 key is expensive, and replicas never use it. Other servers can still ask for it.
        provider.kx_groups.sort_by_key(|group| group.name() == NamedGroup::secp384r1);
        let algorithms = provider.signature_verification_algorithms;
        let builder = ClientConfig::builder_with_provider(Arc::new(provider))
            .with_protocol_versions(&[&rustls::version::TLS13])
            .expect("the provider has TLS 1.3");
        let builder = match &self.server_id {
            None => builder.with_root_certificates(roots),
            Some(id) => {
                builder.dangerous().with_custom_certificate_verifier(Arc::new(ServerId::new(id, roots, algorithms)))
            }
        };
        let mut config = match identity {
            None => builder.with_no_client_auth(),
            Some([cert, key]) => {
                builder.with_client_auth_cert(cert.certificates()?, key.private_key()?).map_err(|error| {
                    let (cert, key) = (cert.path.display(), key.path.display());
                    match error {
                        rustls::Error::InconsistentKeys(_) => format!("{cert} and {key} do not match"),
                        other => format!("{cert} and {key} cannot be used: {other}"),
                    }
                })?
            }
        };
        // A resumed session would skip the check of a certificate that may have expired since.
        config.resumption = Resumption::disabled();
        config.alpn_protocols = vec![b"h2".to_vec()];
        Ok(Arc::new(config))
    }

    /// Encrypts a connection. The certificate of the server must be for `host`, which is a name or an address.
    pub(crate) async fn encrypt(&self, stream: TcpStream, host: &str) -> io::Result<Connection> {
        let name = ServerName::try_from(host.to_owned())
            .map_err(|_| io::Error::other(format!("the host {host:?} is not a valid TLS server name")))?;
        let files = self.clone();
        let config = tokio::task::spawn_blocking(move || files.newest()).await?.map_err(io::Error::other)?;
        match TlsConnector::from(config).connect(name, stream).await {
            Ok(stream) => {
                let offers_grpc = stream.get_ref().1.alpn_protocol().is_some();
                Ok(Connection {
                    stream: Box::new(stream),
                    is_encrypted: true,
                    offers_grpc,
                    has_answered: false,
                    open: None,
                })
            }
            // Without an error of TLS the connection has broken, which a replica that stops does, too.
            Err(error) if error.get_ref().is_some_and(|cause| cause.is::<rustls::Error>()) => {
                Err(wrong_setting(self.explain(&error, host)))
            }
            Err(error) => Err(io::Error::new(error.kind(), self.explain(&error, host))),
        }
    }

    /// Says why a handshake failed.
    fn explain(&self, error: &io::Error, host: &str) -> String {
        let certificate = match error.get_ref().and_then(|cause| cause.downcast_ref::<rustls::Error>()) {
            Some(rustls::Error::InvalidCertificate(certificate)) => certificate,
            Some(rustls::Error::General(why)) => return why.clone(),
            Some(rustls::Error::InvalidMessage(_)) => {
                return format!("{WITHOUT_TLS}: connect without it, or ask the operator to enable it");
            }
            Some(rustls::Error::AlertReceived(AlertDescription::NoApplicationProtocol)) => {
                return format!("this port does not speak gRPC: {PORT_ADVICE}");
            }
            None if matches!(error.kind(), io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset) => {
                return "the server closed the connection during the TLS handshake; it may not use TLS".into();
            }
            _ => return format!("the TLS handshake failed: {error}"),
        };
        match certificate {
            // An authority that was made anew has the same name and another key, which is a bad signature.
            CertificateError::UnknownIssuer | CertificateError::BadSignature => {
                format!("{CERTIFICATE_IS_NOT} signed by a CA in {}", self.ca_file.name.display())
            }
            CertificateError::NotValidForNameContext { presented, .. } if !presented.is_empty() => {
                // The names come as `DnsName("a.example")` and `IpAddress(10.0.0.1)`.
                let bare = |name: &String| {
                    name.split(['(', '"', ')']).filter(|part| !part.is_empty()).nth(1).map(str::to_owned)
                };
                let names: Vec<String> = presented.iter().filter_map(bare).collect();
                format!("{CERTIFICATE_IS_NOT} for {host}, but for {}", names.join(", "))
            }
            CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. } => {
                format!("{CERTIFICATE_IS_NOT} for {host}")
            }
            CertificateError::Expired | CertificateError::ExpiredContext { .. } => {
                "the server's certificate has expired, if this machine's clock is correct".into()
            }
            CertificateError::NotValidYet | CertificateError::NotValidYetContext { .. } => {
                format!("{CERTIFICATE_IS_NOT} valid yet, if this machine's clock is correct")
            }
            CertificateError::Other(other)
                if matches!(other.0.downcast_ref(), Some(webpki::Error::NameConstraintViolation)) =>
            {
                "the name constraints of a CA do not allow the server's certificate; constraints on URIs cannot \
                 be checked, and allow nothing"
                    .into()
            }
            other => format!("the server's certificate cannot be used: {other}"),
        }
    }
}

/// A stream of bytes in both directions.
trait Duplex: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Duplex for T {}

/// A connection to a server, encrypted or not.
///
/// It recognises a server that has refused the client, which shows only when the connection is read.
pub(crate) struct Connection {
    stream: Box<dyn Duplex>,
    is_encrypted: bool,
    /// Set if the server has chosen HTTP/2 in the handshake. The port for replicas and some proxies do not.
    offers_grpc: bool,
    /// Set once the first read has ended.
    has_answered: bool,
    /// A guard that is dropped when the connection ends, before its calls fail.
    pub(crate) open: Option<DropGuard>,
}

impl Connection {
    pub(crate) fn plain(stream: TcpStream) -> Self {
        Self { stream: Box::new(stream), is_encrypted: false, offers_grpc: false, has_answered: false, open: None }
    }

    /// Returns the reason for which the server has refused the client, if the first read says so.
    fn refusal(&self, first: &io::Result<()>, bytes: &[u8]) -> Option<io::Error> {
        let why = match first {
            Ok(()) if bytes.starts_with(b"HTTP/1") => {
                return Some(wrong_setting(format!("this port speaks HTTP/1 and not gRPC: {PORT_ADVICE}")));
            }
            Ok(()) => {
                let requires_tls = !self.is_encrypted && bytes.first() == Some(&TLS_ALERT);
                return requires_tls.then(|| wrong_setting(REQUIRES_TLS));
            }
            Err(error) => match error.get_ref()?.downcast_ref::<rustls::Error>()? {
                rustls::Error::AlertReceived(AlertDescription::CertificateRequired) => {
                    format!("the server requires a {OWN_CERTIFICATE}")
                }
                // In TLS 1.3 a client takes the handshake for complete before the server has seen its certificate.
                rustls::Error::AlertReceived(
                    alert @ (AlertDescription::AccessDenied
                    | AlertDescription::BadCertificate
                    | AlertDescription::CertificateExpired
                    | AlertDescription::CertificateRevoked
                    | AlertDescription::CertificateUnknown
                    | AlertDescription::DecryptError
                    | AlertDescription::UnknownCA
                    | AlertDescription::UnsupportedCertificate),
                ) => format!("the server does not accept the {OWN_CERTIFICATE}: {alert:?}"),
                _ => return None,
            },
        };
        // The call goes on for all its time, because the certificate may be about to be renewed.
        let why = if self.offers_grpc { why } else { format!("{why}; if this is the peer port, {PORT_ADVICE}") };
        Some(io::Error::new(io::ErrorKind::ConnectionRefused, why))
    }
}

impl AsyncRead for Connection {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let before = buf.filled().len();
        let read = ready!(Pin::new(&mut self.stream).poll_read(cx, buf));
        if buf.filled().len() == before && buf.remaining() > 0 {
            self.open = None;
        }
        if self.has_answered {
            return Poll::Ready(read);
        }
        self.has_answered = true;
        match self.refusal(&read, &buf.filled()[before..]) {
            Some(error) => Poll::Ready(Err(error)),
            None => Poll::Ready(read),
        }
    }
}

impl AsyncWrite for Connection {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, buf)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(cx, bufs)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }
}

#[cfg(test)]
mod tests;
