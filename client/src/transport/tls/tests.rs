//! Tests with real handshakes on loopback.

use std::{collections::HashMap, fs, path::Path, time::Duration};

use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair, SanType};
use rustls::{
    ServerConfig,
    pki_types::{CertificateDer, PrivateKeyDer},
    server::WebPkiClientVerifier,
};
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

fn certificates(file: &Path) -> Result<Vec<CertificateDer<'static>>, String> {
    PemFile::read(file)?.certificates()
}

fn private_key(file: &Path) -> Result<PrivateKeyDer<'static>, String> {
    PemFile::read(file)?.private_key()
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
        (&other, certificate_for("127.0.0.1"), "is not signed by a CA in"),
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
        (&other, &[id][..], id, "is not signed by a CA in"),
        (&ours, &["spiffe://a.org/tenure/12"], id, "must have exactly one SPIFFE id, matching"),
        (&ours, &["spiffe://a.org/web"], "spiffe://a.org/tenure/*", "must have exactly one SPIFFE id, matching"),
        (&ours, &[id, "spiffe://a.org/web"], id, "must have exactly one SPIFFE id, matching"),
        (&ours, &[id], "spiffe://a.org*", "must be a SPIFFE id"),
    ] {
        let error = handshake(authority, ids, pattern).await.unwrap_err();
        assert!(error.contains(why), "{error}");
    }
}

#[tokio::test]
async fn credentials_from_memory_need_no_file_and_are_never_shown() {
    let authority = Authority::new();
    authority.sign("server", &certificate_for("127.0.0.1"));
    authority.sign("me", &certificate_for("me"));
    let address = serve(authority.acceptor(true), |_| Status::permission_denied("seen"), || ()).await;
    let [ca, cert, key] = ["ca.pem", "me.pem", "me.key"].map(|name| fs::read_to_string(authority.file(name)).unwrap());
    drop(authority);
    let builder =
        |key: &str| Client::builder().endpoints([&address]).tls(Tls::from_pem(&ca).certificate_pem(&cert, key));
    assert!(!format!("{:?}", builder(&key)).contains(key.lines().nth(1).unwrap()));
    let error = builder(&key).build().unwrap().get("a").await.unwrap_err();
    assert!(error.to_string().contains("seen"), "{error}");
    let error = builder("secret").build().unwrap_err().to_string();
    assert!(error.contains("the given key has no private key") && !error.contains("secret"), "{error}");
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
    for bytes in [format!("{one}{}", &one[1..]).into_bytes(), [&der[0], one.as_bytes()].concat()] {
        fs::write(&file, bytes).unwrap();
        assert!(certificates(&file).unwrap_err().contains("bundle is not a PEM file of certificates: line "));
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
fn files_are_parsed_again_only_after_a_change() {
    let authority = Authority::new();
    authority.sign("me", &certificate_for("me"));
    let tls = Tls::new(authority.file("ca.pem")).certificate(authority.file("me.pem"), authority.file("me.key"));
    let tls = tls.checked().unwrap();
    for name in ["ca.pem", "me.pem", "me.key"] {
        let before = tls.newest().unwrap();
        let file = authority.file(name);
        let text = fs::read_to_string(&file).unwrap();
        fs::write(&file, &text).unwrap();
        assert!(Arc::ptr_eq(&before, &tls.newest().unwrap()), "{name}");
        fs::write(&file, text + "\n").unwrap();
        assert!(!Arc::ptr_eq(&before, &tls.newest().unwrap()), "{name}");
    }
}

#[tokio::test]
async fn session_is_not_resumed_with_a_server_that_offers_it() {
    let authority = Authority::new();
    authority.sign("server", &certificate_for("127.0.0.1"));
    let acceptor = authority.acceptor(false);
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let tls = Tls::new(authority.file("ca.pem")).checked().unwrap();
    for _ in 0..2 {
        let dialed = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let accepted = listener.accept().await.unwrap().0;
        let (mut client, mut server) =
            tokio::try_join!(tls.encrypt(dialed, "127.0.0.1"), acceptor.accept(accepted)).unwrap();
        // The client receives its tickets with the first read.
        server.write_u8(0).await.unwrap();
        server.flush().await.unwrap();
        client.read_u8().await.unwrap();
        assert_eq!(server.get_ref().1.handshake_kind(), Some(rustls::HandshakeKind::Full));
    }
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
        (Tls::new(file("ca.pem")).certificate(file("a.pem"), file("b.key")), "b.key do not match"),
    ] {
        let error = build(tls).unwrap_err();
        assert!(matches!(error, Error::Misuse(_)) && error.to_string().contains(why), "{error}");
    }
    build(Tls::new(file("ca.pem")).certificate(file("a.pem"), file("a.key"))).unwrap();
    let error = Client::builder().endpoints(["a:1"]).token_file("token").build().unwrap_err();
    assert!(error.to_string().contains("a token is sent over TLS only"), "{error}");
}
