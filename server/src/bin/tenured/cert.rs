//! `tenured cert` and `tenured token`: make and revoke certificates for members, servers and users, with an authority that
//! is kept in a directory, and make tokens for programs without certificates.
//!
//! They are for those who have no authority of their own. Any other one works as well, if it signs certificates with the
//! same URI.

use std::{
    collections::BTreeMap,
    fs,
    io::Write as _,
    net::IpAddr,
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context as _, ensure};
use rand::TryRng as _;
use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyIdMethod, KeyPair, KeyUsagePurpose, RevokedCertParams, SanType, SerialNumber,
};
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, UnixTime, pem::PemObject};
use sha2::{Digest as _, Sha256};
use tenure_server::clock::SystemClock;
use tenure_text::file;
use tenure_text::{errln, outln};
use webpki::{BorrowedCertRevocationList, EndEntityCert, KeyUsage};

use super::args::{Cert, Signing, Token};

const AUTHORITY: &str = "Tenure certificate authority";
/// The time for which an authority is valid. Replacing it takes three steps
/// (docs/operations/certificates.md).
const AUTHORITY_DAYS: u32 = 3650;
/// The time by which certificates are valid earlier than now, for machines whose clocks are behind.
const CLOCK_TOLERANCE: Duration = Duration::from_secs(3600);
/// The names by which clients on the same machine reach a replica. Every certificate of a member has them.
const LOOPBACK: [&str; 3] = ["localhost", "127.0.0.1", "::1"];

pub(crate) fn run(command: &Cert) -> anyhow::Result<()> {
    let made = match command {
        Cert::Init { dir } => {
            init(dir)?;
            outln!(
                "{0}/ca.pem  give this file to every replica and client\n{0}/ca.key  keep this file secret: it can \
                 issue member and user certificates",
                dir.display()
            );
            return Ok(());
        }
        Cert::Revoke { dir, certificates } => vec![revoke(dir, certificates)?],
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
    fs::create_dir_all(dir).with_context(|| format!("cannot create {}", dir.display()))?;
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
    let certificate = authority()?.self_signed(&key)?;
    // The key first: a certificate without its key would look like an authority that is complete.
    write_new(&dir.join("ca.key"), &key.serialize_pem(), PRIVATE)?;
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
    sign(signing, &format!("user-{user}"), format!("user {user} of {cluster}"), uri, usages)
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
    let issuer = issuer(dir)?;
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
    write(&secret, &key.serialize_pem(), PRIVATE)?;
    write(&cert, &certificate.pem(), PUBLIC)?;
    Ok(format!("{}  and  {}  for {subject}, valid for {days} days", cert.display(), secret.display()))
}

fn read_pem(path: &Path) -> anyhow::Result<String> {
    Ok(file::tidy_pem(&file::bytes(path)?)?)
}

/// Reads all objects of one kind from a PEM file, which has at least one.
fn read_all<T: PemObject>(path: &Path, kind: &str) -> anyhow::Result<Vec<T>> {
    let unreadable = || format!("cannot read a {kind} from {}", path.display());
    let pem = read_pem(path).with_context(unreadable)?;
    let all: Vec<T> = T::pem_slice_iter(pem.as_bytes()).collect::<Result<_, _>>().with_context(unreadable)?;
    ensure!(!all.is_empty(), unreadable());
    Ok(all)
}

/// Reads the key of the authority in a directory.
fn issuer(dir: &Path) -> anyhow::Result<Issuer<'static, KeyPair>> {
    let path = dir.join("ca.key");
    let key =
        read_pem(&path).with_context(|| format!("cannot read {}; `tenured cert init` creates it", path.display()))?;
    let key = KeyPair::from_pem(&key).with_context(|| format!("{} has no key", path.display()))?;
    Ok(Issuer::new(authority()?, key))
}

/// Adds certificates to the revocation list of the authority in a directory. Returns a line for people.
fn revoke(dir: &Path, certificates: &[PathBuf]) -> anyhow::Result<String> {
    let issuer = issuer(dir)?;
    let (list, now) = (dir.join("ca.crl"), Duration::from_millis(SystemClock::shared().wall_unix_ms()));
    let mut revoked = revoked_before(&list)?;
    for file in certificates {
        for serial in serial_numbers(&dir.join("ca.pem"), file, UnixTime::since_unix_epoch(now))? {
            revoked.entry(serial).or_insert(now);
        }
    }
    let epoch = rcgen::date_time_ymd(1970, 1, 1);
    let params = CertificateRevocationListParams {
        this_update: epoch + now.saturating_sub(CLOCK_TOLERANCE),
        // Nothing publishes these lists regularly, so none is too old before its authority is.
        next_update: epoch + now + Duration::from_secs(u64::from(AUTHORITY_DAYS) * 24 * 3600),
        crl_number: SerialNumber::from(u64::try_from(now.as_millis())?),
        issuing_distribution_point: None,
        revoked_certs: revoked
            .iter()
            .map(|(serial, at)| RevokedCertParams {
                serial_number: SerialNumber::from_slice(serial),
                revocation_time: epoch + *at,
                reason_code: None,
                invalidity_date: None,
            })
            .collect(),
        key_identifier_method: KeyIdMethod::Sha256,
    };
    write(&list, &params.signed_by(&issuer)?.pem()?, PUBLIC)?;
    Ok(format!("{}  revokes {} certificates: give it to every replica", list.display(), revoked.len()))
}

/// Reads a revocation list, if there is one. Returns the serial numbers with the times since 1970 at which they were
/// revoked.
fn revoked_before(list: &Path) -> anyhow::Result<BTreeMap<Vec<u8>, Duration>> {
    let mut revoked = BTreeMap::new();
    if !list.exists() {
        return Ok(revoked);
    }
    let lists: Vec<CertificateRevocationListDer<'_>> = read_all(list, "revocation list")?;
    ensure!(
        lists.len() == 1,
        "{} has {} revocation lists, and this command would replace them with one: keep only this CA's newest list \
         there, and join lists in another file",
        list.display(),
        lists.len()
    );
    let unusable = || format!("{} is not a revocation list", list.display());
    for entry in &BorrowedCertRevocationList::from_der(&lists[0]).with_context(unusable)? {
        let entry = entry.with_context(unusable)?;
        revoked.insert(entry.serial_number.to_vec(), Duration::from_secs(entry.revocation_date.as_secs()));
    }
    Ok(revoked)
}

/// Returns the serial numbers of the certificates in a file. This authority must have signed all but those of `ca`.
fn serial_numbers(ca: &Path, file: &Path, now: UnixTime) -> anyhow::Result<Vec<Vec<u8>>> {
    let authorities: Vec<CertificateDer<'_>> = read_all(ca, "certificate")?;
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

/// Makes a token, and prints it with the section that makes replicas accept it.
pub(crate) fn token(command: &Token) -> anyhow::Result<()> {
    let (token, section) = new_token(command)?;
    // The token alone is the output, so that a script can keep it in a file.
    outln!("{token}");
    errln!("\n# Add this to the file that security.client.tokens names, on every replica:\n{section}");
    Ok(())
}

/// Makes a token, and returns it with its section for the file of tokens.
pub(crate) fn new_token(command: &Token) -> anyhow::Result<(String, String)> {
    let mut bytes = [0; 32];
    rand::rngs::SysRng.try_fill_bytes(&mut bytes).context("the operating system returned no random numbers")?;
    let hex = |bytes: &[u8]| bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>();
    let token = format!("{}{}", tenure_server::TOKEN_PREFIX, hex(&bytes));
    let quoted = |text: &str| toml::Value::from(text).to_string();
    let groups = command.groups.iter().map(|group| quoted(group)).collect::<Vec<_>>().join(", ");
    let now = SystemClock::shared().wall_unix_ms() / 1_000;
    let seconds = i64::try_from(now + u64::from(command.days) * 24 * 3600)?;
    let expires = prost_types::Timestamp { seconds, nanos: 0 };
    let section = format!(
        "[[token]]\nuser = {}\ngroups = [{groups}]\nsha256 = \"{}\"\nexpires = \"{expires}\"",
        quoted(&command.user),
        hex(&Sha256::digest(&token)),
    );
    Ok((token, section))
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
const PRIVATE: u32 = 0o600;
/// The mode of certificates and revocation lists. They are no secret, and the replica runs as another user than the
/// one who copies them.
const PUBLIC: u32 = 0o644;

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
fn write(path: &Path, text: &str, mode: u32) -> anyhow::Result<()> {
    let new = path.with_extension("new");
    // The mode comes first, because an interrupted run may have left a public file of this name.
    fs::write(&new, "")
        .and_then(|()| fs::set_permissions(&new, fs::Permissions::from_mode(mode)))
        .and_then(|()| fs::write(&new, text))
        .and_then(|()| fs::rename(&new, path))
        .with_context(|| format!("cannot write {}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn revocation_list_grows_and_takes_only_certificates_of_its_authority() {
        let root = tempfile::tempdir().expect("a directory");
        let [ours, other] = ["ours", "other"].map(|name| {
            let signing = Signing { dir: root.path().join(name), days: 1 };
            init(&signing.dir).expect("an authority");
            user(&signing, "prod", "alice").expect("a certificate");
            signing.dir
        });
        let member_of = |dir: &Path| {
            let signing = Signing { dir: dir.to_owned(), days: 1 };
            member(&signing, "prod", &[], 1).expect("a certificate");
            dir.join("member-1.pem")
        };
        let list = ours.join("ca.crl");
        revoke(&ours, &[]).expect("an empty list");
        assert_eq!(revoked_before(&list).expect("a list").len(), 0);
        let mode = |name| fs::metadata(ours.join(name)).expect("a file").permissions().mode() & 0o777;
        assert_eq!(["ca.crl", "ca.pem", "user-alice.pem"].map(mode), [0o644; 3]);
        assert_eq!(["ca.key", "user-alice.key"].map(mode), [0o600; 2]);
        let alice = ours.join("user-alice.pem");
        revoke(&ours, std::slice::from_ref(&alice)).expect("a list");
        let before = revoked_before(&list).expect("a list");
        let made = revoke(&ours, &[alice, member_of(&ours)]).expect("a list");
        assert!(made.contains("revokes 2 certificates"), "{made}");
        let after = revoked_before(&list).expect("a list");
        assert!(before.len() == 1 && before.iter().all(|entry| after.get(entry.0) == Some(entry.1)), "{after:?}");

        let error = revoke(&ours, &[other.join("user-alice.pem")]).expect_err("it is of another authority");
        assert!(format!("{error:#}").contains("is not a valid certificate from the CA in"), "{error:#}");
        assert_eq!(revoked_before(&list).expect("a list"), after);
    }

    #[test]
    fn revoking_loses_no_entry_of_a_joined_file() {
        let root = tempfile::tempdir().expect("a directory");
        let signing = Signing { dir: root.path().join("ca"), days: 1 };
        let dir = &signing.dir;
        init(dir).expect("an authority");
        for name in ["alice", "bob"] {
            user(&signing, "prod", name).expect("a certificate");
        }
        let join = |names: &[&str], to: &str| {
            let text: String = names.iter().map(|name| fs::read_to_string(dir.join(name)).expect("a file")).collect();
            fs::write(dir.join(to), text).expect("written");
        };
        join(&["user-alice.pem", "ca.pem", "user-bob.pem"], "both.pem");
        let made = revoke(dir, &[dir.join("both.pem")]).expect("a list");
        assert!(made.contains("revokes 2 certificates"), "{made}");

        join(&["ca.crl", "ca.crl"], "ca.crl");
        let error = revoke(dir, &[]).expect_err("one list would be lost").to_string();
        assert!(error.contains("ca.crl has 2 revocation lists"), "{error}");
    }
}
