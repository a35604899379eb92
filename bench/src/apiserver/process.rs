//! Starts a kube-apiserver on loopback, and connects it to Tenure.

use std::{
    fs,
    path::Path,
    process::{Child, Command},
    time::Duration,
};

use anyhow::{Context as _, bail};
use base64::{Engine as _, prelude::BASE64_STANDARD};
use serde_json::json;
use tempfile::TempDir;
use tenure_launch::ports::Port;

use super::keys::{FRONT_PROXY, Keys};
use crate::{
    clock,
    cluster::{Cluster, SERVICE},
    connect::Address,
    tenure::kube::Connection,
};

const READY_TIMEOUT: Duration = Duration::from_secs(120);
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);
const LOG: &str = "kube-apiserver.log";

/// The flags that name files.
const FILES: [(&str, &str); 8] = [
    ("tls-cert-file", "apiserver.crt"),
    ("tls-private-key-file", "apiserver.key"),
    ("client-ca-file", "ca.crt"),
    ("service-account-key-file", "sa.pub"),
    ("service-account-signing-key-file", "sa.key"),
    ("requestheader-client-ca-file", "front-proxy-ca.crt"),
    ("proxy-client-cert-file", "front-proxy-client.crt"),
    ("proxy-client-key-file", "front-proxy-client.key"),
];
const FLAGS: [&str; 10] = [
    "--bind-address=127.0.0.1",
    "--advertise-address=127.0.0.1",
    // Otherwise it refuses to advertise a loopback address.
    "--endpoint-reconciler-type=none",
    "--service-account-issuer=bench",
    "--service-cluster-ip-range=198.51.100.0/24",
    "--authorization-mode=Node,RBAC",
    "--enable-admission-plugins=NodeRestriction",
    "--requestheader-username-headers=X-Remote-User",
    "--requestheader-group-headers=X-Remote-Group",
    "--requestheader-extra-headers-prefix=X-Remote-Extra-",
];

/// A kube-apiserver, which is killed when this is dropped.
#[derive(Debug)]
pub(super) struct Process {
    child: Child,
    address: Address,
    dir: TempDir,
    _port: Port,
}

impl Process {
    /// Starts it, and waits until it serves leases. `tenure` is the cluster that keeps them, with the position of the
    /// replica to call.
    pub(super) async fn start(
        binary: &Path,
        dir: TempDir,
        keys: &Keys,
        etcd: &Cluster,
        tenure: Option<(&Cluster, usize)>,
    ) -> anyhow::Result<Self> {
        let (port, mut command) = (tenure_launch::ports::find()?, Command::new(binary));
        let members: Vec<String> = etcd.endpoints().iter().map(|address| format!("http://{address}")).collect();
        command.args(FLAGS).args(FILES.map(|(flag, file)| format!("--{flag}={}", keys.file(file).display())));
        command.arg(format!("--secure-port={}", port.number)).arg(format!("--etcd-servers={}", members.join(",")));
        command.arg(format!("--requestheader-allowed-names={FRONT_PROXY}"));
        command.args(tenure.map(|_| "--runtime-config=coordination.k8s.io/v1=false"));
        let address = Address { at: port.addr(), tls: keys.of_user().load()? };
        let child = tenure_launch::spawn(&mut command, &dir.path().join(LOG))?;
        let mut process = Self { child, address, dir, _port: port };
        for path in ["/readyz", "/api/v1/namespaces/kube-system", "/api/v1/namespaces/kube-node-lease"] {
            process.serves(path).await?;
        }
        if let Some((tenure, at)) = tenure {
            process.aggregate(tenure, at).await?;
        }
        process.serves("/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases").await?;
        Ok(process)
    }

    pub(super) fn pid(&self) -> u32 {
        self.child.id()
    }

    pub(super) async fn connect(&self) -> anyhow::Result<Connection> {
        Ok(Connection::open(std::slice::from_ref(&self.address), 1).await?.remove(0))
    }

    /// Waits until a path can be read.
    async fn serves(&mut self, path: &str) -> anyhow::Result<()> {
        let begun = clock::now();
        loop {
            let read = async { self.connect().await?.call(path, None).await };
            let read = tokio::time::timeout(ANSWER_TIMEOUT, read).await.unwrap_or_else(|late| Err(late.into()));
            let Err(error) = read else { return Ok(()) };
            let log = || tenure_launch::tail(&self.dir.path().join(LOG), 10);
            if let Some(status) = self.child.try_wait()? {
                bail!("the kube-apiserver exited: {status}\n{}", log());
            }
            if begun.passed() > READY_TIMEOUT {
                bail!("the kube-apiserver did not serve {path} within {READY_TIMEOUT:?}: {error:#}\n{}", log());
            }
            tokio::time::sleep(Duration::from_millis(250)).await;
        }
    }

    /// Has the kube-apiserver pass the requests for leases on to a replica.
    async fn aggregate(&self, tenure: &Cluster, at: usize) -> anyhow::Result<()> {
        let port = tenure.kube_endpoints()[at].at.parse::<std::net::SocketAddr>()?.port();
        let authority = fs::read(tenure.certificates.as_ref().context("aggregation needs TLS")?.authority())?;
        let mut labels = SERVICE.split('.');
        let (name, namespace) = labels.next().zip(labels.next()).context("the service name has no namespace")?;
        let service =
            json!({ "metadata": { "name": name }, "spec": { "type": "ExternalName", "externalName": "localhost" } });
        let spec = json!({
            "group": "coordination.k8s.io",
            "version": "v1",
            "groupPriorityMinimum": 16_500,
            "versionPriority": 15,
            "service": { "name": name, "namespace": namespace, "port": port },
            "caBundle": BASE64_STANDARD.encode(authority),
        });
        let api = json!({ "metadata": { "name": "v1.coordination.k8s.io" }, "spec": spec });
        let connection = self.connect().await?;
        connection.call(&format!("/api/v1/namespaces/{namespace}/services"), Some(&service)).await?;
        connection.call("/apis/apiregistration.k8s.io/v1/apiservices", Some(&api)).await?;
        Ok(())
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.child.kill().ok();
        self.child.wait().ok();
    }
}
