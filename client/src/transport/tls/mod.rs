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

use rustls::{AlertDescription, CertificateError, ClientConfig, RootCertStore, pki_types::ServerName};
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::TcpStream,
};
use tokio_rustls::TlsConnector;

use self::{
    pem::{certificates, private_key},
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

/// The files for encrypted connections, all in PEM. [`ClientBuilder::tls`](crate::ClientBuilder::tls) takes them.
///
/// The files are read for each new connection, so that replaced ones are used without a restart. Connections that are
/// open go on. While the files cannot be used, as when only one of a pair is replaced, the last good ones count.
#[derive(Clone)]
#[must_use = "the files are used when a builder gets them"]
pub struct Tls {
    ca_file: PathBuf,
    /// The certificate of this client, and its key.
    identity: Option<(PathBuf, PathBuf)>,
    /// The pattern for the SPIFFE ids of servers. `None`: their host names count.
    server_id: Option<String>,
    /// The last files that could be used. Only the copy that a client has made for itself has them.
    last_good: Option<Arc<Mutex<Arc<ClientConfig>>>>,
}

impl fmt::Debug for Tls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tls")
            .field("ca_file", &shown(&self.ca_file))
            .field("identity", &self.identity.as_ref().map(|(cert, key)| (shown(cert), shown(key))))
            .field("server_id", &self.server_id)
            .finish_non_exhaustive()
    }
}

impl Tls {
    /// Names the file with the certificates of the authorities that may sign the certificates of servers.
    pub fn new(ca_file: impl Into<PathBuf>) -> Self {
        Self { ca_file: ca_file.into(), identity: None, server_id: None, last_good: None }
    }

    setters! {
        /// Names the certificate that this client shows to servers, and the key that belongs to it. Authorities between
        /// it and those that servers know follow it in the same file. Default: none.
        certificate(cert_file: impl Into<PathBuf>, key_file: impl Into<PathBuf>) =>
            identity = Some((cert_file.into(), key_file.into()));
        /// Recognises servers by the SPIFFE id in their certificates, and not by their host names. An id that ends in
        /// `*`, such as `spiffe://example.org/tenure/*`, stands for all that begin like it. Default: host names count.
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
        Ok(Self { last_good: Some(Arc::new(Mutex::new(self.load().map_err(misuse)?))), ..self })
    }

    /// Returns the settings for a new connection. Blocks the thread.
    fn newest(&self) -> Result<Arc<ClientConfig>, String> {
        let Some(last_good) = &self.last_good else { return self.load() };
        let mut last_good = last_good.lock().unwrap_or_else(PoisonError::into_inner);
        match self.load() {
            Ok(config) => *last_good = config,
            Err(error) => {
                tracing::warn!(target: "tenure_client::tls", error, "the files for TLS cannot be used; going on with the last good ones")
            }
        }
        Ok(Arc::clone(&last_good))
    }

    /// Reads the files, and checks that they can be used. Blocks the thread.
    fn load(&self) -> Result<Arc<ClientConfig>, String> {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(certificates(&self.ca_file)?);
        if roots.is_empty() {
            return Err(format!("{} has no certificate of an authority", self.ca_file.display()));
        }
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let algorithms = provider.signature_verification_algorithms;
        let builder = ClientConfig::builder_with_provider(provider)
            .with_protocol_versions(&[&rustls::version::TLS13])
            .expect("the provider has TLS 1.3");
        let builder = match &self.server_id {
            None => builder.with_root_certificates(roots),
            Some(id) => {
                builder.dangerous().with_custom_certificate_verifier(Arc::new(ServerId::new(id, roots, algorithms)))
            }
        };
        let mut config = match &self.identity {
            None => builder.with_no_client_auth(),
            Some((cert, key)) => {
                builder.with_client_auth_cert(certificates(cert)?, private_key(key)?).map_err(|error| {
                    let (cert, key) = (cert.display(), key.display());
                    match error {
                        rustls::Error::InconsistentKeys(_) => format!("{cert} and {key} do not belong together"),
                        other => format!("{cert} and {key} cannot be used: {other}"),
                    }
                })?
            }
        };
        config.alpn_protocols = vec![b"h2".to_vec()];
        Ok(Arc::new(config))
    }

    /// Encrypts a connection. The certificate of the server must be for `host`, which is a name or an address.
    pub(crate) async fn encrypt(&self, stream: TcpStream, host: &str) -> io::Result<Connection> {
        let name = ServerName::try_from(host.to_owned())
            .map_err(|_| io::Error::other(format!("no certificate can be for the host {host:?}")))?;
        let files = self.clone();
        let config = tokio::task::spawn_blocking(move || files.newest()).await?.map_err(io::Error::other)?;
        match TlsConnector::from(config).connect(name, stream).await {
            Ok(stream) => {
                let offers_grpc = stream.get_ref().1.alpn_protocol().is_some();
                Ok(Connection { stream: Box::new(stream), is_encrypted: true, offers_grpc, has_answered: false })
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
                return format!("{WITHOUT_TLS}: connect without it, or ask the operator to switch it on");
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
                format!("{CERTIFICATE_IS_NOT} signed by an authority in {}", self.ca_file.display())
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
                "the server's certificate has expired, if the clock of this machine is right".into()
            }
            CertificateError::NotValidYet | CertificateError::NotValidYetContext { .. } => {
                format!("{CERTIFICATE_IS_NOT} valid yet, if the clock of this machine is right")
            }
            CertificateError::Other(other)
                if matches!(other.0.downcast_ref(), Some(webpki::Error::NameConstraintViolation)) =>
            {
                "the name constraints of an authority do not allow the server's certificate; constraints on URIs cannot \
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
}

impl Connection {
    pub(crate) fn plain(stream: TcpStream) -> Self {
        Self { stream: Box::new(stream), is_encrypted: false, offers_grpc: false, has_answered: false }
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
        let why =
            if self.offers_grpc { why } else { format!("{why}; if this is the port for replicas, {PORT_ADVICE}") };
        Some(io::Error::new(io::ErrorKind::ConnectionRefused, why))
    }
}

impl AsyncRead for Connection {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let before = buf.filled().len();
        let read = ready!(Pin::new(&mut self.stream).poll_read(cx, buf));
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
mod tests {
    use std::{collections::HashMap, fs, time::Duration};

    use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair, SanType};
    use rustls::{ServerConfig, server::WebPkiClientVerifier};
    use tempfile::TempDir;
    use tokio::{
        io::{AsyncReadExt as _, AsyncWriteExt as _},
        net::TcpListener,
    };
    use tokio_rustls::TlsAcceptor;
    use tonic::{Code, Status};
    use tonic_types::{ErrorDetails, StatusExt as _};

    use super::*;
    use crate::Client;

    /// A folder with the certificates of an authority, `ca.pem`, and those that it has signed.
    struct Authority {
        dir: TempDir,
        issuer: Issuer<'static, KeyPair>,
    }

    impl Authority {
        fn new() -> Self {
            let mut params = CertificateParams::default();
            params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
            let (dir, key) = (tempfile::tempdir().unwrap(), KeyPair::generate().unwrap());
            fs::write(dir.path().join("ca.pem"), params.self_signed(&key).unwrap().pem()).unwrap();
            Self { dir, issuer: Issuer::new(params, key) }
        }

        fn file(&self, name: &str) -> PathBuf {
            self.dir.path().join(name)
        }

        /// Writes `NAME.pem` and `NAME.key`.
        fn sign(&self, name: &str, params: &CertificateParams) {
            let key = KeyPair::generate().unwrap();
            let certificate = params.signed_by(&key, &self.issuer).unwrap();
            fs::write(self.file(&format!("{name}.pem")), certificate.pem()).unwrap();
            fs::write(self.file(&format!("{name}.key")), key.serialize_pem()).unwrap();
        }

        /// Returns the server's side of handshakes. It has the certificate `server.pem`, and requires one of clients if
        /// `of_clients` is set.
        fn acceptor(&self, of_clients: bool) -> TlsAcceptor {
            let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
            let builder = ServerConfig::builder_with_provider(Arc::clone(&provider));
            let builder = builder.with_safe_default_protocol_versions().unwrap();
            let builder = if of_clients {
                let mut roots = RootCertStore::empty();
                roots.add_parsable_certificates(certificates(&self.file("ca.pem")).unwrap());
                let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider).build().unwrap();
                builder.with_client_cert_verifier(verifier)
            } else {
                builder.with_no_client_auth()
            };
            let (chain, key) = (certificates(&self.file("server.pem")), private_key(&self.file("server.key")));
            TlsAcceptor::from(Arc::new(builder.with_single_cert(chain.unwrap(), key.unwrap()).unwrap()))
        }
    }

    fn certificate_for(host: &str) -> CertificateParams {
        CertificateParams::new([host.to_owned()]).unwrap()
    }

    /// Serves on a new port, and returns its address. `answer` is given the header `authorization` of each call, and
    /// `on_refusal` is called after each handshake that has failed.
    async fn serve(
        acceptor: TlsAcceptor,
        answer: impl Fn(&str) -> Status + Clone + Send + 'static,
        on_refusal: impl Fn() + Clone + Send + 'static,
    ) -> String {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        tokio::spawn(async move {
            loop {
                let (stream, _) = listener.accept().await.unwrap();
                let (handshake, answer, on_refusal) = (acceptor.accept(stream), answer.clone(), on_refusal.clone());
                tokio::spawn(async move {
                    let stream = match handshake.into_fallible().await {
                        Ok(stream) => stream,
                        Err((_, mut stream)) => {
                            on_refusal();
                            // A connection that is closed with unread data is reset, and the client may lose the alert.
                            let _ = tokio::io::copy(&mut stream, &mut tokio::io::sink()).await;
                            return;
                        }
                    };
                    let mut connection = h2::server::handshake(stream).await.unwrap();
                    while let Some(Ok((request, mut respond))) = connection.accept().await {
                        let token = request.headers().get("authorization").map_or("", |token| token.to_str().unwrap());
                        respond.send_response(answer(token).into_http(), true).unwrap();
                    }
                });
            }
        });
        address
    }

    #[tokio::test]
    async fn failed_handshake_says_what_is_wrong() {
        let (ours, other) = (Authority::new(), Authority::new());
        let mut expired = certificate_for("127.0.0.1");
        expired.not_after = rcgen::date_time_ymd(2000, 1, 1);
        let tls = Tls::new(ours.file("ca.pem"));
        for (authority, params, why) in [
            (&other, certificate_for("127.0.0.1"), "is not signed by an authority in"),
            (&ours, certificate_for("a.example"), "is not for 127.0.0.1, but for a.example"),
            (&ours, expired, "has expired"),
        ] {
            authority.sign("server", &params);
            let address = serve(authority.acceptor(false), |_| Status::ok(""), || ()).await;
            let stream = TcpStream::connect(address).await.unwrap();
            let error = tls.encrypt(stream, "127.0.0.1").await.err().expect("the certificate is wrong");
            assert!(error.to_string().contains(why), "{error}");
        }
        let plain = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let stream = TcpStream::connect(plain.local_addr().unwrap()).await.unwrap();
        let (mut server, _) = plain.accept().await.unwrap();
        // The first frame of an HTTP/2 server.
        server.write_all(&[0, 0, 0, 4, 0, 0, 0, 0, 0]).await.unwrap();
        let error = tls.encrypt(stream, "127.0.0.1").await.err().expect("there is no handshake");
        assert!(error.to_string().contains("does not use TLS"), "{error}");
    }

    #[tokio::test]
    async fn server_without_a_host_name_is_known_by_its_one_spiffe_id_and_its_authority() {
        let (ours, other) = (Authority::new(), Authority::new());
        let handshake = async |authority: &Authority, ids: &[&str], pattern: &str| {
            let mut params = CertificateParams::default();
            params.subject_alt_names = ids.iter().map(|id| SanType::URI((*id).try_into().unwrap())).collect();
            authority.sign("server", &params);
            let address = serve(authority.acceptor(false), |_| Status::ok(""), || ()).await;
            let (stream, tls) = (TcpStream::connect(address).await.unwrap(), Tls::new(ours.file("ca.pem")));
            let tls = tls.server_id(pattern).checked().map_err(|error| error.to_string())?;
            tls.encrypt(stream, "127.0.0.1").await.map(drop).map_err(|error| error.to_string())
        };
        let id = "spiffe://a.org/tenure/1";
        assert_eq!(handshake(&ours, &[id], id).await, Ok(()));
        assert_eq!(handshake(&ours, &[id], "spiffe://a.org/tenure/*").await, Ok(()));
        for (authority, ids, pattern, why) in [
            (&other, &[id][..], id, "is not signed by an authority in"),
            (&ours, &["spiffe://a.org/tenure/12"], id, "must have the one SPIFFE id"),
            (&ours, &["spiffe://a.org/web"], "spiffe://a.org/tenure/*", "must have the one SPIFFE id"),
            (&ours, &[id, "spiffe://a.org/web"], id, "must have the one SPIFFE id"),
            (&ours, &[id], "spiffe://a.org*", "must be a SPIFFE id"),
        ] {
            let error = handshake(authority, ids, pattern).await.unwrap_err();
            assert!(error.contains(why), "{error}");
        }
    }

    #[test]
    fn bundle_is_read_whole_however_it_was_saved() {
        let authority = Authority::new();
        let (file, one) = (authority.file("bundle"), fs::read_to_string(authority.file("ca.pem")).unwrap());
        let der = certificates(&authority.file("ca.pem")).unwrap();
        let utf16 = format!("\u{feff}{one}{one}").encode_utf16().flat_map(u16::to_le_bytes).collect();
        for (bytes, count) in [
            (format!("\u{feff}{one}\u{feff}{one}").into_bytes(), 2),
            (format!("{}{one}", one.trim_end()).into_bytes(), 2),
            (format!("{one}{one}").replace('\n', "\r\n  ").into_bytes(), 2),
            (utf16, 2),
            (der[0].to_vec(), 1),
        ] {
            fs::write(&file, bytes).unwrap();
            assert_eq!(certificates(&file), Ok(vec![der[0].clone(); count]));
        }
    }

    #[tokio::test]
    async fn client_without_tls_is_told_that_the_server_requires_it() {
        let authority = Authority::new();
        authority.sign("server", &certificate_for("127.0.0.1"));
        let address = serve(authority.acceptor(false), |_| Status::ok(""), || ()).await;
        let mut connection = Connection::plain(TcpStream::connect(address).await.unwrap());
        connection.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").await.unwrap();
        let error = connection.read_u8().await.unwrap_err();
        assert!(crate::base::outage::is_wrong_setting(&error));
        assert_eq!(error.to_string(), "the server requires TLS");
    }

    #[tokio::test]
    async fn call_with_a_refused_certificate_was_not_applied_and_is_sent_again_with_a_new_one() {
        let (ours, other) = (Authority::new(), Authority::new());
        ours.sign("server", &certificate_for("127.0.0.1"));
        ours.sign("new", &certificate_for("me"));
        other.sign("me", &certificate_for("me"));
        let (cert, key) = (other.file("me.pem"), other.file("me.key"));
        let tls = Tls::new(ours.file("ca.pem")).certificate(&cert, &key);
        let files = [(ours.file("new.pem"), cert), (ours.file("new.key"), key)];
        let replace = move || {
            for (new, old) in &files {
                fs::copy(new, old).unwrap();
            }
        };
        let address = serve(ours.acceptor(true), |_| Status::not_found("no such lease"), replace).await;
        let client = Client::builder().endpoints([address]).tls(tls).build().unwrap();
        // A deletion is sent again only if it was certainly not applied.
        let error = client.delete("a").await.unwrap_err();
        assert_eq!(error.code(), crate::Code::NotFound, "{error}");
        assert!(error.to_string().contains("does not accept the certificate of this client"), "{error}");
    }

    #[tokio::test]
    async fn call_ends_early_only_if_the_settings_fit_no_endpoint() {
        let (ours, other) = (Authority::new(), Authority::new());
        ours.sign("server", &certificate_for("127.0.0.1"));
        other.sign("server", &certificate_for("127.0.0.1"));
        let right = serve(ours.acceptor(false), |_| Status::not_found("no such lease"), || ()).await;
        let stranger = serve(other.acceptor(false), |_| Status::ok(""), || ()).await;
        let other_service = serve(ours.acceptor(false), |_| Status::unimplemented(""), || ()).await;
        let delete = async |endpoints: &[&String], seed| {
            let builder = Client::builder().endpoints(endpoints.iter().copied()).tls(Tls::new(ours.file("ca.pem")));
            let client = builder.request_timeout(Duration::from_secs(3_600)).seed(seed).build().unwrap();
            tokio::time::timeout(Duration::from_secs(60), client.delete("a")).await.unwrap().unwrap_err()
        };
        let error = delete(&[&stranger], 0).await;
        assert!(error.is_retryable() && error.to_string().contains("is not signed by"), "{error}");
        let error = delete(&[&other_service], 0).await;
        assert!(matches!(error, Error::Misuse(_)) && error.to_string().contains("this port"), "{error}");
        for seed in 0..6 {
            assert_eq!(delete(&[&stranger, &other_service, &right], seed).await.code(), crate::Code::NotFound);
        }
    }

    #[tokio::test]
    async fn expired_token_is_read_anew_at_once() {
        let authority = Authority::new();
        authority.sign("server", &certificate_for("127.0.0.1"));
        let file = authority.file("token");
        fs::write(&file, "first\n").unwrap();
        let (tls, source) = (Tls::new(authority.file("ca.pem")), file.clone());
        let answer = move |token: &str| {
            if token == "Bearer second" {
                return Status::not_found("no such lease");
            }
            fs::write(&file, "\u{feff} second\r\n").unwrap();
            let mut details = ErrorDetails::with_retry_info(Some(Duration::from_millis(1)));
            details.set_error_info("CREDENTIALS_EXPIRED", "tenure.dev", HashMap::new());
            Status::with_error_details(Code::Unauthenticated, format!("{token} has expired"), details)
        };
        let address = serve(authority.acceptor(false), answer, || ()).await;
        let endpoint = format!("https://{address}");
        let client = Client::builder().endpoints([endpoint]).tls(tls).token_file(source).build().unwrap();
        let error = client.delete("a").await.unwrap_err();
        assert_eq!(error.code(), crate::Code::NotFound, "{error}");
        assert!(error.to_string().contains("Bearer first has expired"), "{error}");
        assert!(!format!("{client:?}").contains("Bearer"), "a token must not get into logs");
    }

    #[test]
    fn builder_names_the_file_that_is_wrong() {
        let authority = Authority::new();
        authority.sign("a", &certificate_for("a"));
        authority.sign("b", &certificate_for("b"));
        let file = |name| authority.file(name);
        let build = |tls| Client::builder().endpoints(["a:1"]).tls(tls).build().map(drop);
        for (tls, why) in [
            (Tls::new(file("none.pem")), "none.pem: No such file"),
            (Tls::new(file("a.key")), "a.key has no certificate"),
            (Tls::new(file("ca.pem")).certificate(file("a.pem"), file("ca.pem")), "ca.pem has no private key"),
            (Tls::new(file("ca.pem")).certificate(file("a.pem"), file("b.key")), "b.key do not belong together"),
        ] {
            let error = build(tls).unwrap_err();
            assert!(matches!(error, Error::Misuse(_)) && error.to_string().contains(why), "{error}");
        }
        build(Tls::new(file("ca.pem")).certificate(file("a.pem"), file("a.key"))).unwrap();
        let error = Client::builder().endpoints(["a:1"]).token_file("token").build().unwrap_err();
        assert!(error.to_string().contains("a token is sent over TLS only"), "{error}");
    }
}
