//! Downloads a backup from an S3 store, for `tenured restore` and `tenured check --backup`.

use std::{path::Path, sync::Arc};

use anyhow::Context as _;
use tempfile::NamedTempFile;

use super::store::Folder;
use crate::{config::BackupTarget, ports::net::block_on};

/// Downloads `s3://BUCKET/KEY` to a temporary file. Returns `None` for a local path.
///
/// # Errors
/// The URL names no object, the store rejects the request, or the file cannot be written.
pub fn download(source: &Path) -> anyhow::Result<Option<NamedTempFile>> {
    let Some(location) = source.to_str().and_then(|url| url.strip_prefix("s3://")) else { return Ok(None) };
    let fetch = async {
        let object = location.rsplit_once('/').filter(|(folder, name)| !folder.is_empty() && !name.is_empty());
        let (folder, name) = object.context("specify one backup, as in s3://BUCKET/FOLDER/FILE")?;
        let (bucket, prefix) = folder.split_once('/').unwrap_or((folder, ""));
        let target = BackupTarget::S3 { bucket: bucket.into(), prefix: prefix.into() };
        let (folder, _) = Folder::open(&target, &Arc::default())?;
        let mut file = NamedTempFile::new().context("set TMPDIR to a writable directory")?;
        folder.download(name, &mut file).await?;
        anyhow::Ok(Some(file))
    };
    block_on(fetch)?.with_context(|| format!("cannot download {}", source.display()))
}
