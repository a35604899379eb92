//! Tells the certificates of a front proxy from those of users. Its authority belongs to a Kubernetes cluster, and must
//! not make users of Tenure, so each certificate counts only by the authority that has signed it.

use std::sync::Arc;

use anyhow::Context as _;
use rustls::{
    RootCertStore,
    crypto::CryptoProvider,
    pki_types::{CertificateDer, UnixTime},
    server::{WebPkiClientVerifier, danger::ClientCertVerifier},
};

use super::{pem, x509};
use crate::{config::FrontProxy, ports::certificate_owner::CertificateOwner};

/// The authorities of a port that has a front proxy.
#[derive(Clone, Debug)]
pub(super) struct Authorities {
    settings: Arc<FrontProxy>,
    of_proxies: Arc<dyn ClientCertVerifier>,
    of_users: Arc<dyn ClientCertVerifier>,
    /// The authorities of both, which a handshake accepts.
    pub(super) all: Arc<RootCertStore>,
}

impl Authorities {
    /// Reads the authorities of the front proxy from the contents of their file.
    pub(super) fn new(
        settings: &Arc<FrontProxy>,
        file: &[u8],
        of_users: &Arc<RootCertStore>,
        provider: &Arc<CryptoProvider>,
    ) -> anyhow::Result<Self> {
        let mut of_proxies = RootCertStore::empty();
        for authority in pem::certificates(file, &settings.ca)? {
            let added = of_proxies.add(authority);
            added.with_context(|| {
                format!("{} has a certificate that is not a valid CA certificate", settings.ca.display())
            })?;
        }
        let all = Arc::new(of_users.roots.iter().chain(&of_proxies.roots).cloned().collect());
        let verifier = |roots| WebPkiClientVerifier::builder_with_provider(roots, Arc::clone(provider)).build();
        let (of_proxies, of_users) = (verifier(Arc::new(of_proxies))?, verifier(Arc::clone(of_users))?);
        Ok(Self { settings: Arc::clone(settings), of_proxies, of_users, all })
    }

    /// Returns the owner of a certificate that a handshake has accepted, or the reason why it has none. `None`: it is
    /// that of a user or a member, and its URI says who that is.
    pub(super) fn owner(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Option<Result<CertificateOwner, String>> {
        let is_by =
            |verifier: &dyn ClientCertVerifier| verifier.verify_client_cert(certificate, intermediates, now).is_ok();
        let name = x509::common_name(certificate).unwrap_or_default();
        if self.settings.names.iter().any(|allowed| allowed == name) && is_by(&*self.of_proxies) {
            return Some(Ok(CertificateOwner::FrontProxy { prefix: self.settings.prefix.as_str().into() }));
        }
        (!is_by(&*self.of_users)).then(|| {
            Err(format!(
                "the certificate is signed by security.front_proxy.ca, and its common name {name:?} is not in \
                 security.front_proxy.names"
            ))
        })
    }
}
