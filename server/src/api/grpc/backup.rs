//! The call `Backup`.

use std::{sync::Arc, time::Duration};

use futures::{StreamExt as _, stream::BoxStream};
use tenure_proto::v1::{BackupRequest, BackupResponse, BackupSummary};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Status};

use super::{Service, access::permissions_of, call_timeout, cluster::of_cluster, status};
use crate::{
    api::access::Verb,
    recovery::backup::{Backup, Pieces},
};

/// The number of backups that a replica sends at a time. Each takes a thread, and keeps an old version of the table.
pub(super) const MAX_BACKUPS: usize = 1;
/// The pause before each backup. Copying the table holds up apply for a moment, and a small backup is in the buffers of
/// its connection at once, so one backup at a time would not bound either.
const PAUSE: Duration = Duration::from_millis(100);
/// The time in which the client must take the next piece.
const PIECE_TIMEOUT: Duration = Duration::from_secs(30);

pub(super) type Responses = BoxStream<'static, Result<BackupResponse, Status>>;

pub(super) async fn backup(service: Arc<Service>, request: Request<BackupRequest>) -> Result<Responses, Status> {
    let (parts, permissions) = (&service.parts, permissions_of(&request));
    if !request.get_ref().stale {
        parts
            .reads
            .barrier(call_timeout(request.metadata()))
            .await
            .map_err(|error| status::suggest_stale(status::read(&error)))?;
    }
    let busy = |_| status::TOO_MANY_CALLS.status("this replica is sending another backup, and sends one at a time");
    let permit = Arc::clone(&service.backups).try_acquire_owned().map_err(busy)?;
    tokio::time::sleep(PAUSE).await;
    let take = |cluster_id: Arc<str>| Backup::take(&parts.applied_state, &cluster_id, parts.clock.wall_unix_ms());
    let backup = parts.identity.cluster_id().and_then(take);
    let backup = backup.ok_or_else(|| status::NOT_BOOTSTRAPPED.status("this replica has no cluster state yet"))?;
    permissions.record_change(&of_cluster(Verb::Backup), "BACKUP_TAKEN", |_| {});
    let header = service.headers.at(backup.table.revision());
    let summary = BackupSummary { header, leases: backup.totals.leases, held: backup.totals.held };
    let (pieces, (tx, rx)) = (backup.into_pieces(&*parts.disk, Some(permit)), mpsc::channel(1));
    // A stream is not polled while its client does not read, so only a task can end the backup then.
    let sending = tokio::spawn(async move {
        tokio::select! {
            sent = send(pieces, tx) => sent.map(|()| BackupResponse { data: Vec::new(), summary: Some(summary) }),
            status = service.stream_ended(&permissions, Some(of_cluster(Verb::Backup))) => Err(status),
        }
    });
    let last = async { sending.await.unwrap_or_else(|_| Err(status::shutting_down())) };
    Ok(ReceiverStream::new(rx).map(Ok).chain(futures::stream::once(last)).boxed())
}

async fn send(mut pieces: Pieces, tx: mpsc::Sender<BackupResponse>) -> Result<(), Status> {
    while let Some(data) = pieces.next().await.map_err(|_| status::shutting_down())? {
        let not_read = |_| status::BACKUP_NOT_READ.status(format!("the backup was not read for {PIECE_TIMEOUT:?}"));
        tx.send_timeout(BackupResponse { data, summary: None }, PIECE_TIMEOUT).await.map_err(not_read)?;
    }
    Ok(())
}
