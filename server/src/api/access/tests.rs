//! A replica with certificates, tokens and a policy, and callers of every kind over real TLS.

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
    config::{
        Addresses, AuditLevel, AuditOnFull, AuditSettings, ClientSecurity, Config, RaftTiming, Security, ServiceLimits,
        TlsMode,
    },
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
            node_id: 1,
            data_dir: dir.path().join("data"),
            advertise: addresses.clone(),
            initial_members: vec![(1, addr(1))],
            bootstrap: true,
            raft: RaftTiming::default(),
            limits: ServiceLimits::default(),
            snapshot_log_bytes: 1 << 26,
            history: false,
            server_identity: Some(Duration::from_secs(30)),
            host_name: "host".into(),
            expired_holder: Default::default(),
            operations: Default::default(),
            security,
        };
        let [client, peer, http, kube] = <[TcpListener; 4]>::try_from(ports).expect("four");
        let (stop, stopped) = oneshot::channel::<()>();
        let reload = Arc::new(Notify::new());
        let environment = crate::Environment {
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

/// Returns the paths of all methods of the services that the client port has.
fn methods() -> Vec<String> {
    let sets = [
        v1::FILE_DESCRIPTOR_SET,
        tonic_health::pb::FILE_DESCRIPTOR_SET,
        tonic_reflection::pb::v1::FILE_DESCRIPTOR_SET,
        tonic_reflection::pb::v1alpha::FILE_DESCRIPTOR_SET,
    ];
    let files = sets.into_iter().flat_map(|set| prost_types::FileDescriptorSet::decode(set).expect("ours").file);
    let paths = files.flat_map(|file| {
        let package = file.package().to_owned();
        file.service.into_iter().flat_map(move |service| {
            let prefix = format!("/{package}.{}/", service.name());
            service.method.into_iter().map(move |method| format!("{prefix}{}", method.name()))
        })
    });
    paths.collect()
}

/// etcd served some methods without authentication (GHSA-q8m4-xhhv-38mg), and once its watches, too.
#[tokio::test]
async fn every_method_knows_its_callers() {
    let replica = Secured::start().await;
    let addr = replica.addresses.client.clone();
    let methods = methods();
    assert!(methods.len() > 17, "{methods:?}");
    for path in &methods {
        let answer = async |credentials| match replica.open(&addr, credentials, path, &[]).await {
            Ok(mut answers) => Ok(answers.code().await),
            Err(error) => Err(error),
        };
        if path.starts_with("/grpc.health.") {
            assert_eq!(answer(Credentials::Nothing).await, Ok(Code::Ok), "{path}");
            continue;
        }
        for nobody in [
            Credentials::Nothing,
            Credentials::Token("tnr_wrong"),
            Credentials::Token("tnr_old"),
            Credentials::Token("a.b.c"),
        ] {
            assert_eq!(answer(nobody).await, Ok(Code::Unauthenticated), "{path} {nobody:?}");
        }
        for wrong in ["member/1", "robot/1"] {
            assert_eq!(answer(Credentials::Certificate(wrong)).await, Ok(Code::Unauthenticated), "{path} {wrong}");
        }
        for refused in [Credentials::Expired("user/admin"), Credentials::OtherAuthority("user/admin")] {
            assert!(answer(refused).await.is_err(), "{path} {refused:?}: the handshake fails");
        }
        let stranger = answer(Credentials::Certificate("user/nobody")).await;
        // Everybody may ask about itself. A renewal is about tokens, and each of them is judged.
        let about_itself = path.contains("AccessService") || path.ends_with("/Renew");
        assert_eq!(stranger == Ok(Code::PermissionDenied), !about_itself, "{path}: {stranger:?}");
        let admin = answer(Credentials::Certificate("user/admin")).await.expect("connected");
        assert!(!matches!(admin, Code::Unauthenticated | Code::PermissionDenied), "{path}: {admin:?}");
    }
    assert_eq!(
        replica
            .open(&addr, Credentials::Nothing, "/tenure.v1.Secret/Method", &[])
            .await
            .expect("connected")
            .code()
            .await,
        Code::Unauthenticated,
        "strangers do not learn which methods exist"
    );

    // The peer port is for members (Consul's CVE-2021-37219), and the HTTP port for whom the policy names.
    let peer = async |credentials| {
        let opened = replica.open(&replica.addresses.peer, credentials, "/tenure.peer.v1.PeerService/Hello", &[]).await;
        match opened {
            Ok(mut answers) => answers.code().await == Code::Ok,
            Err(_) => false,
        }
    };
    assert!(!peer(Credentials::Nothing).await && !peer(Credentials::Certificate("user/admin")).await);
    assert!(peer(Credentials::Certificate("member/2")).await);
    replica.stop().await;
}

#[tokio::test]
async fn what_went_wrong_elsewhere_does_not_here() {
    let replica = Secured::start().await;
    let denied = |answer: Result<Answer, Status>| answer.is_err_and(|error| error.code() == Code::PermissionDenied);

    // etcd's GHSA-rfx7-8w68-q57q: a right was checked for the outer operation and not for the nested one.
    let hold = v1::DeclaredHold {
        holder: "x".into(),
        duration: Some(prost_types::Duration { seconds: 9, nanos: 0 }),
        ..Default::default()
    };
    let put = v1::PutRequest { namespace: "shared".into(), name: "a".into(), hold: Some(hold), ..Default::default() };
    let alice = Credentials::Certificate("user/alice");
    let error =
        replica.call::<v1::PutResponse>(alice, "LeaseService/Put", &put).await.expect_err("a hold needs `acquire`");
    assert_eq!(error.code(), Code::PermissionDenied);
    let plain = v1::PutRequest { hold: None, ..put };
    replica.call::<v1::PutResponse>(alice, "LeaseService/Put", &plain).await.expect("`put` alone is hers");

    // etcd's GHSA-xg4h-6gfc-h4m8: a watch from a key on saw everything above it.
    let watch = v1::WatchRequest { namespace: "team".into(), ..Default::default() };
    let error = replica.call::<v1::WatchResponse>(alice, "LeaseService/Watch", &watch).await.expect_err("all names");
    assert_eq!(error.code(), Code::PermissionDenied);
    let one = v1::WatchRequest { name: "app-1".into(), ..watch };
    replica.call::<v1::WatchResponse>(alice, "LeaseService/Watch", &one).await.expect("one name");
    for request in [
        v1::ListRequest { all_namespaces: true, ..Default::default() },
        v1::ListRequest { namespace: "team".into(), ..Default::default() },
    ] {
        let error = replica.call::<v1::ListResponse>(alice, "LeaseService/List", &request).await.expect_err("a list");
        assert_eq!(error.code(), Code::PermissionDenied, "it is refused, and not thinned");
    }

    // etcd's CVE-2023-32082 and CVE-2026-44283: the name of a key could be learnt from the lease that it was tied to.
    let secret = match replica.acquire("admin", "secret", |_| {}).await {
        Ok(Answer::Granted(granted)) => granted.lease.expect("a lease").token,
        other => panic!("{other:?}"),
    };
    let named = v1::RenewItem { token: secret, namespace: "team".into(), name: "secret".into(), ..Default::default() };
    for item in [named.clone(), v1::RenewItem { token: secret, ..Default::default() }] {
        let Renewed::Lost(lost) = replica.renew("alice", item).await else { panic!("it is not hers") };
        assert_eq!((lost.reason(), &*lost.holder), (EndReason::UnknownToken, ""), "as if there were no such token");
    }
    assert!(matches!(replica.renew("admin", named).await, Renewed::Renewed(_)));

    // The SDK finds replicas by leases that only replicas may write.
    assert!(denied(replica.acquire("admin", "tenured-x", |request| request.namespace = "tenure-system".into()).await));
    let list = v1::ListRequest { namespace: "tenure-system".into(), ..Default::default() };
    replica.call::<v1::ListResponse>(alice, "LeaseService/List", &list).await.expect("everybody may read them");
    replica.stop().await;
}

#[tokio::test]
async fn token_and_holder_name_are_public_and_give_away_no_hold() {
    let replica = Secured::start().await;
    let token = replica.hold("alice", "app-1").await;
    assert!(matches!(replica.renew("bob", v1::RenewItem { token, ..Default::default() }).await, Renewed::Lost(_)));
    let release = v1::ReleaseRequest { namespace: "team".into(), name: "app-1".into(), token, ..Default::default() };
    let bob = Credentials::Certificate("user/bob");
    let released: v1::ReleaseResponse = replica.call(bob, "LeaseService/Release", &release).await.expect("an answer");
    assert_eq!(released.outcome(), v1::release_response::Outcome::NotHolder);
    let taken = replica.acquire("bob", "app-1", |request| request.reclaim = true).await;
    assert!(matches!(taken, Ok(Answer::Denied(_))), "the holder name of another principal: {taken:?}");
    let other = replica.acquire("bob", "other", |_| {}).await;
    assert!(other.is_err_and(|error| error.code() == Code::PermissionDenied));
    replica.stop().await;
}

#[tokio::test]
async fn caller_learns_who_it_is_and_what_it_may_do() {
    let replica = Secured::start().await;
    let robot = Credentials::Token("tnr_ci");
    let me: v1::WhoAmIResponse =
        replica.call(robot, "AccessService/WhoAmI", &v1::WhoAmIRequest {}).await.expect("an answer");
    assert_eq!((&*me.principal, &me.groups[..]), ("user:robot", &["group:ci".to_owned()][..]));
    assert_eq!(me.policy_digest.len(), 16);
    let check = async |name: &str| {
        let request = v1::CheckAccessRequest {
            verb: v1::check_access_request::Verb::Acquire.into(),
            namespace: "team".into(),
            name: name.into(),
            ..Default::default()
        };
        let answer: v1::CheckAccessResponse =
            replica.call(robot, "AccessService/CheckAccess", &request).await.expect("an answer");
        (answer.allowed, answer.explanation)
    };
    assert_eq!(check("app-1").await, (true, "role team allows it".into()));
    assert_eq!(check("db").await, (false, "no role of user:robot allows acquire for team/db".into()));

    let mut answers = Vec::new();
    for _ in 0..9 {
        let asked = replica.call::<v1::WhoAmIResponse>(
            Credentials::Token("tnr_busy"),
            "AccessService/WhoAmI",
            &v1::WhoAmIRequest {},
        );
        answers.push(asked.await.map(drop).map_err(|error| error.code()));
    }
    assert!(answers[..3].iter().all(Result::is_ok) && answers.contains(&Err(Code::ResourceExhausted)), "{answers:?}");
    replica.stop().await;
}

#[tokio::test]
async fn user_has_no_more_connections_than_its_quota() {
    let replica = Secured::start().await;
    let few = Credentials::Token("tnr_few");
    let watch = v1::WatchRequest { namespace: "shared".into(), ..Default::default() }.encode_to_vec();
    let open = async || {
        let path = "/tenure.v1.LeaseService/Watch";
        let mut watching = replica.open(&replica.addresses.client, few, path, &watch).await.expect("connected");
        watching.next::<v1::WatchResponse>().await.map(|_| watching)
    };
    let (first, _second) = (open().await.expect("the first"), open().await.expect("the second"));
    let refused = open().await.err().expect("a third");
    assert!(refused.message().contains("user:few may have 2 connections"), "{refused}");
    let other = replica.get("alice", "team", "app-1").await.expect_err("there is no such lease");
    assert_eq!(other.code(), Code::NotFound, "another user is served: {other}");
    drop(first);
    while open().await.is_err() {
        // The replica has not noticed yet that the first connection is closed.
    }
    replica.stop().await;
}

#[tokio::test]
async fn streams_and_holds_end_with_the_right_to_them() {
    let replica = Secured::start().await;
    let token = replica.hold("alice", "app-1").await;
    let watch = v1::WatchRequest { namespace: "team".into(), name: "app-1".into(), ..Default::default() };
    let (addr, alice) = (replica.addresses.client.clone(), Credentials::Certificate("user/alice"));
    let path = "/tenure.v1.LeaseService/Watch";
    let mut watching = replica.open(&addr, alice, path, &watch.encode_to_vec()).await.expect("connected");
    watching.next::<v1::WatchResponse>().await.expect("it has begun");

    fs::write(&replica.policy, "this is no policy").expect("written");
    replica.reload.notify_waiters();
    assert!(matches!(replica.renew("alice", v1::RenewItem { token, ..Default::default() }).await, Renewed::Renewed(_)));

    fs::write(&replica.policy, POLICY.replace("\"user:alice\", ", "")).expect("written");
    let ended = loop {
        // The replica may not listen yet.
        replica.reload.notify_waiters();
        let next = watching.next::<v1::WatchResponse>();
        if let Ok(Err(status)) = tokio::time::timeout(Duration::from_millis(100), next).await {
            break status;
        }
    };
    assert_eq!(ended.code(), Code::PermissionDenied, "{ended}");
    let lost = replica.renew("alice", v1::RenewItem { token, ..Default::default() }).await;
    assert!(matches!(&lost, Renewed::Lost(lost) if lost.reason() == EndReason::Revoked), "{lost:?}");

    // Every grant and every refusal is in the audit, and no secret is anywhere.
    let refused = replica.acquire("alice", "app-2", |_| {}).await.expect_err("no right");
    assert!(refused.message().contains("no role of user:alice allows acquire for team/app-2"), "{refused}");
    let _ = replica
        .call::<v1::WhoAmIResponse>(Credentials::Token("tnr_planted"), "AccessService/WhoAmI", &v1::WhoAmIRequest {})
        .await;
    let audit = replica.audit.clone();
    let dir = replica.stop().await;
    let lines: Vec<serde_json::Value> = fs::read_to_string(&audit)
        .expect("the audit")
        .lines()
        .map(|line| serde_json::from_str(line).expect("JSON"))
        .collect();
    let has = |fields: &[(&str, serde_json::Value)]| {
        lines.iter().any(|line| fields.iter().all(|(key, value)| line[key] == *value))
    };
    assert!(has(&[("principal", "user:alice".into()), ("outcome", "GRANTED".into()), ("token", token.into())]));
    assert!(has(&[("principal", "user:alice".into()), ("allowed", false.into()), ("name", "app-2".into())]));
    assert!(has(&[("principal", "user:alice".into()), ("verb", "renew".into()), ("renewals", 1.into())]));
    for secret in ["tnr_planted", "tnr_ci"] {
        let found = std::process::Command::new("grep").args(["-rlF", secret]).arg(dir.path()).output().expect("grep");
        assert_eq!(String::from_utf8_lossy(&found.stdout), "", "{secret} is in a file");
    }
}
