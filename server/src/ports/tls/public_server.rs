//! TLS to a server outside the cluster, such as an identity provider.

use std::sync::Arc;

use anyhow::ensure;
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme,
    client::{
        WebPkiServerVerifier,
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
        verify_server_name,
    },
    pki_types::{CertificateDer, ServerName, UnixTime},
    server::ParsedCertificate,
};
use tokio_rustls::TlsConnector;

use super::{
    material::WallClock,
    x509::{self, Certificate},
};
use crate::{base::clock::Clock, ports::net::Conn};

/// Encrypts a connection to a server that is no replica, whose certificate must be for this host name.
pub(crate) async fn connect_by_host_name(
    conn: Conn,
    host: &str,
    authorities: Vec<CertificateDer<'static>>,
    clock: Arc<dyn Clock>,
) -> anyhow::Result<Conn> {
    let name = ServerName::try_from(host.to_owned())?;
    let addr = conn.peer.clone();
    let mut roots = RootCertStore::empty();
    let (usable, _) = roots.add_parsable_certificates(authorities.iter().cloned());
    ensure!(usable > 0, "there are no CA certificates with which to verify the server: set jwks_ca");
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let by_chain = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), Arc::clone(&provider)).build()?;
    // The balancers in front of many issuers speak only TLS 1.2.
    let config = ClientConfig::builder_with_details(provider, Arc::new(WallClock(clock)))
        .with_protocol_versions(&[&rustls::version::TLS13, &rustls::version::TLS12])?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(Verifier { by_chain, authorities }))
        .with_no_client_auth();
    Ok(Conn::new(TlsConnector::from(Arc::new(config)).connect(name, conn).await?, addr))
}

/// Also accepts a server whose certificate is itself one of the trusted ones. `openssl req -x509` marks such a
/// certificate as a CA, which webpki rejects for a server.
#[derive(Debug)]
struct Verifier {
    by_chain: Arc<WebPkiServerVerifier>,
    authorities: Vec<CertificateDer<'static>>,
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if !self.authorities.iter().any(|trusted| trusted == end_entity) {
            return self.by_chain.verify_server_cert(end_entity, intermediates, name, ocsp, now);
        }
        let validity = Certificate::read(end_entity).ok_or(CertificateError::BadEncoding)?.validity;
        if now.as_secs() < validity.begins_at {
            return Err(CertificateError::NotValidYet.into());
        }
        if now.as_secs() > validity.ends_at {
            return Err(CertificateError::Expired.into());
        }
        // Without further options, openssl puts the host only into the common name.
        if !x509::common_name(end_entity).is_some_and(|common| common.eq_ignore_ascii_case(&name.to_str())) {
            verify_server_name(&ParsedCertificate::try_from(end_entity)?, name)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.by_chain.verify_tls12_signature(message, cert, dss)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.by_chain.verify_tls13_signature(message, cert, dss)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.by_chain.supported_verify_schemes()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, KeyPair};

    use super::*;

    fn self_signed(common_name: &str, names: &[&str]) -> CertificateDer<'static> {
        let mut params = CertificateParams::new(Vec::from_iter(names.iter().map(ToString::to_string))).unwrap();
        params.distinguished_name.push(DnType::CommonName, common_name);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.not_after = rcgen::date_time_ymd(2030, 1, 1);
        params.self_signed(&KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap()).unwrap().der().clone()
    }

    #[test]
    fn trusted_certificate_counts_for_its_own_host_while_it_is_valid() {
        let (plain, named) = (self_signed("id.test", &[]), self_signed("provider", &["id.test"]));
        let (authorities, mut roots) = (vec![plain.clone(), named.clone()], RootCertStore::empty());
        roots.add_parsable_certificates(authorities.clone());
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let by_chain = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider).build().unwrap();
        let verifier = Verifier { by_chain, authorities };
        let accepts = |certificate, host: &'static str, seconds| {
            let now = UnixTime::since_unix_epoch(Duration::from_secs(seconds));
            verifier.verify_server_cert(certificate, &[], &host.try_into().unwrap(), &[], now).is_ok()
        };
        for certificate in [&plain, &named] {
            assert!(accepts(certificate, "id.test", 1_800_000_000));
            assert!(!accepts(certificate, "other.test", 1_800_000_000));
            assert!(!accepts(certificate, "id.test", 2_000_000_000) && !accepts(certificate, "id.test", 1));
        }
        let untrusted = self_signed("id.test", &["id.test"]);
        assert!(!accepts(&untrusted, "id.test", 1_800_000_000));
    }
}
