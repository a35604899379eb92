//! Recognises servers by the SPIFFE id in their certificates, which often have no host name.

use rustls::{
    CertificateError, DigitallySignedStruct, Error, RootCertStore, SignatureScheme,
    client::{
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
        verify_server_cert_signed_by_trust_anchor,
    },
    crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature},
    pki_types::{CertificateDer, ServerName, UnixTime},
    server::ParsedCertificate,
};

use crate::base::cause::OTHER_SERVER_ID;

/// Accepts a certificate that an authority has signed for one SPIFFE id, which matches a pattern.
#[derive(Debug)]
pub(super) struct ServerId {
    pattern: String,
    roots: RootCertStore,
    algorithms: WebPkiSupportedAlgorithms,
}

pub(super) fn check(pattern: &str) -> Result<(), String> {
    let fixed = pattern.strip_suffix('*').unwrap_or(pattern);
    let domain = fixed.strip_prefix("spiffe://").and_then(|rest| rest.split_once('/'));
    if domain.is_none_or(|(domain, _)| domain.is_empty()) || fixed.contains('*') {
        return Err(format!(
            "the server id {pattern:?} must be a SPIFFE id such as spiffe://example.org/tenure, whose path may end in *"
        ));
    }
    Ok(())
}

impl ServerId {
    pub(super) fn new(pattern: &str, roots: RootCertStore, algorithms: WebPkiSupportedAlgorithms) -> Self {
        Self { pattern: pattern.to_owned(), roots, algorithms }
    }
}

impl ServerCertVerifier for ServerId {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let parsed = ParsedCertificate::try_from(end_entity)?;
        verify_server_cert_signed_by_trust_anchor(&parsed, &self.roots, intermediates, now, self.algorithms.all)?;
        let certificate = webpki::EndEntityCert::try_from(end_entity).map_err(|_| CertificateError::BadEncoding)?;
        let ids: Vec<&str> = certificate.valid_uri_names().collect();
        match (&ids[..], self.pattern.strip_suffix('*')) {
            ([id], Some(beginning)) if id.starts_with(beginning) => Ok(ServerCertVerified::assertion()),
            ([id], None) if *id == self.pattern => Ok(ServerCertVerified::assertion()),
            _ => Err(Error::General(format!(
                "the server's certificate {OTHER_SERVER_ID} {}, but has {ids:?}",
                self.pattern
            ))),
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, cert, dss, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, cert, dss, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
