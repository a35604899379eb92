//! Replaces the certificates and the revocation lists of a port. Each is replaced without the other, so that a
//! revocation never waits for a correct certificate, nor a new CA for its list.

use std::sync::{Arc, atomic::Ordering};

use super::{
    PortTls,
    material::{Files, Material},
    revocation::Update,
};
use crate::storage::reload::{FileError, Reloadable, read_with};

#[derive(PartialEq)]
pub(crate) enum Part {
    Certificates(Files),
    RevocationLists(Vec<u8>),
}

impl Reloadable for PortTls {
    type Part = Part;

    fn read(&self) -> Vec<Result<Part, FileError>> {
        let settings = &self.0.settings;
        let certificates = Files::read(settings, self.0.front_proxy.as_ref()).map(Part::Certificates);
        let lists =
            settings.crl.iter().map(|file| read_with(tenure_text::file::bytes, file).map(Part::RevocationLists));
        // The certificates come first, because a new list may need a new CA.
        [certificates].into_iter().chain(lists).collect()
    }

    fn apply(&self, part: &Part) -> Result<(), FileError> {
        match part {
            Part::Certificates(files) => self.apply_certificates(files),
            Part::RevocationLists(bytes) => self.apply_lists(bytes),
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
        tracing::info!(section = self.section(), cert = %self.0.settings.cert.display(), "reloaded the certificates");
        Ok(())
    }

    fn apply_lists(&self, bytes: &[u8]) -> Result<(), FileError> {
        let settings = &self.0.settings;
        let Some(file) = settings.crl.as_ref().filter(|_| self.0.lists_in_use.lock().as_deref() != Some(bytes)) else {
            return Ok(());
        };
        let current = self.current();
        let Update { revocations, omission } =
            current.revocations.update(bytes, file, settings, &current.list_signers)?;
        if !revocations.has_same_lists(&current.revocations) {
            self.install(current.with_revocations(&revocations)?);
            tracing::info!(section = self.section(), crl = %file.display(), "reloaded the revocation lists");
        }
        // A file with an omission is examined again at each read, since removing the CA resolves it.
        *self.0.lists_in_use.lock() = omission.is_none().then(|| bytes.to_vec());
        omission.map_or(Ok(()), Err)
    }

    fn install(&self, material: Material) {
        *self.0.current.lock() = Arc::new(material);
        self.0.replaced.fetch_add(1, Ordering::Relaxed);
    }
}
