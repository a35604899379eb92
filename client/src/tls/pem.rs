//! Certificates and keys as people save them: in PEM from any editor or shell, and certificates in DER as well.

use std::{fs, path::Path};

use rustls::pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject as _};

fn read(file: &Path) -> Result<Vec<u8>, String> {
    fs::read(file).map_err(|error| format!("cannot read {}: {error}", file.display()))
}

/// Puts each mark of PEM at the beginning of a line, because the parser skips all other sections without a word. Byte
/// order marks, UTF-16, indentation and files that were joined without a final line break move them.
fn tidy(bytes: &[u8]) -> String {
    let utf16 = |rest: &[u8], unit: fn([u8; 2]) -> u16| {
        String::from_utf16_lossy(&rest.as_chunks().0.iter().copied().map(unit).collect::<Vec<_>>())
    };
    let text = match bytes {
        [0xff, 0xfe, rest @ ..] => utf16(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => utf16(rest, u16::from_be_bytes),
        _ => String::from_utf8_lossy(bytes).into_owned(),
    };
    let tidy_line = |line: &str| match line.trim() {
        end if end.starts_with("-----END ") => end.replace("-----BEGIN ", "\n-----BEGIN ") + "\n",
        line => format!("{line}\n"),
    };
    text.replace('\u{feff}', "").split(['\n', '\r']).map(tidy_line).collect()
}

/// Reads the certificates in a file, which must have one at least.
pub(super) fn certificates(file: &Path) -> Result<Vec<CertificateDer<'static>>, String> {
    let bytes = CertificateDer::from(read(file)?);
    if webpki::anchor_from_trusted_cert(&bytes).is_ok() {
        return Ok(vec![bytes]);
    }
    let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(tidy(&bytes).as_bytes()).collect();
    match found {
        Ok(found) if found.is_empty() => Err(format!("{} has no certificate in PEM", file.display())),
        Ok(found) => Ok(found),
        Err(error) => Err(format!("{} is not a PEM file of certificates: {error}", file.display())),
    }
}

pub(super) fn private_key(file: &Path) -> Result<PrivateKeyDer<'static>, String> {
    // The error might show a part of the key.
    PrivateKeyDer::from_pem_slice(tidy(&read(file)?).as_bytes())
        .map_err(|_| format!("{} has no private key in PEM, or one with a password", file.display()))
}
