//! Issuers that serve their keys well, badly and not at all, and callers with their tokens.

use std::{future::pending, io};

use futures::future::BoxFuture;
use http::HeaderMap;
use jsonwebtoken::{Algorithm, EncodingKey, Header, encode, jwk::Jwk};
use rcgen::KeyPair;
use rustls::{
    ServerConfig, SupportedProtocolVersion,
    pki_types::{PrivateKeyDer, pem::PemObject as _},
};
use serde_json::json;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpListener,
    task::yield_now,
};
use tokio_rustls::TlsAcceptor;
use tonic::Code;

use super::*;
use crate::{
    api::access::Access,
    base::clock::SystemClock,
    config::ClientSecurity,
    ports::{
        net::{Connector, Io, TcpConnector},
        tls::tests::Authority,
    },
    storage::disk::SystemDisk,
};

const ISSUER: &str = "https://id.example.net";

/// A key with which the issuer signs tokens.
struct SigningKey {
    id: &'static str,
    key: EncodingKey,
}

impl SigningKey {
    fn new(id: &'static str) -> Self {
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("a key");
        Self { id, key: EncodingKey::from_ec_der(&key.serialize_der()) }
    }

    fn token(&self) -> String {
        let exp = SystemClock::shared().wall_unix_ms() / 1_000 + 36_000;
        let claims = json!({ "iss": ISSUER, "aud": "tenure", "sub": "worker", "exp": exp });
        let header = Header { kid: Some(self.id.into()), ..Header::new(Algorithm::ES256) };
        encode(&header, &claims, &self.key).unwrap_or_else(|error| panic!("{error:?}"))
    }
}

/// Returns an answer with the public parts of these keys.
fn key_set(keys: &[&SigningKey]) -> Answer {
    let public = |key: &&SigningKey| {
        let mut public = Jwk::from_encoding_key(&key.key, Algorithm::ES256).unwrap_or_else(|error| panic!("{error:?}"));
        public.common.key_id = Some(key.id.into());
        public
    };
    let body = json!({ "keys": keys.iter().map(public).collect::<Vec<_>>() }).to_string();
    Answer::Whole(format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{body}", body.len()))
}

#[derive(Clone, Debug)]
enum Answer {
    Whole(String),
    /// The second text again and again.
    Endless(&'static str, String),
    Never,
}

/// The server of an issuer.
#[derive(Debug)]
struct Server {
    tls: Option<Arc<ServerConfig>>,
    answer: Mutex<Answer>,
    requests: Mutex<Vec<String>>,
}

impl Server {
    fn new(answer: Answer) -> Arc<Self> {
        Arc::new(Self { tls: None, answer: Mutex::new(answer), requests: Mutex::default() })
    }

    fn requests(&self) -> usize {
        self.requests.lock().len()
    }

    async fn serve(self: Arc<Self>, stream: impl Io) -> io::Result<()> {
        let mut conn = match &self.tls {
            Some(tls) => Conn::new(TlsAcceptor::from(Arc::clone(tls)).accept(stream).await?, ""),
            None => Conn::new(stream, ""),
        };
        let mut request = Vec::new();
        while !request.ends_with(b"\r\n\r\n") {
            request.push(conn.read_u8().await?);
        }
        self.requests.lock().push(String::from_utf8_lossy(&request).to_lowercase());
        let answer = self.answer.lock().clone();
        match answer {
            Answer::Whole(text) => conn.write_all(text.as_bytes()).await?,
            Answer::Endless(head, again) => {
                conn.write_all(head.as_bytes()).await?;
                loop {
                    conn.write_all(again.as_bytes()).await?;
                }
            }
            Answer::Never => pending().await,
        }
        conn.shutdown().await
    }
}

/// Connects to a server without the network, so that the time of a test can be stopped.
#[derive(Debug)]
struct InProcess(Arc<Server>);

impl Connector for InProcess {
    fn connect(&self, addr: String) -> BoxFuture<'static, io::Result<Conn>> {
        let (ours, theirs) = tokio::io::duplex(64 << 10);
        tokio::spawn(Arc::clone(&self.0).serve(theirs));
        std::future::ready(Ok(Conn::new(ours, addr))).boxed()
    }
}

/// The access control of a replica that accepts the issuer.
struct Replica {
    access: Access,
    _following: AbortOnDropHandle<()>,
}

impl Replica {
    async fn start(url: &str, connector: SharedConnector, change: impl FnOnce(&mut JwtIssuer)) -> Self {
        Self::start_in(None, url, connector, change).await
    }

    async fn start_in(
        data_dir: Option<&Path>,
        url: &str,
        connector: SharedConnector,
        change: impl FnOnce(&mut JwtIssuer),
    ) -> Self {
        let mut issuer = JwtIssuer {
            issuer: ISSUER.into(),
            audience: "tenure".into(),
            jwks: KeySetSource::try_from(url.to_owned()).expect("a URL"),
            jwks_ca: None,
            jwks_token_file: None,
            user: "sub".into(),
            groups: "groups".into(),
            prefix: String::new(),
        };
        change(&mut issuer);
        let settings = ClientSecurity {
            tls: None,
            policy: None,
            admin_certificate: None,
            tokens: None,
            jwt: vec![issuer],
            max_connection_age: REFRESH_INTERVAL,
            audit: None,
        };
        let disk = SystemDisk::shared();
        let loading = Access::load(settings, 1, data_dir, SystemClock::shared(), &disk, connector);
        let access = loading.await.expect("there are no files");
        let following =
            tokio::spawn(access.clone().follow_files(crate::storage::reload::Reloader::new(disk, Arc::default())));
        Self { access, _following: AbortOnDropHandle::new(following) }
    }

    /// Returns the user that a token names, or the status with which a call is refused.
    fn call(&self, token: &str) -> Result<String, Status> {
        let mut headers = HeaderMap::new();
        headers.insert(header::AUTHORIZATION, format!("Bearer {token}").parse().expect("ASCII"));
        let permissions = self.access.admit("/tenure.v1.LeaseService/Get", &headers, None)?;
        Ok(permissions.principal().expect("authenticated").name.to_string())
    }

    /// Repeats a call until the replica has the keys.
    async fn accepted(&self, token: &str) -> String {
        loop {
            match self.call(token) {
                Ok(user) => return user,
                Err(status) if status.code() == Code::Unavailable => yield_now().await,
                Err(status) => panic!("{status}"),
            }
        }
    }
}

#[tokio::test]
async fn keys_come_over_tls_from_a_server_of_the_named_authority() {
    fetch_over(&rustls::version::TLS13).await;
}

#[tokio::test]
async fn keys_come_from_a_server_that_speaks_only_tls_1_2() {
    fetch_over(&rustls::version::TLS12).await;
}

async fn fetch_over(version: &'static SupportedProtocolVersion) {
    let (authority, key) = (Authority::new("issuer"), SigningKey::new("one"));
    let (cert, private) = authority.sign("tenure://prod/member/1", true);
    let chain = vec![CertificateDer::from_pem_slice(cert.as_bytes()).expect("a certificate")];
    let private = PrivateKeyDer::from_pem_slice(private.as_bytes()).expect("a key");
    let config = ServerConfig::builder_with_provider(Arc::new(rustls::crypto::aws_lc_rs::default_provider()))
        .with_protocol_versions(&[version])
        .expect("the provider has it")
        .with_no_client_auth()
        .with_single_cert(chain, private)
        .expect("they belong together");
    let (answer, requests) = (Mutex::new(key_set(&[&key])), Mutex::default());
    let server = Arc::new(Server { tls: Some(Arc::new(config)), answer, requests });
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let port = listener.local_addr().expect("bound").port();
    let _serving = AbortOnDropHandle::new(tokio::spawn({
        let server = Arc::clone(&server);
        async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(Arc::clone(&server).serve(stream));
            }
        }
    }));

    let url = format!("https://localhost:{port}/openid/v1/jwks");
    let replica = Replica::start(&url, Arc::new(TcpConnector), |issuer| {
        issuer.jwks_ca = Some(authority.file("issuer-ca.pem", &authority.pem));
        issuer.jwks_token_file = Some(authority.file("token", "secret\n"));
    });
    assert_eq!(replica.await.accepted(&key.token()).await, "user:worker");
    let request = server.requests.lock().join("");
    for line in
        ["get /openid/v1/jwks http/1.1\r\n", &format!("host: localhost:{port}\r\n"), "authorization: bearer secret"]
    {
        assert!(request.contains(line), "{request}");
    }

    // Neither the authorities of the system nor another one vouch for this server.
    for ca in [None, Some(authority.file("other-ca.pem", &Authority::new("issuer").pem))] {
        let replica = Replica::start(&url, Arc::new(TcpConnector), |issuer| issuer.jwks_ca = ca).await;
        while replica.access.failing_key_sets() == 0 {
            yield_now().await;
        }
        let refusal = replica.call(&key.token()).expect_err("there are no keys");
        assert!(refusal.message().contains("able to fetch the keys of issuer https://id.example.net"), "{refusal}");
    }
    assert_eq!(server.requests(), 1, "nothing was sent to a server that could be anybody's");
}

#[tokio::test(start_paused = true)]
async fn unknown_key_is_fetched_once_however_many_calls_name_it() {
    let (old, new, foreign) = (SigningKey::new("old"), SigningKey::new("new"), SigningKey::new("foreign"));
    let server = Server::new(key_set(&[&old]));
    let replica = Replica::start("http://127.0.0.1/keys", Arc::new(InProcess(Arc::clone(&server))), |_| {}).await;
    replica.accepted(&old.token()).await;
    tokio::time::sleep(REFRESH_INTERVAL / 2).await;
    let before = server.requests();

    *server.answer.lock() = key_set(&[&new]);
    for _ in 0..100 {
        let refusal = replica.call(&new.token()).expect_err("not fetched yet");
        assert_eq!(refusal.code(), Code::Unavailable, "{refusal}");
    }
    assert_eq!(replica.accepted(&new.token()).await, "user:worker");
    assert_eq!(replica.call(&old.token()).expect_err("it was withdrawn").code(), Code::Unauthenticated);
    for _ in 0..9 {
        assert_eq!(server.requests(), before + 1, "one for all of these calls");
        tokio::time::sleep(Duration::from_secs(1)).await;
        replica.call(&foreign.token()).expect_err("no such key");
    }
    tokio::time::sleep(MIN_INTERVAL).await;
    assert_eq!(server.requests(), before + 2, "one more for all later ones");
}

#[tokio::test(start_paused = true)]
async fn key_is_refused_for_good_only_after_a_fetch_that_began_when_it_was_known() {
    let (old, new, foreign) = (SigningKey::new("old"), SigningKey::new("new"), SigningKey::new("foreign"));
    let server = Server::new(key_set(&[&old]));
    let replica = Replica::start("http://127.0.0.1/keys", Arc::new(InProcess(Arc::clone(&server))), |_| {}).await;
    replica.accepted(&old.token()).await;
    *server.answer.lock() = key_set(&[&old, &new]);
    for key in [&new, &foreign] {
        assert_eq!(replica.call(&key.token()).expect_err("not fetched yet").code(), Code::Unavailable);
    }
    tokio::time::sleep(MIN_INTERVAL).await;
    assert_eq!(replica.accepted(&new.token()).await, "user:worker");
    assert_eq!(replica.call(&foreign.token()).expect_err("no such key").code(), Code::Unauthenticated);
    assert_eq!(server.requests(), 2);
}

#[tokio::test(start_paused = true)]
async fn new_key_under_the_id_of_the_old_one_is_fetched() {
    let old = SigningKey::new("same");
    let server = Server::new(key_set(&[&old]));
    let replica = Replica::start("http://127.0.0.1/keys", Arc::new(InProcess(Arc::clone(&server))), |_| {}).await;
    replica.accepted(&old.token()).await;
    for _ in 0..2 {
        let new = SigningKey::new("same");
        let token = new.token();
        *server.answer.lock() = key_set(&[&new]);
        assert_eq!(replica.call(&token).expect_err("not fetched yet").code(), Code::Unavailable);
        tokio::time::sleep(MIN_INTERVAL).await;
        assert_eq!(replica.accepted(&token).await, "user:worker");
    }
    *server.answer.lock() = Answer::Never;
    tokio::time::sleep(2 * REFRESH_INTERVAL).await;
    let refusal = replica.call(&old.token()).expect_err("its key was replaced");
    assert!(refusal.code() == Code::Unauthenticated && refusal.message().contains("signature is invalid"), "{refusal}");
}

#[tokio::test(start_paused = true)]
async fn restart_uses_the_stored_keys_up_to_their_age_limit() {
    let (dir, key) = (tempfile::tempdir().expect("a directory"), SigningKey::new("one"));
    let server = Server::new(key_set(&[&key]));
    let start = |url| Replica::start_in(Some(dir.path()), url, Arc::new(InProcess(Arc::clone(&server))), |_| {});
    let first = start("http://127.0.0.1/keys").await;
    first.accepted(&key.token()).await;
    tokio::time::sleep(MIN_INTERVAL).await;
    *server.answer.lock() = Answer::Never;

    let restarted = start("http://127.0.0.1/keys").await;
    assert_eq!(restarted.call(&key.token()).expect("the keys were stored"), "user:worker");
    start("http://127.0.0.1/other").await.call(&key.token()).expect_err("they are those of another URL");

    let (shared, now) = (&restarted.access.0, restarted.access.now());
    let issuers = &shared.settings.jwt;
    let text_at = |now| KeySets::new(issuers, Some(dir.path()), now).text(0);
    assert!(text_at(now + stored::MAX_AGE - 600).is_some() && text_at(now + stored::MAX_AGE + 600).is_none());
    shared.key_sets.check_restart(issuers, now).expect("the keys are fresh");
    shared.key_sets.check_restart(issuers, now + stored::MAX_AGE - 600).expect_err("they expire during the restart");

    std::fs::write(KeyFile::new(dir.path(), &issuers[0]).path(), "{").expect("written");
    assert!(text_at(now).is_none());
    let error = shared.key_sets.check_restart(issuers, now).expect_err("the copy is damaged");
    assert!(error.to_string().contains(ISSUER), "{error}");
    shared.key_sets.check_restart(&[], now).expect("the issuer is being removed");
}

#[test]
fn audiences_share_one_key_set_and_invented_keys_take_bounded_memory() {
    let section = "issuer = 'i'\naudience = 'a'\nprefix = ''\njwks = 'http://127.0.0.1/keys'";
    let first: JwtIssuer = toml::from_str(section).expect("a section");
    let sets = KeySets::new(&[first.clone(), JwtIssuer { audience: "b".into(), ..first }], None, 0);
    assert_eq!(sets.different.len(), 1);
    for number in 0..3 * MAX_UNKNOWN {
        let mut digest = [0; 32];
        digest[..size_of::<usize>()].copy_from_slice(&number.to_le_bytes());
        let refusal =
            sets.refuse_unknown_key(&UnknownKey { digest, has_known_id: false, issuers: vec![0, 1] }, &[None, None]);
        assert_eq!(refusal.code(), Code::Unavailable);
        assert!(sets.different[0].state.lock().unknown.len() <= MAX_UNKNOWN);
    }
}

#[tokio::test(start_paused = true)]
async fn bad_answer_leaves_the_old_keys_in_force() {
    let key = SigningKey::new("one");
    let server = Server::new(key_set(&[&key]));
    let replica = Replica::start("http://127.0.0.1/keys", Arc::new(InProcess(Arc::clone(&server))), |_| {}).await;
    replica.accepted(&key.token()).await;
    let head = "HTTP/1.1 200 OK\r\n";
    for bad in [
        Answer::Whole("HTTP/1.1 302 Found\r\nlocation: http://127.0.0.1/other\r\ncontent-length: 0\r\n\r\n".into()),
        Answer::Whole("HTTP/1.1 500 Oops\r\ncontent-length: 0\r\n\r\n".into()),
        Answer::Whole(format!("{head}content-length: 12\r\n\r\n{{\"keys\":[]}} ")),
        Answer::Whole(format!("{head}content-length: 99\r\n\r\nhalf of it")),
        Answer::Whole(format!("{head}content-length: {}\r\n\r\n{}", 2 << 20, " ".repeat(2 << 20))),
        Answer::Whole("this is no HTTP".into()),
        Answer::Whole(String::new()),
        Answer::Endless("HTTP/1.1 200 OK\r\n\r\n", "{\"keys\":[{},".into()),
        Answer::Endless("HTTP/1.1 200 OK\r\n", "x-more: of the same\r\n".into()),
        Answer::Endless(
            "HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n",
            format!("400\r\n{}\r\n", " ".repeat(0x400)),
        ),
        Answer::Never,
    ] {
        *server.answer.lock() = bad.clone();
        tokio::time::sleep(REFRESH_INTERVAL + 2 * FETCH_TIMEOUT).await;
        assert_eq!(replica.access.failing_key_sets(), 1, "{bad:.60?}");
        assert!(replica.call(&key.token()).is_ok(), "{bad:.60?}");
        *server.answer.lock() = key_set(&[&key]);
        tokio::time::sleep(2 * (MIN_INTERVAL + FETCH_TIMEOUT)).await;
        assert_eq!(replica.access.failing_key_sets(), 0, "it goes on trying");
    }
    assert!(
        server.requests.lock().iter().all(|request| request.starts_with("get /keys ")),
        "redirects are not followed"
    );
}

#[tokio::test(start_paused = true)]
async fn replica_without_an_answer_refuses_tokens_with_the_reason_until_it_has_one() {
    let key = SigningKey::new("one");
    let server = Server::new(Answer::Never);
    let replica = Replica::start("http://127.0.0.1/keys", Arc::new(InProcess(Arc::clone(&server))), |_| {}).await;
    for _ in 0..5 {
        let refusal = replica.call(&key.token()).expect_err("there are no keys");
        assert_eq!(refusal.code(), Code::Unavailable, "{refusal}");
        assert!(refusal.message().contains("able to fetch the keys of issuer https://id.example.net"), "{refusal}");
        tokio::time::sleep(FETCH_TIMEOUT).await;
    }
    *server.answer.lock() = key_set(&[&key]);
    tokio::time::sleep(2 * (MIN_INTERVAL + FETCH_TIMEOUT)).await;
    assert_eq!(replica.accepted(&key.token()).await, "user:worker");
}

#[test]
fn order_of_keys_makes_no_new_key_set() {
    let same = [r#"{"keys":[{"kid":"a","x":"1"},{"kid":"b"}]}"#, r#"{"keys":[{"kid":"b"},{"x":"1","kid":"a"}]}"#];
    assert!(has_same_keys(same[0], same[1]));
    assert!(!has_same_keys(same[0], r#"{"keys":[{"kid":"a","x":"2"},{"kid":"b"}]}"#));
    assert!(!has_same_keys(same[0], r#"{"keys":[{"kid":"b"}]}"#));
}
