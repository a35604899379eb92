//! A replica behind the front proxy of a kube-apiserver: which certificates may speak for others, and what becomes of the
//! names that they pass on.

use std::{fs, net::Ipv4Addr, path::Path, process::Command, sync::Arc};

use anyhow::ensure;
use bytes::Bytes;
use http::{Request, Response};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair, SanType};
use rustls::{
    ClientConfig, RootCertStore,
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject as _},
};
use serde_json::{Value, json};
use tenure_tests::{Cluster, Settings, binaries, kube::leases, wait::eventually};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

const POLICY: &str = r#"
role = [
    { name = "all", allow = [{ namespaces = ["*"], verbs = ["*"] }] },
    { name = "node", allow = [{ namespaces = ["kube-node-lease"], names = ["{node}"], verbs = ["acquire"] }] },
]
grant = [
    { role = "all", to = ["user:alice", "group:kubernetes:staff"], except = ["user:kubernetes:system:node:*"] },
    { role = "node", to = ["user:kubernetes:system:node:*"] },
]
quota.default = { watches = 1, connections = 1 }
"#;

type Credentials = (CertificateDer<'static>, PrivateKeyDer<'static>);

/// A replica with a front proxy.
struct Scene {
    cluster: Cluster,
    authority: CertifiedIssuer<'static, KeyPair>,
}

fn named(common_name: &str) -> CertificateParams {
    let mut parameters = CertificateParams::default();
    parameters.distinguished_name.push(DnType::CommonName, common_name);
    parameters
}

impl Scene {
    async fn start(test: &str) -> anyhow::Result<Self> {
        let mut cluster = Cluster::prepare(test, Settings::one())?;
        let dir = cluster.dir().to_owned();
        for line in ["cert init", "cert member --cluster prod 1", "cert user --cluster prod alice"] {
            let made = Command::new(binaries::tenured()?).args(line.split(' ')).arg("--dir").arg(&dir).output()?;
            ensure!(made.status.success(), "{made:?}");
        }
        let mut parameters = named("front-proxy-ca");
        parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let authority = CertifiedIssuer::self_signed(parameters, KeyPair::generate()?)?;
        fs::write(dir.join("front.pem"), authority.pem())?;
        fs::write(dir.join("policy.toml"), POLICY)?;
        let (replica, dir) = (cluster.replica(1)?, dir.display());
        let security = format!(
            "[security]\ncluster = 'prod'\ncert = '{dir}/member-1.pem'\nkey = '{dir}/member-1.key'\nca = '{dir}/ca.pem'\n\
             client.policy = '{dir}/policy.toml'\naudit.file = '{dir}/audit.json'\nfront_proxy.ca = '{dir}/front.pem'\n"
        );
        fs::write(&replica.config, fs::read_to_string(&replica.config)? + &security)?;
        replica.spawn()?;
        eventually(async || {
            let (code, text) = tenure_launch::page(&replica.http.addr(), "/readyz").await?;
            ensure!(code == 200, "{code}: {text}");
            Ok(())
        })
        .await?;
        Ok(Self { cluster, authority })
    }

    fn file(&self, name: &str) -> std::path::PathBuf {
        self.cluster.dir().join(name)
    }

    /// Returns a certificate that the authority of the front proxy has signed.
    fn signed(&self, parameters: &CertificateParams) -> anyhow::Result<Credentials> {
        let key = KeyPair::generate()?;
        Ok((parameters.signed_by(&key, &self.authority)?.into(), PrivateKeyDer::Pkcs8(key.serialize_der().into())))
    }

    fn alice(&self) -> anyhow::Result<Credentials> {
        let certificate = CertificateDer::from_pem_file(self.file("user-alice.pem"))?;
        Ok((certificate, PrivateKeyDer::from_pem_file(self.file("user-alice.key"))?))
    }

    async fn connect(&self, (certificate, key): Credentials) -> anyhow::Result<Connection> {
        let mut roots = RootCertStore::empty();
        roots.add(CertificateDer::from_pem_file(self.file("ca.pem"))?)?;
        let config = ClientConfig::builder_with_provider(Arc::new(rustls::crypto::aws_lc_rs::default_provider()))
            .with_safe_default_protocol_versions()?
            .with_root_certificates(roots)
            .with_client_auth_cert(vec![certificate], key)?;
        let stream = TcpStream::connect(self.cluster.replicas[0].kube.addr()).await?;
        let stream = TlsConnector::from(Arc::new(config)).connect(Ipv4Addr::LOCALHOST.into(), stream).await?;
        let (requests, connection) = h2::client::handshake(stream).await?;
        tokio::spawn(connection);
        Ok(Connection(requests))
    }
}

struct Connection(h2::client::SendRequest<Bytes>);

impl Connection {
    /// Sends a request in the name of a user of the group `staff`, unless `user` is empty.
    async fn open(
        &self,
        user: &str,
        method: &str,
        path: &str,
        body: &Value,
    ) -> anyhow::Result<Response<h2::RecvStream>> {
        let mut request = Request::builder().method(method).uri(format!("https://tenure{path}"));
        if !user.is_empty() {
            request = request.header("x-remote-user", user).header("x-remote-group", "staff");
        }
        let (response, mut sending) = self.0.clone().ready().await?.send_request(request.body(())?, body.is_null())?;
        if !body.is_null() {
            sending.send_data(body.to_string().into(), true)?;
        }
        Ok(response.await?)
    }

    async fn expect(&self, code: u16, user: &str, method: &str, path: &str, body: &Value) -> anyhow::Result<Value> {
        let (head, mut answer) = self.open(user, method, path, body).await?.into_parts();
        let mut bytes = Vec::new();
        while let Some(piece) = answer.data().await {
            bytes.extend(piece?);
        }
        ensure!(head.status == code, "{user} {method} {path}: {} {}", head.status, String::from_utf8_lossy(&bytes));
        Ok(serde_json::from_slice(&bytes)?)
    }

    async fn who(&self, code: u16, user: &str) -> anyhow::Result<Value> {
        let review = json!({ "kind": "SelfSubjectReview", "apiVersion": "authentication.k8s.io/v1" });
        self.expect(code, user, "POST", "/apis/authentication.k8s.io/v1/selfsubjectreviews", &review).await
    }
}

fn held(name: &str) -> Value {
    let spec =
        json!({ "holderIdentity": name, "leaseDurationSeconds": 600, "renewTime": "2026-01-01T00:00:00.000000Z" });
    json!({ "metadata": { "name": name }, "spec": spec })
}

#[tokio::test]
async fn only_the_named_certificate_of_the_front_proxy_speaks_for_others() -> anyhow::Result<()> {
    let scene = Scene::start("front-proxy-names").await?;
    let proxy = scene.connect(scene.signed(&named("front-proxy-client"))?).await?;
    let user = proxy.who(201, "alice").await?["status"]["userInfo"].to_string();
    ensure!(user.contains("kubernetes:alice") && user.contains("kubernetes:staff"), "{user}");
    proxy.who(401, "").await?;
    recorded(&scene.file("audit.json"), "X-Remote-User must occur exactly once").await?;
    proxy.who(401, &"x".repeat(300)).await?;

    let mut as_user = named("somebody");
    as_user.subject_alt_names = vec![SanType::URI("tenure://prod/user/alice".try_into()?)];
    scene.connect(scene.signed(&as_user)?).await?.who(401, "bob").await?;
    recorded(&scene.file("audit.json"), "is not in security.front_proxy.names").await?;
    let user = scene.connect(scene.alice()?).await?.who(201, "bob").await?["status"]["userInfo"].to_string();
    ensure!(user.contains("alice") && !user.contains("kubernetes"), "{user}");
    scene.cluster.passed()
}

#[tokio::test]
async fn users_behind_the_front_proxy_have_their_own_rights_names_and_shares_and_common_holds() -> anyhow::Result<()> {
    let scene = Scene::start("front-proxy-users").await?;
    let proxy = scene.connect(scene.signed(&named("front-proxy-client"))?).await?;
    let (alice, nodes, default) = (scene.connect(scene.alice()?).await?, leases("kube-node-lease"), leases("default"));
    proxy.expect(201, "system:node:n1", "POST", &nodes, &held("n1")).await?;
    proxy.expect(403, "system:node:n1", "POST", &nodes, &held("n2")).await?;
    proxy.expect(403, "system:node:n1", "POST", &default, &held("n1")).await?;

    let mut granted = proxy.expect(201, "coordinator", "POST", &default, &held("job")).await?;
    granted["spec"]["renewTime"] = "2026-01-01T00:00:01.000000Z".into();
    alice.expect(409, "", "PUT", &format!("{default}/job"), &granted).await?;
    proxy.expect(200, "scheduler", "PUT", &format!("{default}/job"), &granted).await?;
    let mut own = alice.expect(201, "", "POST", &default, &held("own")).await?;
    own["spec"]["renewTime"] = "2026-01-01T00:00:01.000000Z".into();
    proxy.expect(409, "alice", "PUT", &format!("{default}/own"), &own).await?;
    let job = alice.expect(200, "", "GET", "/v1/namespaces/default/leases/job", &Value::Null).await?;
    ensure!(job.to_string().contains("user:kubernetes:coordinator"), "{job}");

    let (watch, second) =
        (format!("{default}?watch=1"), scene.connect(scene.signed(&named("front-proxy-client"))?).await?);
    let first = proxy.open("greedy", "GET", &watch, &Value::Null).await?;
    ensure!(first.status() == 200);
    second.expect(429, "greedy", "GET", &watch, &Value::Null).await?;
    ensure!(second.open("coordinator", "GET", &watch, &Value::Null).await?.status() == 200);

    recorded(&scene.file("audit.json"), r#""principal":"user:kubernetes:system:node:n1","credential":"front-proxy""#)
        .await?;
    scene.cluster.passed()
}

async fn recorded(audit: &Path, text: &str) -> anyhow::Result<()> {
    eventually(async || {
        let lines = fs::read_to_string(audit)?;
        ensure!(lines.contains(text), "the audit lacks {text}: {lines}");
        Ok(())
    })
    .await
}
