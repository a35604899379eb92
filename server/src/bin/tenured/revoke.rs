//! `tenured cert revoke`: issues the next revocation list of a CA.

use std::{collections::BTreeMap, path::Path, time::Duration};

use anyhow::{Context as _, ensure};
use rcgen::{CertificateRevocationListParams, KeyIdMethod, RevokedCertParams, SerialNumber};
use rustls::pki_types::CertificateRevocationListDer;
use tenure_server::clock::SystemClock;
use tenure_text::errln;
use webpki::BorrowedCertRevocationList;

use super::{
    args::Revoke,
    cert::{self, AUTHORITY_DAYS, CLOCK_TOLERANCE, PUBLIC},
    issued::{self, Issued, Serial},
};

/// The content of DIR/ca.crl. All times count from 1970.
#[derive(Default)]
pub(crate) struct List {
    /// The time at which each certificate was revoked.
    revoked: BTreeMap<Serial, Duration>,
    time: Duration,
    number: u64,
}

/// Returns a line for people.
pub(crate) fn run(command: &Revoke) -> anyhow::Result<String> {
    let (dir, file) = (&command.dir, command.dir.join("ca.crl"));
    let _turn = cert::lock(dir)?;
    let serials = selected(command)?;
    let mut list = if file.exists() {
        List::read(&file)?
    } else {
        ensure!(
            serials.is_empty() || !dir.join(issued::FILE).exists(),
            "{} is missing, and a new list would take back its revocations: copy it from a replica. To start an empty \
             list, run this command without certificates and users",
            file.display()
        );
        errln!("tenured: warning: {} was missing, so the new list has no earlier revocation", file.display());
        List::default()
    };
    for serial in serials {
        if command.undo {
            ensure!(list.revoked.remove(&serial).is_some(), "{} does not revoke that certificate", file.display());
        } else {
            list.revoked.entry(serial).or_insert_with(now);
        }
    }
    list.write_next(dir)?;
    let count = list.revoked.len();
    let noun = if count == 1 { "certificate" } else { "certificates" };
    Ok(format!("{}  revokes {count} {noun}: install it on every replica", file.display()))
}

/// Returns the certificates that a command is about.
fn selected(Revoke { dir, certificates, users, undo }: &Revoke) -> anyhow::Result<Vec<Serial>> {
    let (issued, mut serials) = (Issued::read(dir)?, Vec::new());
    for file in certificates {
        for serial in cert::serial_numbers(dir, file)? {
            serials.extend(if *undo { Vec::new() } else { issued.earlier(&serial) });
            serials.push(serial);
        }
    }
    for user in users {
        let mut of_user = issued.of_user(user);
        // The record lacks a certificate that is older than the record itself.
        of_user.extend(cert::serial_numbers(dir, &dir.join(format!("user-{user}.pem"))).unwrap_or_default());
        ensure!(
            !of_user.is_empty(),
            "the CA in {} has no record of a certificate for the user {user:?}: check the name, or pass the \
             certificate's file",
            dir.display()
        );
        serials.extend(of_user);
    }
    Ok(serials)
}

fn now() -> Duration {
    Duration::from_millis(SystemClock::shared().wall_unix_ms())
}

impl List {
    fn read(file: &Path) -> anyhow::Result<Self> {
        let lists: Vec<CertificateRevocationListDer<'_>> = cert::read_all(file, "revocation list")?;
        ensure!(
            lists.len() == 1,
            "{} has {} revocation lists, and this command would replace them with one: keep only this CA's newest \
             list there, and join lists in another file",
            file.display(),
            lists.len()
        );
        let unusable = || format!("{} is not a revocation list", file.display());
        let (time, number) = tenure_server::time_and_number_of_list(&lists[0]).with_context(unusable)?;
        let mut revoked = BTreeMap::new();
        for entry in &BorrowedCertRevocationList::from_der(&lists[0]).with_context(unusable)? {
            let entry = entry.with_context(unusable)?;
            revoked.insert(entry.serial_number.to_vec(), Duration::from_secs(entry.revocation_date.as_secs()));
        }
        Ok(Self { revoked, time: Duration::from_secs(time), number: number.unwrap_or_default() })
    }

    /// Writes a list that replicas take for newer than this one, even if the clock was set back.
    pub(crate) fn write_next(&self, dir: &Path) -> anyhow::Result<()> {
        let (epoch, now) = (rcgen::date_time_ymd(1970, 1, 1), now());
        let time = now.saturating_sub(CLOCK_TOLERANCE).max(self.time);
        let entry = |(serial, at): (&Serial, &Duration)| RevokedCertParams {
            serial_number: SerialNumber::from_slice(serial),
            revocation_time: epoch + *at,
            reason_code: None,
            invalidity_date: None,
        };
        let params = CertificateRevocationListParams {
            this_update: epoch + time,
            // Nothing publishes these lists regularly, so none is too old before its CA is.
            next_update: epoch + now.max(time) + Duration::from_hours(u64::from(AUTHORITY_DAYS) * 24),
            crl_number: SerialNumber::from(u64::try_from(now.as_millis())?.max(self.number.saturating_add(1))),
            issuing_distribution_point: None,
            revoked_certs: self.revoked.iter().map(entry).collect(),
            key_identifier_method: KeyIdMethod::Sha256,
        };
        cert::write(&dir.join("ca.crl"), &params.signed_by(&cert::issuer(dir)?)?.pem()?, PUBLIC)
    }
}

#[cfg(test)]
mod tests {
    use std::{fs, os::unix::fs::PermissionsExt as _};

    use super::{super::args::Signing, *};

    struct Ca(tempfile::TempDir);

    impl Ca {
        fn new() -> Self {
            let dir = tempfile::tempdir().unwrap();
            cert::init(dir.path()).unwrap();
            Self(dir)
        }

        fn issue(&self, user: &str) -> Serial {
            let dir = self.0.path();
            cert::user(&Signing { dir: dir.to_owned(), days: 1 }, "prod", user).unwrap();
            cert::serial_numbers(dir, &dir.join(format!("user-{user}.pem"))).unwrap().remove(0)
        }

        fn revoke(&self, files: &[&str], users: &[&str], undo: bool) -> anyhow::Result<String> {
            let dir = self.0.path().to_owned();
            let certificates = files.iter().map(|name| dir.join(name)).collect();
            run(&Revoke { dir, certificates, users: users.iter().map(ToString::to_string).collect(), undo })
        }

        fn list(&self) -> List {
            List::read(&self.0.path().join("ca.crl")).unwrap()
        }

        fn revokes_only(&self, serials: &[&Serial]) -> bool {
            let revoked = self.list().revoked;
            revoked.len() == serials.len() && serials.iter().all(|serial| revoked.contains_key(*serial))
        }

        fn join(&self, names: &[&str], to: &str) {
            let text: String = names.iter().map(|name| fs::read_to_string(self.0.path().join(name)).unwrap()).collect();
            fs::write(self.0.path().join(to), text).unwrap();
        }
    }

    #[test]
    fn revoking_covers_the_earlier_certificates_of_the_owner_and_no_others() {
        let ca = Ca::new();
        assert!(ca.revokes_only(&[]));
        // This one stands for a certificate from before the record.
        let first = ca.issue("alice");
        fs::remove_file(ca.0.path().join(issued::FILE)).unwrap();
        let [_, second] = ["alice2", "alice"].map(|user| ca.issue(user));
        ca.join(&["user-alice.pem"], "second.pem");
        let third = ca.issue("alice");
        ca.revoke(&["second.pem"], &[], false).unwrap();
        assert!(ca.revokes_only(&[&first, &second]));
        fs::remove_file(ca.0.path().join("user-alice.pem")).unwrap();
        ca.revoke(&[], &["alice"], false).unwrap();
        assert!(ca.revokes_only(&[&first, &second, &third]));
        ca.revoke(&["second.pem"], &[], true).unwrap();
        assert!(ca.revokes_only(&[&first, &third]));

        let mode = |name| fs::metadata(ca.0.path().join(name)).unwrap().permissions().mode() & 0o777;
        assert_eq!(["ca.crl", "ca.pem", "user-alice2.pem"].map(mode), [0o644; 3]);
        assert_eq!(["ca.key", "user-alice2.key"].map(mode), [0o600; 2]);
    }

    #[test]
    fn certificate_of_another_ca_and_unknown_user_are_errors() {
        let (ca, other) = (Ca::new(), Ca::new());
        other.issue("alice");
        let foreign = other.0.path().join("user-alice.pem");
        let error = ca.revoke(&[foreign.to_str().unwrap()], &[], false).unwrap_err();
        assert!(format!("{error:#}").contains("is not a valid certificate from the CA in"), "{error:#}");
        assert!(ca.revoke(&[], &["alice"], false).unwrap_err().to_string().contains("has no record"));
        assert!(ca.revokes_only(&[]));
    }

    #[test]
    fn lost_list_is_replaced_only_on_purpose_and_init_replaces_none() {
        let ca = Ca::new();
        ca.issue("alice");
        fs::remove_file(ca.0.path().join("ca.crl")).unwrap();
        assert!(ca.revoke(&[], &["alice"], false).unwrap_err().to_string().contains("copy it from a replica"));
        ca.revoke(&[], &[], false).unwrap();
        ca.revoke(&[], &["alice"], false).unwrap();
        fs::remove_file(ca.0.path().join("ca.key")).unwrap();
        assert!(cert::init(ca.0.path()).is_err() && ca.list().revoked.len() == 1);
    }

    #[test]
    fn list_is_newer_than_one_from_a_clock_that_was_ahead() {
        let ca = Ca::new();
        let ahead = now() + Duration::from_hours(48);
        let number = ahead.as_millis().try_into().unwrap();
        List { time: ahead, number, ..List::default() }.write_next(ca.0.path()).unwrap();
        let before = ca.list();
        ca.revoke(&[], &[], false).unwrap();
        assert!(ca.list().number > before.number && ca.list().time >= before.time);
    }

    #[test]
    fn revoking_loses_no_entry_of_a_joined_file() {
        let ca = Ca::new();
        let [alice, bob] = ["alice", "bob"].map(|user| ca.issue(user));
        ca.join(&["user-alice.pem", "ca.pem", "user-bob.pem"], "both.pem");
        ca.revoke(&["both.pem"], &[], false).unwrap();
        assert!(ca.revokes_only(&[&alice, &bob]));

        ca.join(&["ca.crl", "ca.crl"], "ca.crl");
        let error = ca.revoke(&[], &[], false).unwrap_err().to_string();
        assert!(error.contains("ca.crl has 2 revocation lists"), "{error}");
    }
}
