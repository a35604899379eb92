//! Reads the certificates by which a kube-apiserver verifies the replicas.
//!
//! **Invariant**: only certificates leave this file, because many users of a cluster may read an APIService.

use std::{fs::File, io::Read as _, path::Path};

use base64::{Engine as _, engine::general_purpose::STANDARD};

const MAX_BYTES: usize = 256 * 1024;
const BEGIN: &str = "-----BEGIN CERTIFICATE-----";
const END: &str = "-----END CERTIFICATE-----";

/// Returns the certificates of a file as the `caBundle` of an APIService.
pub(super) fn bundle(file: &Path) -> Result<String, String> {
    let mut bytes = Vec::new();
    let read = File::open(file).and_then(|file| file.take(MAX_BYTES as u64 + 1).read_to_end(&mut bytes));
    let found = read.map_err(|error| format!("cannot be read ({error})")).and_then(|_| certificates(&bytes));
    found
        .map(|pem| STANDARD.encode(pem))
        .map_err(|problem| format!("{} {problem}: set --ca to Tenure's CA certificate, such as ca.pem", file.display()))
}

/// Tells whether the `caBundle` of an APIService has certificates.
pub(super) fn is_bundle(bundle: &str) -> bool {
    STANDARD.decode(bundle).is_ok_and(|pem| certificates(&pem).is_ok())
}

/// Returns the certificates of a PEM file, without the text around them.
fn certificates(bytes: &[u8]) -> Result<String, String> {
    if bytes.len() > MAX_BYTES {
        return Err(format!("is larger than {} KiB", MAX_BYTES / 1024));
    }
    let text = tenure_text::file::tidy_pem(bytes).map_err(|error| format!("is damaged ({error})"))?;
    if text.contains("PRIVATE KEY-----") {
        return Err("has a private key, which must not be stored in Kubernetes".into());
    }
    let mut pem = String::new();
    for section in text.split(BEGIN).skip(1) {
        let body = section.split_once(END).map(|(body, _)| body.trim()).filter(|body| is_one_sequence(body));
        pem.push_str(&format!("{BEGIN}\n{}\n{END}\n", body.ok_or("has a damaged certificate")?));
    }
    if pem.is_empty() { Err("has no certificate in PEM".into()) } else { Ok(pem) }
}

/// Tells whether this is the base64 of one whole sequence of DER, as every certificate is.
fn is_one_sequence(body: &str) -> bool {
    match STANDARD.decode(body.replace('\n', "")).as_deref() {
        Ok([0x30, 0x81, length, rest @ ..]) => rest.len() == usize::from(*length),
        Ok([0x30, 0x82, high, low, rest @ ..]) => rest.len() == usize::from(u16::from_be_bytes([*high, *low])),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn section(length: usize) -> String {
        format!("{BEGIN}\n{}\n{END}\n", STANDARD.encode([&[0x30, 0x82, 1, 0][..], &vec![7; length]].concat()))
    }

    #[test]
    fn bundle_has_all_certificates_and_nothing_else() {
        let one = section(256);
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, format!("password: x\n{}{}more", one.trim(), one.replace('\n', "\r\n  "))).unwrap();
        let bundle = bundle(file.path()).unwrap();
        assert_eq!(STANDARD.decode(&bundle).unwrap(), one.repeat(2).into_bytes());
        assert!(is_bundle(&bundle) && !is_bundle("") && !is_bundle("not base64"));
    }

    #[test]
    fn file_that_is_no_authority_is_refused() {
        for (text, problem) in [
            (String::new(), "no certificate"),
            (section(256) + &section(1).replace("CERTIFICATE", "EC PRIVATE KEY"), "private key"),
            (section(200), "damaged"),
            (section(256).replace(END, ""), "damaged"),
            (section(256).repeat(1_000), "larger than 256 KiB"),
        ] {
            let error = certificates(text.as_bytes()).unwrap_err();
            assert!(error.contains(problem), "{error}");
        }
        assert!(bundle(Path::new("/no/ca.pem")).unwrap_err().starts_with("/no/ca.pem cannot be read"));
    }
}
