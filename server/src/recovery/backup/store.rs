//! The places of scheduled backups: a directory, or a folder in a store with the API of S3.
//!
//! A place may have files of others with any names. They are never touched, and never keep a backup from being taken.

use std::{fs, io::Write, path::PathBuf, sync::Arc};

use futures::TryStreamExt as _;
use object_store::{
    ClientConfigKey, Error, ObjectStore, ObjectStoreExt as _, RetryConfig,
    aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey},
    buffered::BufWriter,
    list::{PaginatedListOptions, PaginatedListStore as _},
    local::LocalFileSystem,
    path::{Path, PathPart},
};
use tokio::io::AsyncWriteExt as _;

use super::{
    Pieces,
    upload::{self, PART_TIMEOUT, Unfinished},
};
use crate::config::BackupTarget;

/// The beginning of the name of every scheduled backup.
pub(super) const BEGINNING: &str = "tenure-";
/// The greatest number of pages of a listing, each of which has up to 1,000 keys.
const MAX_PAGES: usize = 10_000;

/// A folder with backups. Its calls may block the thread.
pub(super) struct Folder {
    store: Arc<dyn ObjectStore>,
    pub(super) path: Path,
    place: Place,
}

#[derive(Clone)]
enum Place {
    Directory(PathBuf),
    /// A bucket. `patient` is its client for the requests that carry a backup.
    S3 {
        store: AmazonS3,
        patient: AmazonS3,
        unfinished: Arc<Unfinished>,
    },
}

/// Returns advice if the region of a bucket is not known. Many stores take any region, so that is no error.
pub(super) fn missing_region(target: &BackupTarget) -> Option<&'static str> {
    let region = || AmazonS3Builder::from_env().get_config_value(&AmazonS3ConfigKey::Region).unwrap_or_default();
    (matches!(target, BackupTarget::S3 { .. }) && region().is_empty()).then_some(
        "AWS_REGION is not set, so requests are signed for us-east-1: set it to the region of the bucket, also if the \
         credentials come from a role",
    )
}

impl Folder {
    /// Opens the folder of a target. If its name has characters such as `~` or `ö`, it also opens the one whose name has
    /// them escaped, because earlier versions wrote their backups there.
    pub(super) fn open(target: &BackupTarget, unfinished: &Arc<Unfinished>) -> anyhow::Result<(Self, Option<Self>)> {
        match target {
            BackupTarget::Directory(dir) => {
                fs::create_dir_all(dir)?;
                let store = Arc::new(LocalFileSystem::new_with_prefix(dir)?.with_fsync(true));
                Ok((Self { store, path: Path::ROOT, place: Place::Directory(dir.clone()) }, None))
            }
            BackupTarget::S3 { bucket, prefix } => {
                let retry = RetryConfig { max_retries: 3, ..RetryConfig::default() };
                let builder = AmazonS3Builder::from_env()
                    .with_http_connector(crate::ports::net::StoreConnector)
                    .with_bucket_name(bucket)
                    .with_retry(retry);
                // Some stores lack DeleteObjects, which the library would use even for one key.
                let store = builder.clone().with_disable_bulk_delete(true).build()?;
                let timeout = std::env::var("AWS_TIMEOUT").unwrap_or_else(|_| format!("{}s", PART_TIMEOUT.as_secs()));
                let patient =
                    builder.with_config(AmazonS3ConfigKey::Client(ClientConfigKey::Timeout), timeout).build()?;
                let place = Place::S3 { store: store.clone(), patient, unfinished: Arc::clone(unfinished) };
                let folder = |path| Self { store: Arc::new(store.clone()), path, place: place.clone() };
                // No URL can have `..` or a control character as it is.
                let parts = prefix.split('/').map(|part| PathPart::parse(part).unwrap_or_else(|_| part.into()));
                let (as_written, escaped) = (parts.collect::<Path>(), Path::from(prefix.as_str()));
                let escaped = (escaped != as_written).then(|| folder(escaped));
                Ok((folder(as_written), escaped))
            }
        }
    }

    /// Returns names of files in the folder, among which are all of backups.
    pub(super) async fn names(&self) -> anyhow::Result<Vec<String>> {
        match &self.place {
            Place::Directory(dir) => {
                let files = fs::read_dir(dir)?.collect::<Result<Vec<_>, _>>()?.into_iter();
                let files = files.filter(|file| file.path().is_file());
                Ok(files.filter_map(|file| file.file_name().into_string().ok()).collect())
            }
            // The library fails at a key such as `FOLDER//x`. The whole folder is tried first all the same, because a
            // right may be for exactly that prefix, and directory buckets list no other.
            Place::S3 { store, .. } => match self.list(store, "").await {
                Err(error) if is_foreign_key(&error) => self.list(store, BEGINNING).await,
                listed => listed,
            },
        }
    }

    async fn list(&self, store: &AmazonS3, beginning: &str) -> anyhow::Result<Vec<String>> {
        let prefix =
            if self.path.as_ref().is_empty() { beginning.into() } else { format!("{}/{beginning}", self.path) };
        let (mut names, mut page_token) = (Vec::new(), None);
        for _ in 0..MAX_PAGES {
            let options = PaginatedListOptions { delimiter: Some("/".into()), page_token, ..Default::default() };
            let page = store.list_paginated(Some(&*prefix).filter(|prefix| !prefix.is_empty()), options).await?;
            let of_page = page.result.objects.iter().filter_map(|file| file.location.filename());
            names.extend(of_page.filter(|name| name.starts_with(BEGINNING)).map(str::to_owned));
            page_token = page.page_token.filter(|token| !token.is_empty());
            if page_token.is_none() {
                return Ok(names);
            }
        }
        anyhow::bail!("the listing has more than {MAX_PAGES} pages: give the backups a folder of their own")
    }

    /// Stores a file, which gets its name only when it is whole.
    pub(super) async fn upload(&self, name: &str, mut pieces: Pieces) -> anyhow::Result<()> {
        let path = self.path.clone().join(name);
        if let Place::S3 { store, patient, unfinished } = &self.place {
            // An attempt that runs out of time does not reach the second call.
            unfinished.abort(store).await;
            let sent = upload::send(patient, &path, pieces, unfinished).await;
            if sent.is_err() {
                unfinished.abort(store).await;
            }
            return sent;
        }
        let mut file = BufWriter::new(Arc::clone(&self.store), path).with_max_concurrency(2);
        let written = async {
            while let Some(piece) = pieces.next().await? {
                file.put(piece.into()).await?;
            }
            anyhow::Ok(())
        };
        if let Err(error) = written.await {
            // If the incomplete file cannot be deleted either, that has the same cause, which is reported.
            let _ = file.abort().await;
            return Err(error);
        }
        Ok(file.shutdown().await?)
    }

    /// Copies a file from the folder.
    pub(super) async fn download(&self, name: &str, to: &mut impl Write) -> anyhow::Result<()> {
        let path = self.path.clone().join(PathPart::parse(name)?);
        let response = match &self.place {
            Place::S3 { patient, .. } => patient.get(&path).await?,
            Place::Directory(_) => self.store.get(&path).await?,
        };
        let mut chunks = response.into_stream();
        while let Some(chunk) = chunks.try_next().await? {
            to.write_all(&chunk)?;
        }
        Ok(())
    }

    /// Deletes a file, unless it is gone already.
    pub(super) async fn delete(&self, name: &str) -> anyhow::Result<()> {
        match self.store.delete(&self.path.clone().join(name)).await {
            Ok(()) | Err(Error::NotFound { .. }) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }
}

/// Tells whether a listing has failed only because the library cannot read the name of a key.
pub(super) fn is_foreign_key(error: &anyhow::Error) -> bool {
    matches!(error.downcast_ref(), Some(Error::InvalidPath { .. }))
}
