//! The certificates and the policy of a secured cluster, and connections with them.
//!
//! The replicas are secured as the quick start of docs/security.md says: the client port and the peer port have
//! certificates, and the HTTP port has none. Each part of a run is a user of its own, so that limits for each user show.

use std::{
    fs,
    net::Ipv4Addr,
    path::{Path, PathBuf},
    process::Command,
    sync::Arc,
    time::Duration,
};

use anyhow::{Context as _, ensure};
use hyper_util::rt::TokioIo;
use rustls::{
    ClientConfig, RootCertStore,
    client::Resumption,
    pki_types::{CertificateDer, PrivateKeyDer, ServerName, pem::PemObject as _},
};
use serde::{Deserialize, Serialize};
use tenure_client::Tls;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tonic::{
    codegen::http::Uri,
    transport::{Channel, Endpoint},
};
use tower::service_fn;

use crate::{
    api::Api,
    replica::Replica,
    v1::{cluster_service_client::ClusterServiceClient, lease_service_client::LeaseServiceClient},
};

/// The user that prepares the cluster and looks at it afterwards.
pub(super) const OPERATOR: &str = "operator";
/// The well-behaved user beside the attack.
pub(super) const BYSTANDER: &str = "bystander";
/// The user that attacks.
pub(super) const ATTACKER: &str = "attacker";

/// The rights of the users. The attacker may do what the attacks need, and can neither delete leases nor change the
/// members.
const POLICY: &str = r#"
[[role]]
name = "operator"
allow = [{ namespaces = ["*"], verbs = ["*"] }, { cluster = ["*"] }]

[[role]]
name = "bystander"
allow = [{ namespaces = ["bystander"], verbs = ["acquire"] }]

[[role]]
name = "attacker"
allow = [{ namespaces = ["*"], verbs = ["acquire", "get", "list", "watch", "put"] }, { cluster = ["status", "backup"] }]

[[grant]]
role = "operator"
to = ["user:operator"]

[[grant]]
role = "bystander"
to = ["user:bystander"]

[[grant]]
role = "attacker"
to = ["user:attacker"]
"#;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// Connects to a replica as one user, or without TLS if there are no files.
pub(super) fn api(addr: &str, files: Option<&UserFiles>) -> anyhow::Result<Api> {
    files.map_or_else(|| Ok(Api::new(addr)), |files| files.api(addr))
}

/// Returns the name for which the certificates of all replicas are valid.
pub(super) fn server_name() -> ServerName<'static> {
    Ipv4Addr::LOCALHOST.into()
}

/// A folder with an authority and everything that it has signed.
#[derive(Debug)]
pub(super) struct Certificates(PathBuf);

impl Certificates {
    /// Makes an authority, and certificates for the members and for each user.
    pub(super) fn make(tenured: &Path, dir: PathBuf, members: impl Iterator<Item = u64>) -> anyhow::Result<Self> {
        let members: Vec<String> = members.map(|id| id.to_string()).collect();
        let members: Vec<&str> = members.iter().map(String::as_str).collect();
        for (command, owners) in [("init", &[][..]), ("member", &members), ("user", &[OPERATOR, BYSTANDER, ATTACKER])] {
            let mut tool = Command::new(tenured);
            tool.args(["cert", command, "--dir"]).arg(&dir);
            if !owners.is_empty() {
                tool.args(["--cluster", "abuse"]).args(owners);
            }
            let made = tool.output().with_context(|| format!("cannot run {}", tenured.display()))?;
            ensure!(made.status.success(), "tenured cert {command}: {}", String::from_utf8_lossy(&made.stderr));
        }
        fs::write(dir.join("policy.toml"), POLICY)?;
        Ok(Self(dir))
    }

    /// Secures a replica that has not started yet, and makes the operator its client.
    pub(super) fn secure(&self, replica: &mut Replica) -> anyhow::Result<()> {
        let (dir, id) = (self.0.display(), replica.id);
        let section = format!(
            "\n[security]\ncluster = \"abuse\"\ncert = \"{dir}/member-{id}.pem\"\nkey = \"{dir}/member-{id}.key\"\nca = \"{dir}/ca.pem\"\n\n[security.client]\npolicy = \"{dir}/policy.toml\"\n"
        );
        let text = fs::read_to_string(&replica.config)?;
        fs::write(&replica.config, text.replace("insecure = true\n", "") + &section)?;
        replica.api = self.user(OPERATOR).api(&replica.client.addr())?;
        Ok(())
    }

    /// Returns the files of a user.
    pub(super) fn user(&self, name: &str) -> UserFiles {
        UserFiles::of(&self.0, name)
    }
}

/// The files with which a user connects.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct UserFiles {
    ca: PathBuf,
    cert: PathBuf,
    key: PathBuf,
}

impl UserFiles {
    /// Returns the files that `tenured cert` makes for a user in a folder.
    #[must_use]
    pub fn of(dir: &Path, user: &str) -> Self {
        let [cert, key] = ["pem", "key"].map(|extension| dir.join(format!("user-{user}.{extension}")));
        Self { ca: dir.join("ca.pem"), cert, key }
    }

    /// Returns the files as the SDK takes them.
    pub(super) fn for_sdk(&self) -> Tls {
        Tls::new(&self.ca).certificate(&self.cert, &self.key)
    }

    /// Reads the files. Every connection has a whole handshake, as if it came from a host that is new to the replica.
    pub(super) fn config(&self) -> anyhow::Result<Arc<ClientConfig>> {
        let mut roots = RootCertStore::empty();
        roots.add(CertificateDer::from_pem_file(&self.ca)?)?;
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let mut config = ClientConfig::builder_with_provider(provider)
            .with_protocol_versions(&[&rustls::version::TLS13])?
            .with_root_certificates(roots)
            .with_client_auth_cert(
                vec![CertificateDer::from_pem_file(&self.cert)?],
                PrivateKeyDer::from_pem_file(&self.key)?,
            )?;
        config.alpn_protocols = vec![b"h2".to_vec()];
        config.resumption = Resumption::disabled();
        Ok(Arc::new(config))
    }

    /// Returns the generated clients of a replica. They try each call once, so that a failed one shows. The SDK would
    /// send it again.
    pub fn api(&self, addr: &str) -> anyhow::Result<Api> {
        let connector = TlsConnector::from(self.config()?);
        let connect = move |uri: Uri| {
            let connector = connector.clone();
            async move {
                let addr = (uri.host().unwrap_or_default().to_owned(), uri.port_u16().unwrap_or_default());
                let stream = TcpStream::connect(addr).await?;
                stream.set_nodelay(true)?;
                connector.connect(server_name(), stream).await.map(TokioIo::new)
            }
        };
        let channel: Channel = Endpoint::from_shared(format!("http://{addr}"))?
            .connect_timeout(CONNECT_TIMEOUT)
            .http2_keep_alive_interval(CONNECT_TIMEOUT)
            .keep_alive_timeout(CONNECT_TIMEOUT)
            .keep_alive_while_idle(true)
            .connect_with_connector_lazy(service_fn(connect));
        Ok(Api {
            addr: addr.to_owned(),
            lease: LeaseServiceClient::new(channel.clone()),
            cluster: ClusterServiceClient::new(channel.clone()),
            channel,
        })
    }
}
