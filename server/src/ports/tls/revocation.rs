//! The revocation lists in force on a port: the newest that the replica has seen from each CA.
//!
//! **Invariant**: a list stays in force until a newer list of the same signer replaces it. It revokes only certificates
//! that the key of its signer has issued.
//!
//! webpki finds the list for a certificate by the name of the CA alone, and accepts nothing of a CA whose name is on a
//! list that another one has signed. A cluster trusts two CAs of the same name while it replaces one by the other.

use std::{path::Path, sync::Arc};

use rustls::pki_types::CertificateDer;
use webpki::EndEntityCert;

use super::{
    crl::Crl,
    x509::{Certificate, Signed},
};
use crate::{
    config::TlsSettings,
    storage::reload::{Fault, FileError},
};

/// The greatest number of lists in force on one port.
const MAX_LISTS: usize = 1_000;

/// The lists in force. The default revokes nothing.
#[derive(Clone, Debug, Default)]
pub(super) struct Revocations(Vec<List>);

#[derive(Clone, Debug)]
struct List {
    crl: Arc<Crl>,
    /// The trusted CA that has signed it. `None`: that CA was removed, or is an intermediate that only clients present.
    signer: Option<CertificateDer<'static>>,
    /// False if the replica only remembers the list.
    is_in_file: bool,
}

impl List {
    fn new(crl: Arc<Crl>, is_in_file: bool, authorities: &[CertificateDer<'static>]) -> Self {
        Self { signer: authorities.iter().find(|authority| crl.is_signed_by(authority)).cloned(), crl, is_in_file }
    }

    /// Of an unknown signer, only the name and the key id that a list claims can be compared.
    fn has_signer_of(&self, other: &Self) -> bool {
        self.signer == other.signer && (self.signer.is_some() || self.crl.claimed_signer == other.crl.claimed_signer)
    }

    fn replaces(&self, other: &Self) -> bool {
        // Without a key id, two unknown CAs of one name look alike, so no revocation of either may get lost.
        let is_certain = self.signer.is_some() || self.crl.claimed_signer.1.is_some();
        let loses_nothing = || !other.is_in_file && self.crl.serials.is_superset(&other.crl.serials);
        self.has_signer_of(other) && self.crl.is_newer_than(&other.crl) && (is_certain || loses_nothing())
    }

    fn revokes_any(&self, chain: &[CertificateDer<'_>]) -> bool {
        let has_serial = |der: &&CertificateDer<'_>| {
            EndEntityCert::try_from(*der).is_ok_and(|certificate| self.crl.serials.contains(certificate.serial()))
        };
        let listed: Vec<_> = chain.iter().filter(has_serial).collect();
        if listed.is_empty() {
            return false;
        }
        // A certificate of an unknown CA is accepted only with that CA in its chain.
        let signer = self.signer.as_ref().or_else(|| chain.iter().find(|der| self.crl.is_signed_by(der)));
        let Some(signer) = signer.and_then(Certificate::read) else { return false };
        listed.into_iter().any(|der| Signed::read(der).is_none_or(|signed| signer.has_signed(&signed)))
    }
}

impl Revocations {
    /// Returns the lists that an earlier run has stored.
    pub(super) fn remembered(lists: Vec<Crl>) -> Self {
        Self(lists.into_iter().map(|crl| List { crl: Arc::new(crl), signer: None, is_in_file: false }).collect())
    }

    /// Returns the same lists, with their signers among these CAs.
    pub(super) fn verified_by(&self, authorities: &[CertificateDer<'static>]) -> Self {
        Self(self.0.iter().map(|list| List::new(Arc::clone(&list.crl), list.is_in_file, authorities)).collect())
    }

    /// Returns what is in force after reading a file with these lists. `authorities` have verified `self`.
    pub(super) fn with_file(&self, file: Vec<Crl>, authorities: &[CertificateDer<'static>]) -> Update {
        let file: Vec<_> = file.into_iter().map(|crl| List::new(Arc::new(crl), true, authorities)).collect();
        let is_familiar = |new: &List| new.signer.is_some() || self.0.iter().any(|list| list.has_signer_of(new));
        let is_foreign = !file.is_empty() && !file.iter().any(is_familiar);
        let remembered = self.0.iter().filter(|list| !file.iter().any(|new| new.crl.der == list.crl.der));
        let mut all: Vec<_> = remembered.map(|list| List { is_in_file: false, ..list.clone() }).collect();
        all.extend(file);
        let newest = all.iter().filter(|list| !all.iter().any(|other| other.replaces(list)));
        let revocations = Self(newest.cloned().collect());
        // The list of an unknown signer is not missed: that CA may be gone, and then nothing would end the report.
        let is_missed = |list: &List| {
            let of_file: Vec<_> = all.iter().filter(|new| new.is_in_file && new.has_signer_of(list)).collect();
            let is_in_file = |serial| of_file.iter().any(|new| new.crl.serials.contains(serial));
            list.signer.is_some() && !list.crl.serials.iter().all(is_in_file)
        };
        Update { is_foreign, is_incomplete: revocations.0.iter().any(is_missed), revocations }
    }

    pub(super) fn encoded_lists(&self) -> Vec<&[u8]> {
        self.0.iter().map(|list| &*list.crl.der).collect()
    }

    pub(super) fn has_same_lists(&self, other: &Self) -> bool {
        let in_file = |all: &Self| Vec::from_iter(all.0.iter().map(|list| list.is_in_file));
        self.encoded_lists() == other.encoded_lists() && in_file(self) == in_file(other)
    }

    pub(super) fn file_has_unknown_signer(&self) -> bool {
        self.0.iter().any(|list| list.is_in_file && list.signer.is_none())
    }

    pub(super) fn file_has_only_unknown_signers(&self) -> bool {
        self.file_has_unknown_signer() && !self.0.iter().any(|list| list.is_in_file && list.signer.is_some())
    }

    /// Returns the first time at which a trusted CA was to publish a new list, in seconds since 1970.
    pub(super) fn next_update(&self) -> Option<u64> {
        let current = self.0.iter().filter(|list| list.is_in_file && list.signer.is_some());
        current.filter_map(|list| list.crl.next_update).min()
    }

    /// Tells whether any of these certificates is revoked. They are a certificate and those between it and its CA.
    pub(super) fn include_any(&self, chain: &[CertificateDer<'_>]) -> bool {
        self.0.iter().any(|list| !list.crl.serials.is_empty() && list.revokes_any(chain))
    }
}

/// The result of reading a file.
pub(super) struct Update {
    /// The lists to put into force.
    pub(super) revocations: Revocations,
    /// True if the replica knows no signer of the file's lists. It is then probably the wrong file.
    pub(super) is_foreign: bool,
    /// True if the file alone would admit a revoked certificate, as it would on a new replica.
    pub(super) is_incomplete: bool,
}

impl Update {
    /// Returns the reason for which a running replica takes nothing from the file.
    pub(super) fn check(&self, settings: &TlsSettings) -> Result<(), FileError> {
        let file = settings.revocation_file();
        if self.revocations.0.len() > MAX_LISTS {
            let message = format!("{} would put more than {MAX_LISTS} revocation lists into force", file.display());
            return Err(FileError::new(&file, Fault::Invalid, message));
        }
        if self.is_foreign { Err(unknown_signer(settings)) } else { Ok(()) }
    }
}

pub(super) fn unknown_signer(settings: &TlsSettings) -> FileError {
    let (file, ca) = (settings.revocation_file(), settings.ca.display());
    let message = format!("{} has a revocation list that no CA in {ca} has signed", file.display());
    FileError::new(&file, Fault::Untrusted, message)
}

pub(super) fn incomplete(file: &Path) -> FileError {
    let message = format!(
        "{} lacks revocations that this replica has stored, and which stay in force: install the newest revocation \
         list of each trusted CA there",
        file.display()
    );
    FileError::new(file, Fault::Incomplete, message)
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
