//! Certificates and keys as people save them: in PEM, and certificates in DER as well.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
};

use rustls::pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject as _};
use tenure_text::file::{self, tidy_pem};

use crate::base::secrets::shown;

/// A file, or its contents if the application has them in memory.
#[derive(Clone)]
pub(super) struct PemSource {
    /// The path, or the words by which messages refer to the contents.
    pub(super) name: PathBuf,
    contents: Option<Arc<[u8]>>,
}

impl PemSource {
    pub(super) fn file(path: PathBuf) -> Self {
        Self { name: path, contents: None }
    }

    pub(super) fn memory(name: &str, contents: &[u8]) -> Self {
        Self { name: name.into(), contents: Some(contents.into()) }
    }

    pub(super) fn read(&self) -> Result<PemFile<'_>, String> {
        match &self.contents {
            Some(contents) => Ok(PemFile { path: &self.name, bytes: contents.to_vec() }),
            None => PemFile::read(&self.name),
        }
    }
}

/// A file and its contents.
pub(super) struct PemFile<'a> {
    pub(super) path: &'a Path,
    pub(super) bytes: Vec<u8>,
}

impl<'a> PemFile<'a> {
    pub(super) fn read(path: &'a Path) -> Result<Self, String> {
        let bytes = file::bytes(path).map_err(|error| format!("cannot read {}: {error}", shown(path)))?;
        Ok(Self { path, bytes })
    }

    /// Returns the certificates, of which there must be at least one.
    pub(super) fn certificates(&self) -> Result<Vec<CertificateDer<'static>>, String> {
        let file = self.path;
        let bytes = CertificateDer::from(self.bytes.clone());
        if webpki::anchor_from_trusted_cert(&bytes).is_ok() {
            return Ok(vec![bytes]);
        }
        let text = tidy_pem(&bytes)
            .map_err(|error| format!("{} is not a PEM file of certificates: {error}", file.display()))?;
        let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(text.as_bytes()).collect();
        match found {
            Ok(found) if found.is_empty() => Err(format!("{} has no certificate in PEM", file.display())),
            Ok(found) => Ok(found),
            // The error might show a part of a key in the same file.
            Err(_) if text.contains("ENCRYPTED") => Err(encrypted(file)),
            Err(_) => {
                Err(format!("{} is not a PEM file of certificates: one of its blocks is damaged", file.display()))
            }
        }
    }

    pub(super) fn private_key(&self) -> Result<PrivateKeyDer<'static>, String> {
        let file = self.path;
        let text =
            tidy_pem(&self.bytes).map_err(|error| format!("{} has no private key in PEM: {error}", file.display()))?;
        // The error might show a part of the key.
        PrivateKeyDer::from_pem_slice(text.as_bytes()).map_err(|_| {
            if text.contains("ENCRYPTED") {
                return encrypted(file);
            }
            format!("{} has no private key in PEM, or a damaged one", file.display())
        })
    }
}

fn encrypted(file: &Path) -> String {
    format!("the key in {} is encrypted: save it without a password, with `openssl pkey`", file.display())
}
