//! Certificates and keys as people save them: in PEM from any editor or shell, and certificates in DER as well.

use std::{fs, path::Path};

use rustls::pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject as _};
use tenure_text::file::tidy_pem;

fn read(file: &Path) -> Result<Vec<u8>, String> {
    fs::read(file).map_err(|error| format!("cannot read {}: {error}", file.display()))
}

/// Reads the certificates in a file, which must have one at least.
pub(super) fn certificates(file: &Path) -> Result<Vec<CertificateDer<'static>>, String> {
    let bytes = CertificateDer::from(read(file)?);
    if webpki::anchor_from_trusted_cert(&bytes).is_ok() {
        return Ok(vec![bytes]);
    }
    let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(tidy_pem(&bytes).as_bytes()).collect();
    match found {
        Ok(found) if found.is_empty() => Err(format!("{} has no certificate in PEM", file.display())),
        Ok(found) => Ok(found),
        Err(error) => Err(format!("{} is not a PEM file of certificates: {error}", file.display())),
    }
}

pub(super) fn private_key(file: &Path) -> Result<PrivateKeyDer<'static>, String> {
    // The error might show a part of the key.
    PrivateKeyDer::from_pem_slice(tidy_pem(&read(file)?).as_bytes())
        .map_err(|_| format!("{} has no private key in PEM, or one with a password", file.display()))
}
