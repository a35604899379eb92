//! `tenured cert`: makes certificates for members, servers and users, with a CA that is kept in a directory.
//!
//! It is for those who have no CA of their own. Any other one works as well, if it signs certificates with the
//! same URI.

use std::{fs, io::Write as _, net::IpAddr, os::unix::fs::PermissionsExt as _, path::Path, time::Duration};

use anyhow::{Context as _, ensure};
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, KeyUsagePurpose,
    SanType,
};
use rustls::pki_types::{CertificateDer, UnixTime, pem::PemObject};
use tenure_server::clock::SystemClock;
use tenure_text::{file, outln};
use webpki::{EndEntityCert, KeyUsage};

use super::{
    args::{Cert, Signing},
    issued::{self, Issued, Serial},
    revoke,
};

const AUTHORITY: &str = "Tenure certificate authority";
/// The time for which an authority is valid. Replacing it takes three steps
/// (docs/operations/certificates.md).
pub(crate) const AUTHORITY_DAYS: u32 = 3650;
/// The time by which certificates are valid earlier than now, for machines whose clocks are behind.
pub(crate) const CLOCK_TOLERANCE: Duration = Duration::from_secs(3600);
/// The names by which clients on the same machine reach a replica. Every certificate of a member has them.
const LOOPBACK: [&str; 3] = ["localhost", "127.0.0.1", "::1"];

pub(crate) fn run(command: &Cert) -> anyhow::Result<()> {
    let made = match command {
        Cert::Init { dir } => {
            init(dir)?;
            outln!(
                "{0}/ca.pem  give this file to every replica and client\n{0}/ca.crl  give this revocation list to \
                 every replica, beside ca.pem\n{0}/ca.key  keep this file secret: it can issue member and user \
                 certificates",
                dir.display()
            );
            return Ok(());
        }
        Cert::Revoke(command) => vec![revoke::run(command)?],
        Cert::Member { signing, cluster, names, node_ids } => {
            node_ids.iter().map(|id| member(signing, cluster, names, *id)).collect::<Result<Vec<_>, _>>()?
        }
        Cert::Server { signing, names } => vec![server(signing, names)?],
        Cert::User { signing, cluster, users } => {
            users.iter().map(|user| self::user(signing, cluster, user)).collect::<Result<Vec<_>, _>>()?
        }
    };
    made.iter().for_each(|made| outln!("{made}"));
    Ok(())
}

/// Makes an authority in a directory that has none.
pub(crate) fn init(dir: &Path) -> anyhow::Result<()> {
    if let Some(file) = ["ca.pem", "ca.crl"].map(|name| dir.join(name)).into_iter().find(|file| file.exists()) {
        anyhow::bail!("{} exists; this command never replaces a CA", file.display());
    }
    fs::create_dir_all(dir).with_context(|| format!("cannot create {}", dir.display()))?;
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
    let certificate = authority()?.self_signed(&key)?;
    // The key first: a certificate without its key would look like an authority that is complete.
    write_new(&dir.join("ca.key"), &key.serialize_pem(), PRIVATE)?;
    revoke::List::default().write_next(dir)?;
    write_new(&dir.join("ca.pem"), &certificate.pem(), PUBLIC)
}

/// Makes the certificate of a member, for all of its ports. `{id}` in a name stands for the node id.
pub(crate) fn member(signing: &Signing, cluster: &str, names: &[String], id: u64) -> anyhow::Result<String> {
    ensure!(id > 0, "a node id must be 1 or more");
    let names = names.iter().map(|name| name.replace("{id}", &id.to_string()));
    let mut all = vec![uri(cluster, &format!("member/{id}"))?];
    for name in LOOPBACK.into_iter().map(str::to_owned).chain(names) {
        all.push(host(&name)?);
    }
    let usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
    sign(signing, &format!("member-{id}"), format!("member {id} of {cluster}"), all, usages)
}

/// Makes a certificate for a port that clients reach by these names.
fn server(signing: &Signing, names: &[String]) -> anyhow::Result<String> {
    let hosts = names.iter().map(|name| host(name)).collect::<Result<Vec<_>, _>>()?;
    sign(signing, "server", format!("server {}", names[0]), hosts, vec![ExtendedKeyUsagePurpose::ServerAuth])
}

/// Makes the certificate of a user.
pub(crate) fn user(signing: &Signing, cluster: &str, user: &str) -> anyhow::Result<String> {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "-._@".contains(c);
    ensure!(
        !user.is_empty() && !user.starts_with('.') && user.chars().all(is_allowed),
        "the user \"{user}\" must be a name of letters, digits, '-', '.', '_' and '@'"
    );
    let uri = vec![uri(cluster, &format!("user/{user}"))?];
    let usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
    sign(signing, &format!("user-{user}"), owner_of_user(cluster, user), uri, usages)
}

/// Returns the subject of a user's certificates.
pub(crate) fn owner_of_user(cluster: &str, user: &str) -> String {
    format!("user {user} of {cluster}")
}

fn uri(cluster: &str, owner: &str) -> anyhow::Result<SanType> {
    Ok(SanType::URI(format!("tenure://{cluster}/{owner}").try_into()?))
}

fn host(name: &str) -> anyhow::Result<SanType> {
    Ok(match name.parse::<IpAddr>() {
        Ok(ip) => SanType::IpAddress(ip),
        Err(_) => SanType::DnsName(name.try_into().with_context(|| format!("\"{name}\" is not a host name"))?),
    })
}

/// Signs a certificate and writes it with its key. Returns a line for people.
fn sign(
    Signing { dir, days }: &Signing,
    file: &str,
    subject: String,
    names: Vec<SanType>,
    usages: Vec<ExtendedKeyUsagePurpose>,
) -> anyhow::Result<String> {
    let (_turn, issuer) = (lock(dir)?, issuer(dir)?);
    let mut params = valid_for(*days)?;
    params.distinguished_name.push(DnType::CommonName, &subject);
    params.subject_alt_names = names;
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages = usages;
    // RFC 5280 demands it, and Python 3.13 refuses certificates without it.
    params.use_authority_key_identifier_extension = true;
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
    let certificate = params.signed_by(&key, &issuer)?;
    let (cert, secret) = (dir.join(format!("{file}.pem")), dir.join(format!("{file}.key")));
    // A CA that has a record has had a list, so `cert revoke` can tell that a missing one was lost.
    if !dir.join(issued::FILE).exists() && !dir.join("ca.crl").exists() {
        revoke::List::default().write_next(dir)?;
    }
    let mut issued = Issued::read(dir)?;
    // The certificate that is about to be overwritten may be older than the record.
    for serial in serial_numbers(dir, &cert).unwrap_or_default() {
        issued.add(serial, &subject)?;
    }
    issued.add(EndEntityCert::try_from(certificate.der())?.serial().to_vec(), &subject)?;
    write(&secret, &key.serialize_pem(), PRIVATE)?;
    write(&cert, &certificate.pem(), PUBLIC)?;
    Ok(format!("{}  and  {}  for {subject}, valid for {days} days", cert.display(), secret.display()))
}

fn read_pem(path: &Path) -> anyhow::Result<String> {
    Ok(file::tidy_pem(&file::bytes(path)?)?)
}

/// Reads all objects of one kind from a PEM file, which has at least one.
pub(crate) fn read_all<T: PemObject>(path: &Path, kind: &str) -> anyhow::Result<Vec<T>> {
    let unreadable = || format!("cannot read a {kind} from {}", path.display());
    let pem = read_pem(path).with_context(unreadable)?;
    let all: Vec<T> = T::pem_slice_iter(pem.as_bytes()).collect::<Result<_, _>>().with_context(unreadable)?;
    ensure!(!all.is_empty(), unreadable());
    Ok(all)
}

/// Reads the key of the authority in a directory.
pub(crate) fn issuer(dir: &Path) -> anyhow::Result<Issuer<'static, KeyPair>> {
    let path = dir.join("ca.key");
    let key =
        read_pem(&path).with_context(|| format!("cannot read {}; `tenured cert init` creates it", path.display()))?;
    let key = KeyPair::from_pem(&key).with_context(|| format!("{} has no key", path.display()))?;
    Ok(Issuer::new(authority()?, key))
}

/// Waits until no other command uses the CA in a directory, and keeps it until the result is dropped.
pub(crate) fn lock(dir: &Path) -> anyhow::Result<fs::File> {
    issuer(dir)?;
    let key = fs::File::open(dir.join("ca.key"))?;
    // Some network file systems have no locks, and one command at a time needs none.
    let _ = key.lock();
    Ok(key)
}

/// Returns the serial numbers of the certificates in a file. The CA in `dir` must have signed all but its own.
pub(crate) fn serial_numbers(dir: &Path, file: &Path) -> anyhow::Result<Vec<Serial>> {
    let ca = dir.join("ca.pem");
    let now = UnixTime::since_unix_epoch(Duration::from_millis(SystemClock::shared().wall_unix_ms()));
    let authorities: Vec<CertificateDer<'_>> = read_all(&ca, "certificate")?;
    let authority = [webpki::anchor_from_trusted_cert(&authorities[0])?];
    let serial_number = |certificate| {
        let certificate = EndEntityCert::try_from(certificate)?;
        let check = |usage| {
            let algorithms = webpki::ALL_VERIFICATION_ALGS;
            certificate.verify_for_usage(algorithms, &authority, &[], now, usage, None, None).map(drop)
        };
        check(KeyUsage::client_auth()).or_else(|_| check(KeyUsage::server_auth()))?;
        anyhow::Ok(certificate.serial().to_vec())
    };
    let invalid = || format!("{} is not a valid certificate from the CA in {}", file.display(), ca.display());
    let mut certificates: Vec<CertificateDer<'_>> = read_all(file, "certificate")?;
    certificates.retain(|certificate| !authorities.contains(certificate));
    ensure!(!certificates.is_empty(), invalid());
    certificates.iter().map(serial_number).collect::<Result<_, _>>().with_context(invalid)
}

/// Returns the parameters of the authority. Those that certificates repeat are always the same, so its key alone can
/// sign.
fn authority() -> anyhow::Result<CertificateParams> {
    let mut params = valid_for(AUTHORITY_DAYS)?;
    params.distinguished_name.push(DnType::CommonName, AUTHORITY);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    Ok(params)
}

fn valid_for(days: u32) -> anyhow::Result<CertificateParams> {
    let now = Duration::from_millis(SystemClock::shared().wall_unix_ms());
    let epoch = rcgen::date_time_ymd(1970, 1, 1);
    let mut params = CertificateParams::default();
    params.distinguished_name = rcgen::DistinguishedName::new();
    params.not_before = epoch + now.saturating_sub(CLOCK_TOLERANCE);
    params.not_after = epoch + now + Duration::from_secs(u64::from(days) * 24 * 3600);
    Ok(params)
}

/// The mode of keys.
pub(crate) const PRIVATE: u32 = 0o600;
/// The mode of certificates and revocation lists. They are no secret, and the replica runs as another user than the
/// one who copies them.
pub(crate) const PUBLIC: u32 = 0o644;

/// Writes a file that must not exist yet.
fn write_new(path: &Path, text: &str, mode: u32) -> anyhow::Result<()> {
    let file = fs::File::create_new(path);
    let mut file =
        file.with_context(|| format!("cannot create {}; this command never replaces a CA", path.display()))?;
    file.set_permissions(fs::Permissions::from_mode(mode))
        .and_then(|()| file.write_all(text.as_bytes()))
        .with_context(|| format!("cannot write {}", path.display()))
}

/// Writes a file in one step, so that a replica that reads it meanwhile finds the old one or the new one.
pub(crate) fn write(path: &Path, text: &str, mode: u32) -> anyhow::Result<()> {
    let dir = path.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let replace = |mut new: tempfile::NamedTempFile| {
        new.write_all(text.as_bytes())?;
        new.as_file().set_permissions(fs::Permissions::from_mode(mode))?;
        new.as_file().sync_all()?;
        Ok(new.persist(path).map(drop)?)
    };
    ensure!(!path.exists() || path.is_file(), "cannot write {}: it is not a regular file", path.display());
    tempfile::NamedTempFile::new_in(dir).and_then(replace).with_context(|| format!("cannot write {}", path.display()))
}
