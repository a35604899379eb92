//! Revocation lists: they name the certificates that are no longer accepted although they are still valid.
//!
//! webpki finds the list for a certificate by the name of the authority alone, and accepts nothing of an authority whose
//! name is on a list that another one has signed. A cluster trusts two authorities of the same name while it replaces
//! one by the other. So the signatures of lists are verified here, once for each file. webpki also reads no list of
//! version 1 and none without extensions, which are what `openssl ca -gencrl` writes by default.
//!
//! A list counts even if its signer is unknown. It can only reject certificates, and an intermediate that the replica
//! has stopped using still admits its users.

use std::{
    collections::{HashMap, HashSet},
    path::Path,
    sync::Arc,
};

use anyhow::{Context as _, bail, ensure};
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer};
use webpki::EndEntityCert;

use super::{
    pem,
    x509::{BOOLEAN, Certificate, Der, INTEGER, SEQUENCE, Signed, TAGGED_0},
};
use crate::{
    config::TlsSettings,
    storage::reload::{Fault, FileError, InFile as _},
};

const OBJECT_IDENTIFIER: u8 = 0x06;

/// The certificates that the lists of a file revoke. The default revokes none.
#[derive(Clone, Debug, Default)]
pub(super) struct Revocations {
    lists: Vec<KnownList>,
    /// The serial numbers, by the name of the authority.
    serials: Arc<HashMap<Vec<u8>, HashSet<Vec<u8>>>>,
}

/// A list that is in force.
#[derive(Clone, Debug)]
struct KnownList {
    der: Arc<[u8]>,
    /// The time at which its authority was to publish the next one, in seconds since 1970.
    next_update: Option<u64>,
    is_empty: bool,
    signer: Signer,
}

/// The trust status of the CA that signed a revocation list.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Signer {
    Trusted(CertificateDer<'static>),
    /// It was trusted, and admits nobody now.
    Removed,
    /// It was removed before the start, or it is an intermediate that only clients present.
    Unknown,
}

impl KnownList {
    fn trusted_signer(&self) -> Option<&CertificateDer<'static>> {
        if let Signer::Trusted(signer) = &self.signer { Some(signer) } else { None }
    }

    /// Tells whether this list takes the place of an earlier one.
    fn replaces(&self, earlier: &Self) -> bool {
        match earlier.trusted_signer() {
            Some(signer) => self.is_signed_by(signer),
            None => List::read(&self.der).map(|list| list.issuer) == List::read(&earlier.der).map(|list| list.issuer),
        }
    }

    fn is_signed_by(&self, authority: &CertificateDer<'_>) -> bool {
        let list_and_authority = List::read(&self.der).zip(Certificate::read(authority));
        list_and_authority.is_some_and(|(list, authority)| authority.has_signed(list.issuer, &list.signed))
    }
}

/// The result of reading a changed file.
pub(super) struct Update {
    /// The lists to put into force.
    pub(super) revocations: Revocations,
    /// Set if they include a list that the file lacks.
    pub(super) omission: Option<FileError>,
}

impl Revocations {
    /// Reads the lists of a file, without verifying them. The path is only named in errors.
    pub(super) fn read(bytes: &[u8], file: &Path) -> Result<Self, FileError> {
        Ok(Self::of(read_lists(bytes, file).in_file(file)?))
    }

    fn of(lists: Vec<KnownList>) -> Self {
        let mut serials: HashMap<_, HashSet<_>> = HashMap::new();
        for list in lists.iter().filter_map(|list| List::read(&list.der)) {
            serials.entry(list.issuer.to_vec()).or_default().extend(list.serials.into_iter().map(<[u8]>::to_vec));
        }
        Self { lists, serials: Arc::new(serials) }
    }

    /// Returns the same lists with their signers. An earlier signer stays trusted while it is a valid intermediate of
    /// one of these authorities.
    pub(super) fn verified_by(&self, authorities: &[CertificateDer<'static>], now: u64) -> Self {
        let is_intermediate = |der: &&CertificateDer<'static>| {
            Certificate::read(der).is_some_and(|signer| {
                let mut issuers = authorities.iter().filter_map(Certificate::read);
                now <= signer.validity.ends_at && issuers.any(|issuer| signer.is_issued_by(&issuer))
            })
        };
        let with_signer = |list: &KnownList| {
            let signer = authorities.iter().find(|authority| list.is_signed_by(authority));
            let signer = match signer.or(list.trusted_signer().filter(is_intermediate)) {
                Some(signer) => Signer::Trusted(signer.clone()),
                None if list.signer == Signer::Unknown => Signer::Unknown,
                None => Signer::Removed,
            };
            KnownList { signer, ..list.clone() }
        };
        Self { lists: self.lists.iter().map(with_signer).collect(), serials: Arc::clone(&self.serials) }
    }

    /// Decides what a changed file puts into force in place of these lists.
    ///
    /// # Errors
    /// The file is damaged, or has only new lists that no trusted CA has signed. It is then probably the wrong file.
    pub(super) fn update(
        &self,
        bytes: &[u8],
        file: &Path,
        settings: &TlsSettings,
        authorities: &[CertificateDer<'static>],
    ) -> Result<Update, FileError> {
        let mut lists = read_lists(bytes, file).in_file(file)?;
        let signers = || authorities.iter().chain(self.lists.iter().filter_map(KnownList::trusted_signer));
        let mut has_valid_list = false;
        for list in &mut lists {
            let present = self.lists.iter().find(|present| present.der == list.der);
            let trusted = signers().find(|signer| list.is_signed_by(signer)).cloned().map(Signer::Trusted);
            has_valid_list |= present.is_some() || trusted.is_some();
            list.signer = trusted.or(present.map(|present| present.signer.clone())).unwrap_or(Signer::Unknown);
        }
        if !has_valid_list {
            return Err(unknown_signer(file, settings));
        }
        let is_omitted = |earlier: &&KnownList| {
            !earlier.is_empty && earlier.signer != Signer::Removed && !lists.iter().any(|list| list.replaces(earlier))
        };
        let omitted: Vec<_> = self.lists.iter().filter(is_omitted).cloned().collect();
        // The list of an unknown signer is not reported: that CA may be gone, and then nothing would end the report.
        let omission = omitted.iter().any(|list| list.trusted_signer().is_some()).then(|| {
            let message = format!(
                "{} lacks the revocation list of a CA that is still trusted, so a restart would admit the certificates \
                 that this CA has revoked: append its list to the file",
                file.display()
            );
            FileError::new(file, Fault::Incomplete, message)
        });
        lists.extend(omitted);
        Ok(Update { revocations: Self::of(lists), omission })
    }

    pub(super) fn has_same_lists(&self, other: &Self) -> bool {
        self.lists.iter().map(|list| &list.der).eq(other.lists.iter().map(|list| &list.der))
    }

    pub(super) fn has_list_of_unknown_signer(&self) -> bool {
        self.lists.iter().any(|list| list.trusted_signer().is_none())
    }

    pub(super) fn has_only_lists_of_unknown_signers(&self) -> bool {
        !self.lists.is_empty() && self.lists.iter().all(|list| list.trusted_signer().is_none())
    }

    /// Returns the first time at which a trusted CA was to publish a new list, in seconds since 1970.
    pub(super) fn next_update(&self) -> Option<u64> {
        self.lists.iter().filter(|list| list.trusted_signer().is_some()).filter_map(|list| list.next_update).min()
    }

    /// Tells whether any of these certificates is revoked. They are a certificate and those between it and its
    /// authority.
    pub(super) fn include_any(&self, chain: &[CertificateDer<'_>]) -> bool {
        !self.serials.is_empty()
            && chain.iter().filter_map(|certificate| EndEntityCert::try_from(certificate).ok()).any(|certificate| {
                self.serials.get(certificate.issuer()).is_some_and(|serials| serials.contains(certificate.serial()))
            })
    }
}

pub(super) fn unknown_signer(file: &Path, settings: &TlsSettings) -> FileError {
    let message = format!(
        "{} has a revocation list that no CA in {} has signed with SHA-256 or better",
        file.display(),
        settings.ca.display()
    );
    FileError::new(file, Fault::Untrusted, message)
}

fn read_lists(bytes: &[u8], file: &Path) -> anyhow::Result<Vec<KnownList>> {
    let file = file.display();
    let lists: Vec<CertificateRevocationListDer<'_>> =
        pem::objects(bytes).with_context(|| format!("{file} is not a PEM file of revocation lists"))?;
    ensure!(!lists.is_empty(), "{file} has no revocation list in PEM or DER format");
    let known = |der: &CertificateRevocationListDer<'_>| {
        let list = List::read(der).context("it is damaged, or is not a revocation list").and_then(List::checked);
        let list = list.with_context(|| format!("{file} has a revocation list that cannot be used"))?;
        let is_empty = list.serials.is_empty();
        Ok(KnownList { der: der.as_ref().into(), next_update: list.next_update, is_empty, signer: Signer::Unknown })
    };
    lists.iter().map(known).collect()
}

/// A revocation list of version 1 or 2 (RFC 5280, 5.1).
struct List<'a> {
    signed: Signed<'a>,
    issuer: &'a [u8],
    next_update: Option<u64>,
    serials: Vec<&'a [u8]>,
    /// The ids of the extensions of the list and of its entries, and whether they are critical.
    extensions: HashSet<(&'a [u8], bool)>,
}

impl<'a> List<'a> {
    fn read(der: &'a [u8]) -> Option<Self> {
        let signed = Signed::read(der)?;
        let mut fields = signed.fields;
        matches!(fields.take(INTEGER), None | Some([0 | 1])).then_some(())?;
        let (_algorithm, issuer, _time) = (fields.take(SEQUENCE)?, fields.take(SEQUENCE)?, fields.take_time()?);
        let next_update = fields.take_time();
        let mut list = Self { signed, issuer, next_update, serials: Vec::new(), extensions: HashSet::new() };
        let mut entries = Der(fields.take(SEQUENCE).unwrap_or_default());
        while !entries.0.is_empty() {
            let mut entry = Der(entries.take(SEQUENCE)?);
            list.serials.push(entry.take(INTEGER)?);
            entry.take_time()?;
            list.read_extensions(entry)?;
        }
        list.read_extensions(Der(fields.take(TAGGED_0).unwrap_or_default()))?;
        fields.0.is_empty().then_some(list)
    }

    /// Reads the rest of a list or of an entry, which is a sequence of extensions or nothing.
    fn read_extensions(&mut self, mut rest: Der<'a>) -> Option<()> {
        let mut all = Der(rest.take(SEQUENCE).unwrap_or_default());
        while !all.0.is_empty() {
            let mut extension = Der(all.take(SEQUENCE)?);
            let id = extension.take(OBJECT_IDENTIFIER)?;
            self.extensions.insert((id, extension.take(BOOLEAN).is_some_and(|critical| critical != [0])));
        }
        rest.0.is_empty().then_some(())
    }

    /// Refuses a list whose serial numbers may mean anything else than revoked certificates of its issuer.
    fn checked(self) -> anyhow::Result<Self> {
        for extension in &self.extensions {
            match extension {
                ([0x55, 0x1d, 27], _) => bail!("it is a delta list: use the complete one"),
                ([0x55, 0x1d, 29], _) => bail!("it is an indirect list: use a separate list for each CA"),
                // These are its number, the reason and date of an entry, its scope, and the id of its authority's key.
                ([0x55, 0x1d, 20 | 21 | 24 | 28 | 35], _) | (_, false) => {}
                (_, true) => bail!("it has an unsupported critical extension: get a list without it"),
            }
        }
        Ok(self)
    }
}

#[cfg(test)]
mod tests {
    use std::{fs, sync::Arc};

    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use crate::{
        config::{TlsMode, TlsSettings},
        ports::tls::{
            PortTls, TlsRole,
            material::Files,
            tests::{Authority, InProcess, follow, load, seen, try_load},
        },
        storage::reload::RELOAD_INTERVAL,
    };

    fn member(authority: &Authority, id: u64) -> TlsSettings {
        authority.settings(&format!("tenure://prod/member/{id}"), TlsMode::Require)
    }

    fn text_of(settings: &TlsSettings) -> String {
        fs::read_to_string(&settings.cert).expect("a certificate")
    }

    #[tokio::test]
    async fn revoked_member_is_refused_by_both_sides_and_others_go_on() {
        let authority = Authority::new("prod");
        let (stolen, own) = (member(&authority, 1), member(&authority, 2));
        let list = authority.file("ca.crl", &authority.revoke(&[&text_of(&stolen)], 2100));
        let (stolen, other) =
            (load(stolen, TlsRole::Peer(1)).await, load(member(&authority, 3), TlsRole::Peer(3)).await);
        let replica = load(TlsSettings { crl: Some(list), ..own }, TlsRole::Peer(2)).await;
        assert!(seen(Some(&stolen), Some(&replica), Some(2)).await.is_err());
        let error = seen(Some(&replica), Some(&stolen), Some(1)).await.expect_err("this is the stolen certificate");
        assert!(error.contains("Revoked"), "{error}");
        assert_eq!(seen(Some(&other), Some(&replica), Some(2)).await, Ok("member 3".into()));
        assert_eq!(seen(Some(&replica), Some(&other), Some(3)).await, Ok("member 2".into()));
    }

    #[tokio::test]
    async fn revoked_user_is_refused_in_the_handshake() {
        let authority = Authority::new("prod");
        let user = async |name: &str| {
            let settings = authority.settings(&format!("tenure://prod/user/{name}"), TlsMode::Require);
            let tls = load(member(&authority, 1), TlsRole::Peer(1)).await;
            let material = tls.current().with_certificate_of(&Files::read(&settings, None).expect("files"));
            *tls.0.current.lock() = Arc::new(material);
            (text_of(&settings), tls)
        };
        let ((stolen, mallory), (_, alice)) = (user("alice").await, user("alice").await);
        let crl = Some(authority.file("ca.crl", &authority.revoke(&[&stolen], 2100)));
        for role in [TlsRole::Client, TlsRole::Http] {
            let port = load(TlsSettings { crl: crl.clone(), ..member(&authority, 2) }, role).await;
            assert!(seen(Some(&mallory), Some(&port), Some(2)).await.is_err(), "{role:?}");
            assert_eq!(seen(Some(&alice), Some(&port), Some(2)).await, Ok("user alice".into()), "her new certificate");
        }
    }

    #[tokio::test]
    async fn authority_of_the_same_name_is_told_apart_and_an_expired_list_counts() {
        let (old, new) = (Authority::new("prod"), Authority::new("prod"));
        // This is what a cluster trusts while it replaces its authority.
        let ca = old.file("both.pem", &format!("{}{}", old.pem, new.pem));
        let stolen = member(&old, 1);
        let crl = Some(old.file("ca.crl", &old.revoke(&[&text_of(&stolen)], 2021)));
        let replica = load(TlsSettings { ca: ca.clone(), crl, ..member(&old, 2) }, TlsRole::Peer(2)).await;
        let of_new = load(TlsSettings { ca, ..member(&new, 3) }, TlsRole::Peer(3)).await;
        assert_eq!(seen(Some(&of_new), Some(&replica), Some(2)).await, Ok("member 3".into()));
        assert_eq!(seen(Some(&replica), Some(&of_new), Some(3)).await, Ok("member 2".into()));
        let stolen = load(stolen, TlsRole::Peer(1)).await;
        assert!(seen(Some(&stolen), Some(&replica), Some(2)).await.is_err(), "the list has expired, and still counts");
        assert_eq!(replica.next_revocation_list_at(), Some(1_609_459_200));
    }

    #[tokio::test]
    async fn list_that_cannot_be_used_is_refused_with_the_reason() {
        let authority = Authority::new("prod");
        let settings = member(&authority, 1);
        let good = authority.revoke(&[], 2100);
        for (text, expected) in [
            ("", "has no revocation list in PEM or DER format"),
            (&*authority.pem, "has no revocation list in PEM or DER format"),
            (&good[..good.len() / 2], "is not a PEM file of revocation lists"),
            ("-----BEGIN X509 CRL-----\nMAA=\n-----END X509 CRL-----\n", "has a revocation list that cannot be used"),
        ] {
            let settings = TlsSettings { crl: Some(authority.file("bad.crl", text)), ..settings.clone() };
            let error = try_load(settings, TlsRole::Peer(1)).await.map(drop).expect_err(expected);
            assert!(error.contains(expected), "{error}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn new_list_ends_open_connections_and_a_bad_one_changes_nothing() {
        let authority = Authority::new("prod");
        let (stolen, own) = (member(&authority, 1), member(&authority, 2));
        let (certificate, crl) = (text_of(&stolen), authority.file("ca.crl", &authority.revoke(&[], 2100)));
        let (stolen, other) =
            (load(stolen, TlsRole::Peer(1)).await, load(member(&authority, 3), TlsRole::Peer(3)).await);
        let replica = load(TlsSettings { crl: Some(crl.clone()), ..own }, TlsRole::Peer(2)).await;
        let _following = follow(&replica);

        let connect = async |from: &PortTls, to: &PortTls, id| {
            let connected =
                from.clone().connect(Arc::new(InProcess(Some(to.clone()))), "b:7401".into(), Some(id)).await;
            connected.expect("nothing is revoked yet")
        };
        // The first half of a request: the replica has verified the certificate, and has not answered.
        let mut accepted = connect(&stolen, &replica, 2).await;
        accepted.write_all(b"PR").await.expect("it is open");
        let mut dialed = connect(&replica, &stolen, 1).await;
        dialed.write_all(b"PR").await.expect("it is open");
        let mut of_other = connect(&other, &replica, 2).await;
        of_other.write_all(b"PR").await.expect("it is open");

        fs::write(&crl, "half a revocation li").expect("written");
        for _ in 0..5 {
            tokio::time::sleep(RELOAD_INTERVAL).await;
        }
        assert_eq!(
            seen(Some(&stolen), Some(&replica), Some(2)).await,
            Ok("member 1".into()),
            "the old list is in force"
        );

        // A mistake in another file does not keep the list out.
        fs::write(&replica.0.settings.key, "no key").expect("written");
        fs::write(&crl, authority.revoke(&[&certificate], 2100)).expect("written");
        while seen(Some(&stolen), Some(&replica), Some(2)).await.is_ok() {
            tokio::time::sleep(RELOAD_INTERVAL).await;
        }
        let mut answer = String::new();
        let _ = accepted.write_all(b"I ").await;
        assert!(accepted.read_to_string(&mut answer).await.is_err() || answer.is_empty(), "{answer}");
        let error = dialed.write_all(b"I ").await.expect_err("it was revoked");
        assert!(error.to_string().contains("revoked"), "{error}");
        of_other.write_all(b"I ").await.expect("it is open");
        of_other.read_to_string(&mut answer).await.expect("an answer");
        assert_eq!(answer, "member 3");
    }
}
