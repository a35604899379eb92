//! The rules by which certificates are accepted, on both sides of a connection.

use std::sync::Arc;

use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, RootCertStore, SignatureScheme,
    client::{
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
        verify_server_cert_signed_by_trust_anchor,
    },
    crypto::{CryptoProvider, verify_tls12_signature, verify_tls13_signature},
    pki_types::{CertificateDer, ServerName, UnixTime},
    server::{
        ParsedCertificate, WebPkiClientVerifier,
        danger::{ClientCertVerified, ClientCertVerifier},
    },
};

use super::{TlsRole, revocation::Revocations};
use crate::{config::TlsSettings, ports::certificate_owner::CertificateOwner};

impl Revocations {
    /// Refuses a certificate if it is revoked, or one between it and its authority.
    fn check(&self, end_entity: &CertificateDer<'_>, intermediates: &[CertificateDer<'_>]) -> Result<(), Error> {
        let chain = [end_entity].into_iter().chain(intermediates).map(|der| CertificateDer::from(der.as_ref()));
        if self.include_any(&chain.collect::<Vec<_>>()) {
            return Err(CertificateError::Revoked.into());
        }
        Ok(())
    }
}

/// Verifies that a replica is the member that is meant. Host names do not count: a member may move to another host.
#[derive(Debug)]
pub(super) struct MemberVerifier {
    pub(super) provider: Arc<CryptoProvider>,
    pub(super) roots: Arc<RootCertStore>,
    pub(super) revocations: Arc<Revocations>,
    pub(super) settings: Arc<TlsSettings>,
    pub(super) expected: Option<u64>,
}

impl ServerCertVerifier for MemberVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let algorithms = self.provider.signature_verification_algorithms.all;
        let certificate = ParsedCertificate::try_from(end_entity)?;
        verify_server_cert_signed_by_trust_anchor(&certificate, &self.roots, intermediates, now, algorithms)?;
        self.revocations.check(end_entity, intermediates)?;
        match (CertificateOwner::of(end_entity, &self.settings).map_err(Error::General)?, self.expected) {
            (CertificateOwner::Member(id), Some(expected)) if id != expected => {
                Err(Error::General(format!("this is member {id}, not member {expected}")))
            }
            (CertificateOwner::Member(_), _) => Ok(ServerCertVerified::assertion()),
            (user, _) => Err(Error::General(format!("this is {user}, not a member"))),
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, cert, dss, &self.provider.signature_verification_algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, cert, dss, &self.provider.signature_verification_algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider.signature_verification_algorithms.supported_schemes()
    }
}

/// Verifies the certificates that users and members show to a port. Their owners are known only after the handshake.
#[derive(Debug)]
pub(super) struct CallerVerifier {
    /// The verifier of everything but revocation.
    inner: Arc<dyn ClientCertVerifier>,
    revocations: Arc<Revocations>,
}

impl CallerVerifier {
    pub(super) fn new(
        role: TlsRole,
        roots: &Arc<RootCertStore>,
        provider: &Arc<CryptoProvider>,
        revocations: &Arc<Revocations>,
    ) -> anyhow::Result<Self> {
        let verifier = WebPkiClientVerifier::builder_with_provider(Arc::clone(roots), Arc::clone(provider));
        let verifier = match role {
            TlsRole::Peer(_) => verifier,
            TlsRole::Client | TlsRole::Kube | TlsRole::Http => verifier.allow_unauthenticated(),
        };
        Ok(Self { inner: verifier.build()?, revocations: Arc::clone(revocations) })
    }
}

impl ClientCertVerifier for CallerVerifier {
    fn client_auth_mandatory(&self) -> bool {
        self.inner.client_auth_mandatory()
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.inner.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let verified = self.inner.verify_client_cert(end_entity, intermediates, now)?;
        self.revocations.check(end_entity, intermediates)?;
        Ok(verified)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.inner.verify_tls12_signature(message, cert, dss)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.inner.verify_tls13_signature(message, cert, dss)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.inner.supported_verify_schemes()
    }
}
