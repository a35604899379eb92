//! The certificate, the key, the authority and the revocation lists of a port: read from files, checked, and made into
//! the settings of connections.

use std::{fs, path::Path, sync::Arc, time::Duration};

use anyhow::{Context as _, ensure};
use rustls::{
    CertificateError, ClientConfig, Error, RootCertStore, ServerConfig,
    client::{Resumption, verify_server_cert_signed_by_trust_anchor},
    crypto::{CryptoProvider, WebPkiSupportedAlgorithms},
    pki_types::{CertificateDer, PrivateKeyDer, UnixTime, pem::PemObject as _},
    server::{NoServerSessionStorage, ParsedCertificate},
    time_provider::TimeProvider,
};

use super::{
    TlsRole,
    revocation::Revocations,
    verifiers::{CallerVerifier, MemberVerifier},
};
use crate::{certificate_owner::CertificateOwner, clock::Clock, config::TlsSettings};

/// The contents of the files.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Files {
    cert: Vec<u8>,
    key: Vec<u8>,
    ca: Vec<u8>,
    crl: Option<Vec<u8>>,
}

// The key must not get into a log.
impl std::fmt::Debug for Files {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Files").finish_non_exhaustive()
    }
}

impl Files {
    pub(super) fn read(settings: &TlsSettings) -> anyhow::Result<Self> {
        let read = |path: &Path| fs::read(path).with_context(|| format!("cannot read {}", path.display()));
        Ok(Self {
            cert: read(&settings.cert)?,
            key: read(&settings.key)?,
            ca: read(&settings.ca)?,
            crl: settings.crl.as_deref().map(read).transpose()?,
        })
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
    /// The time at which the certificate ends, in seconds since 1970. `None`: it is signed by an authority that this
    /// replica does not know.
    pub(super) expires_at: Option<u64>,
    pub(super) revocations: Arc<Revocations>,
    provider: Arc<CryptoProvider>,
    roots: Arc<RootCertStore>,
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
    cluster: Arc<str>,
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
        let authorities = certificates(&files.ca, &settings.ca)?;
        let mut roots = RootCertStore::empty();
        for authority in &authorities {
            let added = roots.add(authority.clone());
            added.with_context(|| format!("{ca} has a certificate that no authority can have"))?;
        }
        let chain = certificates(&files.cert, &settings.cert)?;
        let key = PrivateKeyDer::from_pem_slice(&files.key)
            .with_context(|| format!("{} is not a PEM file with a private key", settings.key.display()))?;
        if let TlsRole::Peer(node_id) = role {
            let owner =
                CertificateOwner::of(&chain[0], &settings.cluster).map_err(|why| anyhow::anyhow!("{cert}: {why}"))?;
            ensure!(
                owner == CertificateOwner::Member(node_id),
                "{cert} is the certificate of {owner}; this is member {node_id}"
            );
        }
        let expires_at = match expiry(&chain, &roots, clock.now().as_secs(), algorithms) {
            Ok(at) => Some(at),
            // Clients may know the server by another authority than the server knows them.
            Err(Error::InvalidCertificate(CertificateError::UnknownIssuer | CertificateError::BadSignature))
                if !matches!(role, TlsRole::Peer(_)) =>
            {
                None
            }
            Err(error) => return Err(error).with_context(|| format!("{cert} is not valid now by {ca}")),
        };
        let revocations = match (&files.crl, &settings.crl) {
            (Some(pem), Some(file)) => {
                // The authority that signs for users is often between them and the one in `ca`, as it is for replicas.
                let authorities: Vec<_> = authorities.iter().chain(&chain[1..]).cloned().collect();
                Revocations::read(pem, file, &authorities, &settings.ca, algorithms)?
            }
            _ => Revocations::default(),
        };
        if revocations.include_any(&chain) {
            tracing::warn!(%cert, "the certificate of this replica is revoked, so others do not accept it");
        }

        let (roots, revocations) = (Arc::new(roots), Arc::new(revocations));
        let verifier = CallerVerifier::new(role, &roots, &provider, &revocations)?;
        let server = server_config(role, &provider, verifier, clock, chain.clone(), key.clone_key())
            .with_context(|| format!("{cert} and {} do not belong together", settings.key.display()))?;
        let cluster = settings.cluster.as_str().into();
        let (server, clock) = (Arc::new(server), Arc::clone(clock));
        Ok(Self { files, server, expires_at, revocations, provider, roots, chain, key, cluster, clock })
    }

    /// Returns the same settings with another certificate, which was not checked, as an attacker may have them.
    #[cfg(test)]
    pub(super) fn with_certificate_of(&self, files: &Files) -> Self {
        Self {
            files: files.clone(),
            server: Arc::clone(&self.server),
            expires_at: self.expires_at,
            revocations: Arc::clone(&self.revocations),
            provider: Arc::clone(&self.provider),
            roots: Arc::clone(&self.roots),
            chain: CertificateDer::pem_slice_iter(&files.cert).map(Result::unwrap).collect(),
            key: PrivateKeyDer::from_pem_slice(&files.key).unwrap(),
            cluster: Arc::clone(&self.cluster),
            clock: Arc::clone(&self.clock),
        }
    }

    /// Returns the settings for a connection to the member `expected`, or to any member if that is `None`.
    pub(super) fn client(&self, expected: Option<u64>) -> Arc<ClientConfig> {
        let verifier = MemberVerifier {
            provider: Arc::clone(&self.provider),
            roots: Arc::clone(&self.roots),
            revocations: Arc::clone(&self.revocations),
            cluster: Arc::clone(&self.cluster),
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
    let config = ClientConfig::builder_with_details(provider, Arc::new(WallClock(clock)))
        .with_protocol_versions(&[&rustls::version::TLS13])?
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

/// Reads the certificates of a file, which has at least one.
fn certificates(pem: &[u8], file: &Path) -> anyhow::Result<Vec<CertificateDer<'static>>> {
    let all = CertificateDer::pem_slice_iter(pem).collect::<Result<Vec<_>, _>>();
    let all = all.with_context(|| format!("{} is not a PEM file of certificates", file.display()))?;
    ensure!(!all.is_empty(), "{} has no certificate", file.display());
    Ok(all)
}

/// Returns the time at which a certificate ends that is valid now. The others are between it and its authority.
fn expiry(
    chain: &[CertificateDer<'_>],
    roots: &RootCertStore,
    now: u64,
    algorithms: &WebPkiSupportedAlgorithms,
) -> Result<u64, Error> {
    let own = ParsedCertificate::try_from(&chain[0])?;
    let is_valid = |at| {
        let at = UnixTime::since_unix_epoch(Duration::from_secs(at));
        verify_server_cert_signed_by_trust_anchor(&own, roots, &chain[1..], at, algorithms.all)
    };
    is_valid(now)?;
    Ok(last(now, |at| is_valid(at).is_ok()))
}

/// Returns the last time at which something that is true now stays true, within a hundred years.
fn last(now: u64, is_true: impl Fn(u64) -> bool) -> u64 {
    let (mut yes, mut no) = (now, now + 100 * 365 * 24 * 3600);
    while no - yes > 1 {
        let middle = yes.midpoint(no);
        *(if is_true(middle) { &mut yes } else { &mut no }) = middle;
    }
    yes
}
