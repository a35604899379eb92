//! Certificates, keys and revocation lists as people save them: in PEM from any editor or shell, or in DER.
//!
//! The parser of PEM skips a section whose first line does not begin with its mark. A bundle would so lose an authority
//! or a revocation list without a word, and therefore the text is put in order first.

use std::path::Path;

use anyhow::{Context as _, ensure};
use rustls::pki_types::{
    CertificateDer, PrivateKeyDer,
    pem::{Error, PemObject},
};

use super::x509;

/// Returns the text of a file without byte order marks. Windows PowerShell writes UTF-16.
pub(crate) fn text(bytes: &[u8]) -> String {
    let utf16 = |rest: &[u8], unit: fn([u8; 2]) -> u16| {
        String::from_utf16_lossy(&rest.as_chunks().0.iter().copied().map(unit).collect::<Vec<_>>())
    };
    let text = match bytes {
        [0xff, 0xfe, rest @ ..] => utf16(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => utf16(rest, u16::from_be_bytes),
        _ => String::from_utf8_lossy(bytes).into_owned(),
    };
    text.replace('\u{feff}', "")
}

/// Removes indentation, and separates the sections of files that were joined without a final line break.
fn tidy(bytes: &[u8]) -> String {
    let text = text(bytes);
    let tidy_line = |line: &str| match line.trim() {
        end if end.starts_with("-----END ") => end.replace("-----BEGIN ", "\n-----BEGIN ") + "\n",
        line => format!("{line}\n"),
    };
    text.split(['\n', '\r']).map(tidy_line).collect()
}

/// Reads all objects of one kind from a file. A file in DER has one.
pub(super) fn objects<T: PemObject + From<Vec<u8>>>(bytes: &[u8]) -> Result<Vec<T>, Error> {
    if x509::Signed::read(bytes).is_some() {
        return Ok(vec![bytes.to_vec().into()]);
    }
    T::pem_slice_iter(tidy(bytes).as_bytes()).collect()
}

/// Reads the certificates of a file, which has at least one.
pub(crate) fn certificates(bytes: &[u8], file: &Path) -> anyhow::Result<Vec<CertificateDer<'static>>> {
    let all = objects(bytes).with_context(|| format!("{} is not a PEM file of certificates", file.display()))?;
    ensure!(!all.is_empty(), "{} has no certificate in PEM or DER format", file.display());
    Ok(all)
}

/// Reads the private key of a file.
pub(super) fn private_key(bytes: &[u8], file: &Path) -> anyhow::Result<PrivateKeyDer<'static>> {
    let (text, file) = (tidy(bytes), file.display());
    // The error of the parser might show a part of the key.
    PrivateKeyDer::from_pem_slice(text.as_bytes()).map_err(|_| {
        if text.contains("ENCRYPTED") {
            anyhow::anyhow!("{file} has a private key with a password: `openssl pkey` writes it without one")
        } else {
            anyhow::anyhow!("{file} is not a PEM file with a private key")
        }
    })
}
