//! Sends a backup to a store with the API of S3, in parts if it is large.
//!
//! The store keeps and bills the parts of an upload until it is completed or aborted, and no listing of objects shows
//! them. So an upload is noted before its first part, and stays noted however its attempt ends.

use std::{collections::VecDeque, io, time::Duration};

use object_store::{
    Error, MultipartId, ObjectStoreExt as _, PutPayload, aws::AmazonS3, multipart::MultipartStore as _, path::Path,
};
use parking_lot::Mutex;

use super::{Pieces, store::describe};

/// The size of every part but the last. Some stores demand that they are equal.
const PART_BYTES: usize = 10 << 20;
/// The slowest link that is waited for, in bytes a second.
const MIN_RATE: usize = 32 << 10;
/// The time for a request that carries a part.
pub(super) const PART_TIMEOUT: Duration = Duration::from_secs((PART_BYTES / MIN_RATE) as u64);
/// The number of unfinished uploads that are remembered.
const MAX_UNFINISHED: usize = 64;

/// The uploads to one bucket that were neither completed nor aborted.
#[derive(Default)]
pub(super) struct Unfinished(Mutex<VecDeque<(Path, MultipartId)>>);

impl Unfinished {
    fn add(&self, path: &Path, id: &MultipartId) {
        let mut all = self.0.lock();
        all.push_front((path.clone(), id.clone()));
        all.truncate(MAX_UNFINISHED);
    }

    fn remove(&self, id: &MultipartId) {
        self.0.lock().retain(|(_, other)| other != id);
    }

    /// Aborts them, the newest first, until the store fails.
    pub(super) async fn abort(&self, store: &AmazonS3) {
        let all = self.0.lock().clone();
        for (path, id) in all {
            match store.abort_multipart(&path, &id).await {
                Ok(()) | Err(Error::NotFound { .. }) => self.remove(&id),
                Err(error) => {
                    let error = describe(&error.into());
                    tracing::warn!(
                        %path, upload = id, error,
                        "the parts of a failed backup remain in the store, and the next backup tries again to abort \
                         them: check the permission s3:AbortMultipartUpload, and give the bucket a lifecycle rule"
                    );
                    return;
                }
            }
        }
    }
}

/// Stores a file, which gets its name only when it is whole.
pub(super) async fn send(
    store: &AmazonS3,
    path: &Path,
    mut pieces: Pieces,
    unfinished: &Unfinished,
) -> anyhow::Result<()> {
    let mut rest = Vec::new();
    let mut part = next_part(&mut pieces, &mut rest).await?;
    if rest.is_empty() {
        store.put(path, part).await?;
        return Ok(());
    }
    let id = store.create_multipart(path).await?;
    unfinished.add(path, &id);
    let mut sent = vec![store.put_part(path, &id, 0, part).await?];
    while !rest.is_empty() {
        part = next_part(&mut pieces, &mut rest).await?;
        sent.push(store.put_part(path, &id, sent.len(), part).await?);
    }
    store.complete_multipart(path, &id, sent).await?;
    unfinished.remove(&id);
    Ok(())
}

/// Returns the next part, which begins with `rest`. Afterwards `rest` is empty only if that part is the last.
async fn next_part(pieces: &mut Pieces, rest: &mut Vec<u8>) -> io::Result<PutPayload> {
    let mut part = std::mem::take(rest);
    while part.len() <= PART_BYTES
        && let Some(piece) = pieces.next().await?
    {
        part.extend(piece);
    }
    *rest = part.split_off(part.len().min(PART_BYTES));
    Ok(part.into())
}
