//! A replica with certificates, tokens and a policy, and the calls of its users.

mod calls;
mod missing_files;

use std::{
    fs,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use prost::Message;
use rustls::{
    ClientConfig, RootCertStore,
    pki_types::{CertificateDer, PrivateKeyDer, ServerName, pem::PemObject as _},
};
use sha2::{Digest as _, Sha256};
use tenure_proto::v1::{self, acquire_response::Result as Answer, hold::EndReason, renew_result::Result as Renewed};
use tokio::{
    net::{TcpListener, TcpStream},
    sync::{Notify, oneshot},
    task::JoinHandle,
};
use tokio_rustls::TlsConnector;
use tonic::{Code, Status};

use crate::{
    base::clock::SystemClock,
    config::{Addresses, AuditLevel, AuditOnFull, AuditSettings, ClientSecurity, Config, Security, TlsMode},
    ports::{
        net::{self, Listeners, TcpConnector},
        tls::tests::Authority,
    },
    storage::disk::SystemDisk,
};

const POLICY: &str = r#"
    [[role]]
    name = "admin"
    allow = [{ namespaces = ["*"], verbs = ["*"] }, { cluster = ["*"] }]

    [[role]]
    name = "team"
    allow = [
        { namespaces = ["team"], names = ["app-*"], verbs = ["acquire", "get", "watch"] },
        { namespaces = ["shared"], verbs = ["list", "watch", "put"] },
    ]

    [[grant]]
    role = "admin"
    to = ["user:admin", "user:other-admin", "user:limited"]

    [[grant]]
    role = "team"
    to = ["user:alice", "user:bob", "group:ci"]

    [quota."user:busy"]
    requests_per_second = 3

    [quota."user:limited"]
    requests_per_second = 3
    watches = 1

    [quota."user:few"]
    connections = 2
"#;

/// A replica that authenticates its clients.
pub(crate) struct Secured {
    authority: Authority,
    pub(crate) addresses: Addresses,
    policy: PathBuf,
    audit: PathBuf,
    reload: Arc<Notify>,
    stop: Option<oneshot::Sender<()>>,
    running: JoinHandle<anyhow::Result<()>>,
    dir: tempfile::TempDir,
}

/// The credentials of a caller.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Credentials<'a> {
    Nothing,
    /// A certificate of the cluster's authority for `tenure://prod/`, followed by this.
    Certificate(&'a str),
    Expired(&'a str),
    OtherAuthority(&'a str),
    Token(&'a str),
}

/// Writes the files for the access of clients, and returns the settings for all ports.
fn security(authority: &Authority, dir: &Path) -> Security {
    let policy = dir.join("policy.toml");
    fs::write(&policy, POLICY).expect("written");
    let token = |user: &str, token: &str, rest: &str| {
        let digest: String = Sha256::digest(token).iter().map(|byte| format!("{byte:02x}")).collect();
        format!("[[token]]\nuser = \"{user}\"\nsha256 = \"{digest}\"\n{rest}\n")
    };
    let tokens = dir.join("tokens.toml");
    let all = [
        token("robot", "tnr_ci", "groups = [\"ci\"]"),
        token("admin", "tnr_old", "expires = \"2020-01-01T00:00:00Z\""),
        token("busy", "tnr_busy", ""),
        token("few", "tnr_few", "groups = [\"ci\"]"),
    ];
    fs::write(&tokens, all.concat()).expect("written");

    let tls = authority.settings("tenure://prod/member/1", TlsMode::Require);
    let client = ClientSecurity {
        tls: Some(tls.clone()),
        policy: Some(policy),
        admin_certificate: None,
        tokens: Some(tokens),
        jwt: Vec::new(),
        max_connection_age: Duration::from_secs(3600),
        audit: Some(AuditSettings {
            file: dir.join("audit.json"),
            level: AuditLevel::default(),
            on_full: AuditOnFull::default(),
        }),
    };
    Security { peer: Some(tls.clone()), client: Some(client), http: Some(tls) }
}

impl Secured {
    pub(crate) async fn start() -> Self {
        let (dir, authority) = (tempfile::tempdir().expect("a directory"), Authority::new("prod"));
        let (policy, audit) = (dir.path().join("policy.toml"), dir.path().join("audit.json"));
        let security = security(&authority, dir.path());
        let mut ports = Vec::new();
        for _ in 0..4 {
            ports.push(TcpListener::bind("127.0.0.1:0").await.expect("a port"));
        }
        let addr = |n: usize| ports[n].local_addr().expect("bound").to_string();
        let addresses = Addresses { client: addr(0), peer: addr(1), http: addr(2), kube: addr(3) };
        let config = Config {
            initial_members: vec![(1, addr(1))],
            bootstrap: true,
            history: false,
            host_name: "host".into(),
            security,
            ..Config::new(1, dir.path().join("data"), addresses.clone())
        };
        let [client, peer, http, kube] = <[TcpListener; 4]>::try_from(ports).expect("four");
        let (stop, stopped) = oneshot::channel::<()>();
        let reload = Arc::new(Notify::new());
        let environment = crate::Environment {
            failover: None,
            listeners: Listeners {
                client: net::accept(client),
                peer: net::accept(peer),
                http: net::accept(http),
                kube: Some(net::accept(kube)),
            },
            clients: None,
            connector: Arc::new(TcpConnector),
            clock: SystemClock::shared(),
            disk: SystemDisk::shared(),
            descriptors: crate::base::descriptors::Descriptors::boundless(),
            seed: 42,
            observer: None,
            handshakes: None,
            supervision: Default::default(),
            reload: Arc::clone(&reload),
        };
        let running = tokio::spawn(crate::run(config, environment, async move { drop(stopped.await) }));
        let replica = Self { authority, addresses, policy, audit, reload, stop: Some(stop), running, dir };
        while replica.get("admin", "default", "nothing").await.is_err_and(|error| error.code() != Code::NotFound) {
            tokio::task::yield_now().await;
        }
        replica
    }

    pub(crate) async fn stop(mut self) -> tempfile::TempDir {
        drop(self.stop.take());
        self.running.await.expect("no panic").expect("a clean end");
        self.dir
    }

    pub(crate) fn client_config(&self, credentials: Credentials<'_>) -> ClientConfig {
        let mut roots = RootCertStore::empty();
        let ca = CertificateDer::from_pem_slice(self.authority.pem.as_bytes()).expect("a certificate");
        roots.add(ca).expect("an authority");
        let config = ClientConfig::builder_with_provider(Arc::new(rustls::crypto::aws_lc_rs::default_provider()))
            .with_safe_default_protocol_versions()
            .expect("TLS 1.3")
            .with_root_certificates(roots);
        let signed = match credentials {
            Credentials::Nothing | Credentials::Token(_) => None,
            Credentials::Certificate(who) => Some(self.authority.sign(&format!("tenure://prod/{who}"), true)),
            Credentials::Expired(who) => Some(self.authority.sign(&format!("tenure://prod/{who}"), false)),
            Credentials::OtherAuthority(who) => {
                Some(Authority::new("prod").sign(&format!("tenure://prod/{who}"), true))
            }
        };
        let mut config = match signed {
            None => config.with_no_client_auth(),
            Some((cert, key)) => {
                let cert = CertificateDer::from_pem_slice(cert.as_bytes()).expect("a certificate");
                let key = PrivateKeyDer::from_pem_slice(key.as_bytes()).expect("a key");
                config.with_client_auth_cert(vec![cert], key).expect("they belong together")
            }
        };
        config.alpn_protocols = vec![b"h2".to_vec()];
        config
    }

    /// Opens a call. Returns its stream, or the error of the connection.
    async fn open(
        &self,
        addr: &str,
        credentials: Credentials<'_>,
        path: &str,
        message: &[u8],
    ) -> Result<Answers, String> {
        let failed = |error: &dyn std::fmt::Display| error.to_string();
        let stream = TcpStream::connect(addr).await.expect("the port is open");
        let connector = TlsConnector::from(Arc::new(self.client_config(credentials)));
        let name = ServerName::try_from("localhost").expect("a name");
        let stream = connector.connect(name, stream).await.map_err(|error| failed(&error))?;
        let (sender, connection) = h2::client::handshake(stream).await.map_err(|error| failed(&error))?;
        tokio::spawn(connection);
        let mut sender = sender.ready().await.map_err(|error| failed(&error))?;
        let mut request = http::Request::post(format!("https://localhost{path}"))
            .header("content-type", "application/grpc")
            .header("te", "trailers");
        if let Credentials::Token(token) = credentials {
            request = request.header("authorization", format!("Bearer {token}"));
        }
        let (response, mut body) =
            sender.send_request(request.body(()).expect("a request"), false).map_err(|error| failed(&error))?;
        let mut frame = vec![0];
        frame.extend(u32::try_from(message.len()).expect("short").to_be_bytes());
        frame.extend(message);
        // Renew takes a stream of messages, and ends when its messages do.
        body.send_data(Bytes::from(frame), !path.ends_with("/Renew")).map_err(|error| failed(&error))?;
        let response = response.await.map_err(|error| failed(&error))?;
        let ended = Status::from_header_map(response.headers());
        Ok(Answers { body: response.into_body(), buffer: Vec::new(), ended, _requests: body })
    }

    /// Sends one message to a method of the client port, and returns the first answer.
    async fn call<A: Message + Default>(
        &self,
        credentials: Credentials<'_>,
        path: &str,
        message: &impl Message,
    ) -> Result<A, Status> {
        let path = format!("/tenure.v1.{path}");
        let opened = self.open(&self.addresses.client, credentials, &path, &message.encode_to_vec()).await;
        opened.unwrap_or_else(|error| panic!("{credentials:?} {path}: {error}")).next().await
    }

    async fn get(&self, user: &str, namespace: &str, name: &str) -> Result<v1::GetResponse, Status> {
        let request = v1::GetRequest { namespace: namespace.into(), name: name.into(), ..Default::default() };
        self.call(Credentials::Certificate(&format!("user/{user}")), "LeaseService/Get", &request).await
    }

    async fn acquire(
        &self,
        user: &str,
        name: &str,
        change: impl FnOnce(&mut v1::AcquireRequest),
    ) -> Result<Answer, Status> {
        let mut request = v1::AcquireRequest {
            namespace: "team".into(),
            name: name.into(),
            holder: "web".into(),
            duration: Some(prost_types::Duration { seconds: 30, nanos: 0 }),
            request_id: "r".into(),
            ..Default::default()
        };
        change(&mut request);
        let who = format!("user/{user}");
        let answer: v1::AcquireResponse =
            self.call(Credentials::Certificate(&who), "LeaseService/Acquire", &request).await?;
        Ok(answer.result.expect("a result"))
    }

    async fn hold(&self, user: &str, name: &str) -> u64 {
        match self.acquire(user, name, |_| {}).await {
            Ok(Answer::Granted(granted)) => granted.lease.expect("a lease").token,
            other => panic!("{other:?}"),
        }
    }

    async fn renew(&self, user: &str, item: v1::RenewItem) -> Renewed {
        let who = format!("user/{user}");
        let request = v1::RenewRequest { items: vec![item] };
        let answer: v1::RenewResponse =
            self.call(Credentials::Certificate(&who), "LeaseService/Renew", &request).await.expect("an answer");
        answer.results.into_iter().next().and_then(|result| result.result).expect("a result")
    }
}

/// The answers to a call.
struct Answers {
    body: h2::RecvStream,
    buffer: Vec<u8>,
    ended: Option<Status>,
    _requests: h2::SendStream<Bytes>,
}

impl Answers {
    /// Returns the next answer, or the status that ends the call.
    async fn next<A: Message + Default>(&mut self) -> Result<A, Status> {
        loop {
            if let Some(length) = self.buffer.get(1..5) {
                let end = 5 + u32::from_be_bytes(length.try_into().expect("four bytes")) as usize;
                if self.buffer.len() >= end {
                    let answer = A::decode(&self.buffer[5..end]).expect("an answer");
                    self.buffer.drain(..end);
                    return Ok(answer);
                }
            }
            if let Some(status) = self.ended.take() {
                return Err(status);
            }
            match self.body.data().await {
                Some(data) => {
                    let data = data.expect("the connection lives");
                    let _ = self.body.flow_control().release_capacity(data.len());
                    self.buffer.extend(data);
                }
                None => {
                    let trailers = self.body.trailers().await.expect("the connection lives").expect("trailers");
                    self.ended = Some(Status::from_header_map(&trailers).expect("a status"));
                }
            }
        }
    }

    /// Returns the code with which the call ends. `Ok` if it answered something first.
    async fn code(&mut self) -> Code {
        // No answer has the field 536870911, so that any can be decoded as an empty message.
        self.next::<()>().await.map_or_else(|status| status.code(), |()| Code::Ok)
    }
}
