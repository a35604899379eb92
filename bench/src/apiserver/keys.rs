//! Makes the certificates and keys of a kube-apiserver, with the names that kubeadm gives them.

use std::{fs, path::PathBuf};

use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    KeyPair,
};
use tempfile::TempDir;

use crate::connect::TlsFiles;

/// The common name of the certificate that a kube-apiserver shows to aggregated servers.
pub(super) const FRONT_PROXY: &str = "front-proxy-client";

/// A temporary folder with the files.
#[derive(Debug)]
pub(super) struct Keys(TempDir);

impl Keys {
    pub(super) fn make() -> anyhow::Result<Self> {
        let keys = Self(tempfile::tempdir()?);
        let (ca, front_ca) = (keys.authority("ca")?, keys.authority("front-proxy-ca")?);
        keys.sign("apiserver", CertificateParams::new(["127.0.0.1".to_owned()])?, &ca)?;
        keys.sign(FRONT_PROXY, CertificateParams::default(), &front_ca)?;
        // One user renews for all nodes. This group is exempt from authorization and from priority and fairness.
        let mut user = CertificateParams::default();
        user.distinguished_name.push(DnType::OrganizationName, "system:masters");
        keys.sign("bench", user, &ca)?;
        let accounts = KeyPair::generate()?;
        fs::write(keys.file("sa.key"), accounts.serialize_pem())?;
        fs::write(keys.file("sa.pub"), accounts.public_key_pem())?;
        Ok(keys)
    }

    pub(super) fn file(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    /// Returns the files with which the clients connect.
    pub(super) fn of_user(&self) -> TlsFiles {
        let [ca, cert, key] = ["ca.crt", "bench.crt", "bench.key"].map(|name| Some(self.file(name)));
        TlsFiles { ca, cert, key }
    }

    /// Returns the section by which a replica accepts the kube-apiserver.
    pub(super) fn front_proxy(&self) -> String {
        format!("[security.front_proxy]\nca = {:?}\nnames = [\"{FRONT_PROXY}\"]\n", self.file("front-proxy-ca.crt"))
    }

    fn authority(&self, name: &str) -> anyhow::Result<CertifiedIssuer<'static, KeyPair>> {
        let mut params = CertificateParams::default();
        params.distinguished_name = DistinguishedName::new();
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let authority = CertifiedIssuer::self_signed(params, KeyPair::generate()?)?;
        fs::write(self.file(&format!("{name}.crt")), authority.pem())?;
        Ok(authority)
    }

    fn sign(&self, name: &str, mut params: CertificateParams, by: &CertifiedIssuer<'_, KeyPair>) -> anyhow::Result<()> {
        params.distinguished_name.push(DnType::CommonName, name);
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        let key = KeyPair::generate()?;
        fs::write(self.file(&format!("{name}.crt")), params.signed_by(&key, by)?.pem())?;
        Ok(fs::write(self.file(&format!("{name}.key")), key.serialize_pem())?)
    }
}
