//! Connections between replicas with certificates of every kind, and files that change.

mod crowd;
mod issued;
mod rotation;

use std::{fs, path::PathBuf, sync::Arc};

use futures::{FutureExt as _, future::BoxFuture};
use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyIdMethod, KeyPair, KeyUsagePurpose, RevokedCertParams, SanType, SerialNumber,
};
use rustls::pki_types::pem::PemObject as _;
use tempfile::TempDir;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio_util::task::AbortOnDropHandle;

use super::*;
use crate::{
    base::clock::SystemClock,
    ports::net::Connector,
    storage::{
        disk::SystemDisk,
        reload::{RELOAD_INTERVAL, Reloader},
    },
};

fn new_key() -> KeyPair {
    KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap()
}

/// An authority, and a folder for the files that it signs.
pub(crate) struct Authority {
    dir: TempDir,
    pub(crate) pem: String,
    issuer: Issuer<'static, KeyPair>,
}

impl Authority {
    pub(crate) fn new(name: &str) -> Self {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let key = new_key();
        let pem = params.self_signed(&key).unwrap().pem();
        Self { dir: tempfile::tempdir().unwrap(), pem, issuer: Issuer::new(params, key) }
    }

    pub(crate) fn file(&self, name: &str, text: &str) -> PathBuf {
        let path = self.dir.path().join(name);
        fs::write(&path, text).unwrap();
        path
    }

    /// Signs a certificate with this URI. Returns the texts of the certificate and of the key.
    pub(crate) fn sign(&self, uri: &str, valid: bool) -> (String, String) {
        self.sign_with(CertificateParams::default(), uri, valid)
    }

    fn sign_with(&self, mut params: CertificateParams, uri: &str, valid: bool) -> (String, String) {
        params.subject_alt_names =
            vec![SanType::URI(uri.try_into().unwrap()), SanType::DnsName("localhost".try_into().unwrap())];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        if !valid {
            params.not_after = rcgen::date_time_ymd(2020, 1, 1);
        }
        let key = new_key();
        (params.signed_by(&key, &self.issuer).unwrap().pem(), key.serialize_pem())
    }

    /// Signs a list that revokes these certificates, and that is to be replaced in this year.
    pub(crate) fn revoke(&self, certificates: &[&str], next_update: i32) -> String {
        static NUMBER: AtomicU64 = AtomicU64::new(1);
        let revoked = |pem: &&str| {
            let certificate = CertificateDer::from_pem_slice(pem.as_bytes()).unwrap();
            let serial = webpki::EndEntityCert::try_from(&certificate).unwrap().serial().to_vec();
            RevokedCertParams {
                serial_number: SerialNumber::from(serial),
                revocation_time: rcgen::date_time_ymd(2020, 1, 1),
                reason_code: None,
                invalidity_date: None,
            }
        };
        let list = CertificateRevocationListParams {
            this_update: rcgen::date_time_ymd(2020, 1, 1),
            next_update: rcgen::date_time_ymd(next_update, 1, 1),
            crl_number: SerialNumber::from(NUMBER.fetch_add(100, Ordering::Relaxed)),
            issuing_distribution_point: None,
            revoked_certs: certificates.iter().map(revoked).collect(),
            key_identifier_method: KeyIdMethod::Sha256,
        };
        list.signed_by(&self.issuer).unwrap().pem().unwrap()
    }

    /// Writes the files for a URI, and returns the settings that name them.
    pub(crate) fn settings(&self, uri: &str, mode: TlsMode) -> TlsSettings {
        let (cert, key) = self.sign(uri, true);
        let name = uri.replace(['/', ':'], "-");
        TlsSettings {
            cluster: "prod".into(),
            mode,
            cert: self.file(&format!("{name}.pem"), &cert),
            key: self.file(&format!("{name}.key"), &key),
            ca: self.file("ca.pem", &self.pem),
            crl: None,
        }
    }

    async fn member(&self, id: u64, mode: TlsMode) -> PortTls {
        load(self.settings(&format!("tenure://prod/member/{id}"), mode), TlsRole::Peer(id)).await
    }
}

/// Loads files that are in order.
pub(super) async fn load(settings: TlsSettings, role: TlsRole) -> PortTls {
    try_load(settings, role).await.unwrap_or_else(|error| panic!("{error}"))
}

/// Loads files. Returns what is wrong with them.
pub(super) async fn try_load(settings: TlsSettings, role: TlsRole) -> Result<PortTls, String> {
    load_in(None, settings, role).await
}

async fn load_in(data_dir: Option<&Path>, settings: TlsSettings, role: TlsRole) -> Result<PortTls, String> {
    let disk = SystemDisk::shared();
    let loaded =
        PortTls::load(settings, None, role, data_dir, SystemClock::shared(), &disk, Handshakes::default()).await;
    loaded.map_err(|error| format!("{error:#}"))
}

/// Follows the files of a port until the result is dropped.
pub(super) fn follow(tls: &PortTls) -> AbortOnDropHandle<()> {
    AbortOnDropHandle::new(tokio::spawn(Reloader::new(SystemDisk::shared(), Arc::default()).follow(tls.clone())))
}

/// Connects to a replica in this process. Each connection is answered with the principal that the replica sees.
#[derive(Debug)]
pub(super) struct InProcess(pub(super) Option<PortTls>);

impl Connector for InProcess {
    fn connect(&self, addr: String) -> BoxFuture<'static, io::Result<Conn>> {
        let (ours, theirs) = tokio::io::duplex(64 << 10);
        let theirs = Conn::new(theirs, "10.0.0.9:5000");
        let mut served = match &self.0 {
            Some(tls) => tls.accept(theirs),
            None => theirs,
        };
        tokio::spawn(async move {
            // As with HTTP/2, the server may write before it reads.
            let mut request = [0; 4];
            if served.read_exact(&mut request).await.is_ok() {
                let owner = served.owner.get().map(|owner| owner.as_ref().expect("a name").to_string());
                let _ = served.write_all(owner.as_deref().unwrap_or("nobody").as_bytes()).await;
                let _ = served.shutdown().await;
            }
        });
        std::future::ready(Ok(Conn::new(ours, addr))).boxed()
    }
}

/// Connects to `server`, and returns the principal that it sees, or the error.
pub(super) async fn seen(
    client: Option<&PortTls>,
    server: Option<&PortTls>,
    expected: Option<u64>,
) -> Result<String, String> {
    let connector: SharedConnector = Arc::new(InProcess(server.cloned()));
    let connected = match client {
        Some(tls) => tls.clone().connect(connector, "b:7401".into(), expected).await,
        None => connector.connect("b:7401".into()).await,
    };
    let mut conn = connected.map_err(|error| error.to_string())?;
    conn.write_all(b"PRI ").await.map_err(|error| error.to_string())?;
    let mut answer = String::new();
    conn.read_to_string(&mut answer).await.map_err(|error| error.to_string())?;
    // A TLS alert begins with this byte.
    if answer.is_empty() || answer.starts_with('\u{15}') { Err("refused".into()) } else { Ok(answer) }
}

#[tokio::test]
async fn members_know_each_other_and_reach_only_whom_they_mean() {
    let authority = Authority::new("prod");
    let (one, two) = (authority.member(1, TlsMode::Require).await, authority.member(2, TlsMode::Require).await);
    assert_eq!(seen(Some(&one), Some(&two), Some(2)).await, Ok("member 1".into()));
    assert_eq!(seen(Some(&two), Some(&one), None).await, Ok("member 2".into()));
    let wrong = seen(Some(&one), Some(&two), Some(3)).await.unwrap_err();
    assert!(wrong.contains("this is member 2, not member 3"), "{wrong}");
}

#[tokio::test]
async fn nobody_else_gets_in() {
    let (authority, other) = (Authority::new("prod"), Authority::new("prod"));
    let server = authority.member(2, TlsMode::Require).await;
    assert!(seen(None, Some(&server), None).await.is_err(), "a connection without TLS");
    let stranger = other.member(1, TlsMode::Require).await;
    assert!(seen(Some(&stranger), Some(&server), Some(2)).await.is_err(), "a member by another authority");

    // The settings of a replica never have such certificates, so an attacker's are made by hand.
    let member = authority.settings("tenure://prod/member/1", TlsMode::Require);
    for uri in ["tenure://prod/user/alice", "tenure://staging/member/1", "https://prod/member/1"] {
        let forged = authority.settings(uri, TlsMode::Require);
        let attacker = load(member.clone(), TlsRole::Peer(1)).await;
        let files = Files::read(&forged, None).unwrap();
        *attacker.0.current.lock() = Arc::new(attacker.current().with_certificate_of(&files));
        assert!(seen(Some(&attacker), Some(&server), Some(2)).await.is_err(), "{uri}");
    }
}

#[tokio::test]
async fn replicas_with_and_without_tls_reach_each_other_while_a_cluster_changes() {
    let authority = Authority::new("prod");
    let (changing, other) = (authority.member(1, TlsMode::Accept).await, authority.member(2, TlsMode::Accept).await);
    let strict = authority.member(3, TlsMode::Require).await;
    assert_eq!(seen(None, Some(&changing), None).await, Ok("nobody".into()));
    assert_eq!(seen(Some(&changing), Some(&other), Some(2)).await, Ok("member 1".into()));
    assert_eq!(seen(Some(&changing), Some(&strict), Some(3)).await, Ok("member 1".into()));
    assert_eq!(seen(Some(&strict), Some(&changing), Some(1)).await, Ok("member 3".into()));
}

#[tokio::test]
async fn files_that_cannot_be_used_are_refused_with_the_reason() {
    let authority = Authority::new("prod");
    let good = authority.settings("tenure://prod/member/1", TlsMode::Require);
    let (expired, expired_key) = authority.sign("tenure://prod/member/1", false);
    let other = authority.settings("tenure://prod/member/2", TlsMode::Require);
    let cases = [
        (TlsSettings { cert: "/nowhere.pem".into(), ..good.clone() }, "cannot read /nowhere.pem"),
        (TlsSettings { cert: good.key.clone(), ..good.clone() }, "has no certificate"),
        (TlsSettings { key: other.key.clone(), ..good.clone() }, "do not belong together"),
        (
            TlsSettings { cert: other.cert.clone(), key: other.key, ..good.clone() },
            "is the certificate of member 2; this is member 1",
        ),
        (TlsSettings { cluster: "staging".into(), ..good.clone() }, "not for cluster staging"),
        (
            TlsSettings {
                cert: authority.file("expired.pem", &expired),
                key: authority.file("expired.key", &expired_key),
                ..good.clone()
            },
            "is not currently valid",
        ),
        (
            TlsSettings { ca: authority.file("other-ca.pem", &Authority::new("prod").pem), ..good },
            "is not currently valid",
        ),
    ];
    for (settings, expected) in cases {
        let error = try_load(settings, TlsRole::Peer(1)).await.map(drop).unwrap_err();
        assert!(error.contains(expected), "{error}");
    }
}

#[tokio::test(start_paused = true)]
async fn new_files_count_for_new_connections_and_bad_ones_change_nothing() {
    let (old, new) = (Authority::new("old"), Authority::new("new"));
    let server = old.member(2, TlsMode::Require).await;
    let (of_old, of_new) = (old.member(1, TlsMode::Require).await, new.member(1, TlsMode::Require).await);
    let _following = follow(&server);
    let follows = async |what: &str, so: &dyn Fn(&Files) -> bool| {
        for _ in 0..100 {
            if so(&server.current().files) {
                return;
            }
            tokio::time::sleep(RELOAD_INTERVAL).await;
        }
        panic!("{what}");
    };

    let settings = server.0.settings.clone();
    let before = server.current().files.clone();
    fs::write(&settings.cert, "half a certif").unwrap();
    for _ in 0..10 {
        tokio::time::sleep(RELOAD_INTERVAL).await;
    }
    assert_eq!(server.current().files, before, "it took a file that cannot be used");
    assert_eq!(seen(Some(&of_old), Some(&server), Some(2)).await, Ok("member 1".into()));

    // The new authority comes with a new certificate, and both are trusted for a while.
    let (cert, key) = new.sign("tenure://prod/member/2", true);
    fs::write(&settings.ca, format!("{}{}", old.pem, new.pem)).unwrap();
    fs::write(&settings.key, key).unwrap();
    fs::write(&settings.cert, cert).unwrap();
    follows("the new files were not taken", &|files| *files != before).await;
    assert_eq!(seen(Some(&of_new), Some(&server), Some(2)).await, Ok("member 1".into()));
}
