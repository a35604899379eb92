//! The keys that were last fetched from an issuer, kept in the data directory for the next start.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use crate::{api::access::jwt::read_keys, config::JwtIssuer, storage::small_file};

/// The age in seconds up to which a start uses stored keys. An issuer may have withdrawn older ones long ago.
pub(super) const MAX_AGE: u64 = 7 * 24 * 3_600;
const FORMAT: u32 = 1;

/// The file for the keys of one issuer. All methods but `new` block.
#[derive(Clone, Debug)]
pub(super) struct KeyFile(PathBuf);

/// The content of the file, in JSON.
#[derive(Deserialize, Serialize)]
struct Content {
    format: u32,
    /// The time of the fetch, in seconds since 1970.
    fetched_at: u64,
    /// The key set, as the issuer sent it.
    key_set: String,
}

impl KeyFile {
    /// The name follows from the issuer and its URL, so that keys never count for another one.
    pub(super) fn new(data_dir: &Path, issuer: &JwtIssuer) -> Self {
        let digest = Sha256::digest(format!("{}\n{}", issuer.issuer, issuer.jwks));
        let name: String = digest.iter().take(16).map(|byte| format!("{byte:02x}")).collect();
        Self(data_dir.join("issuer-keys").join(name + ".json"))
    }

    /// Returns the key set that a start at `now` would use.
    ///
    /// # Errors
    /// Returns why there is none.
    pub(super) fn load(&self, issuer: &JwtIssuer, now: u64) -> anyhow::Result<String> {
        let content: Content = serde_json::from_slice(&fs::read(&self.0)?)?;
        anyhow::ensure!(content.format == FORMAT, "a newer release has written it");
        // A time far ahead means that a clock was wrong, so the age is unknown.
        anyhow::ensure!(now.abs_diff(content.fetched_at) <= MAX_AGE, "it is older than {} days", MAX_AGE / 86_400);
        read_keys(&content.key_set, &issuer.jwks)?;
        Ok(content.key_set)
    }

    pub(super) fn store(&self, key_set: String, fetched_at: u64) -> io::Result<()> {
        small_file::replace(&self.0, &serde_json::to_vec(&Content { format: FORMAT, fetched_at, key_set })?)
    }

    pub(super) fn path(&self) -> &Path {
        &self.0
    }
}
