//! Finds the backup that `tenured restore` or `tenured check --backup` names, and downloads it if it is in S3.

use std::{
    collections::HashSet,
    path::{Path, PathBuf},
    sync::Arc,
};

use anyhow::Context as _;
use jiff::{SignedDuration, Timestamp};
use object_store::Error;
use tempfile::NamedTempFile;

use super::{
    name,
    store::{self, Folder},
};
use crate::{base::clock::SystemClock, config::BackupTarget, ports::net::block_on};

/// A backup on this machine.
#[derive(Debug)]
pub struct Source {
    /// The path or URL of the file.
    pub location: PathBuf,
    /// The newest backup of each other cluster, newest first, if the file was picked from a folder.
    pub of_other_clusters: Vec<String>,
    download: Option<NamedTempFile>,
}

impl Source {
    /// Opens a path or `s3://BUCKET/KEY`. A folder stands for its newest scheduled backup.
    ///
    /// # Errors
    /// The folder has no backup, the store rejects a request, or the download cannot be written.
    pub fn open(source: &Path) -> anyhow::Result<Self> {
        if let Some(location) = source.to_str().and_then(|url| url.strip_prefix("s3://")) {
            let failed = |error| anyhow::anyhow!("cannot download {}: {}", source.display(), store::describe(&error));
            return block_on(from_bucket(location))?.map_err(failed);
        }
        if !source.is_dir() {
            return Ok(Self { location: source.to_owned(), of_other_clusters: Vec::new(), download: None });
        }
        let picking = async { newest_in(&BackupTarget::Directory(source.to_owned())).await };
        let (name, of_other_clusters) =
            block_on(picking)?.with_context(|| format!("cannot pick a backup from {}", source.display()))?;
        Ok(Self { location: source.join(name), of_other_clusters, download: None })
    }

    /// Returns the file to read.
    #[must_use]
    pub fn path(&self) -> &Path {
        self.download.as_ref().map_or(&self.location, NamedTempFile::path)
    }
}

/// `location` is BUCKET, BUCKET/FOLDER or BUCKET/FOLDER/FILE.
async fn from_bucket(location: &str) -> anyhow::Result<Source> {
    let mut not_found = None;
    if let Some((folder, name)) = location.rsplit_once('/').filter(|(_, name)| !name.is_empty()) {
        match download(folder, name).await {
            // Without the right to list the whole bucket, S3 denies the request for a key that does not exist.
            Err(error)
                if matches!(error.downcast_ref(), Some(Error::NotFound { .. } | Error::PermissionDenied { .. })) =>
            {
                not_found = Some(error);
            }
            result => return result,
        }
    }
    let folder = location.trim_end_matches('/');
    let (name, of_other_clusters) = newest_in(&target(folder)?).await.map_err(|error| not_found.unwrap_or(error))?;
    Ok(Source { of_other_clusters, ..download(folder, &name).await? })
}

fn target(folder: &str) -> anyhow::Result<BackupTarget> {
    let (bucket, prefix) = folder.split_once('/').unwrap_or((folder, ""));
    anyhow::ensure!(!bucket.is_empty(), "specify a bucket, as in s3://BUCKET/FOLDER/");
    Ok(BackupTarget::S3 { bucket: bucket.into(), prefix: prefix.into() })
}

async fn download(folder: &str, name: &str) -> anyhow::Result<Source> {
    let mut file = NamedTempFile::new().context("set TMPDIR to a writable directory")?;
    Folder::open(&target(folder)?, &Arc::default())?.0.download(name, &mut file).await?;
    Ok(Source { location: format!("s3://{folder}/{name}").into(), of_other_clusters: Vec::new(), download: Some(file) })
}

/// Returns the name of the newest backup in a folder, and that of each other cluster's newest.
async fn newest_in(target: &BackupTarget) -> anyhow::Result<(String, Vec<String>)> {
    let names = Folder::open(target, &Arc::default())?.0.names().await?;
    let now = Timestamp::from_millisecond(SystemClock::shared().wall_unix_ms().try_into()?)?;
    let mut newest = newest_of_each_cluster(&names, now).into_iter();
    let first = newest.next().context("the folder has no scheduled backup, named tenure-TIME-CLUSTER.backup")?;
    Ok((first, newest.collect()))
}

/// A name from a wrong clock's future would outrank all later backups, so it comes last.
fn newest_of_each_cluster(names: &[String], now: Timestamp) -> Vec<String> {
    let mut backups: Vec<_> = names.iter().filter_map(|it| Some((name::parse(it)?, it))).collect();
    backups.sort_by_key(|((time, _), name)| (time.duration_since(now) < SignedDuration::from_hours(1), *time, *name));
    let mut seen = HashSet::new();
    backups.into_iter().rev().filter(|((_, cluster), _)| seen.insert(*cluster)).map(|(_, name)| name.clone()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn newest_backup_comes_first_unless_its_time_is_in_the_future() {
        let names = [
            "tenure-20270101T000000Z-a.backup",
            "tenure-20270103T000000Z-b.backup",
            "tenure-20270102T000000Z-a.backup",
            "tenure-20370101T000000Z-a.backup",
            "tenure-20270104T000000Z-b.backup#1",
            "manual.backup",
        ]
        .map(String::from);
        let newest = newest_of_each_cluster(&names, "2027-01-05T00:00:00Z".parse().unwrap());
        assert_eq!(newest, [&*names[1], &*names[2]]);
    }
}
