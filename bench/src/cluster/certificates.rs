//! Makes the certificates and the policy of secured clusters.

use std::{fs, path::Path, process::Command};

use anyhow::ensure;
use tempfile::TempDir;

use crate::connect::TlsFiles;

const POLICY: &str = r#"
role = [{ name = "all", allow = [{ namespaces = ["*"], verbs = ["*"] }, { cluster = ["*"] }] }]
grant = [{ role = "all", to = ["user:bench"] }]
"#;

/// A temporary folder with an authority, the certificates of three members and a user, and a policy.
#[derive(Debug)]
pub(crate) struct Certificates(TempDir);

impl Certificates {
    pub(crate) fn make(tenured: Option<&Path>) -> anyhow::Result<Self> {
        let (tenured, dir) = (super::tenure::binary(tenured)?, tempfile::tempdir()?);
        for line in ["cert init", "cert member --cluster bench 1 2 3", "cert user --cluster bench bench"] {
            let made = Command::new(&tenured).args(line.split(' ')).arg("--dir").arg(dir.path()).output()?;
            ensure!(made.status.success(), "tenured {line}: {}", String::from_utf8_lossy(&made.stderr));
        }
        fs::write(dir.path().join("policy.toml"), POLICY)?;
        Ok(Self(dir))
    }

    /// Returns the files of the user.
    pub(crate) fn of_user(&self) -> TlsFiles {
        let [ca, cert, key] = ["ca.pem", "user-bench.pem", "user-bench.key"].map(|name| Some(self.0.path().join(name)));
        TlsFiles { ca, cert, key }
    }

    /// Returns the section `[security]` for a member.
    pub(super) fn section(&self, id: usize) -> String {
        let names = ["ca.pem", &format!("member-{id}.pem"), &format!("member-{id}.key"), "policy.toml"];
        let [ca, cert, key, policy] = names.map(|name| self.0.path().join(name));
        format!(
            "\n[security]\ncluster = \"bench\"\nca = {ca:?}\ncert = {cert:?}\nkey = {key:?}\nclient.policy = {policy:?}\n"
        )
    }
}
