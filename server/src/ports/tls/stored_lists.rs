//! The revocation lists in force on a port, kept in the data directory for the next start.

use std::{
    fs,
    io::ErrorKind,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, ensure};
use base64::{Engine as _, prelude::BASE64_STANDARD};
use serde::{Deserialize, Serialize};

use super::{TlsRole, crl::Crl, revocation::Revocations};
use crate::storage::{
    reload::{Fault, FileError},
    small_file,
};

const FORMAT: u32 = 1;

/// The file for the lists of one section of the configuration. All methods but `new` block.
#[derive(Clone, Debug)]
pub(super) struct StoredLists(PathBuf);

/// The content of the file, in JSON.
#[derive(Deserialize, Serialize)]
struct Content {
    format: u32,
    /// The lists in DER, encoded in base64.
    lists: Vec<String>,
}

impl StoredLists {
    pub(super) fn new(data_dir: &Path, role: TlsRole) -> Self {
        let port = role.section().trim_start_matches("security.");
        Self(data_dir.join("revocation-lists").join(format!("{port}.json")))
    }

    pub(super) fn load(&self) -> anyhow::Result<Vec<Crl>> {
        let read = || {
            let content: Content = match fs::read(&self.0) {
                Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
                bytes => serde_json::from_slice(&bytes?)?,
            };
            ensure!(content.format == FORMAT, "a newer release has written it");
            content.lists.iter().map(|list| Crl::read(&BASE64_STANDARD.decode(list)?)).collect()
        };
        read().with_context(|| {
            let file = self.0.display();
            format!("cannot read the stored revocation lists in {file} (install the newest lists, and then delete it)")
        })
    }

    /// Writes the lists, unless the file has them already.
    pub(super) fn store(&self, revocations: &Revocations) -> Result<(), FileError> {
        let lists = Vec::from_iter(revocations.encoded_lists().into_iter().map(|der| BASE64_STANDARD.encode(der)));
        if lists.is_empty() {
            return Ok(());
        }
        let bytes = serde_json::to_vec(&Content { format: FORMAT, lists }).expect("texts and numbers");
        if fs::read(&self.0).is_ok_and(|stored| stored == bytes) {
            return Ok(());
        }
        small_file::replace(&self.0, &bytes).map_err(|error| {
            let message = format!("cannot store the revocation lists in {}: {error}", self.0.display());
            FileError::new(&self.0, Fault::NotStored, message)
        })
    }
}
