//! The certificate, the key, the authority and the revocation lists of a port: read from files, checked, and made into
//! the settings of connections.

use std::{path::Path, sync::Arc, time::Duration};

use anyhow::{Context as _, bail, ensure};
use rustls::{
    CertificateError, ClientConfig, Error, RootCertStore, ServerConfig,
    client::{Resumption, verify_server_cert_signed_by_trust_anchor},
    crypto::{CryptoProvider, WebPkiSupportedAlgorithms},
    pki_types::{CertificateDer, PrivateKeyDer, UnixTime},
    server::{NoServerSessionStorage, ParsedCertificate},
    time_provider::TimeProvider,
};
use webpki::{EndEntityCert, KeyUsage};

use super::{
    TlsRole, explain,
    front_proxy::Authorities,
    pem,
    revocation::Revocations,
    verifiers::{CallerVerifier, MemberVerifier},
    x509::{self, Certificate, Validity},
};
use crate::{
    base::clock::Clock,
    config::{FrontProxy, TlsSettings},
    ports::certificate_owner::CertificateOwner,
};

/// The contents of the files.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Files {
    cert: Vec<u8>,
    key: Vec<u8>,
    ca: Vec<u8>,
    crl: Option<Vec<u8>>,
    /// The front proxy, and the file with its authorities.
    front_proxy: Option<(Arc<FrontProxy>, Vec<u8>)>,
}

// The key must not get into a log.
impl std::fmt::Debug for Files {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Files").finish_non_exhaustive()
    }
}

impl Files {
    pub(super) fn read(settings: &TlsSettings, front_proxy: Option<&Arc<FrontProxy>>) -> anyhow::Result<Self> {
        let read =
            |path: &Path| tenure_text::file::bytes(path).with_context(|| format!("cannot read {}", path.display()));
        Ok(Self {
            cert: read(&settings.cert)?,
            key: read(&settings.key)?,
            ca: read(&settings.ca)?,
            crl: settings.crl.as_deref().map(read).transpose()?,
            front_proxy: front_proxy.map(|proxy| read(&proxy.ca).map(|ca| (Arc::clone(proxy), ca))).transpose()?,
        })
    }

    /// Returns the time at which the certificate and all of its chain have begun, if they can be read.
    pub(super) fn begins_at(&self) -> Option<u64> {
        let chain: Vec<CertificateDer<'_>> = pem::objects(&self.cert).ok()?;
        chain.iter().filter_map(Certificate::read).map(|certificate| certificate.validity.begins_at).max()
    }

    /// Returns the same files with the revocation lists of others, if those differ.
    pub(super) fn with_new_lists_of(&self, others: &Self) -> Option<Self> {
        (self.crl != others.crl).then(|| Self { crl: others.crl.clone(), ..self.clone() })
    }
}

/// Everything that new connections need.
#[derive(Debug)]
pub(super) struct Material {
    /// The files that this was made from.
    pub(super) files: Files,
    pub(super) server: Arc<ServerConfig>,
    /// The validity of the certificate, or of the one that ends first between it and its root, the root included.
    pub(super) validity: Option<Validity>,
    pub(super) revocations: Arc<Revocations>,
    front_proxy: Option<Authorities>,
    provider: Arc<CryptoProvider>,
    roots: Arc<RootCertStore>,
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
    role: TlsRole,
    settings: Arc<TlsSettings>,
    clock: Arc<WallClock>,
}

/// The replica's wall clock, as rustls reads it.
#[derive(Debug)]
pub(super) struct WallClock(pub(super) Arc<dyn Clock>);

impl WallClock {
    pub(super) fn now(&self) -> UnixTime {
        UnixTime::since_unix_epoch(Duration::from_millis(self.0.wall_unix_ms()))
    }
}

impl TimeProvider for WallClock {
    fn current_time(&self) -> Option<UnixTime> {
        Some(self.now())
    }
}

impl Material {
    /// Checks the files, so that a mistake shows here and not at the first connection.
    pub(super) fn new(
        files: Files,
        settings: &TlsSettings,
        role: TlsRole,
        clock: &Arc<WallClock>,
    ) -> anyhow::Result<Self> {
        let (cert, ca) = (settings.cert.display(), settings.ca.display());
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let algorithms = &provider.signature_verification_algorithms;
        let authorities = pem::certificates(&files.ca, &settings.ca)?;
        let mut roots = RootCertStore::empty();
        for authority in &authorities {
            let added = roots.add(authority.clone());
            added.with_context(|| format!("{ca} has a certificate that no authority can have"))?;
        }
        let chain = pem::certificates(&files.cert, &settings.cert)?;
        let key = pem::private_key(&files.key, &settings.key)?;
        if let TlsRole::Peer(node_id) = role {
            let owner = CertificateOwner::of(&chain[0], settings).map_err(|why| anyhow::anyhow!("{cert}: {why}"))?;
            ensure!(
                owner == CertificateOwner::Member(node_id),
                "{cert} is the certificate of {owner}; this is member {node_id}"
            );
        }
        match verify_for_servers(&chain, &roots, clock.now(), algorithms) {
            Ok(()) => {}
            // Clients may know the server by another authority than the server knows them.
            Err(Error::InvalidCertificate(CertificateError::UnknownIssuer | CertificateError::BadSignature))
                if !matches!(role, TlsRole::Peer(_)) => {}
            Err(error) => bail!("{cert} is not valid now by {ca}: {}", explain::certificate(&error)),
        }
        let validity = x509::first_to_end(&chain, &authorities, algorithms);
        let revocations = match (&files.crl, &settings.crl) {
            (Some(pem), Some(file)) => {
                // The authority that signs for users is often between them and the one in `ca`, as it is for replicas.
                let authorities: Vec<_> = authorities.iter().chain(&chain[1..]).cloned().collect();
                Revocations::read(pem, file, &authorities, &settings.ca, algorithms)?
            }
            _ => Revocations::default(),
        };

        let (roots, revocations) = (Arc::new(roots), Arc::new(revocations));
        let front_proxy = files.front_proxy.as_ref().map(|(proxy, ca)| Authorities::new(proxy, ca, &roots, &provider));
        let front_proxy = front_proxy.transpose()?;
        let accepted = front_proxy.as_ref().map_or(&roots, |authorities| &authorities.all);
        let verifier = CallerVerifier::new(role, accepted, &provider, &revocations)?;
        let server = server_config(role, &provider, verifier, clock, chain.clone(), key.clone_key())
            .with_context(|| format!("{cert} and {} do not belong together", settings.key.display()))?;
        let settings = Arc::new(settings.clone());
        let (server, clock) = (Arc::new(server), Arc::clone(clock));
        Ok(Self {
            files,
            server,
            validity,
            revocations,
            front_proxy,
            provider,
            roots,
            chain,
            key,
            role,
            settings,
            clock,
        })
    }

    /// Returns the owner of the first of the certificates that a handshake with these settings has accepted, or the
    /// reason why it names none. `None`: there is no certificate.
    pub(super) fn owner(&self, shown: &[CertificateDer<'_>]) -> Option<Result<CertificateOwner, String>> {
        let (certificate, intermediates) = shown.split_first()?;
        let of_proxy =
            self.front_proxy.as_ref().and_then(|all| all.owner(certificate, intermediates, self.clock.now()));
        Some(of_proxy.unwrap_or_else(|| CertificateOwner::of(certificate, &self.settings)))
    }

    /// Checks that other members accept the certificate of a peer port now when this one connects to them.
    pub(super) fn check_for_calls(&self) -> anyhow::Result<()> {
        let verify = |own: EndEntityCert<'_>| {
            let (algorithms, usage) = (self.provider.signature_verification_algorithms.all, KeyUsage::client_auth());
            own.verify_for_usage(algorithms, &self.roots.roots, &self.chain[1..], self.clock.now(), usage, None, None)
                .map(drop)
        };
        let (TlsRole::Peer(_), cert) = (self.role, self.settings.cert.display()) else { return Ok(()) };
        match EndEntityCert::try_from(&self.chain[0]).and_then(verify) {
            Ok(()) => Ok(()),
            Err(webpki::Error::RequiredEkuNotFoundContext(_)) => bail!(
                "{cert} or a certificate of its chain lacks the extended key usage clientAuth, so other members refuse \
                 the connections of this one: get a certificate with both serverAuth and clientAuth"
            ),
            Err(_) => bail!("{cert} has expired or is not valid now, so other members refuse it: get a new one"),
        }
    }

    /// Returns what is wrong with files that are in use all the same.
    pub(super) fn warnings(&self) -> Vec<String> {
        let (now, cert) = (self.clock.now().as_secs(), self.settings.cert.display());
        let mut warnings = Vec::from_iter(self.check_for_calls().err().map(|error| error.to_string()));
        if self.revocations.include_any(&self.chain) {
            warnings.push(format!("{cert}: the certificate of this replica is revoked, so others do not accept it"));
        }
        if let Some(Validity { ends_at, .. }) = self.validity.filter(|validity| validity.ends_at < now) {
            warnings.push(format!(
                "{cert} or one of its authorities expired at {}, so clients may refuse this replica: renew it",
                explain::date(ends_at)
            ));
        }
        if let (Some(at), Some(crl)) = (self.revocations.next_update.filter(|at| *at <= now), &self.settings.crl) {
            warnings.push(format!(
                "{}: a revocation list has expired at {}: what it revokes stays revoked, but certificates that were \
                 revoked later are accepted until there is a new list",
                crl.display(),
                explain::date(at)
            ));
        }
        warnings
    }

    /// Returns the same settings with another certificate, which was not checked, as an attacker may have them.
    #[cfg(test)]
    pub(super) fn with_certificate_of(&self, files: &Files) -> Self {
        Self {
            files: files.clone(),
            server: Arc::clone(&self.server),
            validity: self.validity,
            revocations: Arc::clone(&self.revocations),
            front_proxy: None,
            provider: Arc::clone(&self.provider),
            roots: Arc::clone(&self.roots),
            chain: pem::objects(&files.cert).unwrap(),
            key: pem::private_key(&files.key, &self.settings.key).unwrap(),
            role: self.role,
            settings: Arc::clone(&self.settings),
            clock: Arc::clone(&self.clock),
        }
    }

    /// Returns the settings for a connection to the member `expected`, or to any member if that is `None`.
    pub(super) fn client(&self, expected: Option<u64>) -> Arc<ClientConfig> {
        let verifier = MemberVerifier {
            provider: Arc::clone(&self.provider),
            roots: Arc::clone(&self.roots),
            revocations: Arc::clone(&self.revocations),
            settings: Arc::clone(&self.settings),
            expected,
        };
        let mut config = ClientConfig::builder_with_details(Arc::clone(&self.provider), Arc::clone(&self.clock) as _)
            .with_protocol_versions(&[&rustls::version::TLS13])
            .expect("the provider has TLS 1.3")
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier))
            .with_client_auth_cert(self.chain.clone(), self.key.clone_key())
            .expect("the same files made the settings of the server");
        config.resumption = Resumption::disabled();
        config.enable_sni = false;
        Arc::new(config)
    }
}

/// Returns the settings for a connection to a server outside the cluster, which one of these authorities must vouch for.
pub(super) fn public_client(
    authorities: Vec<CertificateDer<'static>>,
    clock: Arc<dyn Clock>,
) -> anyhow::Result<Arc<ClientConfig>> {
    let mut roots = RootCertStore::empty();
    let (usable, _) = roots.add_parsable_certificates(authorities);
    ensure!(usable > 0, "there are no certificates of authorities that could vouch for the server: set jwks_ca");
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    // The balancers in front of many issuers speak only TLS 1.2.
    let config = ClientConfig::builder_with_details(provider, Arc::new(WallClock(clock)))
        .with_protocol_versions(&[&rustls::version::TLS13, &rustls::version::TLS12])?
        .with_root_certificates(roots)
        .with_no_client_auth();
    Ok(Arc::new(config))
}

/// Returns the settings of accepted connections.
fn server_config(
    role: TlsRole,
    provider: &Arc<CryptoProvider>,
    verifier: CallerVerifier,
    clock: &Arc<WallClock>,
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
) -> anyhow::Result<ServerConfig> {
    let mut server = ServerConfig::builder_with_details(Arc::clone(provider), Arc::clone(clock) as _)
        .with_protocol_versions(&[&rustls::version::TLS13])?
        .with_client_cert_verifier(Arc::new(verifier))
        .with_single_cert(chain, key)?;
    // A resumed session would skip the look at the certificate, which may be refused by now.
    server.session_storage = Arc::new(NoServerSessionStorage {});
    server.send_tls13_tickets = 0;
    server.alpn_protocols = match role {
        TlsRole::Peer(_) => Vec::new(),
        TlsRole::Client => vec![b"h2".to_vec()],
        TlsRole::Kube => vec![b"h2".to_vec(), b"http/1.1".to_vec()],
        TlsRole::Http => vec![b"http/1.1".to_vec()],
    };
    Ok(server)
}

/// Verifies the certificate of a server. The others are between it and its authority.
fn verify_for_servers(
    chain: &[CertificateDer<'_>],
    roots: &RootCertStore,
    now: UnixTime,
    algorithms: &WebPkiSupportedAlgorithms,
) -> Result<(), Error> {
    let own = ParsedCertificate::try_from(&chain[0])?;
    verify_server_cert_signed_by_trust_anchor(&own, roots, &chain[1..], now, algorithms.all)
}
