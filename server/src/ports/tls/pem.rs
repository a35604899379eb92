//! Certificates, keys and revocation lists as people save them: in PEM or DER.

use std::path::Path;

use anyhow::{Context as _, ensure};
use rustls::pki_types::{
    CertificateDer, PrivateKeyDer,
    pem::{Error, PemObject},
};
use tenure_text::file::tidy_pem;

use super::x509;

/// Reads all objects of one kind from a file. A file in DER has one.
pub(super) fn objects<T: PemObject + From<Vec<u8>>>(bytes: &[u8]) -> anyhow::Result<Vec<T>> {
    if x509::Signed::read(bytes).is_some() {
        return Ok(vec![bytes.to_vec().into()]);
    }
    // The parser's errors quote the file, which may have a private key.
    T::pem_slice_iter(tidy_pem(bytes)?.as_bytes()).collect::<Result<_, _>>().map_err(|error| match error {
        Error::MissingSectionEnd { .. } => anyhow::anyhow!("a BEGIN line has no matching END line"),
        Error::IllegalSectionStart { .. } => anyhow::anyhow!("a BEGIN line is malformed"),
        _ => anyhow::anyhow!("the text between a BEGIN and an END line is damaged"),
    })
}

/// Reads the certificates of a file, which has at least one.
pub(crate) fn certificates(bytes: &[u8], file: &Path) -> anyhow::Result<Vec<CertificateDer<'static>>> {
    let all = objects(bytes).with_context(|| format!("{} is not a PEM file of certificates", file.display()))?;
    ensure!(!all.is_empty(), "{} has no certificate in PEM or DER format", file.display());
    Ok(all)
}

/// Reads the private key of a file.
pub(super) fn private_key(bytes: &[u8], file: &Path) -> anyhow::Result<PrivateKeyDer<'static>> {
    let file = file.display();
    let text = tidy_pem(bytes).with_context(|| format!("{file} is not a PEM file with a private key"))?;
    // The error of the parser might show a part of the key.
    PrivateKeyDer::from_pem_slice(text.as_bytes()).map_err(|_| {
        if text.contains("ENCRYPTED") {
            anyhow::anyhow!("{file} has a private key with a password: `openssl pkey` writes it without one")
        } else {
            anyhow::anyhow!("{file} is not a PEM file with a private key")
        }
    })
}
