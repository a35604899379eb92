//! Chains of several authorities, and files as people save them.

use std::path::Path;

use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair, date_time_ymd};
use rustls::pki_types::CertificateRevocationListDer;

use crate::ports::tls::{
    revocation::Revocations,
    tests::{Authority, load, try_load},
    *,
};

/// Returns the parameters of an authority that is valid for the 30 years before one.
fn ending_in(name: &str, year: i32) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, name);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    (params.not_before, params.not_after) = (date_time_ymd(year - 30, 1, 1), date_time_ymd(year, 1, 1));
    params
}

#[test]
fn first_end_is_that_of_the_way_to_the_root_and_of_no_other_authority() {
    let key = || KeyPair::generate().unwrap();
    let root = CertifiedIssuer::self_signed(ending_in("root", 2040), key()).unwrap();
    let renewed = ending_in("root", 2070).self_signed(root.key()).unwrap();
    let namesake = ending_in("root", 2090).self_signed(&key()).unwrap();
    let unrelated = ending_in("other", 2001).self_signed(&key()).unwrap();
    let between = CertifiedIssuer::signed_by(ending_in("between", 2050), key(), &root).unwrap();
    let own = ending_in("own", 2060).signed_by(&key(), &between).unwrap();
    let [root, renewed, namesake, unrelated, between, own] =
        [root.der(), renewed.der(), namesake.der(), unrelated.der(), between.der(), own.der()];
    let algorithms = rustls::crypto::aws_lc_rs::default_provider().signature_verification_algorithms;
    for (chain, authorities, year) in [
        (vec![own, between], vec![unrelated, namesake, root], 2040),
        (vec![own], vec![root, between], 2040),
        (vec![own, between, root], vec![root, renewed], 2050),
        (vec![own, between], vec![unrelated], 2050),
        (vec![own], vec![unrelated], 2060),
    ] {
        let [chain, authorities] = [chain, authorities].map(|all| all.into_iter().cloned().collect::<Vec<_>>());
        let [begins_at, ends_at] = [year - 30, year].map(|year| date_time_ymd(year, 1, 1).unix_timestamp() as u64);
        let expected = x509::Validity { begins_at, ends_at };
        assert_eq!(x509::first_to_end(&chain, &authorities, &algorithms), Some(expected), "{year}");
    }
}

#[test]
fn bundle_is_read_whole_however_it_was_saved() {
    let one = Authority::new("prod").pem;
    let read = |bytes: &[u8]| pem::certificates(bytes, Path::new("ca.pem")).unwrap();
    let der = read(one.as_bytes()).remove(0);
    let two = format!("\u{feff}{one}\u{feff}{one}");
    for (bytes, count) in [
        (two.encode_utf16().flat_map(u16::to_le_bytes).collect(), 2),
        (two.encode_utf16().flat_map(u16::to_be_bytes).collect(), 2),
        (two.into_bytes(), 2),
        (format!("{}{one}", one.trim_end()).into_bytes(), 2),
        (format!("Bag Attributes\n{one}{one}").replace('\n', " \r\n    ").into_bytes(), 2),
        (format!("{one}# {}", one.replace('\n', "\n# ")).into_bytes(), 1),
        (der.to_vec(), 1),
    ] {
        assert_eq!(read(&bytes), vec![der.clone(); count]);
    }
    for bytes in [format!("{one}{}", &one[1..]).into_bytes(), [&der, one.as_bytes()].concat()] {
        let error = format!("{:#}", pem::certificates(&bytes, Path::new("ca.pem")).unwrap_err());
        assert!(error.starts_with("ca.pem is not a PEM file of certificates: line "), "{error}");
    }
}

#[tokio::test]
async fn key_is_read_with_a_byte_order_mark_and_one_with_a_password_is_named() {
    let authority = Authority::new("prod");
    let settings = authority.settings("tenure://prod/member/1", TlsMode::Require);
    let key = std::fs::read_to_string(&settings.key).unwrap();
    let with = |text: String| TlsSettings { key: authority.file("saved.key", &text), ..settings.clone() };
    load(with(format!("\u{feff}{key}")), TlsRole::Peer(1)).await;
    let error = try_load(with(key.replace("PRIVATE", "ENCRYPTED PRIVATE")), TlsRole::Peer(1)).await.unwrap_err();
    assert!(error.contains("has a private key with a password"), "{error}");
}

#[test]
fn every_damaged_revocation_list_is_refused() {
    let authority = Authority::new("prod");
    let (revoked, _) = authority.sign("tenure://prod/user/bob", true);
    let list: Vec<CertificateRevocationListDer<'_>> =
        pem::objects(authority.revoke(&[&revoked], 2100).as_bytes()).unwrap();
    let [authorities, revoked] = [&authority.pem, &revoked].map(|text| pem::objects(text.as_bytes()).unwrap());
    let settings = authority.settings("tenure://prod/member/1", TlsMode::Require);
    let read = |der: &[u8]| {
        let update = Revocations::default().with_file(reload::parse_lists(Some(der), Path::new("crl"))?, &authorities);
        update.check(&settings).map(|()| update)
    };
    assert!(read(&list[0]).unwrap().revocations.include_any(&revoked));
    for at in 0..list[0].len() {
        assert!(read(&list[0][..at]).is_err(), "cut at {at}");
        for bits in [0x01, 0x80, 0xff] {
            let mut damaged = list[0].to_vec();
            damaged[at] ^= bits;
            assert!(read(&damaged).is_err(), "{bits:#x} at {at}");
        }
    }
}
