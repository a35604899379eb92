//! Makes the certificates and the policy of secured clusters.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context as _, ensure};
use tempfile::TempDir;

use crate::connect::TlsFiles;

/// The name that a kube-apiserver demands in the certificates of replicas.
pub(crate) const SERVICE: &str = "tenure.kube-system.svc";

const POLICY: &str = r#"
role = [{ name = "all", allow = [{ namespaces = ["*"], verbs = ["*"] }, { cluster = ["*"] }] }]
grant = [{ role = "all", to = ["user:bench", "user:node-*", "user:kubernetes:*"] }]
"#;

/// A temporary folder with an authority, the certificates of three members and a user, and a policy.
#[derive(Debug)]
pub(crate) struct Certificates {
    dir: TempDir,
    tenured: PathBuf,
}

impl Certificates {
    pub(super) fn make(tenured: Option<&Path>) -> anyhow::Result<Self> {
        let made = Self { tenured: super::tenure::binary(tenured)?, dir: tempfile::tempdir()? };
        made.run("cert init", &[])?;
        made.run(&format!("cert member --cluster bench --name {SERVICE} 1 2 3"), &[])?;
        made.add_users(&["bench".to_owned()])?;
        fs::write(made.dir.path().join("policy.toml"), POLICY)?;
        Ok(made)
    }

    fn run(&self, line: &str, more: &[String]) -> anyhow::Result<()> {
        let mut command = Command::new(&self.tenured);
        let made = command.args(line.split(' ')).args(more).arg("--dir").arg(self.dir.path()).output();
        let made = made.with_context(|| format!("cannot run {}", self.tenured.display()))?;
        ensure!(made.status.success(), "tenured {line}: {}", String::from_utf8_lossy(&made.stderr));
        Ok(())
    }

    /// Makes certificates for the users that have none. The policy covers names that begin with `node-`.
    pub(crate) fn add_users(&self, users: &[String]) -> anyhow::Result<()> {
        let new: Vec<String> = users.iter().filter(|user| !self.identity(user)[0].exists()).cloned().collect();
        new.chunks(1_000).try_for_each(|some| self.run("cert user --cluster bench", some))
    }

    /// Makes the certificate of one more member.
    pub(super) fn add_member(&self, id: usize) -> anyhow::Result<()> {
        self.run(&format!("cert member --cluster bench --name {SERVICE} {id}"), &[])
    }

    pub(crate) fn folder(&self) -> &Path {
        self.dir.path()
    }

    /// Returns the file with the certificate of the authority.
    pub(crate) fn authority(&self) -> PathBuf {
        self.dir.path().join("ca.pem")
    }

    /// Returns the certificate and the key of a user.
    pub(crate) fn identity(&self, user: &str) -> [PathBuf; 2] {
        key_pair(self.folder(), &format!("user-{user}"))
    }

    /// Returns the files with which a user connects.
    pub(crate) fn of_user(&self, user: &str) -> TlsFiles {
        Self::of_user_in(self.folder(), user)
    }

    /// Returns the files of a user in the [folder](Self::folder) of another process.
    pub(crate) fn of_user_in(folder: &Path, user: &str) -> TlsFiles {
        let [cert, key] = key_pair(folder, &format!("user-{user}")).map(Some);
        TlsFiles { ca: Some(folder.join("ca.pem")), cert, key }
    }

    /// Returns the flags with which an etcd member requires mutual TLS 1.3 of clients and peers.
    pub(super) fn etcd_flags(&self, id: usize) -> Vec<String> {
        let [cert, key] = key_pair(self.folder(), &format!("member-{id}"));
        let mut flags = vec!["--tls-min-version=TLS1.3".to_owned()];
        for prefix in ["--", "--peer-"] {
            flags.extend([
                format!("{prefix}client-cert-auth"),
                format!("{prefix}trusted-ca-file={}", self.authority().display()),
                format!("{prefix}cert-file={}", cert.display()),
                format!("{prefix}key-file={}", key.display()),
            ]);
        }
        flags
    }

    /// Returns the section `[security]` for a member.
    pub(super) fn section(&self, id: usize) -> String {
        let names = ["ca.pem", &format!("member-{id}.pem"), &format!("member-{id}.key"), "policy.toml"];
        let [ca, cert, key, policy] = names.map(|name| self.dir.path().join(name));
        format!(
            "\n[security]\ncluster = \"bench\"\nca = {ca:?}\ncert = {cert:?}\nkey = {key:?}\nclient.policy = {policy:?}\n"
        )
    }
}

/// Returns the files of a certificate and its key.
fn key_pair(folder: &Path, name: &str) -> [PathBuf; 2] {
    ["pem", "key"].map(|ending| folder.join(format!("{name}.{ending}")))
}
