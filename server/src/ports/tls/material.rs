//! The certificate, the key, the authority and the revocation lists of a port: read from files, checked, and made into
//! the settings of connections.

use std::{path::Path, sync::Arc, time::Duration};

use anyhow::Context as _;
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
    storage::reload::{Fault, FileError, InFile as _, read_with},
};

/// The contents of the files, except for the revocation lists.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Files {
    cert: Vec<u8>,
    key: Vec<u8>,
    ca: Vec<u8>,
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
    pub(super) fn read(settings: &TlsSettings, front_proxy: Option<&Arc<FrontProxy>>) -> Result<Self, FileError> {
        let read = |path: &Path| read_with(tenure_text::file::bytes, path);
        Ok(Self {
            cert: read(&settings.cert)?,
            key: read(&settings.key)?,
            ca: read(&settings.ca)?,
            front_proxy: front_proxy.map(|proxy| read(&proxy.ca).map(|ca| (Arc::clone(proxy), ca))).transpose()?,
        })
    }

    /// Returns the time at which the certificate and all of its chain have begun, if they can be read.
    pub(super) fn begins_at(&self) -> Option<u64> {
        let chain: Vec<CertificateDer<'_>> = pem::objects(&self.cert).ok()?;
        chain.iter().filter_map(Certificate::read).map(|certificate| certificate.validity.begins_at).max()
    }
}

/// Everything that new connections need.
#[derive(Clone, Debug)]
pub(super) struct Material {
    /// The files that this was made from.
    pub(super) files: Files,
    pub(super) server: Arc<ServerConfig>,
    /// The validity of the certificate, or of the one that ends first between it and its root, the root included.
    pub(super) validity: Option<Validity>,
    pub(super) revocations: Arc<Revocations>,
    /// The CAs that may sign revocation lists: those in `ca`, and the intermediates of the replica's own certificate.
    pub(super) list_signers: Vec<CertificateDer<'static>>,
    front_proxy: Option<Authorities>,
    provider: Arc<CryptoProvider>,
    roots: Arc<RootCertStore>,
    chain: Vec<CertificateDer<'static>>,
    key: Arc<PrivateKeyDer<'static>>,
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
        revocations: &Revocations,
        settings: &TlsSettings,
        role: TlsRole,
        clock: &Arc<WallClock>,
    ) -> Result<Self, FileError> {
        let (cert, ca) = (settings.cert.display(), settings.ca.display());
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let algorithms = &provider.signature_verification_algorithms;
        let authorities = pem::certificates(&files.ca, &settings.ca).in_file(&settings.ca)?;
        let mut roots = RootCertStore::empty();
        for authority in &authorities {
            let added = roots.add(authority.clone());
            added
                .with_context(|| format!("{ca} has a certificate that is not a valid CA certificate"))
                .in_file(&settings.ca)?;
        }
        let chain = pem::certificates(&files.cert, &settings.cert).in_file(&settings.cert)?;
        let key = pem::private_key(&files.key, &settings.key).in_file(&settings.key)?;
        if let TlsRole::Peer(node_id) = role {
            let invalid = |message| FileError::new(&settings.cert, Fault::Invalid, message);
            let owner = CertificateOwner::of(&chain[0], settings).map_err(|why| invalid(format!("{cert}: {why}")))?;
            if owner != CertificateOwner::Member(node_id) {
                return Err(invalid(format!("{cert} is the certificate of {owner}; this is member {node_id}")));
            }
        }
        match verify_for_servers(&chain, &roots, clock.now(), algorithms) {
            Ok(()) => {}
            // Clients may know the server by another authority than the server knows them.
            Err(Error::InvalidCertificate(CertificateError::UnknownIssuer | CertificateError::BadSignature))
                if !matches!(role, TlsRole::Peer(_)) => {}
            Err(error) => {
                let message =
                    format!("{cert} is not currently valid according to {ca}: {}", explain::certificate(&error));
                return Err(FileError::new(&settings.cert, Fault::Untrusted, message));
            }
        }
        let validity = x509::first_to_end(&chain, &authorities, algorithms);
        // The authority that signs for users is often between them and the one in `ca`, as it is for replicas.
        let list_signers: Vec<_> = authorities.iter().chain(&chain[1..]).cloned().collect();
        let revocations = revocations.verified_by(&list_signers);

        let (roots, revocations) = (Arc::new(roots), Arc::new(revocations));
        let front_proxy = files
            .front_proxy
            .as_ref()
            .map(|(proxy, ca)| Authorities::new(proxy, ca, &roots, &provider).in_file(&proxy.ca));
        let front_proxy = front_proxy.transpose()?;
        let accepted = front_proxy.as_ref().map_or(&roots, |authorities| &authorities.all);
        let verifier = CallerVerifier::new(role, accepted, &provider, &revocations).in_file(&settings.ca)?;
        let server =
            server_config(role, &provider, verifier, clock, chain.clone(), key.clone_key()).map_err(|error| {
                let message = format!("{cert} and {} do not belong together: {error:#}", settings.key.display());
                FileError::new(&settings.key, Fault::KeyMismatch, message)
            })?;
        let settings = Arc::new(settings.clone());
        let (server, clock) = (Arc::new(server), Arc::clone(clock));
        Ok(Self {
            files,
            server,
            validity,
            revocations,
            list_signers,
            front_proxy,
            provider,
            roots,
            chain,
            key: Arc::new(key),
            role,
            settings,
            clock,
        })
    }

    /// Returns the same certificates with other revocation lists. The certificates are not checked again, because a
    /// revocation must take effect even if they have expired.
    pub(super) fn with_revocations(&self, revocations: Revocations) -> Result<Self, FileError> {
        let revocations = Arc::new(revocations);
        let accepted = self.front_proxy.as_ref().map_or(&self.roots, |authorities| &authorities.all);
        let verifier =
            CallerVerifier::new(self.role, accepted, &self.provider, &revocations).in_file(&self.settings.ca)?;
        let server =
            server_config(self.role, &self.provider, verifier, &self.clock, self.chain.clone(), self.key.clone_key());
        Ok(Self { server: Arc::new(server.in_file(&self.settings.key)?), revocations, ..self.clone() })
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
    pub(super) fn check_for_calls(&self) -> Result<(), FileError> {
        let verify = |own: EndEntityCert<'_>| {
            let (algorithms, usage) = (self.provider.signature_verification_algorithms.all, KeyUsage::client_auth());
            own.verify_for_usage(algorithms, &self.roots.roots, &self.chain[1..], self.clock.now(), usage, None, None)
                .map(drop)
        };
        let (TlsRole::Peer(_), cert) = (self.role, self.settings.cert.display()) else { return Ok(()) };
        let message = match EndEntityCert::try_from(&self.chain[0]).and_then(verify) {
            Ok(()) => return Ok(()),
            Err(webpki::Error::RequiredEkuNotFoundContext(_)) => format!(
                "{cert} or a certificate in its chain lacks the extended key usage clientAuth, so other members reject \
                 this member's connections: get a certificate with both serverAuth and clientAuth"
            ),
            Err(_) => format!("{cert} has expired or is not valid now, so other members reject it: get a new one"),
        };
        Err(FileError::new(&self.settings.cert, Fault::Untrusted, message))
    }

    /// Returns the reasons for which the other side of a new connection rejects the replica's certificate.
    pub(super) fn faults_of_certificate(&self) -> Vec<String> {
        let (now, cert) = (self.clock.now().as_secs(), self.settings.cert.display());
        let mut warnings = Vec::new();
        if self.revocations.include_any(&self.chain) {
            warnings.push(format!("{cert}: the certificate of this replica is revoked, so others do not accept it"));
        }
        if let Some(Validity { ends_at, .. }) = self.validity.filter(|validity| validity.ends_at < now) {
            warnings.push(format!(
                "{cert} or one of its CAs expired at {}, so clients may reject this replica: renew it",
                explain::date(ends_at)
            ));
        }
        warnings
    }

    /// Returns what is wrong with files that are in use all the same.
    pub(super) fn warnings(&self) -> Vec<String> {
        let mut warnings = Vec::from_iter(self.check_for_calls().err().map(|error| error.message));
        warnings.extend(self.faults_of_certificate());
        let crl = self.settings.revocation_file();
        if self.revocations.file_has_unknown_signer() {
            warnings.push(format!(
                "{} has a revocation list that no CA in {} has signed: it applies only to certificates that come with \
                 its signer as an intermediate",
                crl.display(),
                self.settings.ca.display()
            ));
        }
        if let Some(at) = self.revocations.next_update().filter(|at| *at <= self.clock.now().as_secs()) {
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
        let key = Arc::new(pem::private_key(&files.key, &self.settings.key).unwrap());
        Self { files: files.clone(), chain: pem::objects(&files.cert).unwrap(), key, ..self.clone() }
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
