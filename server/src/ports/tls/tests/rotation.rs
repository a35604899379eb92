//! A CA or an intermediate is replaced while a revocation list is in place.

use super::*;
use crate::storage::reload::{Fault, Reloadable as _};

/// A replica, and a member with a revoked certificate.
struct Port {
    tls: PortTls,
    revoked: PortTls,
    /// The list that revokes that member.
    list: String,
    data_dir: TempDir,
}

impl Port {
    /// `signer` issues the certificates and the list, and `root` is trusted.
    async fn start(root: &Authority, signer: &Authority) -> Self {
        let stolen = settings(root, signer, 1);
        let list = signer.revoke(&[&fs::read_to_string(&stolen.cert).unwrap()], 2100);
        let own = TlsSettings { crl: Some(root.file("ca.crl", &list)), ..settings(root, signer, 2) };
        let (tls, revoked) = (load(own, TlsRole::Peer(2)).await, load(stolen, TlsRole::Peer(1)).await);
        let mut port = Self { tls, revoked, list, data_dir: tempfile::tempdir().unwrap() };
        port.restart().await;
        port
    }

    /// Reloads all files, and returns the faults of those that were rejected.
    fn reload(&self) -> Vec<Fault> {
        let results = self.tls.read().into_iter().map(|part| self.tls.apply(&part?));
        results.filter_map(Result::err).map(|error| error.fault).collect()
    }

    fn put_lists(&self, lists: &[&str]) -> Vec<Fault> {
        fs::write(self.tls.0.settings.revocation_file(), lists.concat()).unwrap();
        self.reload()
    }

    fn put_certificate_of(&self, signer: &Authority) -> Vec<Fault> {
        let (cert, key) = signer.sign("tenure://prod/member/2", true);
        fs::write(&self.tls.0.settings.cert, cert + &signer.pem).unwrap();
        fs::write(&self.tls.0.settings.key, key).unwrap();
        self.reload()
    }

    fn put_authorities(&self, authorities: &[&Authority]) -> Vec<Fault> {
        fs::write(&self.tls.0.settings.ca, String::from_iter(authorities.iter().map(|it| &*it.pem))).unwrap();
        self.reload()
    }

    async fn restart(&mut self) {
        self.tls = load_in(Some(self.data_dir.path()), self.tls.0.settings.clone(), TlsRole::Peer(2)).await.unwrap();
        self.tls.store_lists().unwrap();
    }

    async fn admits(&self, member: &PortTls) -> bool {
        seen(Some(member), Some(&self.tls), Some(2)).await.is_ok()
    }
}

fn settings(root: &Authority, signer: &Authority, id: u64) -> TlsSettings {
    let settings = signer.settings(&format!("tenure://prod/member/{id}"), TlsMode::Require);
    fs::write(&settings.cert, fs::read_to_string(&settings.cert).unwrap() + &signer.pem).unwrap();
    TlsSettings { ca: root.file(&format!("ca-{id}.pem"), &root.pem), ..settings }
}

fn intermediate_of(root: &Authority, name: &str) -> Authority {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, name);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    let key = new_key();
    let pem = params.signed_by(&key, &root.issuer).unwrap().pem();
    Authority { dir: tempfile::tempdir().unwrap(), pem, issuer: Issuer::new(params, key) }
}

#[tokio::test]
async fn list_of_a_removed_ca_blocks_neither_the_removal_nor_a_restart() {
    let (old, new) = (Authority::new("prod"), Authority::new("prod"));
    let mut port = Port::start(&old, &old).await;
    let both = old.file("both.pem", &format!("{}{}", old.pem, new.pem));
    let of_old = load(TlsSettings { ca: both, ..settings(&old, &old, 3) }, TlsRole::Peer(3)).await;
    assert_eq!(port.put_authorities(&[&old, &new]), []);
    assert_eq!(port.put_certificate_of(&new), []);
    assert!(port.admits(&of_old).await);
    assert_eq!(port.put_authorities(&[&new]), []);
    assert!(!port.admits(&of_old).await);

    port.restart().await;
    assert!(port.tls.current().warnings().concat().contains("that no CA in"));
    assert_eq!(port.tls.next_revocation_list_at(), None, "nobody renews that list");
    assert_eq!(port.put_lists(&[&port.list, &new.revoke(&[], 2100)]), []);
    assert_eq!(port.put_lists(&[&new.revoke(&[], 2100)]), []);
    assert_eq!(port.tls.current().warnings().concat(), "");
}

#[tokio::test]
async fn revocations_outlast_the_intermediate_that_the_replica_used() {
    let root = Authority::new("root");
    let (old, new) = (intermediate_of(&root, "old"), intermediate_of(&root, "new"));
    let mut port = Port::start(&root, &old).await;
    let other = settings(&root, &old, 3);
    let other_pem = fs::read_to_string(&other.cert).unwrap();
    let other = load(other, TlsRole::Peer(3)).await;
    assert_eq!(port.put_certificate_of(&new), []);
    assert!(port.admits(&other).await && !port.admits(&port.revoked).await);

    assert_eq!(port.put_lists(&[&new.revoke(&[], 2100)]), []);
    port.restart().await;
    assert!(!port.admits(&port.revoked).await);

    let stolen_pem = fs::read_to_string(&port.revoked.0.settings.cert).unwrap();
    assert_eq!(port.put_lists(&[&new.revoke(&[], 2100), &old.revoke(&[&stolen_pem, &other_pem], 2100)]), []);
    assert!(!port.admits(&other).await);
    port.restart().await;
    assert!(!port.admits(&other).await && !port.admits(&port.revoked).await);
    assert_eq!(port.reload(), []);

    // The replica no longer knows the old intermediate, which still publishes lists.
    let of_new = settings(&root, &new, 4);
    let new_list = new.revoke(&[&fs::read_to_string(&of_new.cert).unwrap()], 2100);
    assert_eq!(port.put_lists(&[&new_list, &old.revoke(&[&stolen_pem], 2101)]), []);
    assert!(port.admits(&other).await && !port.admits(&load(of_new, TlsRole::Peer(4)).await).await);
    assert_eq!(port.put_lists(&[&new_list]), []);
    assert!(!port.admits(&port.revoked).await);
}

#[tokio::test]
async fn only_a_newer_list_takes_a_revocation_back() {
    let authority = Authority::new("prod");
    let older = authority.revoke(&[], 2100);
    let mut port = Port::start(&authority, &authority).await;
    assert_eq!(port.put_lists(&[&older]), [Fault::Incomplete]);
    port.restart().await;
    assert!(!port.admits(&port.revoked).await && port.reload() == [Fault::Incomplete]);

    fs::remove_file(port.tls.0.settings.revocation_file()).unwrap();
    port.restart().await;
    assert!(!port.admits(&port.revoked).await && port.reload() == [Fault::Missing]);
    let without_setting = TlsSettings { crl: None, ..port.tls.0.settings.clone() };
    port.tls = load_in(Some(port.data_dir.path()), without_setting, TlsRole::Peer(2)).await.unwrap();
    assert!(!port.admits(&port.revoked).await && port.reload() == [Fault::Incomplete]);

    assert_eq!(port.put_lists(&[&authority.revoke(&[], 2100)]), []);
    assert!(port.admits(&port.revoked).await);
    assert_eq!(port.put_lists(&[&port.list]), []);
    port.restart().await;
    assert!(port.admits(&port.revoked).await, "the revocation was in an older list");
}

#[tokio::test]
async fn list_that_cannot_be_stored_is_in_force_and_reported() {
    let authority = Authority::new("prod");
    let port = Port::start(&authority, &authority).await;
    assert_eq!(port.put_lists(&[&authority.revoke(&[], 2100)]), []);
    let obstacle = port.data_dir.path().join("revocation-lists/peer.new");
    fs::create_dir(&obstacle).unwrap();
    let stolen = fs::read_to_string(&port.revoked.0.settings.cert).unwrap();
    assert_eq!(port.put_lists(&[&authority.revoke(&[&stolen], 2100)]), [Fault::NotStored]);
    assert!(!port.admits(&port.revoked).await);
    fs::remove_dir(obstacle).unwrap();
    assert_eq!(port.reload(), []);
}

#[tokio::test]
async fn list_revokes_nothing_of_another_ca_with_the_same_name_and_serial_number() {
    let root = Authority::new("root");
    for is_trusted in [true, false] {
        let port = Port::start(&root, &root).await;
        let make = || if is_trusted { Authority::new("same") } else { intermediate_of(&root, "same") };
        let (one, other) = (make(), make());
        let member = async |signer: &Authority| {
            let mut params = CertificateParams::default();
            params.serial_number = Some(1.into());
            let (cert, key) = signer.sign_with(params, "tenure://prod/member/3", true);
            let files = TlsSettings {
                cert: signer.file("3.pem", &(cert.clone() + &signer.pem)),
                key: signer.file("3.key", &key),
                ca: signer.file("both.pem", &(root.pem.clone() + &signer.pem)),
                ..settings(&root, &root, 3)
            };
            (cert, load(files, TlsRole::Peer(3)).await)
        };
        let ((stolen, of_one), (_, of_other)) = (member(&one).await, member(&other).await);
        if is_trusted {
            assert_eq!(port.put_authorities(&[&root, &one, &other]), []);
        }
        assert_eq!(port.put_lists(&[&port.list, &one.revoke(&[&stolen], 2100), &other.revoke(&[], 2100)]), []);
        assert!(!port.admits(&of_one).await && port.admits(&of_other).await, "{is_trusted}");
    }
}

#[tokio::test]
async fn error_does_not_show_a_key_that_was_pasted_into_another_file() {
    let authority = Authority::new("prod");
    let port = Port::start(&authority, &authority).await;
    let settings = &port.tls.0.settings;
    let key = fs::read_to_string(&settings.key).unwrap().replace(['\r', '\n'], " ");
    for file in [&settings.cert, settings.crl.as_ref().unwrap()] {
        fs::write(file, fs::read_to_string(file).unwrap() + &key).unwrap();
    }
    for part in port.tls.read() {
        let error = port.tls.apply(&part.unwrap()).unwrap_err();
        assert!(error.message.ends_with("a BEGIN line has no matching END line"), "{error}");
    }
}

#[tokio::test]
async fn list_of_the_new_ca_alone_is_reported_until_the_old_ca_is_removed() {
    let (old, new) = (Authority::new("prod"), Authority::new("prod"));
    let port = Port::start(&old, &old).await;
    assert_eq!(port.put_lists(&[&new.revoke(&[], 2100)]), [Fault::Untrusted]);
    assert!(!port.admits(&port.revoked).await);
    assert_eq!(port.put_authorities(&[&old, &new]), [Fault::Incomplete]);
    assert!(!port.admits(&port.revoked).await);
    assert_eq!(port.put_certificate_of(&new), [Fault::Incomplete]);
    assert_eq!(port.put_authorities(&[&new]), []);
}
