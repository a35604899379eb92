//! The places of scheduled backups: a directory, or a folder in a store with the API of S3.
//!
//! A place may have files of others with any names. They are never touched, and never keep a backup from being taken.

use std::{fs, io::Write, path::PathBuf, sync::Arc, time::Duration};

use futures::TryStreamExt as _;
use object_store::{
    ClientConfigKey, Error, ObjectStore, ObjectStoreExt as _, RetryConfig,
    aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey, Checksum},
    buffered::BufWriter,
    list::{PaginatedListOptions, PaginatedListStore as _},
    local::LocalFileSystem,
    path::{Path, PathPart},
};
use tokio::io::AsyncWriteExt as _;

use super::{
    Pieces,
    name::BEGINNING,
    upload::{self, PART_TIMEOUT, Unfinished},
};
use crate::config::BackupTarget;

/// The longest time for a download. A stalled one ends much earlier.
const DOWNLOAD_TIMEOUT: Duration = Duration::from_hours(24);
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
    /// A bucket. Uploads and downloads each have a client with their own time limits.
    S3 {
        store: AmazonS3,
        builder: Box<AmazonS3Builder>,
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
                let place =
                    Place::S3 { store: store.clone(), builder: Box::new(builder), unfinished: Arc::clone(unfinished) };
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
        if let Place::S3 { store, builder, unfinished } = &self.place {
            // An attempt that runs out of time does not reach the second call.
            unfinished.abort(store).await;
            let sent = upload::send(&for_uploads(builder)?, &path, pieces, unfinished).await;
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
            Place::S3 { builder, .. } => for_downloads(builder)?.get(&path).await?,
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

/// Sets a time limit to `AWS_TIMEOUT`, or else to `default`.
fn with_limit(builder: &AmazonS3Builder, key: ClientConfigKey, default: Duration) -> AmazonS3Builder {
    let limit = std::env::var("AWS_TIMEOUT").unwrap_or_else(|_| format!("{}s", default.as_secs()));
    builder.clone().with_config(AmazonS3ConfigKey::Client(key), limit)
}

/// A bucket with Object Lock takes no upload without a checksum, so there is one unless the operator says otherwise.
fn for_uploads(builder: &AmazonS3Builder) -> object_store::Result<AmazonS3> {
    let builder = with_limit(builder, ClientConfigKey::Timeout, PART_TIMEOUT);
    let is_off =
        std::env::var("AWS_REQUEST_CHECKSUM_CALCULATION").is_ok_and(|it| it.eq_ignore_ascii_case("when_required"));
    if is_off || builder.get_config_value(&AmazonS3ConfigKey::Checksum).is_some() {
        return builder.build();
    }
    builder.with_checksum_algorithm(Checksum::SHA256).build()
}

/// A download is one request, which goes on while bytes arrive, and resumes after an interruption.
fn for_downloads(builder: &AmazonS3Builder) -> object_store::Result<AmazonS3> {
    with_limit(builder, ClientConfigKey::ReadTimeout, Duration::from_secs(30))
        .with_config(AmazonS3ConfigKey::Client(ClientConfigKey::Timeout), format!("{}s", DOWNLOAD_TIMEOUT.as_secs()))
        .with_retry(RetryConfig { max_retries: 5, retry_timeout: DOWNLOAD_TIMEOUT, ..RetryConfig::default() })
        .build()
}

/// Describes an error of a store in one line. A rejection can go on to quote the request, with its session token.
pub(super) fn describe(error: &anyhow::Error) -> String {
    // The errors of a store repeat most of their causes, but not always the last one.
    let add = |text: String, cause: String| if text.contains(&cause) { text } else { format!("{text}: {cause}") };
    let text = error.chain().map(ToString::to_string).reduce(add).unwrap_or_default();
    let text = text.split_inclusive("</Message>").next().unwrap_or_default();
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

/// Tells whether a listing has failed only because the library cannot read the name of a key.
pub(super) fn is_foreign_key(error: &anyhow::Error) -> bool {
    matches!(error.downcast_ref(), Some(Error::InvalidPath { .. }))
}
