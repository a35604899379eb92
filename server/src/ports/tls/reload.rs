//! Replaces the certificates and the revocation lists of a port. Each is replaced without the other, so that a
//! revocation never waits for a correct certificate, nor a new CA for its list.

use std::{
    path::Path,
    sync::{Arc, atomic::Ordering},
};

use sha2::{Digest as _, Sha256};

use super::{
    PortTls, TlsRole,
    crl::Crl,
    material::{Files, Material},
    revocation,
};
use crate::{
    config::TlsSettings,
    storage::reload::{FileError, InFile as _, Reloadable, read_with, unless_missing},
};

#[derive(PartialEq)]
pub(crate) enum Part {
    Certificates(Files),
    /// `None`: the default file does not exist.
    RevocationLists(Option<Vec<u8>>),
}

/// Reads the file of revocation lists. Only a configured one must exist.
pub(super) fn read_lists(settings: &TlsSettings) -> Result<Option<Vec<u8>>, FileError> {
    let read = read_with(tenure_text::file::bytes, &settings.revocation_file());
    if settings.crl.is_some() { read.map(Some) } else { unless_missing(read) }
}

pub(super) fn parse_lists(bytes: Option<&[u8]>, file: &Path) -> Result<Vec<Crl>, FileError> {
    bytes.map_or(Ok(Vec::new()), |bytes| Crl::read_all(bytes, file).in_file(file))
}

impl Reloadable for PortTls {
    type Part = Part;

    fn read(&self) -> Vec<Result<Part, FileError>> {
        let settings = &self.0.settings;
        let certificates = Files::read(settings, self.0.front_proxy.as_ref()).map(Part::Certificates);
        // The certificates come first, because a new list may need a new CA.
        vec![certificates, read_lists(settings).map(Part::RevocationLists)]
    }

    fn apply(&self, part: &Part) -> Result<(), FileError> {
        match part {
            Part::Certificates(files) => self.apply_certificates(files),
            Part::RevocationLists(bytes) => self.apply_lists(bytes.as_deref()),
        }
    }

    fn warn(&self) {
        let warnings = self.current().warnings();
        let mut warned = self.0.warned.lock();
        for warning in warnings.iter().filter(|warning| !warned.contains(warning)) {
            tracing::warn!(section = self.section(), "{warning}");
        }
        *warned = warnings;
    }
}

impl PortTls {
    fn apply_certificates(&self, files: &Files) -> Result<(), FileError> {
        let current = self.current();
        if *files == current.files {
            return Ok(());
        }
        let new = Material::new(files.clone(), &current.revocations, &self.0.settings, self.0.role, &self.0.clock)?;
        // Open connections would hide the mistake until the next election. Only good files are worth keeping.
        if current.check_for_calls().is_ok() {
            self.check_material_for_peers(&new)?;
        }
        self.install(new);
        // Other CAs may miss other lists.
        *self.0.lists_in_use.lock() = None;
        tracing::info!(section = self.section(), cert = %self.0.settings.cert.display(), "reloaded the certificates");
        Ok(())
    }

    fn apply_lists(&self, bytes: Option<&[u8]>) -> Result<(), FileError> {
        let digest = bytes.map(|bytes| Sha256::digest(bytes).into()).unwrap_or_default();
        if *self.0.lists_in_use.lock() == Some(digest) {
            return Ok(());
        }
        let (current, file) = (self.current(), self.0.settings.revocation_file());
        let update = current.revocations.with_file(parse_lists(bytes, &file)?, &current.list_signers);
        update.check(&self.0.settings)?;
        *self.0.lists_in_use.lock() = None;
        if !update.revocations.has_same_lists(&current.revocations) {
            self.install(current.with_revocations(update.revocations)?);
            tracing::info!(section = self.section(), crl = %file.display(), "reloaded the revocation lists");
        }
        self.store_lists()?;
        if update.is_incomplete {
            return Err(revocation::incomplete(&file));
        }
        *self.0.lists_in_use.lock() = Some(digest);
        Ok(())
    }

    /// Keeps the lists in force for the next start. Blocking.
    pub(crate) fn store_lists(&self) -> Result<(), FileError> {
        // The port for Kubernetes clients has the lists of the client port.
        let stored = self.0.stored_lists.as_ref().filter(|_| self.0.role != TlsRole::Kube);
        stored.map_or(Ok(()), |stored| stored.store(&self.current().revocations))
    }

    fn install(&self, material: Material) {
        *self.0.current.lock() = Arc::new(material);
        self.0.replaced.fetch_add(1, Ordering::Relaxed);
    }
}
